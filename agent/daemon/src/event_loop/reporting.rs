//! Passes what happens on to those outside the fleet: the audit log, receivers, the trace collector and the web page.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use groundswell_api::calls::{Call, Caller};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::timeline::Timelines;
use groundswell_config::Config;
use groundswell_history::audit::writer::AuditWriter;
use groundswell_history::audit::{self, Entry, Kind};
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::node::{Event, Node, SignedBy, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_reporting::notifications::Notifier;
use groundswell_reporting::notifications::claims::Witnesses;
use groundswell_reporting::telemetry::traces::Tracer;
use groundswell_units::clock::unix_ms;
use tokio::time::timeout;

use super::backend::AgentBackend;

/// Linked members that are asked whether they have a receiver, and how many of them show that most machines do.
/// A few senders are often the bootstrap peers, and linked with each other.
const PEERS_ASKED: usize = 8;
const PEERS_ENOUGH: usize = 6;
/// Releases whose names are remembered for entries about them.
const NAMES_MAX: usize = 2_048;

pub(super) struct Reporting {
    pub(super) audit: AuditWriter,
    pub(super) notifier: Notifier,
    pub(super) tracer: Tracer,
    pub(super) timelines: Timelines,
    own: NodeId,
    /// The newest last.
    names: Vec<(RolloutId, ComponentName, String)>,
    /// The release that each component was last switched to.
    running: BTreeMap<ComponentName, RolloutId>,
    /// The rollouts that had ended before this start.
    ended_before: BTreeSet<RolloutId>,
    has_membership: bool,
}

impl Reporting {
    /// Offers the audit log all that the journal and `records` have, in case a full disk or an older agent left it out.
    pub(super) fn open(
        config: &Config,
        key: &KeyPair,
        node: &Node,
        status: &Status,
        records: &[RolloutRecord],
    ) -> io::Result<Self> {
        let start = Entry::new(Kind::Start, format!("Agent {} has started.", env!("CARGO_PKG_VERSION")));
        let reporting = Self {
            audit: AuditWriter::start(
                config.data.join(audit::FILE),
                status.fleet,
                key.clone(),
                first_entries(start, node, status, records),
            )?,
            notifier: Notifier::open(&config.data, config.notifications.clone(), status, records),
            tracer: Tracer::new(status.node, config.traces.clone()),
            timelines: Timelines::default(),
            own: status.node,
            names: status
                .rollouts
                .iter()
                .map(|one| (one.rollout, one.component.clone(), one.version.clone()))
                .collect(),
            running: status
                .components
                .iter()
                .filter_map(|one| {
                    let slot = one.installed.trial.as_ref().or(one.installed.active.as_ref())?;
                    Some((one.component.clone(), slot.rollout))
                })
                .collect(),
            ended_before: records.iter().filter(|one| one.ending.is_some()).map(|one| one.rollout).collect(),
            has_membership: status.members.iter().any(|member| member.enrolment.node == status.node),
        };
        Ok(reporting)
    }

    pub(super) fn observe_event(&mut self, node: &Node, event: &Event, signed_by: &[SignedBy]) {
        // At each start the core derives their waves and ends anew.
        if let Event::Opened { rollout, .. } | Event::Done { rollout } | Event::Stopped { rollout, .. } =
            event
            && self.ended_before.contains(rollout)
        {
            return;
        }
        if let Event::StopTakenBack { rollout } = event {
            self.ended_before.remove(rollout);
        }
        self.timelines.observe(event, unix_ms());
        self.tracer.observe_event(event, unix_ms());
        if let Event::Rollout { rollout, component, version, .. } = event {
            self.names.drain(..self.names.len().saturating_sub(NAMES_MAX));
            self.names.push((*rollout, component.clone(), version.clone()));
        }
        let document = node.signed_document_of(event);
        let entry = document.as_ref().and_then(|fact| Entry::of_document(fact, signed_by.to_vec()));
        let Some(mut entry) = entry.or_else(|| Entry::of_event(event, self.own)) else { return };
        if let Event::Switched { component, tree, revert } = event {
            let installed = node.installed(component).into_iter();
            let mut slots =
                installed.flat_map(|all| [&all.trial, &all.active, &all.anchor, &all.previous]).flatten();
            if let Some(slot) = slots.find(|slot| slot.tree == *tree) {
                let is_settled = node.installed(component).is_some_and(|all| all.trial.is_none());
                if is_settled && self.running.get(component) == Some(&slot.rollout) {
                    // At each start the core activates again what runs.
                    return;
                }
                // A revert belongs to the rollout that it undoes.
                let left = self.running.insert(component.clone(), slot.rollout).filter(|_| *revert);
                entry.rollout = left.or(Some(slot.rollout));
                entry.version = Some(slot.version.clone());
                entry.what = format!("{} That is version {}.", entry.what, slot.version);
            }
        }
        if let Some((_, component, version)) = self.names.iter().rfind(|(id, ..)| Some(*id) == entry.rollout)
        {
            entry.component = Some(component.clone());
            entry.version = Some(version.clone());
        }
        if let (Event::Commanded { rollout, instruction: Instruction::Approve(ring), .. }, Some(component)) =
            (event, &entry.component)
        {
            let manifest = node.manifests_of(component).find(|(id, _)| id == rollout);
            let ring = manifest.and_then(|(_, manifest)| manifest.plan.rings.get(*ring as usize));
            entry.what.extend(ring.map(|ring| audit::entry::ring_sentence(&ring.name)));
        }
        if let Some(rollout) = entry.rollout.filter(|_| entry.rolls_back) {
            self.notifier.note_rollback(rollout);
        }
        self.audit.write(entry);
        let membership = document.filter(|_| !self.has_membership);
        if let Some(entry) =
            membership.and_then(|fact| Entry::of_membership(&fact, signed_by.to_vec(), self.own))
        {
            self.has_membership = true;
            self.audit.write(entry);
        }
    }

    /// `records` are of the rollouts that began or ended since the last status.
    pub(super) fn observe(&self, status: &Status, records: &[RolloutRecord]) {
        records.iter().filter_map(Entry::of_verdict).for_each(|entry| self.audit.write(entry));
        self.notifier.observe(status, records);
        self.tracer.observe(status, records);
    }

    /// Waits for pending writes.
    pub(super) async fn close(self) {
        // A failure or panic has been logged already.
        let _ = tokio::task::spawn_blocking(move || {
            self.audit.finish();
            self.notifier.save()
        })
        .await;
    }
}

fn first_entries(start: Entry, node: &Node, status: &Status, records: &[RolloutRecord]) -> Vec<Entry> {
    let documents: Vec<(Arc<Fact>, Vec<SignedBy>)> = node.signed_documents();
    let mut entries = vec![start];
    // The bundle on the disk may have a census that was never in force here.
    let is_older =
        |fact: &Fact| matches!(&fact.statement, Statement::Census(census) if census.version < status.census);
    for (fact, signed_by) in documents.iter().filter(|(fact, _)| !is_older(fact)) {
        let Some(mut entry) = Entry::of_document(fact, signed_by.clone()) else { continue };
        if let Some(rollout) = status.rollouts.iter().find(|one| Some(one.rollout) == entry.rollout) {
            entry.component = Some(rollout.component.clone());
            entry.version = Some(rollout.version.clone());
        }
        entries.push(Entry { late: true, ..entry });
    }
    let censuses = documents.iter().rev().filter(|(fact, _)| matches!(fact.statement, Statement::Census(_)));
    entries.extend(
        censuses
            .into_iter()
            .find_map(|(fact, signed_by)| Entry::of_membership(fact, signed_by.clone(), status.node)),
    );
    entries.extend(records.iter().rev().filter_map(Entry::of_verdict));
    entries
}

impl Witnesses for AgentBackend {
    fn witnesses(&self) -> Vec<NodeId> {
        let bundle = self.membership.bundle();
        let own = self.link.own_node();
        let census = bundle.as_ref().and_then(|bundle| bundle.census());
        let mut all: Vec<NodeId> =
            census.map(|census| Committee::Witnesses.members(census)).unwrap_or_default();
        all.extend((!all.contains(&own)).then_some(own));
        all
    }

    async fn stands_by(&self, receiver: &str) -> bool {
        let place =
            self.membership.bundle().and_then(|bundle| bundle.census()?.index_of(&self.link.own_node()));
        if place.is_none_or(|place| place < JURY_MAX) {
            return false;
        }
        let peers = self.link.connected().into_iter().filter(|node| self.membership.hearing.is_member(node));
        let ask = |node| timeout(Duration::from_secs(4), self.call::<Vec<String>>(node, Call::Receivers));
        let answers = join_all(peers.take(PEERS_ASKED).map(ask)).await.into_iter().flatten().flatten();
        answers.filter(|names| names.iter().any(|name| name == receiver)).count() >= PEERS_ENOUGH
    }
}

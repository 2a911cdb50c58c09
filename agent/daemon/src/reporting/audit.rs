//! Turns the core's events into entries of the audit log, and adds the names that events do not carry.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use groundswell_api::rollouts::RolloutRecord;
use groundswell_history::audit::writer::AuditWriter;
use groundswell_history::audit::{self, Entry, Kind};
use groundswell_protocol::facts::{RolloutId, Statement};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::node::{Event, Node, SignedBy, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::names::ComponentName;

use crate::node::find_manifest;
use crate::process::VERSION;

/// How many releases' names are remembered for entries about them.
const NAMES_MAX: usize = 2_048;

struct ReleaseName {
    rollout: RolloutId,
    component: ComponentName,
    version: String,
}

pub(super) struct AuditLog {
    pub(super) writer: AuditWriter,
    own_node: NodeId,
    /// The names of releases, the newest last.
    names: Vec<ReleaseName>,
    /// The release that each component was last switched to.
    running: BTreeMap<ComponentName, RolloutId>,
    /// The log has the entry that this machine became a member.
    has_membership: bool,
}

impl AuditLog {
    /// Offers the log all that the journal and `records` have, in case a full disk or an older agent left it out.
    pub(super) fn open(
        data: &Path,
        key: &KeyPair,
        node: &Node,
        status: &Status,
        records: &[RolloutRecord],
    ) -> io::Result<Self> {
        let entries = first_entries(node, status, records);
        let writer = AuditWriter::start(data.join(audit::FILE), status.fleet, key.clone(), entries)?;

        let names = status.rollouts.iter().map(|rollout| ReleaseName {
            rollout: rollout.rollout,
            component: rollout.component.clone(),
            version: rollout.version.clone(),
        });
        let mut running = BTreeMap::new();
        for component in &status.components {
            if let Some(slot) = component.installed.trial.as_ref().or(component.installed.active.as_ref()) {
                running.insert(component.component.clone(), slot.rollout);
            }
        }
        let has_membership = status.members.iter().any(|member| member.enrolment.node == status.node);
        Ok(Self { writer, own_node: status.node, names: names.collect(), running, has_membership })
    }

    /// Takes note of an event, and returns the entries to write for it.
    pub(super) fn observe(&mut self, node: &Node, event: &Event, signed_by: &[SignedBy]) -> Vec<Entry> {
        if let Event::Rollout { rollout, component, version, .. } = event {
            self.names.drain(..self.names.len().saturating_sub(NAMES_MAX));
            self.names.push(ReleaseName {
                rollout: *rollout,
                component: component.clone(),
                version: version.clone(),
            });
        }

        let document = node.signed_document_of(event);
        let entry = document.as_ref().and_then(|fact| Entry::of_document(fact, signed_by.to_vec()));
        let Some(entry) = entry.or_else(|| Entry::of_event(event, self.own_node)) else { return Vec::new() };
        let Some(mut entry) = self.follow_switch(entry, node, event) else { return Vec::new() };
        self.name_release(&mut entry);
        name_approved_ring(&mut entry, node, event);

        let mut entries = vec![entry];
        if !self.has_membership
            && let Some(fact) = document
            && let Some(admission) = Entry::of_membership(&fact, signed_by.to_vec(), self.own_node)
        {
            self.has_membership = true;
            entries.push(admission);
        }
        entries
    }

    /// Adds the rollout and the version to the entry of a switch. Returns `None` for a switch that changes nothing.
    fn follow_switch(&mut self, mut entry: Entry, node: &Node, event: &Event) -> Option<Entry> {
        let Event::Switched { component, tree, revert } = event else { return Some(entry) };
        let Some(installed) = node.installed(component) else { return Some(entry) };
        let slots = [&installed.trial, &installed.active, &installed.anchor, &installed.previous];
        let Some(slot) = slots.into_iter().flatten().find(|slot| slot.tree == *tree) else {
            return Some(entry);
        };

        let before = self.running.insert(component.clone(), slot.rollout);
        // At each start the core activates again what runs.
        if installed.trial.is_none() && before == Some(slot.rollout) {
            return None;
        }
        // A revert belongs to the rollout that it undoes.
        entry.rollout = if *revert && before.is_some() { before } else { Some(slot.rollout) };
        entry.version = Some(slot.version.clone());
        entry.what = format!("{} That is version {}.", entry.what, slot.version);
        Some(entry)
    }

    fn name_release(&self, entry: &mut Entry) {
        if let Some(name) = self.names.iter().rfind(|name| Some(name.rollout) == entry.rollout) {
            entry.component = Some(name.component.clone());
            entry.version = Some(name.version.clone());
        }
    }
}

fn name_approved_ring(entry: &mut Entry, node: &Node, event: &Event) {
    if let Event::Commanded { rollout, instruction: Instruction::Approve(ring), .. } = event
        && let Some(component) = &entry.component
        && let Some(manifest) = find_manifest(node, component, *rollout)
    {
        let plan = &manifest.plan;
        if let Some(ring) = plan.rings.get(*ring as usize) {
            entry.what.push_str(&audit::entry::ring_sentence(&ring.name));
        } else if *ring as usize == plan.canary_approval() {
            entry.what.push_str(audit::entry::CANARY_SENTENCE);
        }
    }
}

/// Returns the entry of this start, and those of all documents and verdicts that are known at it.
fn first_entries(node: &Node, status: &Status, records: &[RolloutRecord]) -> Vec<Entry> {
    let mut entries = vec![Entry::new(Kind::Start, format!("Agent {VERSION} has started."))];

    let documents = node.signed_documents();
    for (fact, signed_by) in &documents {
        // The bundle on the disk may have a census that was never in force here.
        if matches!(&fact.statement, Statement::Census(census) if census.version < status.census) {
            continue;
        }
        let Some(mut entry) = Entry::of_document(fact, signed_by.clone()) else { continue };
        if let Some(rollout) = status.rollouts.iter().find(|rollout| Some(rollout.rollout) == entry.rollout) {
            entry.component = Some(rollout.component.clone());
            entry.version = Some(rollout.version.clone());
        }
        entries.push(Entry { late: true, ..entry });
    }

    let mut censuses =
        documents.iter().rev().filter(|(fact, _)| matches!(fact.statement, Statement::Census(_)));
    let admission =
        censuses.find_map(|(fact, signed_by)| Entry::of_membership(fact, signed_by.clone(), status.node));
    entries.extend(admission);
    entries.extend(records.iter().rev().filter_map(Entry::of_verdict));
    entries
}

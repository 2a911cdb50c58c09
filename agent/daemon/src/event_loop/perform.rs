//! Dispatches the core's effects to the journal, the link, the fetch jobs and the components.

pub(super) mod cleaning;
mod staging;
pub(super) mod watching;

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use groundswell_components::jobs::CheckRequest;
use groundswell_delta::OpenFile;
use groundswell_network::link;
use groundswell_protocol::bounds::HOLDERS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Blame;
use groundswell_protocol::node::{DeltaStep, DriverError, Event, InputVerdict, Recipe, Record, Work};
use groundswell_protocol::recording::{Effect, Effects};
use groundswell_protocol::trust::policy::FleetId;
use groundswell_reporting::telemetry::logs::log_event;
use groundswell_storage::slots::{DeltaSource, Progress, Slots, StagingSource};
use groundswell_storage::store::blobs::{BlobStore, StoreError};
use groundswell_storage::store::journal::{Write, Writer};

use super::Agent;
use super::fetch::FetchResult;
use super::snapshot::needs_snapshot;

/// Maps the core's verdict to gossip validation. A peer is penalised only for its own faults.
pub(super) fn gossip_verdict(verdict: Option<&InputVerdict>) -> link::GossipValidation {
    match verdict {
        Some(InputVerdict::Accepted) => link::GossipValidation::Accept,
        Some(InputVerdict::Refused(why)) if why.blame() == Blame::Peer => link::GossipValidation::Reject,
        Some(InputVerdict::Known | InputVerdict::Refused(_)) | None => link::GossipValidation::Ignore,
    }
}

impl Agent {
    /// Performs effects in their order. Returns the fetches that ended at once.
    pub(super) fn perform(&mut self, effects: Effects) -> Vec<FetchResult> {
        if effects
            .list
            .iter()
            .any(|effect| matches!(effect, Effect::Fetch { .. } | Effect::Stage(_) | Effect::Persist { .. }))
        {
            self.components.open_new(&self.node, &self.config);
        }
        self.maintain_disk(&effects);
        let mut ended = Vec::new();
        let mut batch = Batch::default();
        let mut snapshot_due = false;
        for effect in effects.list {
            match effect {
                Effect::Persist { id, record } => batch.add(id, self.fleet, &record),
                Effect::Send { to, frame } => self.link.send(to, frame),
                Effect::Broadcast(frame) => self.link.broadcast(frame),
                Effect::BroadcastTo { agents, frame } => self.link.broadcast_to(agents, frame),
                Effect::Forget(key) => {
                    batch.flush(&self.journal);
                    self.journal.forget(key);
                }
                Effect::CheckIn(frame) => self.check_in(frame),
                Effect::Fetch { work, holders } => ended.extend(self.fetch(&work, holders)),
                Effect::RunCheck { .. } | Effect::Migrate { .. } if self.is_drill => {}
                // The core asks again.
                Effect::Migrate { rollout, component, .. } => {
                    drop(self.migrations.try_send((rollout, component)));
                }
                Effect::RunCheck { rollout, component, tree, check } => {
                    self.components.check(&component, CheckRequest { rollout, tree, check });
                }
                Effect::Stage(work) => self.stage(work),
                Effect::Cancel(rollout) => {
                    self.fetcher.cancel(rollout);
                    self.fetcher.clean_up.schedule();
                }
                Effect::Activate { .. } | Effect::Revert { .. } | Effect::EndReplica(_) if self.is_drill => {}
                Effect::EndReplica(component) => self.components.end_replica(&component),
                Effect::RunUntil { component, until } => self.extend_lease(&component, until),
                Effect::Activate { component, tree } => {
                    self.components.activate(&self.node, &component, tree, self.clock.now());
                }
                Effect::Revert { component, tree } => self.components.revert(&self.node, &component, tree),
                Effect::Confirm { component, tree, keep } => {
                    self.components.confirm(&component, tree, keep);
                    self.fetcher.clean_up.schedule();
                }
                Effect::Probe { component, tree, probes } => {
                    self.components.probe(&self.node, &component, tree, probes);
                }
                Effect::Admit(members) => self.link.admit(members.into_iter().collect()),
                Effect::Learn { node, addresses } => {
                    self.device.iter().for_each(|device| device.hubs.learn(node, &addresses));
                    self.link.learn_addresses(node, &addresses);
                }
                Effect::Report(event) => {
                    snapshot_due |= needs_snapshot(&event);
                    self.report(event);
                }
            }
        }
        batch.flush(&self.journal);
        if snapshot_due {
            self.components.update_demands(&self.node);
            self.take_snapshot_soon();
        }
        ended
    }

    fn fetch(&mut self, work: &Work, holders: Vec<NodeId>) -> Option<FetchResult> {
        match self.admit(work).and_then(|()| self.holders_within_budget(work, self.sources_of(work, holders)))
        {
            Ok(holders) => {
                let ended = self.fetcher.fetch(work, self.node.lane_of(work.rollout), &holders);
                self.keep_device_links();
                ended
            }
            Err(refused) => {
                self.fetcher.cancel(work.rollout);
                Some((work.rollout, Err(refused)))
            }
        }
    }

    /// Whether this machine takes the release now.
    fn admit(&self, work: &Work) -> Result<(), DriverError> {
        if self.is_drill {
            return Ok(());
        }
        if self.membership.awaits_state() {
            return Err(DriverError::Refused(
                "this machine waits for the state of the one that it replaces".to_owned(),
            ));
        }
        if let Some(fallback) = self.launched.as_ref().and_then(|launched| launched.fallback_version())
            && self
                .node
                .manifests_of(&work.component)
                .any(|(id, manifest)| id == work.rollout && manifest.needs_agent > fallback)
        {
            return Err(DriverError::Refused(format!(
                "agent {fallback} could not run it, and the new agent is not confirmed yet"
            )));
        }
        self.components.admit(&self.node, work)
    }

    /// Machines that joined after a rollout have no vote in it, and may be all that is left.
    fn sources_of(&self, work: &Work, mut holders: Vec<NodeId>) -> Vec<NodeId> {
        if self.node.is_done(work.rollout) {
            holders.extend(
                self.link.connected().into_iter().filter(|node| !holders.contains(node)).collect::<Vec<_>>(),
            );
            holders.retain(|node| self.membership.hearing.is_member(node));
            holders.truncate(HOLDERS_MAX);
        }
        holders
    }

    pub(super) fn report(&mut self, event: Event) {
        self.follow_membership(&event);
        if matches!(event, Event::Killed { .. } | Event::Policy { .. }) {
            self.components.shared.flags.set_kills(self.node.kills());
            self.components.update_limits(&self.node);
        }
        if cleaning::may_leave_garbage(&event) {
            self.fetcher.clean_up.schedule();
        }
        if let Event::Stopped { rollout, .. } = event {
            self.components.rollout_stopped(rollout);
        }
        let signed_by = self.node.signers_of(&event);
        self.record_stop_signers(&event, &signed_by);
        self.reporting.observe_event(&self.node, &event, &signed_by);
        log_event(&event, &signed_by);
        self.metrics.observe(&event);
        self.events.push_signed(event, signed_by);
    }
}

/// Writes of one `handle` call: one transaction.
#[derive(Default)]
struct Batch {
    last: u64,
    writes: Vec<Write>,
}

impl Batch {
    fn add(&mut self, id: u64, fleet: FleetId, record: &Record) {
        self.last = id;
        self.writes.push(Write { key: record.key(fleet), value: Some(record.encode()) });
    }

    fn flush(&mut self, journal: &Writer) {
        if !self.writes.is_empty() {
            journal.write(self.last, std::mem::take(&mut self.writes));
        }
    }
}

/// Builds a tree from its recipe, or restores it if a slot has it. On success it is complete, verified and durable.
fn build(
    slots: &Slots,
    store: &BlobStore,
    work: &Work,
    progress: &Progress<'_>,
    cancelled: &Arc<AtomicBool>,
) -> Result<(), DriverError> {
    let component = slots.component(work.component.as_str()).map_err(|error| error.to_driver_error())?;
    let blobs = |digest: &Digest| {
        Ok(store.read_chunk(digest).map_err(io::Error::other)?.or_else(|| slots.read_chunk(digest)))
    };
    if component.has(&work.tree) {
        return component.restore(&work.tree, &blobs).map_err(|error| error.to_driver_error());
    }
    let store_error = |error: StoreError| DriverError::Local(error.to_string());
    let gone = |what: &str| DriverError::Local(format!("{what} is gone from the store"));
    let built = match &work.recipe {
        Recipe::Present => return Err(DriverError::Local("the slot that held the tree is gone".to_owned())),
        Recipe::Deltas { from, steps } => {
            let mut deltas = Vec::new();
            for step in steps {
                let delta =
                    store.open_blob(&step.blob).map_err(store_error)?.ok_or_else(|| gone("the delta"))?;
                deltas.push(OpenFile::new(delta).map_err(|error| DriverError::Local(error.to_string()))?);
            }
            let steps: Vec<_> =
                steps.iter().zip(&deltas).map(|(step, delta)| source_of(step, delta)).collect();
            let source = StagingSource::Deltas { old: *from, steps: &steps, cancelled: Some(cancelled) };
            component.stage(&work.tree, work.bytes, source, progress)
        }
        Recipe::Chunks => {
            let index =
                store.read(&work.tree).map_err(store_error)?.ok_or_else(|| gone("the tree's index"))?;
            let source = StagingSource::Chunks { index: &index, blobs: &blobs };
            component.stage(&work.tree, work.bytes, source, progress)
        }
    };
    built.map(|_| ()).map_err(|error| error.to_driver_error())
}

fn source_of<'a>(step: &DeltaStep, delta: &'a OpenFile) -> DeltaSource<'a> {
    DeltaSource { tree: step.tree, tree_bytes: step.tree_bytes, delta, delta_bytes: step.bytes }
}

/// Puts the tree's index into the store, for peers that build from chunks.
fn offer_index(slots: &Slots, store: &BlobStore, work: &Work) -> Result<(), DriverError> {
    if store.is_complete(&work.tree) {
        return Ok(());
    }
    let Some(index) = slots.read_index(&work.tree) else {
        return Err(DriverError::Local("the new slot's index cannot be read".to_owned()));
    };
    store.insert(&index).map(|_| ()).map_err(|error| match error.is_no_space() {
        true => DriverError::NoSpace(error.to_string()),
        false => DriverError::Local(error.to_string()),
    })
}

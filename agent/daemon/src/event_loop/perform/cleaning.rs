//! Schedules garbage collection: after a release ends, when one does not fit on the disk, and now and then.

use std::time::{Duration, Instant};

use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{DriverError, Event, Input};
use groundswell_protocol::recording::{Effect, Effects};
use tokio::sync::oneshot;

use super::super::Agent;
use super::super::retention::{GarbageCollector, to_make_room};
use crate::event_loop::device::Device;

/// Lets one clean-up cover related events, such as the votes and the revert after a failure.
const CLEAN_UP_DELAY: Duration = Duration::from_secs(1);

/// Versions grow too old without any event.
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(600);

/// When to clean up next, and how much.
#[derive(Debug)]
pub(in crate::event_loop) struct CleanUp {
    due: Instant,
    request: CleanRequest,
}

impl CleanUp {
    /// Starts out scheduled: a release may have ended while no agent ran.
    pub(in crate::event_loop) fn at_start() -> Self {
        Self { due: Instant::now() + CLEAN_UP_DELAY, request: CleanRequest::default() }
    }

    pub(in crate::event_loop) fn schedule(&mut self) {
        self.due = self.due.min(Instant::now() + CLEAN_UP_DELAY);
    }

    /// Makes room before the core retries a release that did not fit.
    pub(in crate::event_loop) fn observe(&mut self, input: &Input<'_>) {
        if let Input::Stored { outcome, .. } | Input::Staged { outcome, .. } = input
            && let Err(DriverError::NoSpace(why)) = outcome
        {
            *self = Self { due: Instant::now(), request: to_make_room(why) };
        }
    }

    fn take_due(&mut self, now: Instant) -> Option<CleanRequest> {
        (self.due <= now).then(|| {
            self.due = now + CLEAN_UP_INTERVAL;
            std::mem::take(&mut self.request)
        })
    }
}

pub(super) fn may_leave_garbage(event: &Event) -> bool {
    match event {
        Event::Stopped { .. } => true,
        Event::Stage { to, .. } => {
            matches!(to, Stage::Failed | Stage::Reverted | Stage::Skipped | Stage::Confirmed)
        }
        _ => false,
    }
}

impl Agent {
    /// Tracks new manifests and starts disk housekeeping that is due. Called for every input, including timers.
    pub(super) fn maintain_disk(&mut self, effects: &Effects) {
        for effect in &effects.list {
            if let Effect::Persist { record, .. } = effect
                && let Some(tree) = self.fetcher.releases.learn(record)
            {
                self.arrivals.published(&tree);
                // Blobs that the publisher relied on are now either in the manifest or unneeded.
                self.fetcher.clean_up.schedule();
            }
        }
        self.clean_if_due();
        self.scan_slots_if_due();
    }

    fn clean_if_due(&mut self) {
        if let Some(request) = self.fetcher.clean_up.take_due(Instant::now()) {
            self.clean_now(request, oneshot::channel().0);
        }
    }

    /// Answers when done.
    pub(in crate::event_loop) fn clean_now(
        &mut self,
        request: CleanRequest,
        answer: oneshot::Sender<CleanReport>,
    ) {
        self.update_stock();
        let mut needs = self.fetcher.releases.retention_plan(&self.node.status(self.clock.now()));
        let mut named = self.node.named_blobs();
        named.extend(self.fetcher.needed());
        let mut scarce = self.node.scarce_trees();
        let over_budget = self.device.iter().flat_map(Device::over_budget);
        scarce.extend(over_budget.flat_map(|rollout| self.fetcher.releases.trees_of(rollout)));
        self.stock.protect(&mut needs, &mut named, &mut scarce);
        let collector = GarbageCollector {
            slots: self.slots.clone(),
            store: self.store.clone(),
            arrivals: self.arrivals.clone(),
            data: self.config.data.clone(),
            request,
        };
        let listed_at = Instant::now();
        tokio::task::spawn_blocking(move || {
            drop(answer.send(collector.clean(&needs, named, scarce, listed_at)));
        });
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::facts::RolloutId;
    use groundswell_storage::store::blobs::StoreError;

    use super::*;

    #[test]
    fn only_a_full_disk_costs_old_versions_and_the_rule_applies_again_later() {
        for (error, versions) in [
            (DriverError::NoSpace("the disk is full".to_owned()), Some(0)),
            (DriverError::NoSpace(StoreError::Quota { needed: 1, total: 1, limit: 1 }.to_string()), None),
            (DriverError::Refused("it is stopped".to_owned()), None),
        ] {
            let mut clean_up = CleanUp::at_start();
            clean_up.observe(&Input::Stored { rollout: RolloutId(Digest([1; 32])), outcome: Err(error) });
            let soon = Instant::now() + CLEAN_UP_DELAY;
            assert_eq!(clean_up.take_due(soon).expect("due").versions, versions);
            assert_eq!(clean_up.take_due(soon), None);
            assert_eq!(clean_up.take_due(soon + CLEAN_UP_INTERVAL), Some(CleanRequest::default()));
        }
    }
}

//! Schedules garbage collection after a release ends, whatever its outcome.

use std::time::{Duration, Instant};

use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::recording::{Effect, Effects};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::super::Agent;
use super::super::retention::GarbageCollector;

/// Lets one clean-up cover related events, such as the votes and the revert after a failure.
const CLEAN_UP_DELAY: Duration = Duration::from_secs(1);

/// When to clean up next.
#[derive(Debug)]
pub(in crate::driver) struct CleanUp(Option<Instant>);

impl CleanUp {
    /// Starts out scheduled: a release may have ended while no agent ran.
    pub(in crate::driver) fn at_start() -> Self {
        Self(Some(Instant::now() + CLEAN_UP_DELAY))
    }

    pub(in crate::driver) fn schedule(&mut self) {
        self.0.get_or_insert_with(|| Instant::now() + CLEAN_UP_DELAY);
    }

    fn take_due(&mut self) -> bool {
        self.0.take_if(|at| *at <= Instant::now()).is_some()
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
        if self.fetcher.clean_up.take_due() {
            drop(self.clean_up());
        }
    }

    /// Cleans up now, and answers when done.
    pub(in crate::driver) fn free_space(&mut self, answer: oneshot::Sender<()>) {
        let work = self.clean_up();
        tokio::spawn(async move {
            // The client may have gone, and a panic has been logged already.
            let _ = work.await;
            let _ = answer.send(());
        });
    }

    fn clean_up(&mut self) -> JoinHandle<()> {
        let needs = self.fetcher.releases.retention_plan(&self.node.status(self.clock.now()));
        let mut named = self.node.named_blobs();
        named.extend(self.fetcher.needed());
        let scarce = self.node.scarce_trees();
        let collector = GarbageCollector {
            slots: self.slots.clone(),
            store: self.store.clone(),
            arrivals: self.arrivals.clone(),
        };
        let listed_at = Instant::now();
        tokio::task::spawn_blocking(move || collector.clean(&needs, named, scarce, listed_at))
    }
}

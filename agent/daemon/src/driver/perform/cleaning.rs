//! Schedules garbage collection after a release ends, whatever its outcome.

use std::time::{Duration, Instant};

use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::recording::{Effect, Effects};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::super::Agent;
use super::super::keeping::Stock;

/// Lets one clean-up cover related events, such as the votes and the revert after a failure.
const AFTER: Duration = Duration::from_secs(1);

/// When to clean up next.
#[derive(Debug)]
pub(in crate::driver) struct CleanUp(Option<Instant>);

impl CleanUp {
    /// Starts out scheduled: a release may have ended while no agent ran.
    pub(in crate::driver) fn at_start() -> Self {
        Self(Some(Instant::now() + AFTER))
    }

    pub(in crate::driver) fn soon(&mut self) {
        self.0.get_or_insert_with(|| Instant::now() + AFTER);
    }

    fn take_due(&mut self) -> bool {
        self.0.take_if(|at| *at <= Instant::now()).is_some()
    }
}

pub(super) fn ends_something(event: &Event) -> bool {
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
    pub(super) fn tidy_up(&mut self, effects: &Effects) {
        for effect in &effects.list {
            if let Effect::Persist { record, .. } = effect
                && let Some(tree) = self.bytes.releases.learn(record)
            {
                self.arrivals.published(&tree);
                // Blobs that the publisher relied on are now either in the manifest or unneeded.
                self.bytes.clean_up.soon();
            }
        }
        self.clean_if_due();
        self.watch_if_due();
    }

    fn clean_if_due(&mut self) {
        if self.bytes.clean_up.take_due() {
            drop(self.clean_up());
        }
    }

    /// Cleans up now, and answers when done.
    pub(in crate::driver) fn make_room(&mut self, answer: oneshot::Sender<()>) {
        let work = self.clean_up();
        tokio::spawn(async move {
            // The client may have gone, and a panic has been logged already.
            let _ = work.await;
            let _ = answer.send(());
        });
    }

    fn clean_up(&mut self) -> JoinHandle<()> {
        let needs = self.bytes.releases.needs(&self.node.status(self.clock.now()));
        let mut named = self.node.named_blobs();
        named.extend(self.bytes.needed());
        let scarce = self.node.scarce_trees();
        let stock =
            Stock { slots: self.slots.clone(), store: self.store.clone(), arrivals: self.arrivals.clone() };
        let asked = Instant::now();
        tokio::task::spawn_blocking(move || stock.clean(&needs, named, scarce, asked))
    }
}

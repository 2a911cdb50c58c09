//! Cleaning up behind releases that ended, however they did.

use std::time::{Duration, Instant};

use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::recording::{Effect, Effects};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::super::Agent;
use super::super::keeping::Stock;

/// An end is seldom alone: the votes that follow a failure, and the switch back, come within this.
const AFTER: Duration = Duration::from_secs(1);

/// When to clean up next.
#[derive(Debug)]
pub(in crate::driver) struct CleanUp(Option<Instant>);

impl CleanUp {
    /// At first once: a release may have ended while no agent ran.
    pub(in crate::driver) fn at_start() -> Self {
        Self(Some(Instant::now() + AFTER))
    }

    /// Something may be needed no more.
    pub(in crate::driver) fn soon(&mut self) {
        self.0.get_or_insert_with(|| Instant::now() + AFTER);
    }

    fn take_due(&mut self) -> bool {
        self.0.take_if(|at| *at <= Instant::now()).is_some()
    }
}

/// Whether this node may now need less than before.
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
    /// What is due on the disk beside the core's effects. Every input comes by here, the clock's too.
    pub(super) fn tidy_up(&mut self, effects: &Effects) {
        for effect in &effects.list {
            if let Effect::Persist { record, .. } = effect
                && let Some(tree) = self.bytes.releases.learn(record)
            {
                self.arrivals.published(&tree);
                // What its publisher counted on is named by it now, or is not needed.
                self.bytes.clean_up.soon();
            }
        }
        self.clean_if_due();
        self.watch_if_due();
    }

    /// Removes versions and blobs that no release needs any more, if any may have ended.
    fn clean_if_due(&mut self) {
        if self.bytes.clean_up.take_due() {
            drop(self.clean_up());
        }
    }

    /// Removes them now, and answers when that is done.
    pub(in crate::driver) fn make_room(&mut self, answer: oneshot::Sender<()>) {
        let work = self.clean_up();
        tokio::spawn(async move {
            // Whoever asked may have gone away, and a panic on the way was logged.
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

//! Holds a trial back until its release's migration has succeeded.
//!
//! The driver sees to it that one machine runs it at a time, and answers at once where it has run already. Meanwhile the
//! vote stays `Staged`, so jurors open another machine if this one dies, and blame nothing on the release.

use super::Installer;
use crate::bounds::MIGRATE_ASK_EVERY;
use crate::facts::Failure;
use crate::node::event::Stage;
use crate::node::input::DriverError;
use crate::node::outbox::Outbox;

impl<O: Outbox> Installer<'_, O> {
    /// A release that is done has been through it.
    pub(super) fn awaits_migration(&mut self) -> bool {
        let rollout = self.node.rollouts.at(self.position);
        if !rollout.manifest.migrates || rollout.is_done() || rollout.install.is_migrated {
            return false;
        }
        if !self.node.awaits_end_of_shared_leases() {
            self.out.migrate(rollout.id, &rollout.manifest.component, rollout.manifest.tree);
        }
        self.state_mut().deadline = Some(self.now + MIGRATE_ASK_EVERY);
        true
    }

    pub(in crate::node) fn handle_migrated(&mut self, outcome: &Result<(), DriverError>) {
        let is_waiting = self.state().stage == Stage::Staged && self.rollout().manifest.migrates;
        match outcome {
            Ok(()) => {
                self.state_mut().is_migrated = true;
                self.state_mut().deadline.take_if(|_| is_waiting);
            }
            // The old version has served throughout, so there is nothing to go back from.
            Err(error) if is_waiting && !self.rollout().ended() => {
                error.words().clone_into(&mut self.state_mut().note);
                self.conclude(Failure::Recovered, error.words());
            }
            Err(_) => {}
        }
    }
}

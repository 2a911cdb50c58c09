//! Keeps a release in place although it fails here: a [supervised](super::supervising) one, or a part of a
//! [rollback](crate::node::rollbacks).
//!
//! Reverting a worker whose broker is down would have the bad version take the jobs once the broker is back. So the release
//! becomes the active version and stays `Failed`, while the driver keeps starting it.

use super::Installer;
use crate::facts::Failure;
use crate::facts::health::Health;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;

impl<O: Outbox> Installer<'_, O> {
    /// A switch that has failed is not kept, since the driver has undone it already.
    pub(super) fn must_keep(&self) -> bool {
        let has_switched = matches!(self.state().stage, Stage::Trial | Stage::Healthy);
        has_switched && self.may_keep()
    }

    pub(super) fn may_keep(&self) -> bool {
        if self.is_supervised() {
            return true;
        }
        let rollout = self.rollout();
        rollout.manifest.rolls_back
            && !rollout.is_stopped()
            && !self.node.replaces_own_software(&rollout.manifest)
            && self.node.follows_rollback(rollout)
    }

    pub(super) fn keep_in_spite_of(&mut self, note: String) {
        if !self.is_active() {
            self.make_trial_active();
        }
        let state = self.state_mut();
        state.failure = Failure::Doubt;
        state.note = note;
        let why = if self.is_supervised() {
            "it stays and is started again, since it is done in the fleet"
        } else {
            "it stays, since the rest of its bundle has rolled back"
        };
        self.enter(Stage::Failed, None, why);
    }

    pub(super) fn watch_kept(&mut self) {
        if self.node.rollouts.trials_of(&self.rollout().manifest.component).next().is_some() {
            return;
        }
        if self.rollout().is_stopped() {
            return self.revert_after_stop();
        }
        let Some(report) = self.health_report().filter(|report| report.health == Health::Healthy) else {
            return;
        };
        self.forget_failed_rule();
        self.forget_complaint();
        let state = self.state_mut();
        // The vote must outrank that of the failure.
        state.attempt = state.attempt.saturating_add(1);
        state.failed_here = false;
        state.numbers = report.numbers;
        state.note = report.note;
        self.enter(Stage::Healthy, None, "it has recovered");
        self.retry_its_users();
    }
}

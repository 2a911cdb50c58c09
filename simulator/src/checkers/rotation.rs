//! Checks that rollouts completed before a key rotation cannot be stopped after it.

use std::collections::BTreeSet;

use groundswell_protocol::facts::RolloutId;

use super::{Checkers, Property};
use crate::time::Moment;

#[derive(Default)]
pub(super) struct KeyRotation {
    /// Rollouts that the new policy lists as done.
    pub(super) done: BTreeSet<RolloutId>,
    /// Machines that learnt of the policy since they last started.
    pub(super) informed: BTreeSet<u32>,
}

impl Checkers {
    /// `done` lists the rollouts completed before the rotation.
    pub fn on_rotation(&mut self, done: impl Iterator<Item = RolloutId>) {
        self.rotation.done.extend(done);
    }

    /// S1: a rollout that the newest policy lists as done must not be stopped.
    pub(super) fn check_stop(&mut self, now: Moment, machine: u32, rollout: RolloutId) {
        if self.rotation.done.contains(&rollout) && self.rotation.informed.contains(&machine) {
            let what = format!("stops {rollout:?}, which the newest policy names as done");
            self.record_violation(now, Property::S1, Some(machine), what);
        }
    }
}

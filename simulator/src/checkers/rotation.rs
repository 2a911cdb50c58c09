//! Checks that rollouts completed before a key rotation cannot be stopped after it.

use std::collections::BTreeSet;

use groundswell_protocol::facts::RolloutId;

use super::{Property, Referees};
use crate::world::queue::Moment;

#[derive(Default)]
pub(super) struct Rotated {
    /// Rollouts that the new policy lists as done.
    pub(super) done: BTreeSet<RolloutId>,
    /// Machines that learnt of the policy since they last started.
    pub(super) knowing: BTreeSet<u32>,
}

impl Referees {
    /// `done` lists the rollouts completed before the rotation.
    pub fn rotated(&mut self, done: impl Iterator<Item = RolloutId>) {
        self.rotated.done.extend(done);
    }

    /// S1: a rollout that the newest policy lists as done must not be stopped.
    pub(super) fn judge_stop(&mut self, now: Moment, place: u32, rollout: RolloutId) {
        if self.rotated.done.contains(&rollout) && self.rotated.knowing.contains(&place) {
            let what = format!("stops {rollout:?}, which the newest policy names as done");
            self.breach(now, Property::S1, Some(place), what);
        }
    }
}

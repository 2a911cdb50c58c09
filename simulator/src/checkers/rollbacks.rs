//! S24: a rollback stays.

use groundswell_protocol::facts::{RolloutId, StopReason, VoteState};
use groundswell_protocol::identity::NodeId;

use super::release::ReleaseModel;
use super::{Checkers, Property};
use crate::time::Moment;

impl Checkers {
    /// Whether all parts of its bundle are rollbacks, and it is not the first.
    pub(super) fn follows_rollback(&self, model: &ReleaseModel) -> bool {
        model.bundle.first().is_some_and(|first| *first != model.rollout)
            && model.bundle.iter().all(|part| self.releases[part].rolls_back)
    }

    pub(super) fn note_vote_on_rollback(
        &mut self,
        machine: u32,
        rollout: RolloutId,
        voter: NodeId,
        vote: VoteState,
    ) {
        if self.releases.get(&rollout).is_none_or(|model| !model.rolls_back) {
            return;
        }
        let Some(state) = self.node_rollouts.get_mut(&(machine, rollout)) else { return };
        if vote == VoteState::Healthy {
            state.gone_back.insert(voter);
        } else {
            state.gone_back.remove(&voter);
        }
    }

    pub(super) fn check_stop_ballot(
        &mut self,
        now: Moment,
        juror: u32,
        rollout: RolloutId,
        reason: StopReason,
    ) {
        // Such a ballot only repeats the stop of another part.
        if reason == StopReason::Bundle || self.liars.contains(&juror) {
            return;
        }
        let follows = self.releases.get(&rollout).is_some_and(|model| self.follows_rollback(model));
        if follows || !self.node_rollout(now, juror, rollout).gone_back.is_empty() {
            let what = "votes to stop a rollback after something has gone back".to_owned();
            self.record_violation(now, Property::S24, Some(juror), what);
        }
    }
}

//! Whether a wave has room for a member, and how many jurors are through their trial.

use super::counts::Counts;
use super::{MemberClass, MemberView, View, phase};
use crate::bounds::REPROBE;
use crate::facts::{Failure, VoteState};

impl View {
    /// Whether the member of `rank` may begin without exceeding the wave, as far as this view knows.
    ///
    /// Replaced members may return or announce at the same time; the one opened last wins. `allowed` limits the members
    /// that have begun, not counting failed or lost ones.
    pub fn has_capacity(&self, rank: u32, among: impl Iterator<Item = u32>, allowed: u32) -> bool {
        let mut others = 0;
        for other in among.filter(|other| *other != rank) {
            let Some(Some(seen)) = self.members.get(other as usize) else { continue };
            let state = self.votes.get(other as usize).copied().flatten().map(|(_, state)| state);
            others += u32::from(match (state, seen.counted) {
                // Nobody begins while it is not known whether the release is to blame.
                (Some(VoteState::Failed(Failure::Unknown)), _)
                    if self.clock.0 < seen.since.0.saturating_add(REPROBE.times(2).0) =>
                {
                    return false;
                }
                (_, MemberClass::Lost | MemberClass::Bad | MemberClass::Silent | MemberClass::Doubt) => false,
                (
                    _,
                    MemberClass::Suspect
                    | MemberClass::Unmeasured
                    | MemberClass::Deferred
                    | MemberClass::Pinned
                    | MemberClass::Left,
                ) => false,
                // It is about to begin. Retries go first, since others may be waiting for their outcome.
                (Some(VoteState::Staged), _) => (self.has_tried(other), other) > (self.has_tried(rank), rank),
                (state, _) => !matches!(state, None | Some(VoteState::Skip(_))),
            });
        }
        others < allowed
    }

    /// Whether a member from this rank on says that it has begun.
    pub fn has_begun_from(&self, rank: u32) -> bool {
        let mut votes = self.votes.iter().skip(rank as usize).flatten();
        votes.any(|(_, state)| matches!(state, VoteState::Trying | VoteState::Healthy | VoteState::Failed(_)))
    }

    /// Whether any member says that it has passed its trial, even one that is silent by now.
    pub fn has_any_passed(&self) -> bool {
        self.votes.iter().flatten().any(|(_, state)| *state == VoteState::Healthy)
    }

    /// Whether a member is on trial, and is still expected to say how that ends.
    pub fn has_open_trial(&self) -> bool {
        let mut trying = self.trying().filter_map(|rank| self.members.get(rank)?.as_ref());
        trying.any(|seen| seen.counted == MemberClass::Open)
    }

    /// Whether a member has failed, and has yet to say how the old version fares.
    pub fn has_unexplained_failure(&self) -> bool {
        self.votes.iter().flatten().any(|(_, state)| *state == VoteState::Failed(Failure::Unknown))
    }

    /// Members that are retrying after a doubtful failure, which is still undecided.
    pub fn retrying(&self) -> u32 {
        let members = self.members.iter().zip(&self.votes).filter_map(|(seen, vote)| seen.zip(*vote));
        let retries = |(seen, (attempt, state)): (MemberView, (u8, VoteState))| {
            attempt > 1
                && matches!(state, VoteState::Staged | VoteState::Trying)
                && matches!(seen.counted, MemberClass::Open | MemberClass::Waiting)
        };
        members.map(retries).map(u32::from).sum()
    }

    /// Whether the member of `rank` has been through a trial.
    pub fn has_tried(&self, rank: u32) -> bool {
        self.votes.get(rank as usize).copied().flatten().is_some_and(|(attempt, state)| {
            attempt > 1 || matches!(state, VoteState::Healthy | VoteState::Failed(_))
        })
    }

    /// Whether another member was opened in the place of this one, which has not begun.
    pub fn is_replaced(&self, rank: u32) -> bool {
        let seen = self.members.get(rank as usize).copied().flatten();
        seen.is_some_and(|seen| {
            phase(seen.vote).0 == 0
                && matches!(seen.counted, MemberClass::Lost | MemberClass::Overdue | MemberClass::Blocked)
        })
    }

    /// How many of these ranks are good, and how many are good or replaced.
    pub fn settled_among(&self, ranks: &[u32]) -> (u32, u32) {
        let mut counts = Counts::default();
        for seen in ranks.iter().filter_map(|rank| self.members.get(*rank as usize)?.as_ref()) {
            counts.exchange(MemberClass::Open, seen.counted);
        }
        (counts.good, counts.good + counts.all_lost())
    }
}

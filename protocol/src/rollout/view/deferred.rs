//! Members that may not begin now, because of a window or a pin.
//!
//! They count as lost, so others are opened in their place. Afterwards they are resumed in the order of their ranks, as
//! the wave has room: else a whole zone would begin when its window opens.

use super::{MemberClass, View, phase};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Deferral {
    /// It now belongs to a ring that is not open, or was retired.
    Moved,
    /// Its own pin. The rollout can be done without it.
    OwnPin,
    /// The cause is gone, and it waits for room in the wave.
    Turn,
    Window,
    /// A pin on its ring or the whole fleet.
    GroupPin,
}

impl Deferral {
    pub(super) fn class(self) -> MemberClass {
        match self {
            Self::Moved => MemberClass::Lost,
            Self::OwnPin => MemberClass::Pinned,
            Self::Turn | Self::Window | Self::GroupPin => MemberClass::Deferred,
        }
    }
}

impl View {
    /// Call before a tally, with the cause for each open rank. Returns the strongest.
    pub fn defer(&mut self, open: u32, cause: impl Fn(u32) -> Option<Deferral>) -> Option<Deferral> {
        for rank in 0..open {
            let has_begun = phase(self.votes.get(rank as usize).copied().flatten()) != phase(None);
            let before = self.deferred.get(&rank).copied();
            // A retry needs no new place in the wave.
            let turn = before.filter(|_| !self.has_tried(rank)).map(|_| Deferral::Turn);
            let after = if has_begun { None } else { cause(rank).or(turn) };
            if after != before {
                match after {
                    Some(after) => self.deferred.insert(rank, after),
                    None => self.deferred.remove(&rank),
                };
                self.note_changed(rank);
            }
        }
        self.deferred.values().copied().max()
    }

    pub fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Whether a window, or a pin on its ring, keeps a member from trying again after a doubtful failure.
    pub fn has_deferred_retry(&self) -> bool {
        self.deferred.iter().any(|(rank, why)| *why >= Deferral::Window && self.has_tried(*rank))
    }

    pub fn is_deferred(&self, rank: u32) -> bool {
        self.deferred.contains_key(&rank)
    }

    /// Resumes up to `room` members. Returns whether the tally is outdated.
    pub fn resume(&mut self, room: u32) -> bool {
        let is_there = |rank: u32| {
            self.members
                .get(rank as usize)
                .copied()
                .flatten()
                .is_some_and(|seen| seen.counted == MemberClass::Deferred)
        };
        let waiting = self.deferred.iter().filter(|(rank, why)| **why == Deferral::Turn && is_there(**rank));
        let ranks: Vec<u32> = waiting.map(|(rank, _)| *rank).take(room as usize).collect();
        for rank in &ranks {
            self.deferred.remove(rank);
            self.note_changed(*rank);
        }
        !ranks.is_empty()
    }
}

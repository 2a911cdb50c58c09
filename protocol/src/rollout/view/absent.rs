//! Members of a large fleet that have said nothing since the rollout began.
//!
//! Each member speaks once at the beginning, so the time that a silent one gets need not begin anew with its wave. It still
//! gets [`ABSENT_GRACE`] there, in case that word was lost.

use super::{View, ViewContext};
use crate::bounds::{ABSENT_GRACE, PRESENCE_WAIT};
use crate::time::Span;

/// The ranks that have voted or sent a beacon.
#[derive(Debug, Default)]
pub(super) struct Spoken {
    by_rank: Vec<bool>,
    count: u32,
}

impl Spoken {
    pub(super) fn insert(&mut self, rank: u32) {
        let index = rank as usize;
        if self.by_rank.len() <= index {
            self.by_rank.resize(index + 1, false);
        }
        if !std::mem::replace(&mut self.by_rank[index], true) {
            self.count += 1;
        }
    }

    fn contains(&self, rank: u32) -> bool {
        self.by_rank.get(rank as usize).copied().unwrap_or(false)
    }
}

impl View {
    /// Returns when, on the juror's clock, a member that was opened at `opened` and has never spoken counts as off.
    pub(super) fn absent_from(&self, context: &ViewContext<'_>, rank: u32, opened: Span) -> Option<Span> {
        let roster = context.roster;
        // A juror that has started late has heard nobody, which says nothing of the members.
        let has_heard_most = 3 * self.spoken.count >= 2 * roster.always_on_below(roster.count());
        if !roster.is_large || !has_heard_most || self.spoken.contains(rank) {
            return None;
        }
        let word_is_overdue = Span(PRESENCE_WAIT.0 + roster.presence_spread().0 + ABSENT_GRACE.0);
        let grace_ends = Span(opened.0.saturating_add(ABSENT_GRACE.0));
        Some(context.time_to_begin(true).max(word_is_overdue).max(grace_ends))
    }
}

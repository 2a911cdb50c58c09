//! Finds the open members whose beacons are overdue, for a juror's inquiries.

use super::{MemberView, View, ViewContext};
use crate::bounds::{INQUIRY_RANKS_MAX, MISSED_PERIODS};
use crate::facts::{Failure, VoteState};
use crate::time::{Span, Time};

impl View {
    /// When the juror of a seat was last heard from.
    pub fn juror_heard(&self, seat: usize) -> Option<Time> {
        self.jurors.last(seat)
    }

    /// When the member of a rank was last heard from.
    pub fn member_heard(&self, rank: usize) -> Option<Time> {
        self.heard.last(rank)
    }

    /// Scans `count` open ranks from `first`, wrapping around. Returns up to `INQUIRY_RANKS_MAX` other members that
    /// will soon count as silent, and where to continue.
    pub fn missed(&self, context: &ViewContext<'_>, first: u32, count: u32) -> (Vec<u32>, u32) {
        let open = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        let first = if first < open { first } else { 0 };
        let on_trial = context.member_period();
        let quiet = context.quiet_period();
        let mut missed = Vec::new();
        let mut next = first;
        for step in 0..count.min(open) {
            let rank = first.wrapping_add(step) % open;
            if missed.len() >= INQUIRY_RANKS_MAX {
                break;
            }
            next = rank.wrapping_add(1) % open;
            if self.is_missed(context, rank, on_trial, quiet) {
                missed.push(rank);
            }
        }
        missed.sort_unstable();
        (missed, next)
    }

    fn is_missed(&self, context: &ViewContext<'_>, rank: u32, on_trial: Span, quiet: Span) -> bool {
        let index = rank as usize;
        let Some(seen) = self.members.get(index).and_then(Option::as_ref) else { return false };
        if context.roster.members.get(index) == Some(&context.me) || is_final(seen) {
            return false;
        }
        let silence = if seen.is_on_trial() { on_trial } else { quiet }.times(MISSED_PERIODS);
        let heard = self.member_heard(index);
        // Its beacons were rare or absent before its current phase.
        self.clock >= Span(seen.since.0.saturating_add(silence.0))
            && heard.is_none_or(|at| context.now >= at + silence)
    }
}

/// No later vote can change its class.
fn is_final(seen: &MemberView) -> bool {
    matches!(seen.vote, Some((_, VoteState::Failed(Failure::Recovered))))
}

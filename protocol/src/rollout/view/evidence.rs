//! What the requests behind the votes amount to (S28).
//!
//! A brief trial counts only beside a full one. Passes outweigh a failure only with as many requests, and no ring ends
//! while a trial is finding errors.

use std::ops::Range;

use super::{MemberClass, MemberView, Tally, View, ViewContext};
use crate::bounds::REMEASURE;
use crate::facts::{Failure, TrialReport, VoteState};
use crate::measure::reading::Standing;
use crate::mutations::swappable;
use crate::time::Span;

impl View {
    /// Call with each vote of the member that has one.
    pub fn record_trial(&mut self, rank: u32, report: TrialReport) {
        self.trials.insert(rank, report);
    }

    pub(super) fn is_brief(&self, rank: u32) -> bool {
        self.trials.get(&rank).is_some_and(|report| report.is_brief)
    }

    pub(super) fn weigh_evidence(&self, context: &ViewContext<'_>, tally: &mut Tally) {
        if self.trials.is_empty() {
            return;
        }
        let ring = context.roster.ring_ranks(context.roster.current_ring(context.open));
        let enough = context.plan.enough.unwrap_or_default().requests;
        let mut has_full_trial = false;
        let mut failed_requests = 0;
        for (rank, report) in self.trials.range(ring.clone()) {
            let Some(seen) = self.seen(*rank) else { continue };
            if seen.counted.is_failure() {
                failed_requests = failed_requests.max(report.requests.min(enough));
            } else if seen.baked {
                has_full_trial |= !report.is_brief;
                tally.requests = tally.requests.saturating_add(report.requests).min(enough);
            }
            tally.erring += u32::from(self.is_finding_errors(context, *rank, seen));
        }

        let has_passes = tally.good > tally.earlier_good;
        if !counts_brief_trials(has_full_trial) {
            tally.good = tally.earlier_good;
        }
        // Until one has passed, the next machine may bring the evidence, unless it is known to have no clients.
        let has_no_answer = has_passes || self.are_all_with_clients_lost(context, ring);
        tally.is_unrefuted = has_no_answer && outweighs(failed_requests, tally.requests);
    }

    /// Counts those of the members that have passed, and are off now.
    pub fn count_absent_passes(&self, ranks: Range<u32>) -> u32 {
        let has_passed =
            |rank: u32| matches!(self.votes.get(rank as usize), Some(Some((_, VoteState::Healthy))));
        let is_absent = |rank: u32| {
            self.seen(rank).is_some_and(|seen| matches!(seen.counted, MemberClass::Left | MemberClass::Lost))
        };
        ranks.map(|rank| u32::from(has_passed(rank) && is_absent(rank))).sum()
    }

    fn seen(&self, rank: u32) -> Option<&MemberView> {
        self.members.get(rank as usize)?.as_ref()
    }

    /// It has a deadline, since the member may lie.
    fn is_finding_errors(&self, context: &ViewContext<'_>, rank: u32, seen: &MemberView) -> bool {
        swappable!(is_finding_errors());
        let lasted = Span(self.clock.0.saturating_sub(seen.since.0));
        // `seen` keeps the first vote of a phase, and all failures are one phase.
        if matches!(self.votes.get(rank as usize), Some(Some((_, VoteState::Failed(Failure::Unknown))))) {
            return lasted < REMEASURE.times(2);
        }
        seen.counted == MemberClass::Suspect
            && self.standings.get(&rank) == Some(&Standing::MayFail)
            && lasted < context.longest_trial()
    }

    fn are_all_with_clients_lost(&self, context: &ViewContext<'_>, ring: Range<u32>) -> bool {
        let is_lost = |rank: &u32| {
            let class = self.seen(*rank).map(|seen| seen.counted).unwrap_or_default();
            !matches!(class, MemberClass::Open | MemberClass::Waiting | MemberClass::Good)
        };
        let mut ranks =
            context.roster.ranks_with_clients.iter().filter(|rank| ring.contains(rank)).peekable();
        ranks.peek().is_some() && ranks.all(is_lost)
    }
}

fn counts_brief_trials(has_full_trial: bool) -> bool {
    swappable!(counts_brief_trials());
    has_full_trial
}

fn outweighs(failed_requests: u32, served_requests: u32) -> bool {
    swappable!(outweighs());
    failed_requests > served_requests
}

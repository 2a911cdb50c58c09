//! What stands between a rollout and its next ring, or the machines after its canary: soak, check, approval, and the other
//! parts of its bundle.

use std::collections::BTreeMap;

use super::Node;
use super::bundles::{Awaited, BundleProgress};
use super::outbox::Outbox;
use super::rollout::Rollout;
use crate::bounds::CHECK_EXTRA;
use crate::mutations::swappable;
use crate::rollout::gate::{Ceiling, Hold, ring_is_complete};
use crate::time::{Span, Time};
use crate::wire::frame::Frame;

/// A juror's knowledge. Times are on its clock; a restart begins a soak anew.
#[derive(Debug, Default)]
pub(super) struct RingProgress {
    /// How many of the plan's rings are complete, and how many have also soaked and passed their check.
    pub(super) complete: usize,
    pub(super) cleared: usize,
    /// The plan has a gate after the canary, and the rollout has come to it.
    pub(super) is_canary_through: bool,
    /// The ring that soaks, and since when.
    soaking: Option<(usize, Span)>,
    /// The rank that is asked to run the check, and since when.
    pub(super) checker: Option<(u32, Span)>,
    asked_at: Option<Time>,
    pub(super) awaited: Option<Awaited>,
    /// By rank, whether its check passed.
    pub(super) results: BTreeMap<u32, bool>,
}

impl Rollout {
    /// Call after each tally. Returns what keeps the next ring shut, or the rollout from being done.
    pub(super) fn review_rings(&mut self, bundle: Option<&BundleProgress>) -> Option<Ceiling> {
        let roster = &self.roster;
        let open = self.derived.open.min(self.roster.count());
        let current = roster.current_ring(open);
        let next = roster.ring_at(open);
        let is_complete = ring_is_complete(roster, &self.derived, &self.tally);
        self.rings.complete = if is_complete { next } else { current };
        self.rings.cleared = current;
        self.rings.awaited = None;
        let until = |hold, is_stall| Some(Ceiling { open, hold, is_stall });
        if !self.tally.has_ring_taken_it() || self.tally.has_too_many_failures() {
            self.rings.soaking = None;
        }
        if let Some((hold, is_stall)) = self.canary_gate(is_complete) {
            return until(hold, is_stall);
        }
        let roster = &self.roster;
        if open > 0 && !is_complete {
            self.rings.checker = None;
            return None;
        }
        let is_last = open == roster.count();
        if open > 0 {
            self.rings.awaited = bundle.and_then(|bundle| bundle.awaits_complete(current + 1));
            if let Some(awaited) = self.rings.awaited {
                return until(Hold::Bundle, !awaited.is_live);
            }
            if current + 1 < self.manifest.plan.rings.len()
                && let Some((hold, is_stall)) = self.soak_and_check(current)
            {
                return until(hold, is_stall);
            }
        }
        self.rings.cleared = next;
        self.rings.awaited = bundle
            .and_then(|bundle| if is_last { bundle.awaits_complete(next) } else { bundle.awaits_turn(next) });
        match self.rings.awaited {
            Some(Awaited { is_live: false, .. }) => until(Hold::Bundle, true),
            _ if self.lacks_approval(next) => until(Hold::Approval, false),
            awaited => awaited.and(until(Hold::Bundle, false)),
        }
    }

    /// Whether the first wave of the last ring is good, and no operator has promoted the release beyond it.
    fn is_canary_through(&self, is_ring_complete: bool) -> bool {
        let last = self.roster.ring_count() - 1;
        let Some(wave_ends) = self.roster.waves_of(last).next() else { return false };
        let ranks = self.roster.ring_ranks(last);
        let canaries = wave_ends - ranks.start;
        let mut good = self.tally.good - self.tally.earlier_good;
        // An approval may take all night. Otherwise each reboot of a canary would open one more machine.
        if self.lacks_canary_approval() {
            good += self.view.count_absent_passes(ranks);
        }
        self.roster.current_ring(self.derived.open) == last
            && self.ballots.promoted() <= wave_ends
            && (good >= canaries || is_ring_complete && good > 0)
    }

    /// The hold, and whether it counts as a stall.
    fn canary_gate(&mut self, is_ring_complete: bool) -> Option<(Hold, bool)> {
        swappable!(canary_gate());
        let plan = &self.manifest.plan;
        self.rings.is_canary_through = !plan.canary.is_empty() && self.is_canary_through(is_ring_complete);
        if !self.rings.is_canary_through {
            return None;
        }
        let lacks_approval = self.lacks_canary_approval();
        self.awaits_check(self.roster.ring_count() - 1).or(lacks_approval.then_some((Hold::Approval, false)))
    }

    fn lacks_canary_approval(&self) -> bool {
        let plan = &self.manifest.plan;
        plan.canary.approve && !self.is_approved(plan.canary_approval())
    }

    fn lacks_approval(&self, ring: usize) -> bool {
        swappable!(lacks_approval());
        self.manifest.plan.rings.get(ring).is_some_and(|ring| ring.approve) && !self.is_approved(ring)
    }

    pub(super) fn is_approved(&self, ring: usize) -> bool {
        self.ballots.approved().is_some_and(|approved| ring <= approved as usize)
    }

    /// The hold, and whether it counts as a stall.
    fn soak_and_check(&mut self, ring: usize) -> Option<(Hold, bool)> {
        swappable!(soak_and_check());
        let clock = self.view.clock();
        if self.rings.soaking.is_none_or(|(soaking, _)| soaking != ring) {
            self.rings.soaking = Some((ring, clock));
        }
        self.awaits_check(ring).or_else(|| self.soak_left(ring).map(|_| (Hold::Soak, false)))
    }

    /// The hold, and whether it counts as a stall.
    fn awaits_check(&mut self, ring: usize) -> Option<(Hold, bool)> {
        let clock = self.view.clock();
        let timeout_s = self.manifest.plan.check_of(ring).map(|check| check.timeout_s);
        let checker = self.view.first_good(self.roster.ring_ranks(ring));
        let before = self.rings.checker.take();
        if timeout_s.is_some() && checker.is_none() && self.tally.unstarted > 0 {
            // Nothing runs that could be checked.
            return Some((Hold::NoGoodMachine, true));
        }
        if let Some((timeout_s, rank)) = timeout_s.zip(checker) {
            match self.check_result(ring) {
                Some((_, true)) => {}
                Some((_, false)) => return Some((Hold::CheckFailed, true)),
                None => {
                    let since = before.filter(|(asked, _)| *asked == rank).map_or(clock, |(_, since)| since);
                    self.rings.checker = Some((rank, since));
                    let limit = Span::seconds(timeout_s.into()).0 + CHECK_EXTRA.0;
                    return Some((Hold::Check, clock.0 - since.0 >= limit));
                }
            }
        }
        None
    }

    /// The rank that ran it, and whether it passed. A machine that nobody would have asked cannot answer for its ring.
    pub(super) fn check_result(&self, ring: usize) -> Option<(u32, bool)> {
        let ranks = self.roster.ring_ranks(ring);
        let end = self.view.first_good(ranks.clone()).map_or(ranks.end, |rank| rank + 1);
        self.rings.results.range(ranks.start..end).next().map(|(rank, passed)| (*rank, *passed))
    }

    pub(super) fn soak_left(&self, ring: usize) -> Option<Span> {
        let (_, since) = self.rings.soaking.filter(|(soaking, _)| *soaking == ring)?;
        let ends = since.0 + Span::seconds(self.manifest.plan.rings.get(ring)?.soak_s.into()).0;
        ends.checked_sub(self.view.clock().0).filter(|left| *left > 0).map(Span)
    }
}

impl Node {
    /// Repeated until the result arrives, since frames may be lost and the machine may restart.
    pub(super) fn ask_for_check(&mut self, rollout: &mut Rollout, now: Time, out: &mut impl Outbox) {
        let Some((rank, _)) = rollout.rings.checker.filter(|_| rollout.allowed.hold == Hold::Check) else {
            return;
        };
        let period = rollout.roster.juror_period(&rollout.manifest.plan);
        if rollout.rings.asked_at.is_some_and(|at| now < at + period) {
            return;
        }
        rollout.rings.asked_at = Some(now);
        match rollout.roster.members.get(rank as usize) {
            Some(node) if *node == self.me => rollout.install.note_check_request(self.me),
            Some(node) => out.send(*node, Frame::CheckRequest { rollout: rollout.id }.encode()),
            None => {}
        }
    }
}

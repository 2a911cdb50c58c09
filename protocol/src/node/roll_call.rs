//! Counts the machines that are down against a budget, in a fleet where nobody hears from all.
//!
//! The grantor that a machine asks first calls the roll of the members that the budget covers. The other grantors count
//! only leases. Without claims nothing is sent.

use super::Node;
use super::outbox::Outbox;
use crate::identity::NodeId;
use crate::lease::budget::book::Claimant;
use crate::lease::budget::roll::Scope;
use crate::lease::{Answer, Claim};
use crate::mutations::swappable;
use crate::time::Time;
use crate::wire::frame::Frame;

impl Node {
    pub(super) fn uses_roll_calls(&self) -> bool {
        swappable!(uses_roll_calls());
        self.is_large()
    }

    pub(super) fn handle_first_lease_request(
        &mut self,
        now: Time,
        from: NodeId,
        round: u64,
        claim: Claim,
        out: &mut impl Outbox,
    ) {
        let Some((_, census)) = self.trust.newest_census() else { return };
        let Some(zone) = census.member(&from).map(|member| member.zone) else { return };
        Self::forget_leases(&self.book.expire(now), out);
        // A late copy must not take away what was granted.
        let is_late =
            self.book.entries.get(&from).is_some_and(|entry| {
                entry.round > round || entry.round == round && entry.claim == Some(claim)
            });
        if is_late || !self.uses_roll_calls() || !self.grants_to(&from) {
            self.handle_lease_request(now, from, round, Some(claim), out);
            return;
        }

        let scope = if claim.fleet.is_some() { Scope::Fleet } else { Scope::Zone(zone) };
        self.roll.call(now, scope, census);
        self.schedule.mark_timers_changed();
        self.note_upgrades_in_book();
        match self.judge_by_roll(from, zone, claim) {
            Some(Answer::Granted) => self.handle_lease_request(now, from, round, Some(claim), out),
            Some(refusal) => {
                // Like any refusal, it ends the machine's earlier lease.
                self.handle_lease_request(now, from, round, None, out);
                self.answer_claim(now, from, round, refusal, out);
            }
            None => self.put_off(now, from, round, out),
        }
    }

    /// `None` while it depends on answers that may still come.
    fn judge_by_roll(&self, node: NodeId, zone: u16, claim: Claim) -> Option<Answer> {
        let claimant = Claimant { node, zone, shares_with: &|other| self.share_budget(&node, other) };
        if self.book.judge_first(claimant, claim, &self.roll.found_absent()) == Answer::Full {
            return Some(Answer::Full);
        }
        let at_worst = self.book.judge_first(claimant, claim, &self.roll.possibly_absent());
        if at_worst == Answer::Full { None } else { Some(at_worst) }
    }

    fn put_off(&mut self, now: Time, to: NodeId, round: u64, out: &mut impl Outbox) {
        let wait_ms = u32::try_from(self.roll.backlog().0).unwrap_or(u32::MAX);
        if to == self.me {
            self.handle_lease_pending(now, to, round, wait_ms);
        } else {
            out.send(to, Frame::LeasePending { round, wait_ms }.encode());
        }
    }

    pub(super) fn call_roll_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        if self.roll.deadline().is_none_or(|at| now < at) {
            return;
        }
        if !self.uses_roll_calls() {
            self.roll.clear();
            return;
        }
        self.roll.expire(now);
        for member in self.roll.take_batch(now) {
            if member == self.me {
                let is_on_trial = self.has_trial_under_way();
                self.roll.note_answer(now, member, is_on_trial);
            } else {
                out.send(member, Frame::RollCall.encode());
            }
        }
    }

    /// Any member gets an answer, since it may be a grantor by a census that has not arrived here.
    pub(super) fn answer_roll_call(&self, from: NodeId, out: &mut impl Outbox) {
        if self.is_always_on(&from) {
            out.send(from, Frame::Present { is_on_trial: self.has_trial_under_way() }.encode());
        }
    }

    pub(super) fn handle_present(&mut self, now: Time, from: NodeId, is_on_trial: bool) {
        self.roll.note_answer(now, from, is_on_trial);
        self.schedule.mark_timers_changed();
    }

    fn has_trial_under_way(&self) -> bool {
        self.rollouts
            .iter()
            .any(|rollout| rollout.install.is_in_progress() && !rollout.install.cannot_revert())
    }
}

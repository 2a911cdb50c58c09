//! A grantor's side of [leases](crate::lease): answers requests, and keeps each grant on disk before it says so.

use std::collections::BTreeSet;

use super::Node;
use super::outbox::Outbox;
use super::record::Record;
use super::rollout::Rollout;
use super::writes::AfterWrite;
use crate::bounds::{BEACON_IDLE, DOWN_AFTER_MIN, FRESH_PERIODS, PENDING_MAX};
use crate::committee::Committee;
use crate::identity::NodeId;
use crate::lease::budget::book::{Absent, Claimant, Entry};
use crate::lease::{Answer, Claim};
use crate::mutations::swappable;
use crate::rollout::quorum::Quorum;
use crate::time::Time;
use crate::wire::frame::Frame;

impl Node {
    /// The grantors of this machine's environment.
    pub(super) fn grantors(&self) -> &[NodeId] {
        self.grantors_of(&self.me)
    }

    /// The voters of a machine's environment, by rising key. One that is no member has the whole fleet's.
    pub(super) fn voters_of(&self, node: &NodeId) -> &[NodeId] {
        let member = self.trust.newest_census().and_then(|(_, census)| census.member(node));
        member.map_or(self.members.electors.as_slice(), |member| self.members.voters_in(member.ring))
    }

    fn grantors_of(&self, node: &NodeId) -> &[NodeId] {
        let voters = self.voters_of(node);
        &voters[..voters.len().min(Committee::BudgetGrantors.size_max())]
    }

    /// Quorum sizes for the voters of this machine's environment, capped at a full jury.
    pub(super) fn own_quorum(&self) -> Quorum {
        Quorum::among(self.grantors().len())
    }

    pub(super) fn is_grantor(&self, node: &NodeId) -> bool {
        self.grantors().binary_search(node).is_ok()
    }

    pub(super) fn grants_to(&self, node: &NodeId) -> bool {
        self.grantors_of(node).binary_search(&self.me).is_ok()
    }

    /// Whether two machines count in the same budget. An environment that is off must not use up another's.
    pub(super) fn share_budget(&self, one: &NodeId, other: &NodeId) -> bool {
        let Some((_, census)) = self.trust.newest_census() else { return true };
        !census.has_own_voters() || census.ring_of(one) == census.ring_of(other)
    }

    /// Without a claim it is a release.
    pub(super) fn handle_lease_request(
        &mut self,
        now: Time,
        from: NodeId,
        round: u64,
        claim: Option<Claim>,
        out: &mut impl Outbox,
    ) {
        let member = self.trust.newest_census().and_then(|(_, census)| census.member(&from));
        let Some(zone) = member.map(|member| member.zone) else { return };
        let ended = self.book.expire(now);
        Self::forget_leases(&ended, out);
        let (held, is_being_written) = match self.book.entries.get(&from) {
            Some(entry) if entry.round > round => return,
            Some(entry) => (entry.claim, entry.is_being_written),
            None => (None, false),
        };
        let mut entry = Entry { round, claim, zone, asked_at: now, reminded_at: now, is_being_written };
        let mut answer = None;
        if claim == held {
            answer = claim.filter(|_| !is_being_written).map(|_| Answer::Granted);
        } else if let Some(claim) = claim {
            self.note_upgrades_in_book();
            let claimant =
                Claimant { node: from, zone, shares_with: &|other| self.share_budget(&from, other) };
            let verdict = self.book.judge(claimant, claim, &self.absent_members(now));
            match verdict {
                // One write for each member, so that none can fill the queue.
                Answer::Granted if is_being_written || !self.write_lease(from, round, claim, out) => {
                    entry.claim = None;
                }
                Answer::Granted => entry.is_being_written = true,
                refusal => (entry.claim, answer) = (None, Some(refusal)),
            }
        }
        if held.is_some() && entry.claim.is_none() {
            Self::forget_leases(&[from], out);
            self.roll.note_release(now, from);
        }
        self.book.entries.grant(now, from, entry);
        let Some(answer) = answer else { return };
        self.answer_claim(now, from, round, answer, out);
    }

    pub(super) fn answer_claim(
        &mut self,
        now: Time,
        to: NodeId,
        round: u64,
        answer: Answer,
        out: &mut impl Outbox,
    ) {
        self.send_answer(now, to, round, answer, out);
        if answer != Answer::Granted {
            // A release may have been lost. A machine that is told of a lease that it does not need gives it back.
            for (holder, round) in self.book.take_reminders(now) {
                self.send_answer(now, holder, round, Answer::Granted, out);
            }
        }
    }

    fn write_lease(&mut self, node: NodeId, round: u64, claim: Claim, out: &mut impl Outbox) -> bool {
        self.grants_to(&node)
            && self.writes.len() < PENDING_MAX / 2
            && self.writes.write(Record::Lease { node, round, claim }, AfterWrite::Grant(node), out)
    }

    pub(super) fn grant_when_durable(&mut self, now: Time, node: NodeId, out: &mut impl Outbox) {
        let Some(entry) = self.book.entries.get_mut(&node) else { return };
        entry.is_being_written = false;
        if let Some(round) = entry.claim.map(|_| entry.round) {
            self.send_answer(now, node, round, Answer::Granted, out);
        }
    }

    fn send_answer(&mut self, now: Time, to: NodeId, round: u64, answer: Answer, out: &mut impl Outbox) {
        if to == self.me {
            self.handle_lease_answer(now, to, round, answer, out);
        } else {
            out.send(to, Frame::LeaseAnswer { round, answer }.encode());
        }
    }

    pub(super) fn forget_leases(nodes: &[NodeId], out: &mut impl Outbox) {
        nodes.iter().for_each(|node| out.forget(Record::lease_key(node)));
    }

    pub(super) fn restore_lease(&mut self, node: NodeId, round: u64, claim: Claim) {
        swappable!(restore_lease());
        let reminded_at = Time(0);
        let entry = Entry {
            round,
            claim: Some(claim),
            zone: 0,
            asked_at: Time(0),
            reminded_at,
            is_being_written: false,
        };
        self.book.entries.grant(Time(0), node, entry);
    }

    pub(super) fn update_leases_for_census(&mut self, out: &mut impl Outbox) {
        // The zones may have other numbers now, and members that nobody has asked.
        self.roll.clear();
        if let Some((_, census)) = self.trust.newest_census() {
            Self::forget_leases(&self.book.follow(census), out);
        }
        if !self.has_own_voters() {
            return;
        }
        // Their machines give them back only to the grantors of today.
        let foreign: Vec<NodeId> =
            self.book.holders().map(|(node, _)| *node).filter(|node| !self.grants_to(node)).collect();
        for node in &foreign {
            self.book.entries.release(node);
        }
        Self::forget_leases(&foreign, out);
    }

    /// A crash may have lost the vote that ended a trial. Once that is overdue, the member's beacon decides.
    fn members_on_trial<'a>(&'a self, rollout: &'a Rollout) -> impl Iterator<Item = &'a NodeId> {
        rollout.view.trying().filter_map(|rank| {
            let member = rollout.roster.members.get(rank)?;
            let is_over = rollout.view.has_outlasted_trial(rank) && self.is_well_without(member, rollout);
            if is_over { None } else { Some(member) }
        })
    }

    /// Empty in a large fleet, where a grantor hears only from some. The first [calls the roll](super::roll_call) there.
    pub(super) fn absent_members(&self, now: Time) -> Vec<Absent> {
        let Some((_, census)) = self.trust.newest_census().filter(|_| !self.is_large()) else {
            return Vec::new();
        };
        let for_all = self.rollouts.unfinished().filter(|rollout| rollout.manifest.left_out.is_empty());
        let period =
            for_all.map(|rollout| rollout.manifest.plan.beacon_period()).min().unwrap_or(BEACON_IDLE);
        let silence = period.times(FRESH_PERIODS).max(DOWN_AFTER_MIN);
        // Also under a budget: a machine that was off for long resumes its trial after its lease has run out.
        let on_trial: BTreeSet<&NodeId> =
            self.rollouts.unfinished().flat_map(|rollout| self.members_on_trial(rollout)).collect();
        let absent = census.always_on().filter_map(|member| {
            let is_silent = member.node != self.me
                && self.freshness.last(&member.node).is_none_or(|at| now >= at + silence);
            let absent = Absent { node: member.node, zone: member.zone, is_silent };
            (is_silent || on_trial.contains(&member.node)).then_some(absent)
        });
        absent.collect()
    }
}

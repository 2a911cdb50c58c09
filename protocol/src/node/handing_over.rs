//! Asks the members of earlier committees whether they have [given way](crate::committee::handover), and answers that.
//!
//! The grantors of exclusive seats ask whenever their committee changes. Every member asks once, when environments get
//! their own voters, and takes no lease for a migration or in a budget until the shared voters' have ended. Schedules and
//! failover hand over by themselves.

use std::collections::BTreeSet;

use super::Node;
use super::outbox::Outbox;
use super::record::Record;
use super::writes::AfterWrite;
use crate::bounds::{GRANTORS_MAX, LEASE_RENEW_EVERY};
use crate::committee::Committee;
use crate::committee::handover::{Adoptions, Predecessor};
use crate::identity::NodeId;
use crate::lease::duty::LEASE_TIME;
use crate::time::{Span, Time};
use crate::wire::frame::Frame;

const PAUSE_MIN: Span = Span::milliseconds(250);
/// An exclusive replica bears several such pauses without a renewal.
const PAUSE_MAX: Span = Span::seconds(3);
const ASKED_AT_ONCE: usize = 2 * GRANTORS_MAX;
/// By then a migration's lease has ended, and the holder of a place in a budget has renewed it with its new grantors.
const SHARED_LEASES_LAST: Span = Span::seconds(70);
const _: () = assert!(SHARED_LEASES_LAST.0 > LEASE_TIME.0 && SHARED_LEASES_LAST.0 > LEASE_RENEW_EVERY.0);

#[derive(Debug, Default)]
pub(super) struct Handover {
    pub(super) adoptions: Adoptions,
    /// When they last rose.
    pub(super) changed_at: Time,
    /// The order of the census whose adoption was last handed to the disk.
    written: u64,
    /// When to ask again, and the pause before that.
    next_question: Option<(Time, Span)>,
    shared_leases_end_at: Option<Time>,
}

impl Handover {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.next_question.map(|(at, _)| at).into_iter().chain(self.shared_leases_end_at).min()
    }
}

impl Node {
    /// Whether each environment has its own voters under the newest census.
    pub(super) fn has_own_voters(&self) -> bool {
        !self.members.voters_by_ring.is_empty()
    }

    /// Whether the voters that all environments have shared may have given a lease that its own know nothing of.
    pub(super) fn awaits_end_of_shared_leases(&self) -> bool {
        self.has_own_voters()
            && self.enrolled
            && !self.is_device()
            && !self.handover.adoptions.have_shared_leases_ended
            && self.trust.has_census_with_shared_voters()
    }

    /// Call after placement has been updated.
    pub(super) fn hand_over_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        if self.handover.shared_leases_end_at.take_if(|at| now >= *at).is_some() {
            self.handover.adoptions.have_shared_leases_ended = true;
            self.keep_adoptions(out);
        }
        if self.handover.next_question.is_some_and(|(at, _)| now < at) {
            return;
        }
        let last_pause = self.handover.next_question.take().map(|(_, pause)| pause);
        let mut asked = self.asked_about_seats();
        if self.awaits_end_of_shared_leases() && self.handover.shared_leases_end_at.is_none() {
            let awaited = self.awaited_shared_voters();
            if awaited.is_empty() {
                self.handover.shared_leases_end_at = Some(now + SHARED_LEASES_LAST);
            }
            asked.extend(awaited);
            // They may have seen the end long before this machine joined.
            asked.extend(self.grantors());
        }
        if asked.is_empty() {
            return;
        }

        let pause = last_pause.map_or(PAUSE_MIN, |pause| pause.times(2).min(PAUSE_MAX));
        self.handover.next_question = Some((now + pause, pause));
        self.ask_for_adoptions(asked, out);
    }

    fn awaited_shared_voters(&self) -> Vec<NodeId> {
        let history = self.trust.census_history();
        let Some(last) = history.iter().rposition(|census| !census.has_own_voters()) else {
            return Vec::new();
        };
        let (Some(next), Some(newest)) = (history.get(last + 1), history.last()) else { return Vec::new() };
        let members = Committee::DutyGrantors.members(history[last]);
        Predecessor { members, replaced_by: next.order() }.awaited(&self.handover.adoptions, newest)
    }

    fn ask_for_adoptions(&mut self, mut voters: BTreeSet<NodeId>, out: &mut impl Outbox) {
        if voters.remove(&self.me) {
            self.write_own_adoption(out);
        }
        let mut voters = Vec::from_iter(voters);
        if voters.len() > ASKED_AT_ONCE {
            let first = self.draw(voters.len());
            voters.rotate_left(first);
            voters.truncate(ASKED_AT_ONCE);
        }
        for voter in voters {
            out.send(voter, Frame::AdoptionsRequest.encode());
        }
    }

    /// An adoption that is not on the disk yet is in the answer to the next question.
    pub(super) fn answer_adoptions_request(&mut self, now: Time, from: NodeId, out: &mut impl Outbox) {
        if !self.has_own_voters() || !self.is_always_on(&from) {
            return;
        }
        // The pass that follows a new census may have been put off.
        self.update_placement(now, out);
        self.write_own_adoption(out);
        out.send(from, Frame::Adoptions(self.handover.adoptions.clone()).encode());
    }

    fn write_own_adoption(&mut self, out: &mut impl Outbox) {
        let Some(order) = self.trust.newest_census().map(|(_, census)| census.order()) else { return };
        if self.handover.written.max(self.handover.adoptions.of(&self.me)) >= order {
            return;
        }
        let mut adoptions = self.handover.adoptions.clone();
        adoptions.raise(self.me, order);
        if self.writes.write(Record::Adoptions(adoptions), AfterWrite::Adoption(order), out) {
            self.handover.written = order;
        }
    }

    pub(super) fn adopt_when_durable(&mut self, now: Time, order: u64) {
        self.handover.adoptions.raise(self.me, order);
        self.handover.changed_at = now;
        self.schedule.mark_changed();
    }

    /// Any member speaks for itself, since it may have been a voter. Only a voter speaks for others.
    pub(super) fn handle_adoptions(
        &mut self,
        now: Time,
        from: NodeId,
        theirs: &Adoptions,
        out: &mut impl Outbox,
    ) {
        let Some((_, census)) = self.trust.newest_census() else { return };
        if !census.has_own_voters() {
            return;
        }
        let is_voter = census.is_elector(&from);
        let own = &mut self.handover.adoptions;
        let mut is_news = false;
        for (voter, order) in theirs.iter() {
            if (is_voter || voter == from) && census.member(&voter).is_some() {
                // Without the limit, a member could cause writes without end.
                is_news |= own.raise(voter, order.min(census.order()));
            }
        }
        if is_voter && theirs.have_shared_leases_ended && !own.have_shared_leases_ended {
            own.have_shared_leases_ended = true;
            self.handover.shared_leases_end_at = None;
            is_news = true;
        }
        if is_news {
            self.handover.changed_at = now;
            self.keep_adoptions(out);
        }
    }

    fn keep_adoptions(&mut self, out: &mut impl Outbox) {
        if let Some((_, census)) = self.trust.newest_census() {
            self.handover.adoptions.forget_retired(census);
        }
        // This replaces the record of its own adoption, which may still be on its way to the disk.
        let mut adoptions = self.handover.adoptions.clone();
        adoptions.raise(self.me, self.handover.written);
        self.writes.write(Record::Adoptions(adoptions), AfterWrite::Nothing, out);
        self.schedule.mark_changed();
    }
}

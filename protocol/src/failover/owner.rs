//! The owner's side: keeps the record true, and renews the lease with it.

use super::message::{Purpose, Request};
use super::participant::Participant;
use super::record::{Incarnation, Phase, Record, SignedRecord};
use super::situation::{Situation, Terms};
use super::{ASK_EVERY, CopyId, LEASE, PLANNED_ABSENCE};
use crate::committee::majority;
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::time::{Span, Time};

/// How often the voters and candidates that are no grantors are called.
const TELL_EVERY: Span = Span::seconds(8);
/// For so long after a takeover, the next one waits twice as long.
const COOL_DOWN: Span = Span::seconds(600);

impl Participant {
    pub(super) fn lead(&mut self, situation: &Situation<'_>, requests: &mut Vec<Request>) {
        if self.is_closed() && situation.terms.is_none() {
            return;
        }
        self.update_record(situation);
        let Some(record) = self.record().cloned() else { return };

        let purpose = if self.may_renew(situation, &record) { Purpose::Renew } else { Purpose::Look };
        if purpose == Purpose::Renew {
            // Its own vote must wait for this lease too, even before it is a grantor.
            self.renewed_at = situation.now;
        }
        for grantor in &record.grantors {
            self.ask(situation, grantor.node, purpose, ASK_EVERY, requests);
        }
        if self.is_founding(&record) {
            for voter in situation.voters {
                self.ask(situation, *voter, purpose, ASK_EVERY, requests);
            }
            return;
        }
        for node in situation.voters.iter().chain(situation.candidates) {
            if record.grantor(node).is_none() {
                self.ask(situation, *node, Purpose::Look, TELL_EVERY, requests);
            }
        }
    }

    /// Whether it is its own only grantor, and the voters may not know that. They could still choose another founder.
    fn is_founding(&self, record: &Record) -> bool {
        !self.stored.is_committed && record.grantors == [self.me()]
    }

    fn have_voters_renewed(&self, situation: &Situation<'_>) -> bool {
        let has_renewed = |voter: &&NodeId| {
            let renewed = self.contacts.get(voter).and_then(|contact| contact.renewed);
            renewed.is_some_and(|asked| asked.rank == self.rank())
        };
        situation.voters.iter().filter(has_renewed).count() >= majority(situation.voters.len())
    }

    /// Whether the other grantors that answer are enough for an election.
    pub fn could_be_replaced(&self, now: Time) -> bool {
        let would_remain = |grantor: &Incarnation| *grantor != self.me() && self.is_in_touch(now, grantor);
        self.record().is_some_and(|record| has_majority(record, &would_remain))
    }

    /// Whether a takeover would begin from one of these copies, if this owner were lost now. An election under an
    /// earlier record fails once a majority has the present one. Without standbys there is no takeover to go wrong.
    pub fn would_be_succeeded_with(&self, copies: &[(CopyId, Time)]) -> bool {
        let Some(record) = self.record() else { return false };
        let has_record = |grantor: &Incarnation| self.renewal_by(grantor).is_some();
        if !self.is_owner() || !has_majority(record, &has_record) {
            return false;
        }
        if record.ready.is_empty() {
            return record.standbys.is_empty();
        }
        record.ready.iter().all(|node| {
            let held = self.answer_of(node).and_then(|answer| answer.held);
            let has_copy = copies.iter().any(|(id, _)| Some(*id) == held);
            has_copy && record.grantor(node).as_ref().is_some_and(has_record)
        })
    }

    fn may_renew(&self, situation: &Situation<'_>, record: &Record) -> bool {
        let is_moved = record.phase == Phase::Released || situation.appointed(Some(record)).is_some();
        if is_moved || self.has_voted_after(record) {
            return false;
        }
        // A full disk may have kept the record from being corrected.
        if !record.ready.iter().all(|node| self.has_recent_copy(situation, record, node)) {
            return false;
        }
        self.can_get_lease(situation.now, record)
    }

    /// Renewals that bring no lease, as when only the answers are lost, would hold off a takeover for ever.
    fn can_get_lease(&self, now: Time, record: &Record) -> bool {
        swappable!(can_get_lease());
        let is_in_touch = |grantor: &Incarnation| self.is_in_touch(now, grantor);
        has_majority(record, &is_in_touch) || self.has_all_standbys(record, &is_in_touch)
    }

    /// While the standbys change, a former one may not know that it is none.
    fn has_all_standbys(&self, record: &Record, agrees: &dyn Fn(&Incarnation) -> bool) -> bool {
        swappable!(has_all_standbys());
        if !self.stored.is_committed || record.standbys.is_empty() {
            return false;
        }
        record.standbys.iter().all(|node| record.grantor(node).as_ref().is_some_and(agrees))
    }

    pub(super) fn count_renewals(&mut self, situation: &Situation<'_>) {
        if !self.is_owner() {
            return;
        }
        let Some(record) = self.record().cloned() else { return };
        if self.is_founding(&record) && !self.have_voters_renewed(situation) {
            return;
        }
        if !self.stored.is_committed && has_majority(&record, &|grantor| self.renewal_by(grantor).is_some()) {
            self.change(situation, |stored| stored.is_committed = true);
        }
        for sent in Vec::from_iter(record.grantors.iter().filter_map(|grantor| self.renewal_by(grantor))) {
            let has_renewed = |grantor: &Incarnation| self.renewal_by(grantor) >= Some(sent);
            if has_majority(&record, &has_renewed) || self.has_all_standbys(&record, &has_renewed) {
                self.lease_until = self.lease_until.max(Some(sent + LEASE));
            }
        }
    }

    /// Returns when the latest renewal was sent that this grantor has granted for the present record.
    fn renewal_by(&self, grantor: &Incarnation) -> Option<Time> {
        let renewed = self.contacts.get(&grantor.node)?.renewed?;
        if renewed.rank != self.rank() || self.answer_of(&grantor.node)?.disk != grantor.disk {
            return None;
        }
        Some(renewed.sent)
    }

    fn update_record(&mut self, situation: &Situation<'_>) {
        let Some(current) = self.record() else { return };
        let mut next = self.wanted_record(situation, current);
        if next == *current {
            return;
        }
        next.version = next.version.saturating_add(1);
        let needs_commit = next.phase != current.phase
            || next.grantors != current.grantors
            || next.standbys != current.standbys;
        if next.phase == Phase::Released {
            self.lease_until = None;
        }
        let signed = SignedRecord::new(next, &self.key);
        self.change(situation, |stored| {
            stored.record = Some(signed);
            stored.is_committed &= !needs_commit;
        });
    }

    fn wanted_record(&self, situation: &Situation<'_>, current: &Record) -> Record {
        let mut next = current.clone();
        if situation.appointed(Some(current)).is_some() {
            if situation.is_stopped {
                next.phase = Phase::Released;
                next.ready.clear();
            }
            return next;
        }
        // Without a lease nothing is written, so the standbys that were ready still are.
        if !self.can_get_lease(situation.now, current) {
            return next;
        }

        next.note_bindings(situation.bindings);
        let Some(terms) = situation.terms else {
            next.phase = Phase::Closed;
            next.standbys.clear();
            next.ready.clear();
            return next;
        };
        next.phase = Phase::Serving;
        next.patience_ms = self.patience(situation, terms).0;
        if self.stored.is_committed && !situation.is_leaving {
            self.adjust_cohort(situation, terms, &mut next);
        }
        let ready = next.standbys.iter().filter(|node| self.has_recent_copy(situation, current, node));
        next.ready = ready.copied().collect();
        next
    }

    fn patience(&self, situation: &Situation<'_>, terms: Terms) -> Span {
        if situation.is_leaving {
            return Span(terms.after.0.saturating_add(PLANNED_ABSENCE.0));
        }
        if self.took_over_at.is_some_and(|at| situation.now < at + COOL_DOWN) {
            return terms.after.times(2);
        }
        terms.after
    }

    /// Whether the standby would lose no more than was signed, if a lease that is asked for now were used to its end.
    fn has_recent_copy(&self, situation: &Situation<'_>, record: &Record, node: &NodeId) -> bool {
        let Some(terms) = situation.terms else { return false };
        let Some(answer) = self.answer_of(node) else { return false };
        if record.grantor(node).is_none_or(|grantor| grantor.disk != answer.disk) {
            return false;
        }
        let Some((_, made)) = situation.copies.iter().find(|(id, _)| Some(*id) == answer.held) else {
            return false;
        };
        last_write(situation.now) <= *made + terms.lose_at_most
    }
}

fn last_write(renewed_at: Time) -> Time {
    swappable!(last_write(renewed_at));
    renewed_at + LEASE
}

pub(super) fn has_majority(record: &Record, agrees: &dyn Fn(&Incarnation) -> bool) -> bool {
    record.grantors.iter().filter(|grantor| agrees(grantor)).count() >= majority(record.grantors.len())
}

//! Becoming the owner: as a standby, by an operator's choice, or once more after a rival's election has failed.

use std::cmp::Reverse;

use super::message::{Purpose, Request};
use super::owner::has_majority;
use super::participant::Participant;
use super::record::{Incarnation, Phase, Record, SignedRecord, Takeover};
use super::situation::Situation;
use super::{AFTER_MIN, ANSWER_TIMEOUT, ASK_EVERY, SILENT_AFTER};
use crate::committee::majority;
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::time::{Span, Time};

/// When a network heals, an owner that has lost nothing gets this long to come back first.
const IN_TOUCH_MIN: Span = Span::seconds(18);
/// How long a standby waits for each one that has a better copy.
const TURN: Span = Span::seconds(12);

#[derive(Default)]
pub(super) struct Campaign {
    in_touch_since: Option<Time>,
    supported_since: Option<Time>,
    /// The term that it asks votes for, and when it gives up.
    ballot: Option<(u64, Time)>,
}

/// Why a standby has not taken over from an owner that is silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    NoRecentCopy,
    NoMajority,
    /// The owner must be silent for so long, also towards the other grantors.
    Waiting(Span),
}

impl Participant {
    pub fn outage(&self, now: Time) -> Option<Outage> {
        let record = self.record()?;
        if !self.is_standby() || record.phase != Phase::Serving || now < self.renewed_at + AFTER_MIN {
            return None;
        }
        if record.ready.is_empty() {
            return Some(Outage::NoRecentCopy);
        }
        if !record.ready.contains(&self.me().node) {
            return None;
        }
        if self.campaign.in_touch_since.is_none() {
            return Some(Outage::NoMajority);
        }
        Some(Outage::Waiting(Span(record.patience_ms)))
    }

    pub(super) fn stand_if_due(&mut self, situation: &Situation<'_>, requests: &mut Vec<Request>) {
        let now = situation.now;
        if !self.is_candidate(situation) {
            self.campaign = Campaign::default();
            return;
        }
        if self.campaign.ballot.take_if(|(_, until)| now >= *until).is_some() {
            self.campaign.supported_since = None;
        }
        if self.campaign.ballot.is_none() && self.has_won_poll(situation) {
            // Rivals that have split the votes try again at different times.
            let spread = Span(u64::from(self.stored.disk % 4_096));
            self.campaign.ballot =
                Some((self.latest_term().saturating_add(1), now + ANSWER_TIMEOUT + spread));
        }

        let mut purpose = Purpose::Poll;
        if let Some((term, _)) = self.campaign.ballot {
            purpose = Purpose::Vote { term };
            if self.has_support(situation, purpose) {
                self.take_office(situation, term);
                return;
            }
        }
        let mut electorate = vec![self.me().node];
        if let Some(record) = self.record() {
            electorate.push(record.owner.node);
            electorate.extend(record.grantors.iter().map(|grantor| grantor.node));
        }
        if self.must_found(situation) {
            electorate.extend(situation.voters);
        }
        for node in electorate {
            self.ask(situation, node, purpose, ASK_EVERY, requests);
        }
    }

    fn is_candidate(&self, situation: &Situation<'_>) -> bool {
        if situation.is_leaving
            || self.needs_operator(situation)
            || self.silence_needed(situation, self.me()).is_none()
        {
            return false;
        }
        if self.is_owner() {
            let is_over = self.is_closed() && situation.terms.is_none();
            return !is_over && (self.is_challenged() || self.must_found(situation));
        }
        if situation.appointed(self.record()).is_some() {
            // A record that is still open needs an owner, if only to close it.
            return situation.terms.is_some() || (self.record().is_some() && !self.is_closed());
        }
        if self.is_standby() {
            return situation.terms.is_some() && self.is_owner_silent(situation.now);
        }
        // This is the owner's machine, which was reinstalled.
        situation.is_data_accepted
    }

    /// Whether this owner must wait for an operator, since the grantors that would know of a successor are gone.
    pub fn needs_operator(&self, situation: &Situation<'_>) -> bool {
        swappable!(needs_operator());
        let had_no_successor = self.is_closed() || self.lease_until > Some(situation.now);
        self.is_owner() && self.must_found(situation) && !had_no_successor && !situation.is_data_accepted
    }

    fn is_challenged(&self) -> bool {
        self.record().is_some_and(|record| self.latest_term() > record.term)
    }

    fn latest_term(&self) -> u64 {
        let others = self.contacts.keys().filter_map(|node| self.answer_of(node)).map(|answer| answer.term);
        others.chain(self.record().map(|record| record.term)).fold(self.stored.voted_in, u64::max)
    }

    /// Whether this machine would start on its copy. Any other candidate has its data already, or from an operator.
    fn needs_copy(&self, situation: &Situation<'_>) -> bool {
        self.is_standby() && situation.appointed(self.record()).is_none()
    }

    /// Whether the fleet's voters must decide, since there is no record or most of its grantors are gone.
    fn must_found(&self, situation: &Situation<'_>) -> bool {
        let Some(record) = self.record() else { return true };
        !self.needs_copy(situation) && !has_majority(record, &|grantor| !self.is_gone(situation, grantor))
    }

    fn has_won_poll(&mut self, situation: &Situation<'_>) -> bool {
        let now = situation.now;
        let is_supported = self.has_support(situation, Purpose::Poll);
        if !self.needs_copy(situation) {
            return is_supported;
        }
        let is_in_touch =
            self.is_quorum(situation, &|node| self.heard_within(now, SILENT_AFTER, node).is_some());
        let in_touch_for = lasted(&mut self.campaign.in_touch_since, is_in_touch, now);
        let supported_for = lasted(&mut self.campaign.supported_since, is_supported, now);
        let has_copy = situation.held.is_some() && situation.is_verified;
        has_copy && in_touch_for >= Some(IN_TOUCH_MIN) && supported_for >= Some(self.turn(situation))
    }

    fn turn(&self, situation: &Situation<'_>) -> Span {
        let own = (situation.held, Reverse(self.me().node));
        let mut better = 0;
        for node in self.record().into_iter().flat_map(|record| &record.ready) {
            let held = self.answer_of(node).and_then(|answer| answer.held);
            if self.heard_within(situation.now, SILENT_AFTER, node).is_some() && (held, Reverse(*node)) > own
            {
                better += 1;
            }
        }
        TURN.times(better)
    }

    fn has_support(&self, situation: &Situation<'_>, purpose: Purpose) -> bool {
        let supports = |node: &NodeId| self.is_supported_by(situation.now, node, purpose);
        supports(&self.me().node) && self.is_quorum(situation, &supports)
    }

    fn is_supported_by(&self, now: Time, node: &NodeId, purpose: Purpose) -> bool {
        let Some(asked) = self.contacts.get(node).and_then(|contact| contact.support) else { return false };
        asked.purpose == purpose && asked.rank == self.rank() && now < asked.sent + SILENT_AFTER
    }

    /// Whether these machines include one of every set that can give the owner a lease.
    fn is_quorum(&self, situation: &Situation<'_>, includes: &dyn Fn(&NodeId) -> bool) -> bool {
        let voters = situation.voters.iter().filter(|node| includes(node)).count();
        let has_voters = voters >= majority(situation.voters.len());
        let Some(record) = self.record() else { return has_voters };

        let is_gone = |machine: &Incarnation| self.is_gone(situation, machine);
        if self.must_found(situation) {
            return has_voters
                && record.grantors.iter().all(|grantor| is_gone(grantor) || includes(&grantor.node));
        }
        let counts = |machine: &Incarnation| includes(&machine.node) && !is_gone(machine);
        let mut standbys = record.standbys.iter().filter_map(|node| record.grantor(node));
        let ends_consent = record.standbys.is_empty()
            || includes(&record.owner.node)
            || standbys.any(|standby| includes(&standby.node) || is_gone(&standby));
        ends_consent && has_majority(record, &counts)
    }

    fn take_office(&mut self, situation: &Situation<'_>, term: u64) {
        let me = self.me();
        let mut record = self.record().cloned().unwrap_or_else(|| self.first_record());
        let needs_copy = self.needs_copy(situation);
        if record.owner != me {
            record.takeover = if needs_copy { self.describe_takeover(situation, term) } else { None };
            record.owner = me;
            record.standbys.retain(|node| *node != me.node);
            record.ready.clear();
        }
        if self.must_found(situation) {
            record.grantors = vec![me];
            record.standbys.clear();
            record.ready.clear();
        }
        record.term = term;
        record.version = 0;
        record.phase = Phase::Serving;
        record.note_bindings(situation.bindings);

        let signed = SignedRecord::new(record, &self.key);
        let is_stored = self.change(situation, |stored| {
            stored.record = Some(signed);
            stored.is_committed = false;
            stored.must_restore |= needs_copy;
        });
        self.campaign = Campaign::default();
        if is_stored && needs_copy {
            self.took_over_at = Some(situation.now);
        }
    }

    fn describe_takeover(&self, situation: &Situation<'_>, term: u64) -> Option<Takeover> {
        let voters = self
            .contacts
            .keys()
            .filter(|node| self.is_supported_by(situation.now, node, Purpose::Vote { term }));
        let heard: Option<Vec<u64>> = voters.map(|node| self.answer_of(node)?.owner_heard_unix_ms).collect();
        Some(Takeover {
            from: self.record()?.owner.node,
            copy_unix_ms: situation.held?.unix_ms,
            last_heard_unix_ms: heard.and_then(|times| times.into_iter().max()),
        })
    }

    fn first_record(&self) -> Record {
        Record {
            group: self.stored.group,
            component: self.stored.component.clone(),
            term: 0,
            version: 0,
            owner: self.me(),
            phase: Phase::Serving,
            grantors: Vec::new(),
            standbys: Vec::new(),
            ready: Vec::new(),
            patience_ms: AFTER_MIN.0,
            bindings: Vec::new(),
            takeover: None,
        }
    }
}

/// Returns for how long a condition has held without a break.
fn lasted(since: &mut Option<Time>, holds: bool, now: Time) -> Option<Span> {
    if !holds {
        *since = None;
        return None;
    }
    Some(now.since(*since.get_or_insert(now)))
}

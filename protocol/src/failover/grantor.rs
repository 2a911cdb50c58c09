//! Answers an owner that renews its lease, and a machine that wants to become the owner.

use super::AFTER_MIN;
use super::message::{Answer, Purpose, Question};
use super::participant::Participant;
use super::record::{Incarnation, Phase, Record};
use super::situation::Situation;
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::time::Span;

impl Participant {
    pub fn answer(&mut self, situation: &Situation<'_>, from: NodeId, question: &Question) -> Answer {
        if let Some(signed) = &question.record
            && self.is_plausible(situation, &signed.record)
        {
            self.learn(situation, signed);
        }

        let asker = Incarnation { node: from, disk: question.disk };
        let is_granted = match question.purpose {
            _ if question.rank() != self.rank() => false,
            Purpose::Look => false,
            Purpose::Renew => self.renew(situation, asker, question),
            Purpose::Poll => self.would_vote(situation, asker),
            Purpose::Vote { term } => self.vote(situation, asker, term),
        };
        Answer {
            is_granted,
            disk: self.stored.disk,
            term: self.stored.voted_in,
            newer: if self.rank() > question.rank() { self.stored.record.clone() } else { None },
            held: situation.held,
            is_unfit: situation.is_unfit,
            owner_heard_unix_ms: self.owner_heard_unix_ms,
        }
    }

    fn renew(&mut self, situation: &Situation<'_>, asker: Incarnation, question: &Question) -> bool {
        let Some(record) = self.record() else { return false };
        swappable!(renew(record, self.me().node, situation.held));
        if record.owner != asker || self.has_voted_after(record) {
            return false;
        }
        self.renewed_at = situation.now;
        self.owner_heard_unix_ms = Some(question.unix_ms);
        self.offered = question.offered;
        true
    }

    pub(super) fn has_voted_after(&self, record: &Record) -> bool {
        swappable!(has_voted_after());
        self.stored.voted_in > record.term
    }

    fn vote(&mut self, situation: &Situation<'_>, asker: Incarnation, term: u64) -> bool {
        let is_repeated = term == self.stored.voted_in && self.stored.voted_for == Some(asker.node);
        let is_new = term > self.stored.voted_in;
        if !(is_new || is_repeated) || !self.would_vote(situation, asker) {
            return false;
        }
        self.change(situation, |stored| {
            stored.voted_in = term;
            stored.voted_for = Some(asker.node);
        })
    }

    fn would_vote(&self, situation: &Situation<'_>, asker: Incarnation) -> bool {
        let Some(silence) = self.silence_needed(situation, asker) else { return false };
        swappable!(has_lease_ended());
        situation.now >= self.renewed_at + silence
    }

    /// Returns how long the owner must have been silent before this machine may succeed it, if it may at all.
    pub(super) fn silence_needed(&self, situation: &Situation<'_>, candidate: Incarnation) -> Option<Span> {
        if let Some(appointed) = situation.appointed(self.record()) {
            if appointed != candidate.node {
                return None;
            }
            let may_run = self.record().is_some_and(|record| record.phase != Phase::Released);
            return Some(if may_run { AFTER_MIN } else { Span(0) });
        }

        let record = self.record()?;
        if record.owner == candidate {
            return Some(Span(0));
        }
        if record.owner.node == candidate.node {
            return Some(AFTER_MIN);
        }
        if record.grantors.contains(&candidate) && record.ready.contains(&candidate.node) {
            return Some(Span(record.patience_ms).max(AFTER_MIN));
        }
        None
    }
}

//! A grantor's roll calls: whom to ask when, and who is missing.
//!
//! A call lists every member that it covers as missing, and an answer strikes one off. So a member without an answer
//! never counts as present.

use std::collections::{BTreeMap, BTreeSet};

use super::book::Absent;
use crate::bounds::{
    ROLL_ANSWER_TIMEOUT, ROLL_ASK_AGAIN_AFTER, ROLL_BATCH, ROLL_BATCH_EVERY, ROLL_KEPT, ROLL_QUESTIONS,
    ROLL_REUSED_FOR,
};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::trust::census::Census;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Fleet,
    /// An index into the newest census' zones.
    Zone(u16),
}

impl Scope {
    fn covers(self, zone: u16) -> bool {
        self == Self::Fleet || self == Self::Zone(zone)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    /// Its answer may still come.
    Awaited,
    Silent,
    OnTrial,
}

#[derive(Debug)]
struct Missing {
    zone: u16,
    finding: Finding,
    unanswered: u8,
    /// Its time in the queue. If it is not queued, the earliest time at which a claim puts it there.
    due: Time,
}

impl Missing {
    fn conclude(&mut self, now: Time, finding: Finding) {
        self.finding = finding;
        self.unanswered = 0;
        self.due = now + ROLL_ASK_AGAIN_AFTER;
    }

    fn to_absent(&self, node: NodeId) -> Absent {
        Absent { node, zone: self.zone, is_silent: self.finding != Finding::OnTrial }
    }
}

/// At most one call for each zone and the fleet, and one entry and one queued question for each member.
#[derive(Debug, Default)]
pub(crate) struct Roll {
    /// Until when the answers to each call count.
    calls: BTreeMap<Scope, Time>,
    missing: BTreeMap<NodeId, Missing>,
    queue: BTreeSet<(Time, NodeId)>,
    next_batch_at: Time,
}

impl Roll {
    pub(crate) fn len(&self) -> usize {
        self.missing.len().max(self.queue.len())
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let question = self.queue.first().map(|(due, _)| self.next_batch_at.max(*due));
        self.calls.values().map(|until| *until + ROLL_KEPT).chain(question).min()
    }

    /// How long it takes to ask everybody in the queue once.
    pub(crate) fn backlog(&self) -> Span {
        ROLL_BATCH_EVERY.times(self.queue.len().div_ceil(ROLL_BATCH) as u64)
    }

    /// Begins a call, unless a recent one covers the scope. Then only those who are missing are asked again.
    pub(crate) fn call(&mut self, now: Time, scope: Scope, census: &Census) {
        let is_recent = |scope: Scope| self.calls.get(&scope).is_some_and(|until| now < *until);
        if is_recent(scope) || is_recent(Scope::Fleet) {
            self.queue_missing(now, scope);
            return;
        }
        for member in census.always_on().filter(|member| scope.covers(member.zone)) {
            let awaited = Missing { zone: member.zone, finding: Finding::Awaited, unanswered: 0, due: now };
            self.missing.entry(member.node).or_insert(awaited);
        }
        self.queue_missing(now, scope);
        // A call must outlast its own questions, however many members it covers.
        let asking = self.backlog().times(u64::from(ROLL_QUESTIONS) + 1);
        self.calls.insert(scope, now + ROLL_REUSED_FOR + asking);
    }

    fn queue_missing(&mut self, now: Time, scope: Scope) {
        for (node, missing) in &self.missing {
            if scope.covers(missing.zone) && missing.due <= now {
                self.queue.insert((missing.due, *node));
            }
        }
    }

    /// The members to ask now.
    pub(crate) fn take_batch(&mut self, now: Time) -> Vec<NodeId> {
        let mut batch = Vec::new();
        if now < self.next_batch_at {
            return batch;
        }
        while batch.len() < ROLL_BATCH && self.queue.first().is_some_and(|(due, _)| *due <= now) {
            let Some((_, node)) = self.queue.pop_first() else { break };
            let Some(missing) = self.missing.get_mut(&node) else { continue };
            if missing.unanswered >= ROLL_QUESTIONS {
                missing.conclude(now, Finding::Silent);
                continue;
            }
            missing.unanswered += 1;
            missing.due = now + ROLL_ANSWER_TIMEOUT;
            self.queue.insert((missing.due, node));
            self.next_batch_at = now + ROLL_BATCH_EVERY;
            batch.push(node);
        }
        batch
    }

    pub(crate) fn note_answer(&mut self, now: Time, node: NodeId, is_on_trial: bool) {
        let Some(missing) = self.missing.get_mut(&node) else { return };
        self.queue.remove(&(missing.due, node));
        if is_on_trial {
            missing.conclude(now, Finding::OnTrial);
        } else {
            self.missing.remove(&node);
        }
    }

    /// A member that gives its lease back has probably ended its trial, so the next claim has it asked at once.
    pub(crate) fn note_release(&mut self, now: Time, node: NodeId) {
        let Some(missing) = self.missing.get_mut(&node) else { return };
        self.queue.remove(&(missing.due, node));
        *missing = Missing { zone: missing.zone, finding: Finding::Awaited, unanswered: 0, due: now };
    }

    /// Those who are on trial, or have let every question pass.
    pub(crate) fn found_absent(&self) -> Vec<Absent> {
        let found = self.missing.iter().filter(|(_, missing)| missing.finding != Finding::Awaited);
        found.map(|(node, missing)| missing.to_absent(*node)).collect()
    }

    /// Also those whose answer may still come.
    pub(crate) fn possibly_absent(&self) -> Vec<Absent> {
        self.missing.iter().map(|(node, missing)| missing.to_absent(*node)).collect()
    }

    /// Drops the calls that no claim has renewed, with what they found.
    pub(crate) fn expire(&mut self, now: Time) {
        let before = self.calls.len();
        self.calls.retain(|_, until| now < *until + ROLL_KEPT);
        if self.calls.len() == before || self.calls.contains_key(&Scope::Fleet) {
            return;
        }
        self.missing.retain(|_, missing| self.calls.contains_key(&Scope::Zone(missing.zone)));
        self.queue.retain(|(_, node)| self.missing.contains_key(node));
    }

    /// Forgets everything but the pace.
    pub(crate) fn clear(&mut self) {
        *self = Self { next_batch_at: self.next_batch_at, ..Self::default() };
    }
}

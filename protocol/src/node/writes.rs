//! Pending writes, and the actions that wait until they are durable.

use std::collections::VecDeque;
use std::sync::Arc;

use super::input::WriteId;
use super::outbox::Outbox;
use super::record::Record;
use crate::bounds::{PENDING_MAX, PERSIST_RETRY};
use crate::device::consent::Announcement;
use crate::facts::{Fact, Key, RolloutId};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::mutations::swappable;
use crate::time::Time;

#[derive(Clone, Debug)]
pub(super) enum AfterWrite {
    Nothing,
    /// Merge and send this node's fact. No signature leaves before it would survive a crash (S9, S10).
    Publish(Arc<Fact>),
    /// This start's number may be used.
    Boot,
    /// The trial is durable, so the component may switch to this release.
    Switch(RolloutId),
    /// The lease of this machine would survive a crash, so it may be told.
    Grant(NodeId),
    /// The census of this order would survive a crash, since it was written before. Others may be told.
    Adoption(u64),
    /// A device's place would survive a crash, so this hub may be told.
    Consent(Box<(NodeId, Announcement)>),
}

/// The queue of writes that are not yet known to be durable; at most `PENDING_MAX`.
#[derive(Debug, Default)]
pub(super) struct Writes {
    last: WriteId,
    /// Sorted by id.
    waiting: VecDeque<(WriteId, Record, AfterWrite)>,
    failed: VecDeque<(Record, AfterWrite)>,
    retry_at: Option<Time>,
}

impl Writes {
    /// Returns whether the write was queued. With `PENDING_MAX` pending, the disk is considered stuck.
    pub(super) fn write(&mut self, record: Record, then: AfterWrite, out: &mut impl Outbox) -> bool {
        if self.len() >= PENDING_MAX {
            return false;
        }
        // Failed writes are retried before later ones.
        if self.retry_at.is_some() {
            mark!(WriteQueuesBehindFailed);
            self.failed.push_back((record, then));
        } else {
            self.issue(record, then, out);
        }
        true
    }

    fn issue(&mut self, record: Record, then: AfterWrite, out: &mut impl Outbox) {
        self.last += 1;
        out.persist(self.last, record.clone());
        if self.waiting.is_empty() {
            // Usually there is only one, and entries are large.
            self.waiting.reserve_exact(1);
        }
        self.waiting.push_back((self.last, record, then));
    }

    /// All writes up to `id` are durable; returns what waited for them, in order.
    pub(super) fn persisted(&mut self, id: WriteId) -> Vec<AfterWrite> {
        let done = self.waiting.partition_point(|(waits, ..)| *waits <= id);
        let next = self
            .waiting
            .range_mut(..done)
            .map(|(.., then)| std::mem::replace(then, AfterWrite::Nothing))
            .collect();
        self.dequeue(done);
        next
    }

    fn dequeue(&mut self, count: usize) {
        swappable!(dequeue());
        self.waiting.drain(..count);
        if self.waiting.is_empty() {
            // Free the buffer: an idle node has no pending writes.
            self.waiting = VecDeque::new();
        }
    }

    /// The write `id` and all after it failed.
    pub(super) fn failed(&mut self, id: WriteId, now: Time) {
        let kept = self.waiting.partition_point(|(waits, ..)| *waits < id);
        for (_, record, then) in self.waiting.split_off(kept).into_iter().rev() {
            self.failed.push_front((record, then));
        }
        if !self.failed.is_empty() {
            mark!(WriteFailed);
            self.retry_at = Some(now + PERSIST_RETRY);
        }
    }

    pub(super) fn retry(&mut self, now: Time, out: &mut impl Outbox) {
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = None;
            for (record, then) in std::mem::take(&mut self.failed) {
                self.issue(record, then, out);
            }
        }
    }

    /// Includes failed writes.
    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.failed.len()
    }

    /// Writes that the driver was asked for and has not answered.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.retry_at
    }

    /// This node's highest-ranked fact for `key` that is not yet durable.
    pub(super) fn pending(&self, key: &Key) -> Option<&Arc<Fact>> {
        let waiting = self.waiting.iter().map(|(.., then)| then);
        let failed = self.failed.iter().map(|(_, then)| then);
        waiting
            .chain(failed)
            .filter_map(|then| match then {
                AfterWrite::Publish(fact) if fact.key == *key => Some(fact),
                _ => None,
            })
            .max_by_key(|fact| fact.rank)
    }
}

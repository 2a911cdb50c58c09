//! Group commit for the journal: a thread writes all queued batches in one transaction.
//!
//! [`Writer::write`] never blocks, and [`Outcomes::next`] reports the results. Write ids increase, and an outcome
//! covers all writes up to its id. After a failure, writes are dropped until the caller has received it, so a later
//! success cannot hide a lost write. The caller then repeats the writes that still matter.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use groundswell_protocol::node::WriteId;
use tokio::sync::Notify;

use super::{Journal, JournalError, Write, check_bounds};

pub const QUEUE_RECORDS_MAX: usize = 16_384;
/// How many bytes may wait for the disk. A single batch may exceed this if the queue is empty.
pub const QUEUE_BYTES_MAX: usize = 32 << 20;

#[derive(Debug)]
pub enum WriteOutcome {
    /// All writes up to this one are durable.
    Persisted(WriteId),
    /// This write and all later ones so far were lost.
    Failed {
        /// The id of the batch's first write, not the `last` that it was queued with.
        first: WriteId,
        error: JournalError,
    },
}

/// Queues writes. Dropping it flushes the queue and joins the thread.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<SharedWriter>,
    thread: Option<JoinHandle<()>>,
}

/// Receives the results of writes.
#[derive(Debug)]
pub struct Outcomes {
    shared: Arc<SharedWriter>,
}

#[derive(Debug, Default)]
struct SharedWriter {
    state: Mutex<WriterState>,
    work: Condvar,
    outcome: Notify,
}

#[derive(Debug, Default)]
struct WriterState {
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    queued_records: usize,
    /// Callers do not repeat failed deletions, so they join the next commit.
    pending_deletions: BTreeSet<Vec<u8>>,
    /// The last id passed to `write`.
    last: WriteId,
    persisted: Option<WriteId>,
    failed: Option<(WriteId, JournalError)>,
    /// Set from a failure until `Outcomes` returns it. Writes are dropped meanwhile.
    refusing: bool,
    /// Whether the [`Writer`] was dropped.
    closed: bool,
    /// Whether the thread has exited.
    ended: bool,
}

/// A batch that waits for the disk.
#[derive(Debug)]
struct Queued {
    /// First and last id; `None` for deletions, which nobody waits for.
    ids: Option<(WriteId, WriteId)>,
    writes: Vec<Write>,
}

impl Writer {
    /// Spawns the writer thread.
    pub fn start(journal: Journal) -> io::Result<(Self, Outcomes)> {
        let shared = Arc::new(SharedWriter::default());
        let of_thread = Arc::clone(&shared);
        let thread =
            thread::Builder::new().name("journal".to_owned()).spawn(move || run(&journal, &of_thread))?;
        Ok((Self { shared: Arc::clone(&shared), thread: Some(thread) }, Outcomes { shared }))
    }

    /// Queues the writes that follow the previous batch, up to the id `last`. They are durable once
    /// [`WriteOutcome::Persisted`] reports this id or a later one.
    pub fn write(&self, last: WriteId, batch: Vec<Write>) {
        let mut state = self.shared.lock();
        let first = state.last.saturating_add(1);
        state.last = last;
        if state.refusing {
            return;
        }
        if let Err(error) = state.admit(&batch) {
            state.refuse(first, error);
            self.shared.outcome.notify_one();
            return;
        }
        state.push(Queued { ids: Some((first, last)), writes: batch });
        self.shared.work.notify_one();
    }

    /// Queues a deletion that nobody waits for. A record that could not be deleted may be there after a restart.
    pub fn forget(&self, key: Vec<u8>) {
        let mut state = self.shared.lock();
        if state.refusing {
            state.remember_deletion(key);
            return;
        }
        let writes = vec![Write { key, value: None }];
        if state.admit(&writes).is_ok() {
            state.push(Queued { ids: None, writes });
            self.shared.work.notify_one();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.work.notify_one();
        if let Some(thread) = self.thread.take() {
            // A panic in the thread has been printed already.
            let _ = thread.join();
        }
    }
}

impl Outcomes {
    /// Waits for the next outcome; `None` once the writer has exited and none is left. Cancel-safe.
    pub async fn next(&mut self) -> Option<WriteOutcome> {
        loop {
            let changed = self.shared.outcome.notified();
            {
                let mut state = self.shared.lock();
                if let Some(id) = state.persisted.take() {
                    return Some(WriteOutcome::Persisted(id));
                }
                // What was queued before a backlog is still being written, and its success comes first.
                if let Some((first, error)) = state.take_failure() {
                    return Some(WriteOutcome::Failed { first, error });
                }
                if state.ended {
                    return None;
                }
            }
            changed.await;
        }
    }
}

impl SharedWriter {
    fn lock(&self) -> MutexGuard<'_, WriterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WriterState {
    /// Checks a batch against the record and queue limits.
    fn admit(&self, batch: &[Write]) -> Result<(), JournalError> {
        batch.iter().try_for_each(check_bounds)?;
        let has_capacity = self.queue.is_empty()
            || (self.queued_records + batch.len() <= QUEUE_RECORDS_MAX
                && self.queued_bytes + bytes_of(batch) <= QUEUE_BYTES_MAX);
        if !has_capacity {
            return Err(JournalError::Backlog { records: QUEUE_RECORDS_MAX, bytes: QUEUE_BYTES_MAX });
        }
        Ok(())
    }

    /// Drops writes until the failure has been received.
    fn refuse(&mut self, first: WriteId, error: JournalError) {
        self.refusing = true;
        self.failed = Some((first, error));
    }

    fn push(&mut self, queued: Queued) {
        self.queued_records += queued.writes.len();
        self.queued_bytes += bytes_of(&queued.writes);
        self.queue.push_back(queued);
    }

    fn take_queue(&mut self) -> VecDeque<Queued> {
        self.queued_records = 0;
        self.queued_bytes = 0;
        std::mem::take(&mut self.queue)
    }

    fn remember_deletion(&mut self, key: Vec<u8>) {
        if self.pending_deletions.len() < QUEUE_RECORDS_MAX {
            self.pending_deletions.insert(key);
        }
    }

    fn take_failure(&mut self) -> Option<(WriteId, JournalError)> {
        let failed = self.failed.take();
        if failed.is_some() {
            self.refusing = false;
        }
        failed
    }

    /// What to commit next: deletions left over, then the whole queue in its order.
    fn next_group(&mut self) -> WriteGroup {
        let left_over = std::mem::take(&mut self.pending_deletions).into_iter();
        let mut group = WriteGroup {
            first: None,
            last: None,
            writes: left_over.map(|key| Write { key, value: None }).collect(),
        };
        for queued in self.take_queue() {
            group.add(queued);
        }
        group
    }

    /// Handles a failed commit: drops the queue except deletions, and reports the error if any write awaits an outcome.
    fn fail(&mut self, mut group: WriteGroup, error: JournalError) {
        for queued in self.take_queue() {
            group.add(queued);
        }
        for write in group.writes {
            if write.value.is_none() {
                self.remember_deletion(write.key);
            }
        }
        if let Some(first) = group.first {
            self.refuse(first, error);
        }
    }
}

/// The writes of one transaction.
struct WriteGroup {
    first: Option<WriteId>,
    last: Option<WriteId>,
    writes: Vec<Write>,
}

impl WriteGroup {
    fn add(&mut self, queued: Queued) {
        if let Some((first, last)) = queued.ids {
            self.first.get_or_insert(first);
            self.last = Some(last);
        }
        self.writes.extend(queued.writes);
    }
}

fn bytes_of(batch: &[Write]) -> usize {
    batch.iter().map(|write| write.key.len() + write.value.as_ref().map_or(0, Vec::len)).sum()
}

/// The writer thread.
fn run(journal: &Journal, shared: &SharedWriter) {
    let _ending = ExitGuard(shared);
    while let Some(group) = wait_for_work(shared) {
        let done = journal.commit(&group.writes);
        let mut state = shared.lock();
        match done {
            Ok(()) => state.persisted = group.last.or(state.persisted),
            Err(error) => state.fail(group, error),
        }
        drop(state);
        shared.outcome.notify_one();
    }
}

/// The next group to commit; `None` when the writer is closed and all is done.
fn wait_for_work(shared: &SharedWriter) -> Option<WriteGroup> {
    let mut state = shared.lock();
    loop {
        if !state.queue.is_empty() {
            return Some(state.next_group());
        }
        if state.closed {
            return None;
        }
        state = shared.work.wait(state).unwrap_or_else(PoisonError::into_inner);
    }
}

/// Signals on drop that no outcome will follow, even if the thread panicked.
struct ExitGuard<'a>(&'a SharedWriter);

impl Drop for ExitGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().ended = true;
        self.0.outcome.notify_one();
    }
}

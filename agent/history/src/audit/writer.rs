//! Appends to the audit log on a thread of its own, so that the agent's loop never waits for the disk.
//!
//! While the disk is full, entries wait in memory. Signed documents and verdicts are also in the journal, and are offered
//! again at each start, so those that were still waiting then are not lost.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use groundswell_api::messages::AuditView;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::disk::{parent, sync_directory};

use super::line::{self, Line};
use super::{Entry, Kind};

/// How much memory waiting entries may take. Documents and verdicts may use twice as much.
pub(super) const WAITING_BYTES_MAX: usize = 16 << 20;
/// How many of the entries' deduplication keys are remembered, to tell a repeated report from a new one.
const KEYS_MAX: usize = 16_384;
const RETRY_EVERY: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Queue {
    entries: Vec<Entry>,
    /// The size of these entries and of those that are being written.
    bytes: usize,
    /// How many entries did not fit since the last gap was recorded.
    dropped: u64,
    is_closed: bool,
    view: AuditView,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the queue once there is something to write, or it is closed.
    fn wait_for_work(&self) -> MutexGuard<'_, Queue> {
        let is_idle = |queue: &mut Queue| queue.entries.is_empty() && queue.dropped == 0 && !queue.is_closed;
        self.changed.wait_while(self.queue(), is_idle).unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the queue once a failed write is due again, or it is closed.
    fn wait_for_retry(&self) -> MutexGuard<'_, Queue> {
        let waited = self.changed.wait_timeout_while(self.queue(), RETRY_EVERY, |queue| !queue.is_closed);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

fn size(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.what.len() + entry.document.as_ref().map_or(0, String::len)
}

/// The handle of the thread that writes the log.
pub struct AuditWriter {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

impl AuditWriter {
    /// Starts the thread. The entries in `first` are written unless the file has their keys. Fails only if no thread
    /// can be started.
    pub fn start(path: PathBuf, fleet: FleetId, key: KeyPair, first: Vec<Entry>) -> io::Result<Self> {
        let view = AuditView { waiting: first.len() as u64, ..AuditView::default() };
        let queue = Queue { bytes: first.iter().map(size).sum(), entries: first, view, ..Queue::default() };
        let shared = Arc::new(Shared { queue: Mutex::new(queue), ..Shared::default() });
        let log = Log { path, fleet, key, end: None };
        let for_thread = Arc::clone(&shared);
        let thread =
            std::thread::Builder::new().name("audit".to_owned()).spawn(move || log.run(&for_thread))?;
        Ok(Self { shared, thread })
    }

    /// Queues an entry, or drops it if the queue is full. Never waits for the disk.
    pub fn write(&self, entry: Entry) {
        let mut queue = self.shared.queue();
        let has_priority = entry.document.is_some() || entry.kind.is_verdict();
        let limit = if has_priority { 2 * WAITING_BYTES_MAX } else { WAITING_BYTES_MAX };
        if queue.bytes > limit {
            queue.dropped += 1;
            return;
        }
        queue.bytes += size(&entry);
        queue.view.waiting += 1;
        queue.entries.push(entry);
        self.shared.changed.notify_one();
    }

    pub fn view(&self) -> AuditView {
        self.shared.queue().view.clone()
    }

    /// Blocks until all is written or a write has failed.
    pub fn finish(self) {
        self.shared.queue().is_closed = true;
        self.shared.changed.notify_one();
        // A panic has been logged already.
        let _ = self.thread.join();
    }
}

/// The file, as the writing thread holds it.
struct Log {
    path: PathBuf,
    fleet: FleetId,
    key: KeyPair,
    /// `None` until the file is read, and after a failed write.
    end: Option<End>,
}

/// The state of the file after its last entry, which the next one must follow.
#[derive(Default)]
struct End {
    number: u64,
    head: Option<Digest>,
    bytes: u64,
    inode: u64,
    keys: BTreeSet<Digest>,
    key_order: VecDeque<Digest>,
}

impl End {
    /// Remembers a deduplication key, and forgets the oldest beyond the limit.
    fn remember(&mut self, key: Digest) {
        if self.keys.insert(key) {
            self.key_order.push_back(key);
        }
        if self.key_order.len() > KEYS_MAX
            && let Some(oldest) = self.key_order.pop_front()
        {
            self.keys.remove(&oldest);
        }
    }

    /// Reads the whole file, and takes the entries that it has out of `waiting`.
    fn recover(file: &File, waiting: &mut Vec<Entry>) -> io::Result<Self> {
        let mut end = Self { inode: file.metadata()?.ino(), ..Self::default() };
        let mut unwritten: BTreeSet<Digest> = waiting.iter().filter_map(|entry| entry.key).collect();
        let mut lines = BufReader::new(file);
        let mut text = Vec::new();
        while line::next(&mut lines, &mut text)? {
            if !text.ends_with(b"\n") && text.len() < line::LINE_MAX {
                // A crash cut the last write short.
                file.set_len(end.bytes)?;
                break;
            }
            end.bytes += text.len() as u64;
            // A damaged line stays, for `verify` to find.
            let Ok(line) = Line::read(&text) else { continue };
            end.number = line.entry.number;
            end.head = Some(line.hash);
            if let Some(key) = line.entry.key {
                unwritten.remove(&key);
                end.remember(key);
            }
        }
        waiting.retain(|entry| entry.key.is_none_or(|key| unwritten.contains(&key)));
        Ok(end)
    }
}

/// Entries that the thread has taken from the queue, and has not written yet.
#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    /// What the queue still counts for them. `entries` may have gained gaps and lost duplicates since.
    queued_count: u64,
    queued_bytes: usize,
}

impl Batch {
    /// Takes all queued entries. A new batch begins with a gap if some were dropped.
    fn take_from(&mut self, queue: &mut Queue) {
        if self.entries.is_empty() && queue.dropped > 0 {
            let dropped = std::mem::take(&mut queue.dropped);
            let what = format!("{dropped} entries were dropped while the disk took none.");
            self.entries.push(Entry::new(Kind::Gap, what));
        }
        self.queued_count += queue.entries.len() as u64;
        self.queued_bytes += queue.entries.iter().map(size).sum::<usize>();
        self.entries.append(&mut queue.entries);
    }
}

impl Log {
    /// Writes batches until the queue is closed, and retries one that fails.
    fn run(mut self, shared: &Shared) {
        let mut batch = Batch::default();
        loop {
            let mut queue =
                if batch.entries.is_empty() { shared.wait_for_work() } else { shared.wait_for_retry() };
            batch.take_from(&mut queue);
            let is_closed = queue.is_closed;
            drop(queue);

            let written = self.append(&mut batch.entries);
            let mut queue = shared.queue();
            let had_problem = queue.view.problem.is_some();
            match written {
                Ok(view) => {
                    queue.bytes -= batch.queued_bytes;
                    queue.view = AuditView { waiting: queue.view.waiting - batch.queued_count, ..view };
                    batch = Batch::default();
                }
                Err(error) => queue.view.problem = Some(format!("{}: {error}", self.path.display())),
            }
            let problem = queue.view.problem.clone();
            let has_gap = queue.dropped > 0;
            drop(queue);

            match &problem {
                Some(problem) if !had_problem => {
                    tracing::warn!("The history cannot be written, and waits: {problem}.");
                }
                None if had_problem => tracing::info!("The history is written again."),
                _ => {}
            }
            // Dropped entries take one more pass, which records the gap.
            if is_closed && (problem.is_some() || !has_gap) {
                return;
            }
        }
    }

    /// Numbers, signs and durably writes the entries that are no duplicates. Empties `waiting` if it succeeds.
    fn append(&mut self, waiting: &mut Vec<Entry>) -> io::Result<AuditView> {
        let mut file =
            OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&self.path)?;
        let mut end = self.take_end(&file, waiting)?;

        let mut lines = Vec::new();
        let mut number = end.number;
        let mut head = end.head;
        let mut keys = BTreeSet::new();
        for entry in waiting.iter_mut() {
            let is_new = entry.key.is_none_or(|key| !end.keys.contains(&key) && keys.insert(key));
            if is_new {
                number += 1;
                entry.number = number;
                entry.previous = head;
                entry.node = Some(self.key.public());
                head = Some(line::write(entry, self.fleet, &self.key, &mut lines));
            }
        }

        if let Err(error) = self.write_durably(&mut file, &end, &lines) {
            // If the partial write cannot be taken back, the next attempt reads the file again.
            if file.set_len(end.bytes).is_ok() {
                self.end = Some(end);
            }
            return Err(error);
        }

        for key in waiting.drain(..).filter_map(|entry| entry.key) {
            end.remember(key);
        }
        end.number = number;
        end.head = head;
        end.bytes += lines.len() as u64;
        let view = AuditView { entries: number, bytes: end.bytes, head, waiting: 0, problem: None };
        self.end = Some(end);
        Ok(view)
    }

    /// Takes the known end of the file. Reads the file if there is none, or if somebody else has changed it.
    fn take_end(&mut self, file: &File, waiting: &mut Vec<Entry>) -> io::Result<End> {
        let metadata = file.metadata()?;
        let Some(known) = self.end.take() else { return End::recover(file, waiting) };
        if known.inode == metadata.ino() && known.bytes == metadata.len() {
            return Ok(known);
        }

        let end = End::recover(file, waiting)?;
        if end.head != known.head {
            let number = known.number;
            let head = known.head.map(|head| head.to_string()).unwrap_or_default();
            let what =
                format!("The file was replaced under the agent. It had ended with entry {number}, {head}.");
            waiting.insert(0, Entry::new(Kind::Gap, what));
        }
        Ok(end)
    }

    fn write_durably(&self, file: &mut File, end: &End, lines: &[u8]) -> io::Result<()> {
        file.write_all(lines)?;
        file.sync_data()?;
        if end.bytes == 0 {
            sync_directory(parent(&self.path))?;
        }
        Ok(())
    }
}

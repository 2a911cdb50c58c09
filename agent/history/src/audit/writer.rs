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

/// Of waiting entries. Documents and verdicts may use twice as much.
pub(super) const WAITING_BYTES_MAX: usize = 16 << 20;
/// Keys that are remembered, to tell a repeated report from a new one.
const KEYS_MAX: usize = 16_384;
const RETRY_EVERY: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Queue {
    entries: Vec<Entry>,
    /// Also of those that are being written.
    bytes: usize,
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
}

fn size(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.what.len() + entry.document.as_ref().map_or(0, String::len)
}

pub struct AuditWriter {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

impl AuditWriter {
    /// `first` are written unless the file has their keys. Fails only if no thread can be started.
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

    /// Never waits for the disk.
    pub fn write(&self, entry: Entry) {
        let mut queue = self.shared.queue();
        let has_priority = entry.document.is_some() || entry.kind.is_verdict();
        if queue.bytes > WAITING_BYTES_MAX << u8::from(has_priority) {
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

struct Log {
    path: PathBuf,
    fleet: FleetId,
    key: KeyPair,
    /// `None` until the file is read, and after a failed write.
    end: Option<End>,
}

/// What the next entry follows.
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
    /// Returns whether it is new.
    fn remember(&mut self, key: Digest) -> bool {
        let is_new = self.keys.insert(key);
        self.key_order.extend(is_new.then_some(key));
        if self.key_order.len() > KEYS_MAX {
            self.key_order.pop_front().map(|oldest| self.keys.remove(&oldest));
        }
        is_new
    }

    /// Reads the whole file, and takes the entries that it has out of `waiting`.
    fn of(file: &File, waiting: &mut Vec<Entry>) -> io::Result<Self> {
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

impl Log {
    fn run(mut self, shared: &Shared) {
        let mut waiting = Vec::new();
        let mut taken = 0;
        let mut taken_bytes = 0;
        loop {
            let is_idle =
                |queue: &mut Queue| queue.entries.is_empty() && queue.dropped == 0 && !queue.is_closed;
            let mut queue = match waiting.is_empty() {
                true => {
                    shared.changed.wait_while(shared.queue(), is_idle).unwrap_or_else(PoisonError::into_inner)
                }
                false => {
                    let waited = shared
                        .changed
                        .wait_timeout_while(shared.queue(), RETRY_EVERY, |queue| !queue.is_closed);
                    waited.unwrap_or_else(PoisonError::into_inner).0
                }
            };
            if waiting.is_empty() && queue.dropped > 0 {
                let dropped = std::mem::take(&mut queue.dropped);
                waiting.push(Entry::new(
                    Kind::Gap,
                    format!("{dropped} entries were dropped while the disk took none."),
                ));
            }
            taken += queue.entries.len() as u64;
            taken_bytes += queue.entries.iter().map(size).sum::<usize>();
            waiting.append(&mut queue.entries);
            let is_closed = queue.is_closed;
            drop(queue);

            let written = self.append(&mut waiting);
            let mut queue = shared.queue();
            let had_problem = queue.view.problem.is_some();
            match written {
                Ok(view) => {
                    queue.bytes -= std::mem::take(&mut taken_bytes);
                    queue.view =
                        AuditView { waiting: queue.view.waiting - std::mem::take(&mut taken), ..view };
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
            if is_closed && (problem.is_some() || !has_gap) {
                return;
            }
        }
    }

    /// Empties `waiting` if it succeeds.
    fn append(&mut self, waiting: &mut Vec<Entry>) -> io::Result<AuditView> {
        let mut file =
            OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&self.path)?;
        let found = file.metadata()?;
        let mut end = match self.end.take() {
            Some(end) if (end.inode, end.bytes) == (found.ino(), found.len()) => end,
            before => {
                let end = End::of(&file, waiting)?;
                if let Some(before) = before.filter(|before| before.head != end.head) {
                    let number = before.number;
                    let head = before.head.map(|head| head.to_string()).unwrap_or_default();
                    let what = format!(
                        "The file was replaced under the agent. It had ended with entry {number}, {head}."
                    );
                    waiting.insert(0, Entry::new(Kind::Gap, what));
                }
                end
            }
        };
        let mut lines = Vec::new();
        let mut number = end.number;
        let mut head = end.head;
        let mut keys = BTreeSet::new();
        for entry in waiting.iter_mut() {
            if entry.key.is_none_or(|key| !end.keys.contains(&key) && keys.insert(key)) {
                number += 1;
                entry.number = number;
                entry.previous = head;
                entry.node = Some(self.key.public());
                head = Some(line::write(entry, self.fleet, &self.key, &mut lines));
            }
        }
        let synced = file.write_all(&lines).and_then(|()| file.sync_data());
        let synced =
            synced.and_then(|()| if end.bytes == 0 { sync_directory(parent(&self.path)) } else { Ok(()) });
        if let Err(error) = synced {
            self.end = file.set_len(end.bytes).ok().map(|()| end);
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
}

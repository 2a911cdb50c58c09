//! Writes records beside the agent's loop, which waits for no disk.

use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use super::RolloutRecord;
use super::file::HistoryFile;

/// Batches that wait for the disk.
const QUEUE_MAX: usize = 256;
/// Pause before a disk that refused is tried again.
const RETRY_EVERY: Duration = Duration::from_secs(10);

/// The thread that writes. Dropping it lets the thread finish what is queued.
#[derive(Debug)]
pub struct Writer {
    queue: SyncSender<Vec<RolloutRecord>>,
    thread: JoinHandle<()>,
}

impl Writer {
    /// Starts the thread, and gives what earlier runs recorded. A file that cannot be read is said, and added to.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start(path: PathBuf) -> std::io::Result<(Self, Vec<RolloutRecord>)> {
        let (file, recorded) = match HistoryFile::open(&path) {
            Ok((file, recorded)) => (file, recorded),
            Err(error) => {
                tracing::warn!(path = %path.display(), "The history of rollouts cannot be read: {error}.");
                (HistoryFile::unread(path), Vec::new())
            }
        };
        let (queue, queued) = sync_channel(QUEUE_MAX);
        let thread =
            std::thread::Builder::new().name("history".to_owned()).spawn(move || write(file, &queued))?;
        Ok((Self { queue, thread }, recorded))
    }

    /// Has records written soon.
    pub fn write(&self, records: Vec<RolloutRecord>) {
        if !records.is_empty() && self.queue.try_send(records).is_err() {
            tracing::warn!("The history of rollouts is not written: its disk takes nothing.");
        }
    }

    /// Waits until everything is written, or the disk has refused it. Blocks.
    pub fn end(self) {
        drop(self.queue);
        if self.thread.join().is_err() {
            tracing::error!("BUG: the history's thread ended early.");
        }
    }
}

fn write(mut file: HistoryFile, queued: &Receiver<Vec<RolloutRecord>>) {
    let mut waiting: Vec<RolloutRecord> = Vec::new();
    loop {
        let pause = if waiting.is_empty() { Duration::MAX } else { RETRY_EVERY };
        let ended = match queued.recv_timeout(pause) {
            Ok(records) => {
                waiting.extend(records);
                false
            }
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => true,
        };
        if !waiting.is_empty() {
            match file.append(&waiting) {
                Ok(()) => waiting.clear(),
                Err(error) => tracing::warn!("The history of rollouts cannot be written: {error}."),
            }
        }
        if ended {
            return;
        }
    }
}

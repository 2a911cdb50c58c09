//! Writes history records on a separate thread, so that the agent's loop never waits for the disk.

use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use groundswell_api::rollouts::RolloutRecord;

use super::file::{self, HistoryFile};

/// Batches that wait for the disk.
const QUEUE_MAX: usize = 256;
/// Delay before retrying a failed write.
const RETRY_EVERY: Duration = Duration::from_secs(10);

/// The thread that writes. Dropping it lets the thread finish what is queued.
#[derive(Debug)]
pub struct HistoryWriter {
    queue: SyncSender<Vec<RolloutRecord>>,
    thread: JoinHandle<()>,
    reader: HistoryReader,
}

/// Reads the history with the records that the disk has refused, so that a full disk hides no rollout's end.
#[derive(Clone, Debug)]
pub struct HistoryReader {
    path: PathBuf,
    /// The records that could not be written yet, the oldest first.
    refused: Arc<Mutex<Vec<RolloutRecord>>>,
}

impl HistoryReader {
    /// The last record of each rollout, newest first. It blocks.
    pub fn read(&self) -> std::io::Result<Vec<RolloutRecord>> {
        let refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let written = file::read(&self.path)?;
        Ok(file::first_of_each_rollout(refused.into_iter().rev().chain(written)))
    }
}

impl HistoryWriter {
    /// Starts the thread and returns the existing records. An unreadable file is logged and still appended to. Fails
    /// only if the thread cannot be spawned.
    pub fn start(path: PathBuf) -> std::io::Result<(Self, Vec<RolloutRecord>)> {
        let (file, recorded) = match HistoryFile::open(&path) {
            Ok((file, recorded)) => (file, recorded),
            Err(error) => {
                tracing::warn!(path = %path.display(), "The history of rollouts cannot be read: {error}.");
                (HistoryFile::unread(path.clone()), Vec::new())
            }
        };
        let (queue, queued) = sync_channel(QUEUE_MAX);
        let reader = HistoryReader { path, refused: Arc::default() };
        let refused = Arc::clone(&reader.refused);
        let thread = std::thread::Builder::new()
            .name("history".to_owned())
            .spawn(move || write_loop(file, &queued, &refused))?;
        Ok((Self { queue, thread, reader }, recorded))
    }

    pub fn reader(&self) -> HistoryReader {
        self.reader.clone()
    }

    /// Queues records without blocking; drops them if the queue is full.
    pub fn write(&self, records: Vec<RolloutRecord>) {
        if !records.is_empty() && self.queue.try_send(records).is_err() {
            tracing::warn!("The history of rollouts is not written: the write queue is full.");
        }
    }

    /// Blocks until the queued records are written or the write has failed.
    pub fn finish(self) {
        drop(self.queue);
        if self.thread.join().is_err() {
            tracing::error!("BUG: the history's thread ended early.");
        }
    }
}

/// Appends queued records until the queue is closed. Those that fail are retried, and shown in `refused` meanwhile.
fn write_loop(
    mut file: HistoryFile,
    queued: &Receiver<Vec<RolloutRecord>>,
    refused: &Mutex<Vec<RolloutRecord>>,
) {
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
            refused.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&waiting);
        }
        if ended {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::node::record::Ending;
    use groundswell_release::sample::rollout;

    use super::*;

    #[test]
    fn an_ending_is_read_although_it_cannot_be_written() {
        let folder = tempfile::tempdir().unwrap();
        let (writer, _) = HistoryWriter::start(folder.path().join("missing/history")).unwrap();
        let reader = writer.reader();
        let begun = RolloutRecord { ending: None, ..RolloutRecord::of(&rollout("web", 1)) };
        let done = RolloutRecord { ending: Some(Ending::Done), ..begun.clone() };
        writer.write(vec![begun, done.clone()]);
        writer.finish();
        assert_eq!(reader.read().unwrap(), [done]);
    }
}

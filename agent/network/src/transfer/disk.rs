//! Runs the engine's disk I/O on blocking threads and reports the results over a channel.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::transfer::upload::Serve;
use groundswell_protocol::transfer::wire::Answer;
use groundswell_protocol::transfer::{PieceHashes, PieceSet};
use groundswell_storage::store::blobs::{PartialBlob, StoreError};
use tokio::sync::{Semaphore, mpsc};

use super::sessions::SessionId;

/// How many jobs run at once: enough for fsyncs to share a disk flush, but few enough to leave threads for others.
const JOBS_AT_ONCE: usize = 16;

/// How long a read may take. A network disk that has gone away may never answer.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// With this many pending jobs the engine stops reading from peers.
pub(super) const JOBS_MAX: usize = 128;

/// An unfinished blob as found on disk.
pub(super) struct Prepared {
    pub(super) partial: PartialBlob,
    pub(super) held: PieceSet,
    pub(super) hashes: Option<Arc<PieceHashes>>,
}

/// The result of a disk job. `fetch` distinguishes a fetch from an earlier, cancelled one of the same blob.
pub(super) enum DiskOutcome {
    Prepared { blob: Digest, fetch: u64, outcome: Result<Box<Prepared>, StoreError> },
    Written { blob: Digest, fetch: u64, piece: u32, outcome: Result<(), StoreError> },
    Finished { blob: Digest, fetch: u64, outcome: Result<(), StoreError> },
    Read { grant: Serve, session: SessionId, answers: Option<Vec<Answer>> },
    HashesRead { peer: NodeId, blob: Digest, page: u16, session: SessionId, hashes: Option<Arc<PieceHashes>> },
}

/// Starts disk jobs, and counts those whose outcome the engine has yet to handle.
pub(super) struct TransferDisk {
    sender: mpsc::UnboundedSender<DiskOutcome>,
    permits: Arc<Semaphore>,
    /// Limits the threads stuck in the kernel, which cannot be cancelled.
    hanging: Arc<Semaphore>,
    pending: usize,
}

impl TransferDisk {
    /// Creates the runner and the channel of its outcomes. The channel is unbounded, but the engine limits jobs to
    /// [`JOBS_MAX`].
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<DiskOutcome>) {
        let (sender, outcomes) = mpsc::unbounded_channel();
        let permits = Semaphore::new(JOBS_AT_ONCE);
        let hanging = Semaphore::new(2 * JOBS_AT_ONCE);
        (Self { sender, permits: permits.into(), hanging: hanging.into(), pending: 0 }, outcomes)
    }

    pub(super) fn is_full(&self) -> bool {
        self.pending >= JOBS_MAX
    }

    /// Queues the outcome of a job that needed no disk, and so no thread.
    pub(super) fn report(&mut self, outcome: DiskOutcome) {
        self.pending += 1;
        let _ = self.sender.send(outcome);
    }

    /// Runs `job` on a thread that may block.
    pub(super) fn run(&mut self, job: impl FnOnce() -> DiskOutcome + Send + 'static) {
        self.pending += 1;
        let sender = self.sender.clone();
        let permits = self.permits.clone();
        tokio::spawn(async move {
            // Neither fails unless the runtime ends: the semaphore is never closed, and no job panics.
            let Ok(_permit) = permits.acquire_owned().await else { return };
            if let Ok(outcome) = tokio::task::spawn_blocking(job).await {
                let _ = sender.send(outcome);
            }
        });
    }

    /// Runs a read that may hang, and reports `fallback` if it times out.
    pub(super) fn read(&mut self, fallback: DiskOutcome, job: impl FnOnce() -> DiskOutcome + Send + 'static) {
        self.pending += 1;
        let sender = self.sender.clone();
        let permits = self.permits.clone();
        let hanging = self.hanging.clone();
        tokio::spawn(async move {
            let Ok(_permit) = permits.acquire_owned().await else { return };
            let Ok(may_hang) = hanging.try_acquire_owned() else {
                let _ = sender.send(fallback);
                return;
            };
            let read = tokio::task::spawn_blocking(move || {
                let outcome = job();
                drop(may_hang);
                outcome
            });
            let outcome = match tokio::time::timeout(READ_TIMEOUT, read).await {
                Ok(Ok(outcome)) => outcome,
                _ => fallback,
            };
            let _ = sender.send(outcome);
        });
    }

    /// Call for each outcome received from the channel.
    pub(super) fn finish_job(&mut self) {
        self.pending -= 1;
    }
}

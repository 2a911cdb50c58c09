//! Fetch jobs: request from the transfer the blobs that a rollout's recipe needs and this node lacks.
//!
//! Deltas are one blob or a few. Chunks take two rounds: the tree's index, then the chunks that are in neither a slot
//! nor the store. A job ends with a result for the core, or is cancelled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::messages::{MissingView, SHORTAGES_SHOWN, TransferView};
use groundswell_delta::Tree;
use groundswell_network::transfer::{DownloadProgress, FetchError, Transfer, Want};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Recipe, Work};
use groundswell_protocol::trust::lane::Lane;
use groundswell_storage::slots::{Component, Slots, StageError};
use groundswell_storage::store::blobs::{BlobStore, StoreError};

use super::choice::BandwidthMeter;
use super::perform::cleaning::CleanUp;
use super::perform::watching::SlotWatcher;
use super::retention::Releases;
use super::wanted::WantedBlobs;

/// Enough for about half a million files.
const INDEX_BYTES_MAX: u64 = 64 << 20;

/// How long fetching a chain of deltas may go without progress.
const DELTA_CHAIN_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) type FetchResult = (RolloutId, Result<(), DriverError>);

/// One rollout's fetch.
struct Job {
    work: Work,
    lane: Lane,
    holders: Vec<NodeId>,
    /// When the job first had a holder to ask.
    began: Instant,
    missing: WantedBlobs,
    /// Total size of the blobs wanted in all rounds so far.
    bytes: u64,
    /// The index has arrived, and the chunk round has begun.
    has_index: bool,
    /// Free space was checked for this round.
    space_checked: bool,
    /// As of the last poll.
    received_bytes: u64,
    last_progress_at: Instant,
    /// The last poll saw progress, or that it waits for a higher lane.
    is_receiving: bool,
    /// Then its duration says nothing about the bandwidth.
    was_held_back: bool,
}

/// All fetch jobs, and the state of disk housekeeping.
pub(super) struct Fetcher {
    store: BlobStore,
    slots: Arc<Slots>,
    transfer: Transfer,
    jobs: BTreeMap<RolloutId, Job>,
    pub(super) releases: Releases,
    pub(super) clean_up: CleanUp,
    pub(super) watch: SlotWatcher,
    pub(super) bandwidth: BandwidthMeter,
}

impl Fetcher {
    pub(super) fn new(store: BlobStore, slots: Arc<Slots>, transfer: Transfer) -> Self {
        let releases = Releases::default();
        let clean_up = CleanUp::at_start();
        Self {
            store,
            slots,
            transfer,
            jobs: BTreeMap::new(),
            releases,
            clean_up,
            watch: SlotWatcher::default(),
            bandwidth: BandwidthMeter::default(),
        }
    }

    /// Starts a job, or updates the holders of a running one. Returns the result if the job ends at once.
    pub(super) fn fetch(&mut self, work: &Work, lane: Lane, holders: &[NodeId]) -> Option<FetchResult> {
        if let Some(job) = self.jobs.get_mut(&work.rollout)
            && job.work == *work
        {
            if job.holders.is_empty() {
                job.began = Instant::now();
            }
            holders.clone_into(&mut job.holders);
            request_blobs(&self.transfer, job.missing.requested(), holders, lane);
            return None;
        }
        self.cancel(work.rollout);
        let first = match &work.recipe {
            Recipe::Present => Vec::new(),
            Recipe::Deltas { steps, .. } => steps.iter().map(|step| (step.blob, step.bytes)).collect(),
            Recipe::Chunks => vec![(work.tree, work.index_bytes)],
        };
        if work.recipe == Recipe::Chunks && work.index_bytes > INDEX_BYTES_MAX {
            let why =
                format!("the tree's index has {} bytes, which exceeds this agent's limit", work.index_bytes);
            return Some((work.rollout, Err(DriverError::BadBytes(why))));
        }
        let mut job = Job {
            work: work.clone(),
            lane,
            holders: holders.to_vec(),
            missing: WantedBlobs::default(),
            bytes: 0,
            has_index: false,
            space_checked: false,
            began: Instant::now(),
            received_bytes: 0,
            last_progress_at: Instant::now(),
            is_receiving: false,
            was_held_back: false,
        };
        if !is_in_slot(&self.slots, work) {
            job.start_round(first, &self.store);
        }
        self.jobs.insert(work.rollout, job);
        self.advance(work.rollout)
    }

    /// Handles a blob that arrived from a peer or a local publisher.
    pub(super) fn arrived(&mut self, blob: Digest) -> Vec<FetchResult> {
        let waiting: Vec<RolloutId> = self
            .jobs
            .iter_mut()
            .filter_map(|(rollout, job)| job.missing.remove(&blob).then_some(*rollout))
            .collect();
        waiting.into_iter().filter_map(|rollout| self.advance(rollout)).collect()
    }

    /// Fails every job that needs a blob on which the transfer gave up.
    pub(super) fn failed(&mut self, blob: Digest, why: &FetchError) -> Vec<FetchResult> {
        let hit: Vec<RolloutId> = self
            .jobs
            .iter()
            .filter(|(_, job)| job.missing.is_requested(&blob))
            .map(|(rollout, _)| *rollout)
            .collect();
        let failure = match why {
            FetchError::Store(error) => driver_error(error),
            FetchError::TooMany => DriverError::Local(why.to_string()),
        };
        hit.into_iter()
            .map(|rollout| {
                self.cancel(rollout);
                (rollout, Err(failure.clone()))
            })
            .collect()
    }

    /// Blobs already fetched stay in the store until the next clean-up.
    pub(super) fn cancel(&mut self, rollout: RolloutId) {
        let Some(job) = self.jobs.remove(&rollout) else { return };
        let mut blobs: Vec<Digest> = job.missing.requested().iter().map(|want| want.blob).collect();
        blobs.retain(|blob| !self.jobs.values().any(|other| other.missing.is_requested(blob)));
        if self.transfer.cancel(blobs).is_err() {
            tracing::debug!("Transfer queue full; could not cancel a fetch.");
        }
    }

    /// Requests the job's next blobs. Returns the result if the job has ended.
    fn advance(&mut self, rollout: RolloutId) -> Option<FetchResult> {
        let job = self.jobs.get_mut(&rollout)?;
        if job.missing.is_empty()
            && job.work.recipe == Recipe::Chunks
            && !job.has_index
            && !is_in_slot(&self.slots, &job.work)
        {
            job.has_index = true;
            job.space_checked = false;
            match missing_chunks(&self.store, &self.slots, &job.work) {
                Ok(chunks) => job.start_round(chunks, &self.store),
                Err(why) => {
                    self.jobs.remove(&rollout);
                    return Some((rollout, Err(why)));
                }
            }
        }
        if job.missing.is_empty() {
            if !job.was_held_back {
                self.bandwidth.record_fetch(job.bytes, job.began.elapsed());
            }
            self.jobs.remove(&rollout);
            return Some((rollout, Ok(())));
        }
        // Before the first byte of the deltas, or of the index, and again before the first chunk.
        if !std::mem::replace(&mut job.space_checked, true) {
            let left = job.missing.bytes();
            let space = self.store.check_space(left).map_err(|why| driver_error(&why));
            if let Err(error) = space.and_then(|()| check_slot_space(&self.slots, &job.work, left)) {
                self.jobs.remove(&rollout);
                return Some((rollout, Err(error)));
            }
        }
        request_blobs(&self.transfer, job.missing.refill(), &job.holders, job.lane);
        None
    }

    /// Polls progress and fails stalled delta chains: the holders of older deltas may be gone, and chunks will do. A
    /// release's own delta is with its publisher, so it never times out here.
    pub(super) fn fail_stalled(&mut self, now: Instant) -> Vec<FetchResult> {
        let progress = self.transfer.progress();
        let mut stalled = Vec::new();
        for (rollout, job) in &mut self.jobs {
            let received = job.done_bytes(&progress);
            let is_held_back = self.transfer.holds_back(job.lane);
            job.was_held_back |= is_held_back;
            job.is_receiving = received > job.received_bytes || is_held_back;
            if received != job.received_bytes || is_held_back {
                job.received_bytes = received;
                job.last_progress_at = now;
            } else {
                // The last request may have met a full queue.
                request_blobs(&self.transfer, job.missing.requested(), &job.holders, job.lane);
            }
            let is_chain = matches!(&job.work.recipe, Recipe::Deltas { steps, .. } if steps.len() > 1);
            if is_chain && now.duration_since(job.last_progress_at) >= DELTA_CHAIN_TIMEOUT {
                stalled.push(*rollout);
            }
        }
        stalled
            .into_iter()
            .map(|rollout| {
                self.cancel(rollout);
                let why = "no peer has the deltas of the earlier releases".to_owned();
                (rollout, Err(DriverError::Unreachable(why)))
            })
            .collect()
    }

    /// Rollouts that had made progress, or waited for a higher lane, at the last [`Self::fail_stalled`].
    pub(super) fn receiving(&self) -> Vec<RolloutId> {
        self.jobs.iter().filter(|(_, job)| job.is_receiving).map(|(rollout, _)| *rollout).collect()
    }

    /// The running jobs, for status output.
    pub(super) fn views(&self) -> Vec<TransferView> {
        let progress = self.transfer.progress();
        let shortages = self.transfer.shortages();
        let view = |job: &Job| {
            let of_job = progress.iter().filter(|p| job.missing.is_requested(&p.blob));
            let peers = of_job.map(|p| p.peers).max().unwrap_or(0);
            let short = || shortages.iter().filter(|(blob, _)| job.missing.is_requested(blob));
            let missing = short().take(SHORTAGES_SHOWN);
            TransferView {
                rollout: job.work.rollout,
                bytes: job.bytes,
                done_bytes: job.done_bytes(&progress),
                peers: u32::try_from(peers).unwrap_or(u32::MAX),
                missing: missing
                    .map(|(blob, shortage)| MissingView { blob: *blob, shortage: shortage.clone() })
                    .collect(),
                missing_blobs: u32::try_from(short().count()).unwrap_or(u32::MAX),
            }
        };
        self.jobs.values().map(view).collect()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.jobs.is_empty()
    }

    /// As far as is known. `None` if it is not being fetched.
    pub(super) fn bytes_left(&self, rollout: RolloutId) -> Option<u64> {
        self.jobs.get(&rollout).map(|job| job.bytes - job.done_bytes(&self.transfer.progress()))
    }

    pub(super) fn holders(&self, rollout: RolloutId) -> &[NodeId] {
        self.jobs.get(&rollout).map_or(&[], |job| &job.holders)
    }

    /// Blobs that jobs still need.
    pub(super) fn needed(&self) -> BTreeSet<Digest> {
        let trees = self.jobs.values().map(|job| job.work.tree);
        trees.chain(self.jobs.values().flat_map(|job| job.missing.all())).collect()
    }
}

impl Job {
    /// Bytes received, including partial blobs.
    fn done_bytes(&self, progress: &[DownloadProgress]) -> u64 {
        let of_job = progress.iter().filter(|p| self.missing.is_requested(&p.blob));
        let partial: u64 = of_job.map(|p| p.done_bytes).sum();
        let left: u64 = self.missing.bytes();
        (self.bytes.saturating_sub(left) + partial).min(self.bytes)
    }

    fn start_round(&mut self, blobs: Vec<(Digest, u64)>, store: &BlobStore) {
        self.missing = WantedBlobs::new(blobs.into_iter().filter(|(blob, _)| !store.is_complete(blob)));
        self.bytes = self.bytes.saturating_add(self.missing.bytes());
    }
}

fn request_blobs(transfer: &Transfer, wants: Vec<Want>, holders: &[NodeId], lane: Lane) {
    if !wants.is_empty() && transfer.fetch_in_lane(wants, holders.to_vec(), lane).is_err() {
        tracing::debug!("Transfer queue full; will retry.");
    }
}

fn driver_error(error: &StoreError) -> DriverError {
    if error.is_no_space() {
        DriverError::NoSpace(error.to_string())
    } else {
        DriverError::Local(error.to_string())
    }
}

/// Checks that the disk can hold both the version and the bytes fetched for it.
fn check_slot_space(slots: &Slots, work: &Work, fetched: u64) -> Result<(), DriverError> {
    let component = slots.component(work.component.as_str()).map_err(|error| error.to_driver_error())?;
    component
        .check_space(work.bytes.saturating_add(fetched))
        .map_err(|error| free_space_and_fail(component, &error))
}

/// Deletes files salvaged from old slots in the background. The fetch fails now and is retried later.
fn free_space_and_fail(component: Component, error: &StageError) -> DriverError {
    tokio::task::spawn_blocking(move || component.free_space());
    error.to_driver_error()
}

fn is_in_slot(slots: &Slots, work: &Work) -> bool {
    slots.component(work.component.as_str()).is_ok_and(|component| component.has(&work.tree))
}

/// The chunks of a tree that are in neither the store nor a slot. Fails if they and the tree would not fit on disk.
pub(super) fn missing_chunks(
    store: &BlobStore,
    slots: &Slots,
    work: &Work,
) -> Result<Vec<(Digest, u64)>, DriverError> {
    let index = store.read(&work.tree).map_err(|error| driver_error(&error))?;
    let index =
        index.ok_or_else(|| DriverError::Local("the tree's index is gone from the store".to_owned()))?;
    let tree = Tree::decode(&index)
        .map_err(|error| DriverError::BadBytes(format!("the tree's index is damaged: {error}")))?;
    let component = slots.component(work.component.as_str()).map_err(|error| error.to_driver_error())?;
    let chunks = component.missing_chunks(&tree).into_iter();
    let named = chunks.map(|chunk| (Digest(*chunk.digest.as_bytes()), u64::from(chunk.bytes)));
    // Check other components too: a publisher omits chunks that any local slot has.
    let missing: Vec<_> = named
        .filter(|(digest, _)| !store.is_complete(digest) && slots.locate_chunk(digest).is_none())
        .collect();
    component
        .check_space_for_tree(&tree, missing.iter().map(|(_, bytes)| *bytes))
        .map_err(|error| free_space_and_fail(component, &error))?;
    Ok(missing)
}

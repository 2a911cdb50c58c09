//! Fetch jobs: request from the transfer the blobs that a rollout's recipe needs and this node lacks.
//!
//! Deltas are one blob or a few. Chunks take two rounds: the tree's index, then the chunks that are in neither a slot
//! nor the store. Those come in packs as far as they can. A job ends with a result for the core, or is cancelled.
//!
//! A chain with earlier deltas takes two rounds as well. The first gets a blob that every holder of the release has. So
//! in the second, holders have been found, and a delta that they all deny is gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::messages::{FetchMethod, MissingView, SHORTAGES_SHOWN, TransferView};
use groundswell_network::transfer::{DownloadProgress, FetchError, Transfer, TransferEvent, Want};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Recipe, Work};
use groundswell_protocol::transfer::site_tree::SiteTree;
use groundswell_protocol::trust::lane::Lane;
use groundswell_storage::LARGE_BYTES;
use groundswell_storage::slots::FileAccess;
use groundswell_storage::store::blobs::BlobStore;
use groundswell_units::formatting::bytes as size;

use super::choice::{BandwidthMeter, Choices};
use super::packs::{PACKED_BYTES_MIN, PackFetch, PackJob, Packs};
use super::wanted::WantedBlobs;
use super::{Content, StagingError};

/// The largest index that is fetched. It is enough for about half a million files.
const INDEX_BYTES_MAX: u64 = 64 << 20;
/// How long fetching a chain of deltas may go without progress.
const DELTA_CHAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The index shows whether chunks are cheaper than a chain. It is fetched for that if it adds at most this part.
const INDEX_DIVISOR: u64 = 8;
/// Packs are taken to have this part of their chunks' size.
const PACKED_DIVISOR: u64 = 2;

const EARLIER_DELTA_IS_GONE: &str = "no peer has the delta of an earlier release";

/// How a job has ended.
pub(crate) struct FetchResult {
    pub(crate) rollout: RolloutId,
    pub(crate) outcome: Result<(), StagingError>,
}

/// All fetch jobs.
pub(crate) struct Fetcher {
    content: Content,
    pub(crate) packs: Packs,
    jobs: BTreeMap<RolloutId, Job>,
    pub(super) choices: Choices,
    pub(super) bandwidth: BandwidthMeter,
}

impl Fetcher {
    pub(super) fn new(content: Content, packs: Packs) -> Self {
        Self {
            content,
            packs,
            jobs: BTreeMap::new(),
            choices: Choices::default(),
            bandwidth: BandwidthMeter::default(),
        }
    }

    /// Starts a job, or updates the holders of a running one. Returns the result if the job ends at once.
    /// Only a new job calls `site`, which scans the census.
    pub(crate) fn fetch(
        &mut self,
        work: &Work,
        access: FileAccess,
        lane: Lane,
        holders: &[NodeId],
        site: impl FnOnce() -> Option<SiteTree>,
    ) -> Option<FetchResult> {
        if let Some(job) = self.jobs.get_mut(&work.rollout)
            && job.work == *work
        {
            if job.holders.is_empty() {
                job.began = Instant::now();
            }
            holders.clone_into(&mut job.holders);
            if let Packing::Running(fetch) = &job.packing {
                fetch.set_holders(holders);
            }
            job.request(&self.content.transfer, job.missing.requested(), lane);
            return None;
        }

        if work.recipe == Recipe::Chunks && work.index_bytes > INDEX_BYTES_MAX {
            let why =
                format!("the tree's index has {} bytes, which exceeds this agent's limit", work.index_bytes);
            return Some(self.fail(work.rollout, DriverError::BadBytes(why).into()));
        }

        self.cancel(work.rollout);
        let mut job = Job::new(work.clone(), access, lane, holders.to_vec(), site().map(Arc::new));
        if !job.is_in_slot(&self.content) {
            job.start_round(first_round(work, &self.content.store), &self.content.store);
        }
        self.jobs.insert(work.rollout, job);
        self.advance(work.rollout)
    }

    /// Handles an event of the transfer, and returns the jobs that it ends.
    pub(crate) fn handle(&mut self, event: TransferEvent) -> Vec<FetchResult> {
        match event {
            TransferEvent::Stored { blob } => self.arrived(blob),
            TransferEvent::Failed { blob, why } => self.failed(blob, why),
            TransferEvent::Corrupt { peer, blob } => {
                tracing::warn!(peer = peer.short(), blob = blob.short(), "A peer served corrupt data.");
                self.give_up_chains(blob, "a peer's copy of the delta of an earlier release is damaged")
            }
            TransferEvent::Denied { blob, .. } => self.give_up_chains(blob, EARLIER_DELTA_IS_GONE),
        }
    }

    /// Fails every job that waits for `blob` as an earlier delta. The core then takes the next recipe.
    fn give_up_chains(&mut self, blob: Digest, why: &str) -> Vec<FetchResult> {
        let affected = self.rollouts_where(|job| job.awaits_earlier_delta(&blob));
        let error = StagingError::from(DriverError::Unreachable(why.to_owned()));
        affected.into_iter().map(|rollout| self.give_up_deltas(rollout, error.clone())).collect()
    }

    fn give_up_deltas(&mut self, rollout: RolloutId, error: StagingError) -> FetchResult {
        if let Some(job) = self.jobs.get(&rollout) {
            self.choices.record(&job.work, FetchMethod::Chunks, error.words().to_owned());
        }
        self.fail(rollout, error)
    }

    /// Handles blobs from a local publisher or a pack, offers them to peers, and returns the jobs that they end.
    pub(crate) fn uploaded(&mut self, blobs: Vec<Digest>) -> Vec<FetchResult> {
        let mut ended: Vec<_> = blobs.iter().flat_map(|blob| self.arrived(*blob)).collect();
        ended.extend(self.resume_after_packs());
        if self.content.transfer.announce(blobs).is_err() {
            tracing::debug!("Transfer queue full; peers will ask again.");
        }
        ended
    }

    fn arrived(&mut self, blob: Digest) -> Vec<FetchResult> {
        let mut affected = Vec::new();
        for (rollout, job) in &mut self.jobs {
            if job.missing.remove(&blob) {
                affected.push(*rollout);
            }
        }
        affected.into_iter().filter_map(|rollout| self.advance(rollout)).collect()
    }

    /// Fails every job that needs a blob on which the transfer gave up.
    fn failed(&mut self, blob: Digest, why: FetchError) -> Vec<FetchResult> {
        let error = match why {
            FetchError::Store(error) => StagingError::from(error),
            FetchError::TooMany => StagingError::local(why.to_string()),
        };
        let affected = self.rollouts_where(|job| job.is_requested(&blob));
        affected.into_iter().map(|rollout| self.fail(rollout, error.clone())).collect()
    }

    /// Cancels the rollout's job if it has one, and returns the failure to report.
    pub(crate) fn fail(&mut self, rollout: RolloutId, error: StagingError) -> FetchResult {
        self.cancel(rollout);
        FetchResult { rollout, outcome: Err(error) }
    }

    /// Ends a job without a result. Blobs already fetched stay in the store until the next clean-up.
    pub(crate) fn cancel(&mut self, rollout: RolloutId) {
        let Some(job) = self.jobs.remove(&rollout) else { return };
        let mut blobs: Vec<Digest> = job.missing.requested().iter().map(|want| want.blob).collect();
        blobs.retain(|blob| !self.jobs.values().any(|other| other.missing.is_requested(blob)));
        if self.content.transfer.cancel(blobs).is_err() {
            tracing::debug!("Transfer queue full; could not cancel a fetch.");
        }
    }

    /// Requests the job's next blobs. Returns the result if the job has ended.
    fn advance(&mut self, rollout: RolloutId) -> Option<FetchResult> {
        let job = self.jobs.get_mut(&rollout)?;
        if let Some(why) = job.why_chunks_are_cheaper(&self.content, &self.packs) {
            return Some(self.give_up_deltas(rollout, DriverError::Dearer(why).into()));
        }
        let outcome = job.prepare_round(&self.content);
        if outcome.is_ok() && !job.missing.is_empty() {
            self.request_more(rollout);
            return None;
        }

        if outcome.is_ok() && !job.was_held_back {
            self.bandwidth
                .record_fetch(job.bytes.saturating_sub(job.packing.saved_bytes()), job.began.elapsed());
        }
        self.jobs.remove(&rollout);
        Some(FetchResult { rollout, outcome })
    }

    fn request_more(&mut self, rollout: RolloutId) {
        let Some(mut job) = self.jobs.remove(&rollout) else { return };
        if job.fetches_chunks() && matches!(job.packing, Packing::Undecided) {
            job.packing = self.choose_packing(&job);
            job.was_held_back |= matches!(job.packing, Packing::Behind(_));
        }
        if matches!(job.packing, Packing::Undecided | Packing::Over { .. }) {
            let wants = job.missing.refill();
            job.request(&self.content.transfer, wants, job.lane);
        }
        self.jobs.insert(rollout, job);
    }

    fn choose_packing(&self, job: &Job) -> Packing {
        if !self.packs.are_of_use(&job.work, job.missing.bytes()) {
            return Packing::Over { saved_bytes: 0 };
        }
        // Two images on one base would each bring that base in packs of their own.
        let mut ahead =
            self.jobs.values().filter(|other| other.packing.is_running() && other.lane >= job.lane);
        if let Some(other) =
            ahead.find(|other| other.missing.bytes_shared_with(&job.missing) >= PACKED_BYTES_MIN)
        {
            return Packing::Behind(other.work.rollout);
        }
        let wanted = PackJob {
            rollout: job.work.rollout,
            tree: job.work.tree,
            chunks: job.missing.all().collect(),
            lane: job.lane,
            site: job.site.clone(),
        };
        Packing::Running(PackFetch::start(self.packs.clone(), wanted, job.holders.clone()))
    }

    /// Goes on with the jobs that have no more packs to wait for.
    fn resume_after_packs(&mut self) -> Vec<FetchResult> {
        let running = self.rollouts_where(|job| job.packing.is_running());
        let mut resumed = Vec::new();
        for (rollout, job) in &mut self.jobs {
            job.packing = match &job.packing {
                Packing::Running(fetch) if !running.contains(rollout) => {
                    Packing::Over { saved_bytes: fetch.saved_bytes() }
                }
                Packing::Behind(other) if !running.contains(other) => Packing::Undecided,
                _ => continue,
            };
            resumed.push(*rollout);
        }
        resumed.into_iter().filter_map(|rollout| self.advance(rollout)).collect()
    }

    /// Polls progress and fails stalled delta chains: the holders of older deltas may be gone, and chunks will do. A
    /// release's own delta is with its publisher, so it times out only if it is large and the rollout `is_done`.
    ///
    /// Time without a link does not count, since chunks would not come either.
    pub(crate) fn fail_stalled(
        &mut self,
        has_link: bool,
        is_done: impl Fn(RolloutId) -> bool,
    ) -> Vec<FetchResult> {
        let now = Instant::now();
        let downloads = self.content.transfer.progress();
        for job in self.jobs.values_mut() {
            job.poll(&self.content.transfer, &downloads, now);
            if !has_link {
                job.last_progress_at = now;
            }
        }

        let stalled = self.rollouts_where(|job| {
            let may_be_gone = job.work.recipe.has_earlier_deltas()
                || (job.awaits_large_delta() && is_done(job.work.rollout));
            may_be_gone && now - job.last_progress_at >= DELTA_CHAIN_TIMEOUT
        });
        let error = DriverError::Unreachable("nothing of its deltas arrives".to_owned());
        let mut ended: Vec<_> =
            stalled.into_iter().map(|rollout| self.give_up_deltas(rollout, error.clone().into())).collect();
        // A job may wait behind one that has been cancelled.
        ended.extend(self.resume_after_packs());
        ended
    }

    /// Returns the rollouts that had made progress, or waited for a higher lane, at the last [`Self::fail_stalled`].
    pub(crate) fn receiving(&self) -> Vec<RolloutId> {
        self.rollouts_where(|job| job.is_receiving)
    }

    fn rollouts_where(&self, condition: impl Fn(&Job) -> bool) -> Vec<RolloutId> {
        self.jobs.values().filter(|job| condition(job)).map(|job| job.work.rollout).collect()
    }

    /// Returns the running jobs, for the status.
    pub(crate) fn views(&self) -> Vec<TransferView> {
        let downloads = self.content.transfer.progress();
        let shortages = self.content.transfer.shortages().into_iter();
        let shortages: Vec<_> = shortages.map(|(blob, shortage)| MissingView { blob, shortage }).collect();
        self.jobs.values().map(|job| job.view(&downloads, &shortages)).collect()
    }

    /// Returns how many bytes the store lacks of the recipe's deltas, or of its index.
    pub(crate) fn known_bytes(&self, work: &Work) -> u64 {
        lacking_bytes(&named_blobs(work), &self.content.store)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Returns how much a running job still needs, as far as it knows.
    pub(crate) fn bytes_left(&self, rollout: RolloutId) -> Option<u64> {
        self.jobs.get(&rollout).map(|job| job.bytes - job.done_bytes(&self.content.transfer.progress()))
    }

    pub(crate) fn holders(&self, rollout: RolloutId) -> &[NodeId] {
        self.jobs.get(&rollout).map_or(&[], |job| &job.holders)
    }

    pub(super) fn works(&self) -> impl Iterator<Item = &Work> {
        self.jobs.values().map(|job| &job.work)
    }
}

/// How far a job is with fetching its chunks in packs. It requests none of them singly until that is over.
enum Packing {
    /// It fetches deltas, or the index.
    Undecided,
    /// The packs of another job bring some of its chunks.
    Behind(RolloutId),
    Running(PackFetch),
    Over {
        saved_bytes: u64,
    },
}

impl Packing {
    fn is_running(&self) -> bool {
        matches!(self, Self::Running(fetch) if !fetch.is_over())
    }

    fn saved_bytes(&self) -> u64 {
        match self {
            Self::Undecided | Self::Behind(_) => 0,
            Self::Running(fetch) => fetch.saved_bytes(),
            Self::Over { saved_bytes } => *saved_bytes,
        }
    }
}

/// One rollout's fetch.
struct Job {
    work: Work,
    access: FileAccess,
    lane: Lane,
    holders: Vec<NodeId>,
    site: Option<Arc<SiteTree>>,
    /// When the job first had a holder to ask.
    began: Instant,
    missing: WantedBlobs,
    packing: Packing,
    /// Total size of the blobs wanted in all rounds so far.
    bytes: u64,
    /// The round of chunks, or of a chain's deltas, has begun.
    is_in_second_round: bool,
    /// Free space was checked for this round.
    space_checked: bool,
    /// How much had arrived at the last poll.
    received_bytes: u64,
    last_progress_at: Instant,
    /// The last poll saw progress, or that it waits for a higher lane.
    is_receiving: bool,
    /// It has waited for a higher lane, so its duration says nothing about the bandwidth.
    was_held_back: bool,
}

impl Job {
    fn new(
        work: Work,
        access: FileAccess,
        lane: Lane,
        holders: Vec<NodeId>,
        site: Option<Arc<SiteTree>>,
    ) -> Self {
        Self {
            work,
            access,
            lane,
            holders,
            site,
            began: Instant::now(),
            missing: WantedBlobs::default(),
            packing: Packing::Undecided,
            bytes: 0,
            is_in_second_round: false,
            space_checked: false,
            received_bytes: 0,
            last_progress_at: Instant::now(),
            is_receiving: false,
            was_held_back: false,
        }
    }

    fn request(&self, transfer: &Transfer, wants: Vec<Want>, lane: Lane) {
        if wants.is_empty() {
            return;
        }
        if transfer.fetch_with_site(wants, self.holders.clone(), lane, self.site.clone()).is_err() {
            tracing::debug!("Transfer queue full; will retry.");
        }
    }

    fn start_round(&mut self, blobs: Vec<(Digest, u64)>, store: &BlobStore) {
        self.missing = WantedBlobs::new(blobs.into_iter().filter(|(blob, _)| !store.is_complete(blob)));
        if self.site.is_some() {
            self.missing.request_in_order();
        }
        self.bytes = self.bytes.saturating_add(self.missing.bytes());
        self.space_checked = false;
    }

    fn has_finished_first_round(&self) -> bool {
        !self.is_in_second_round && self.missing.is_empty()
    }

    fn fetches_chunks(&self) -> bool {
        self.is_in_second_round && self.work.recipe == Recipe::Chunks
    }

    fn awaits_earlier_delta(&self, blob: &Digest) -> bool {
        let Recipe::Deltas { steps, .. } = &self.work.recipe else { return false };
        self.missing.is_requested(blob) && steps.iter().any(|step| step.is_earlier && step.blob == *blob)
    }

    /// Compares a chain with chunks, if the first round has brought the index. A file that every release replaces is in
    /// each delta, and only once among the chunks.
    fn why_chunks_are_cheaper(&self, content: &Content, packs: &Packs) -> Option<String> {
        if !self.has_finished_first_round() || !self.work.recipe.has_earlier_deltas() {
            return None;
        }
        let chunk_bytes = lacking_bytes(&content.chunks_outside_slots(&self.work.tree)?, &content.store);
        let divisor = if packs.are_of_use(&self.work, chunk_bytes) { PACKED_DIVISOR } else { 1 };
        let delta_bytes = lacking_bytes(&named_blobs(&self.work), &content.store);
        (chunk_bytes / divisor < delta_bytes).then(|| {
            format!("they have {}, and the deltas from its version {}", size(chunk_bytes), size(delta_bytes))
        })
    }

    /// Goes on to the second round once the first is over, and checks for space before the first byte of each.
    fn prepare_round(&mut self, content: &Content) -> Result<(), StagingError> {
        if self.has_finished_first_round() && !self.is_in_slot(content) {
            self.is_in_second_round = true;
            if self.work.recipe == Recipe::Chunks {
                self.start_round(content.reserve_missing_chunks(&self.work, self.access)?, &content.store);
                self.space_checked = true;
            } else if self.work.recipe.has_earlier_deltas() {
                self.start_round(named_blobs(&self.work), &content.store);
            }
        }
        if !self.missing.is_empty() && !self.space_checked {
            self.space_checked = true;
            content.check_space(&self.work, self.missing.bytes())?;
        }
        Ok(())
    }

    /// Notes the progress since the last poll, and asks again if there was none.
    fn poll(&mut self, transfer: &Transfer, downloads: &[DownloadProgress], now: Instant) {
        let received = self.done_bytes(downloads);
        let is_held_back = transfer.holds_back(self.lane) || matches!(self.packing, Packing::Behind(_));
        self.was_held_back |= is_held_back;
        self.is_receiving = received > self.received_bytes || is_held_back;
        if received != self.received_bytes || is_held_back {
            self.received_bytes = received;
            self.last_progress_at = now;
        } else {
            // The last request may have met a full queue.
            self.request(transfer, self.missing.requested(), self.lane);
        }
    }

    fn is_in_slot(&self, content: &Content) -> bool {
        content.component(&self.work).is_ok_and(|component| component.has(&self.work.tree))
    }

    /// Whether nothing has arrived of a large delta. An outage halfway is no reason to give one up.
    fn awaits_large_delta(&self) -> bool {
        matches!(self.work.recipe, Recipe::Deltas { .. })
            && self.bytes >= LARGE_BYTES
            && self.received_bytes == 0
    }

    /// Returns the bytes received, including those of partial blobs.
    fn done_bytes(&self, downloads: &[DownloadProgress]) -> u64 {
        let complete = self.bytes.saturating_sub(self.missing.bytes());
        let own = downloads.iter().filter(|download| self.is_requested(&download.blob));
        let partial: u64 = own.map(|download| download.done_bytes).sum();
        (complete + partial).min(self.bytes)
    }

    fn is_requested(&self, blob: &Digest) -> bool {
        match &self.packing {
            Packing::Running(fetch) => fetch.is_requested(blob),
            _ => self.missing.is_requested(blob),
        }
    }

    fn view(&self, downloads: &[DownloadProgress], shortages: &[MissingView]) -> TransferView {
        let own_downloads = downloads.iter().filter(|download| self.is_requested(&download.blob));
        let peers = own_downloads.map(|download| download.peers).max().unwrap_or(0);
        let own_shortages = shortages.iter().filter(|shortage| self.is_requested(&shortage.blob));
        TransferView {
            rollout: self.work.rollout,
            bytes: self.bytes,
            done_bytes: self.done_bytes(downloads),
            peers: u32::try_from(peers).unwrap_or(u32::MAX),
            missing: own_shortages.clone().take(SHORTAGES_SHOWN).cloned().collect(),
            missing_blobs: u32::try_from(own_shortages.count()).unwrap_or(u32::MAX),
        }
    }
}

/// Returns the blobs that a recipe begins with, and their sizes.
fn first_round(work: &Work, store: &BlobStore) -> Vec<(Digest, u64)> {
    let blobs = named_blobs(work);
    let Recipe::Deltas { steps, .. } = &work.recipe else { return blobs };
    if !work.recipe.has_earlier_deltas() {
        return blobs;
    }
    let lacking = lacking_bytes(&blobs, store);
    if lacking == 0 {
        return Vec::new();
    }
    let is_index_cheap = store.is_complete(&work.tree) || work.index_bytes <= lacking / INDEX_DIVISOR;
    match steps.last() {
        Some(own) if !own.is_earlier && !is_index_cheap => vec![(own.blob, own.bytes)],
        _ => vec![(work.tree, work.index_bytes)],
    }
}

/// Returns the blobs that the manifest names for a recipe, and their sizes.
fn named_blobs(work: &Work) -> Vec<(Digest, u64)> {
    match &work.recipe {
        Recipe::Present => Vec::new(),
        Recipe::Deltas { steps, .. } => steps.iter().map(|step| (step.blob, step.bytes)).collect(),
        Recipe::Chunks => vec![(work.tree, work.index_bytes)],
    }
}

fn lacking_bytes(blobs: &[(Digest, u64)], store: &BlobStore) -> u64 {
    blobs.iter().filter(|(blob, _)| !store.is_complete(blob)).map(|(_, bytes)| bytes).sum()
}

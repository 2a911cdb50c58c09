//! Builds a release's tree in the background. This may fetch chunks without the core's knowledge: to repair files that
//! a program changed, or because fetching is faster than applying the delta.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::messages::FetchMethod;
use groundswell_network::transfer::Transfer;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Recipe, Work};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_storage::slots::FileAccess;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::sleep;

use super::build::{BuildProgress, build_tree, offer_index};
use super::choice::{Choices, Estimate};
use super::wanted::WantedBlobs;
use super::{Content, StagingError};

/// How long a fetch may go without progress. The core retries later.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Fetching a version while its delta is applied takes its space twice.
const RACED_BYTES_MAX: u64 = 1 << 30;

/// Limits concurrent builds. Each holds about 40 descriptors, and the usual limit is 1,024.
static BUILDS: Semaphore = Semaphore::const_new(8);
/// Further builds, for lanes above the normal one.
static URGENT_BUILDS: Semaphore = Semaphore::const_new(2);
/// How many of [`BUILDS`] the low lane may have or wait for.
static LOW_BUILDS: Semaphore = Semaphore::const_new(2);

/// Fetches from `holders` and builds, with the priority of one lane.
pub(crate) struct Stager {
    content: Content,
    access: FileAccess,
    lane: Lane,
    holders: Vec<NodeId>,
}

impl Stager {
    pub(crate) fn new(content: Content, lane: Lane, holders: Vec<NodeId>) -> Self {
        Self { content, access: FileAccess::Writable, lane, holders }
    }

    pub(super) fn with_access(self, access: FileAccess) -> Self {
        Self { access, ..self }
    }

    /// Builds the tree by its recipe. `bandwidth` is in bytes per second, or the reason to fetch nothing more.
    pub(super) async fn stage(
        &self,
        work: &Work,
        bandwidth: Result<u64, &str>,
        choices: &Choices,
    ) -> Result<(), StagingError> {
        let bandwidth =
            if work.bytes > RACED_BYTES_MAX { Err("it is too large to be built twice") } else { bandwidth };
        let outcome = match (&work.recipe, bandwidth) {
            (Recipe::Present, _) => self.restore(work.clone()).await,
            (Recipe::Deltas { .. }, Ok(speed)) => self.apply_or_fetch(work, speed, choices).await,
            (Recipe::Deltas { .. }, Err(why)) => {
                choices.record(work, FetchMethod::Delta, why.to_owned());
                self.build(work, Arc::default()).await
            }
            (Recipe::Chunks, _) => {
                if !choices.has_chosen_chunks(work) {
                    let why = "the release has no smaller delta from a version on this machine";
                    choices.record(work, FetchMethod::Chunks, why.to_owned());
                }
                self.build(work, Arc::default()).await
            }
        };
        if let (Recipe::Deltas { .. }, Err(error)) = (&work.recipe, &outcome) {
            choices.record(work, FetchMethod::Chunks, format!("the delta has failed: {}", error.words()));
        }
        outcome
    }

    /// Returns the folder of the slot that has the tree.
    pub(super) fn slot_path(&self, work: &Work) -> Option<PathBuf> {
        let slots = self.content.component(work).ok()?.slots();
        slots.into_iter().find(|slot| slot.tree == work.tree).map(|slot| slot.path)
    }

    /// Makes a tree that should be in a slot whole again.
    pub(super) async fn restore(&self, mut work: Work) -> Result<(), StagingError> {
        let has_slot =
            self.run_blocking(&work, |content, work| Ok(content.component(work)?.has(&work.tree))).await?;
        let needed = if has_slot {
            self.run_blocking(&work, Content::lost_chunks).await?
        } else {
            // Somebody has removed the slot.
            work.recipe = Recipe::Chunks;
            self.fetch(vec![(work.tree, work.index_bytes)]).await?;
            self.reserve_missing_chunks(&work).await?
        };
        self.fetch(needed).await?;
        self.build(&work, Arc::default()).await
    }

    /// Gets every build's index, deltas and chunks, and builds nothing.
    pub(crate) async fn fetch_all(&self, manifest: &Manifest) -> Result<(), StagingError> {
        let builds = manifest.all_builds();
        let mut deltas_and_indexes = Vec::new();
        for build in &builds {
            deltas_and_indexes.extend(build.deltas.iter().map(|delta| (delta.blob, delta.bytes)));
            deltas_and_indexes.push((build.tree, build.index_bytes));
        }
        // A failure here is returned last: a device that has no use for a delta must not wait for one that is lost.
        let first_round = self.fetch_if_it_fits(deltas_and_indexes).await;

        for build in &builds {
            let content = self.content.clone();
            let tree = build.tree;
            let chunks = tokio::task::spawn_blocking(move || content.chunks_outside_slots(&tree)).await;
            self.fetch_if_it_fits(chunks.ok().flatten().unwrap_or_default()).await?;
        }
        first_round
    }

    /// Gets the deltas of the earlier releases, for devices that have missed those.
    pub(crate) async fn fetch_earlier_deltas(&self, manifest: &Manifest) -> Result<(), StagingError> {
        self.fetch_if_it_fits(manifest.earlier_deltas.iter().map(|delta| (delta.blob, delta.bytes)).collect())
            .await
    }

    async fn build(&self, work: &Work, progress: Arc<BuildProgress>) -> Result<(), StagingError> {
        let _permits = turn_to_build(self.lane).await;
        let access = self.access;
        self.run_blocking(work, move |content, work| {
            build_tree(content, work, access, &progress)?;
            offer_index(content, &work.tree)
        })
        .await
    }

    /// Applies the deltas. If that proves slow, fetches chunks in parallel and uses whichever finishes first.
    async fn apply_or_fetch(
        &self,
        work: &Work,
        bytes_per_second: u64,
        choices: &Choices,
    ) -> Result<(), StagingError> {
        let estimate = Estimate::new(work, bytes_per_second);
        choices.record(work, FetchMethod::Delta, estimate.to_string());

        let began = Instant::now();
        let progress = Arc::new(BuildProgress::default());
        let mut applying = pin!(self.build(work, Arc::clone(&progress)));
        let fetching = async {
            while !estimate.beats_delta(began.elapsed(), progress.written_bytes()) {
                sleep(POLL_INTERVAL).await;
            }
            self.fetch_chunks(work).await
        };
        tokio::select! {
            outcome = &mut applying => return outcome,
            Ok(()) = fetching => progress.cancel(),
        }

        let seconds = began.elapsed().as_secs_f64();
        let percent = progress.written_bytes() * 100 / work.bytes.max(1);
        // The delta may finish before it notices that it was cancelled.
        if applying.await.is_ok() {
            return Ok(());
        }
        let why = format!("they were here after {seconds:.1} s, and the delta {percent} % applied");
        choices.record(work, FetchMethod::Chunks, why);
        self.build(&Work { recipe: Recipe::Chunks, ..work.clone() }, Arc::default()).await
    }

    /// Fetches the index and all missing chunks, if they fit on disk along with the version.
    async fn fetch_chunks(&self, work: &Work) -> Result<(), StagingError> {
        self.fetch(vec![(work.tree, work.index_bytes)]).await?;
        self.fetch(self.reserve_missing_chunks(work).await?).await
    }

    async fn reserve_missing_chunks(&self, work: &Work) -> Result<Vec<(Digest, u64)>, StagingError> {
        let access = self.access;
        self.run_blocking(work, move |content, work| content.reserve_missing_chunks(work, access)).await
    }

    async fn fetch_if_it_fits(&self, mut blobs: Vec<(Digest, u64)>) -> Result<(), StagingError> {
        blobs.retain(|(blob, _)| !self.content.store.is_complete(blob));
        self.content.store.check_space(blobs.iter().map(|(_, bytes)| bytes).sum())?;
        self.fetch(blobs).await
    }

    /// Requests the blobs and polls until they are stored, since the transfer's events go to the event loop.
    async fn fetch(&self, blobs: Vec<(Digest, u64)>) -> Result<(), StagingError> {
        let Content { store, transfer, .. } = &self.content;
        let mut wanted = WantedBlobs::new(blobs.into_iter().filter(|(blob, _)| !store.is_complete(blob)));
        let mut pending = PendingRequests { transfer, blobs: Vec::new() };
        let mut last_progress = (wanted.bytes(), 0);
        let mut last_progress_at = Instant::now();

        while !wanted.is_empty() {
            let wants = wanted.refill();
            pending.blobs.extend(wants.iter().map(|want| want.blob));
            if !wants.is_empty() && transfer.fetch_in_lane(wants, self.holders.clone(), self.lane).is_err() {
                return Err(StagingError::local("the transfer's queue is full"));
            }

            sleep(POLL_INTERVAL).await;
            for blob in pending.blobs.extract_if(.., |blob| store.is_complete(blob)) {
                wanted.remove(&blob);
            }

            let progress = (wanted.bytes(), wanted.partial_bytes(&transfer.progress()));
            if progress != last_progress || transfer.holds_back(self.lane) {
                last_progress = progress;
                last_progress_at = Instant::now();
            } else if last_progress_at.elapsed() >= STALL_TIMEOUT {
                let why = format!(
                    "{} bytes of its files as they were released are neither here nor with a peer: publish it again",
                    wanted.bytes()
                );
                return Err(DriverError::Unreachable(why).into());
            }
        }
        Ok(())
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: &Work,
        step: impl FnOnce(&Content, &Work) -> Result<T, StagingError> + Send + 'static,
    ) -> Result<T, StagingError> {
        let content = self.content.clone();
        let work = work.clone();
        match tokio::task::spawn_blocking(move || step(&content, &work)).await {
            Ok(outcome) => outcome,
            Err(panic) => Err(StagingError::local(format!("BUG: work on a slot ended early: {panic}"))),
        }
    }
}

/// Waits until a build in this lane may begin, and returns the permits to hold meanwhile.
async fn turn_to_build(lane: Lane) -> [Option<SemaphorePermit<'static>>; 2] {
    match lane {
        Lane::Low => [LOW_BUILDS.acquire().await.ok(), BUILDS.acquire().await.ok()],
        Lane::Normal => [BUILDS.acquire().await.ok(), None],
        Lane::High | Lane::Critical => tokio::select! {
            permit = URGENT_BUILDS.acquire() => [permit.ok(), None],
            permit = BUILDS.acquire() => [permit.ok(), None],
        },
    }
}

/// Outstanding blob requests; cancelled on drop.
struct PendingRequests<'a> {
    transfer: &'a Transfer,
    blobs: Vec<Digest>,
}

impl Drop for PendingRequests<'_> {
    fn drop(&mut self) {
        // The transfer has ended if this fails.
        let _ = self.transfer.cancel(std::mem::take(&mut self.blobs));
    }
}

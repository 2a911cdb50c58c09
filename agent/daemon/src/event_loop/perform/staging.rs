//! Builds a release's tree in the background. This may fetch chunks without the core's knowledge: to repair files that
//! a program changed, or because fetching is faster than applying the delta.

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use groundswell_api::messages::FetchMethod;
use groundswell_components::admission::load_image;
use groundswell_delta::Tree;
use groundswell_network::transfer::Transfer;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Recipe, Work};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_storage::slots::Slots;
use groundswell_storage::store::blobs::BlobStore;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::sleep;

use super::super::Agent;
use super::super::choice::{Choices, Estimate};
use super::super::feedback::Staged;
use super::super::fetch::missing_chunks;
use super::super::retention::chunks_of;
use super::super::wanted::WantedBlobs;
use super::{build, offer_index};

/// How long a fetch may go without progress. The core retries later.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Limits concurrent builds. Each holds about 40 descriptors, and the usual limit is 1,024.
static BUILDS: Semaphore = Semaphore::const_new(8);
/// Further builds, for lanes above the normal one.
static URGENT_BUILDS: Semaphore = Semaphore::const_new(2);
/// How many of [`BUILDS`] the low lane may have or wait for.
static LOW_BUILDS: Semaphore = Semaphore::const_new(2);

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

impl Agent {
    pub(in crate::event_loop) fn stager(&self, lane: Lane) -> Stager {
        Stager {
            lane,
            slots: self.slots.clone(),
            store: self.store.clone(),
            transfer: self.transfer.clone(),
            holders: self.usual_holders(),
        }
    }

    /// A device has few links, or none.
    fn usual_holders(&self) -> Vec<NodeId> {
        let hubs = self.node.check_in_status(self.clock.now()).map(|status| status.hubs).unwrap_or_default();
        Vec::from_iter(
            self.link.connected().into_iter().chain(hubs).collect::<std::collections::BTreeSet<_>>(),
        )
    }

    /// Rebuilds a slot's altered files from other slots, the store and peers.
    pub(in crate::event_loop) fn repair(
        &self,
        component: ComponentName,
        tree: Digest,
        done: oneshot::Sender<Result<(), DriverError>>,
    ) {
        // A service is down for lack of these files.
        let stager = self.stager(Lane::High);
        // The slot has its index, so neither a rollout nor sizes are needed.
        let work = Work {
            rollout: RolloutId(tree),
            component,
            tree,
            index_bytes: 0,
            bytes: 0,
            recipe: Recipe::Present,
        };
        tokio::spawn(async move { done.send(stager.restore(work).await) });
    }

    /// Builds the tree, and reports back.
    pub(super) fn stage(&self, work: Work) {
        let stager = self.stager(self.node.lane_of(work.rollout));
        let admitted = self.admit(&work);
        let bandwidth = self.fetcher.bandwidth.speed(self.caps, &self.schedule);
        let feedback = self.feedback.clone();
        let choices = self.choices.clone();
        let manifest =
            self.node.manifests_of(&work.component).find(|(id, _)| *id == work.rollout && !self.is_drill);
        let manifest = manifest.map(|(_, manifest)| manifest.clone());
        let data = self.config.data.clone();
        tokio::spawn(async move {
            let slots = Arc::clone(&stager.slots);
            let mut outcome = match work.recipe {
                _ if admitted.is_err() => admitted,
                Recipe::Present => stager.restore(work.clone()).await,
                Recipe::Deltas { .. } => stager.apply_or_fetch(&work, bandwidth, &choices).await,
                Recipe::Chunks => {
                    choices.record(&work, FetchMethod::Chunks, "no delta can be used here".to_owned());
                    stager.build(&work, Arc::default()).await
                }
            };
            let staged = slots.component(work.component.as_str()).map(|own| own.slots()).unwrap_or_default();
            if let (Ok(()), Some(manifest), Some(slot)) =
                (&outcome, manifest, staged.iter().find(|slot| slot.tree == work.tree))
            {
                outcome = load_image(&manifest, &slot.path, &data).await.map_err(DriverError::Refused);
            }
            if let Err(error) = &outcome {
                tracing::warn!(
                    rollout = work.rollout.0.short(),
                    "The tree was not built: {}.",
                    error.words()
                );
            }
            // The loop has ended if this fails.
            let _ = feedback.send(Staged { rollout: work.rollout, outcome }).await;
        });
    }
}

#[derive(Default)]
struct BuildState {
    written: AtomicU64,
    cancelled: Arc<AtomicBool>,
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

#[derive(Clone)]
pub(in crate::event_loop) struct Stager {
    lane: Lane,
    slots: Arc<Slots>,
    store: BlobStore,
    transfer: Transfer,
    holders: Vec<NodeId>,
}

impl Stager {
    pub(in crate::event_loop) fn with_holders(&self, holders: Vec<NodeId>) -> Self {
        Self { holders, ..self.clone() }
    }

    /// Gets every build's index, deltas and chunks, and builds nothing.
    pub(in crate::event_loop) async fn fetch_all(&self, manifest: &Manifest) -> Result<(), DriverError> {
        let builds = manifest.all_builds();
        let deltas = builds.iter().flat_map(|build| &build.deltas).map(|delta| (delta.blob, delta.bytes));
        // A device that has no use for a delta must not wait for one that is lost.
        let of_deltas = self
            .fetch_if_it_fits(
                deltas.chain(builds.iter().map(|build| (build.tree, build.index_bytes))).collect(),
            )
            .await;
        for build in &builds {
            let here = self.clone();
            let tree = build.tree;
            let missing = tokio::task::spawn_blocking(move || {
                let tree = Tree::decode(&here.store.read(&tree).ok()??).ok()?;
                let chunks = chunks_of(&tree).filter(|(chunk, _)| here.slots.locate_chunk(chunk).is_none());
                Some(chunks.collect())
            });
            self.fetch_if_it_fits(missing.await.ok().flatten().unwrap_or_default()).await?;
        }
        of_deltas
    }

    async fn fetch_if_it_fits(&self, mut blobs: Vec<(Digest, u64)>) -> Result<(), DriverError> {
        blobs.retain(|(blob, _)| !self.store.is_complete(blob));
        self.store
            .check_space(blobs.iter().map(|(_, bytes)| bytes).sum())
            .map_err(|error| DriverError::NoSpace(error.to_string()))?;
        self.fetch(blobs).await
    }

    async fn restore(self, work: Work) -> Result<(), DriverError> {
        let work = match self.run_blocking(&work, Stager::is_in_slot).await? {
            true => work,
            // Somebody removed the slot.
            false => {
                self.fetch(vec![(work.tree, work.index_bytes)]).await?;
                Work { recipe: Recipe::Chunks, ..work }
            }
        };
        let lost = self.run_blocking(&work, Stager::chunks_to_fetch).await?;
        self.fetch(lost).await?;
        self.build(&work, Arc::default()).await
    }

    async fn build(&self, work: &Work, state: Arc<BuildState>) -> Result<(), DriverError> {
        let _permits = turn_to_build(self.lane).await;
        self.run_blocking(work, move |here, work| {
            let progress = |written| {
                state.written.store(written, Ordering::Relaxed);
                if state.cancelled.load(Ordering::Relaxed) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };
            build(&here.slots, &here.store, work, &progress, &state.cancelled)?;
            offer_index(&here.slots, &here.store, work)
        })
        .await
    }

    /// Applies the deltas. If that proves slow, fetches chunks in parallel and uses whichever finishes first.
    async fn apply_or_fetch(
        &self,
        work: &Work,
        bandwidth: Result<u64, &str>,
        choices: &Choices,
    ) -> Result<(), DriverError> {
        let state = Arc::new(BuildState::default());
        let mut applying = pin!(self.build(work, Arc::clone(&state)));
        let speed = match bandwidth {
            Ok(speed) => speed,
            Err(why) => {
                choices.record(work, FetchMethod::Delta, why.to_owned());
                return applying.await;
            }
        };
        let estimate = Estimate::new(work, speed);
        choices.record(work, FetchMethod::Delta, estimate.to_string());
        let began = Instant::now();
        let chunks = Work { recipe: Recipe::Chunks, ..work.clone() };
        let fetching = async {
            while !estimate.beats_delta(began.elapsed(), state.written.load(Ordering::Relaxed)) {
                sleep(POLL_INTERVAL).await;
            }
            self.fetch_chunks(&chunks).await
        };
        tokio::select! {
            outcome = &mut applying => return outcome,
            Ok(()) = fetching => state.cancelled.store(true, Ordering::Relaxed),
        }
        let percent = state.written.load(Ordering::Relaxed) * 100 / work.bytes.max(1);
        let why = format!(
            "they were here after {:.1} s, and the delta {percent} % applied",
            began.elapsed().as_secs_f64()
        );
        if applying.await.is_ok() {
            return Ok(());
        }
        choices.record(work, FetchMethod::Chunks, why);
        self.build(&chunks, Arc::default()).await
    }

    /// Fetches the index and all missing chunks, if they fit on disk along with the version.
    async fn fetch_chunks(&self, work: &Work) -> Result<(), DriverError> {
        self.fetch(vec![(work.tree, work.index_bytes)]).await?;
        let missing = self.run_blocking(work, |here, work| {
            let missing = here.chunks_to_fetch(work)?;
            let bytes: u64 = missing.iter().map(|(_, bytes)| bytes).sum();
            here.store.check_space(bytes).map_err(|error| DriverError::NoSpace(error.to_string()))?;
            Ok(missing)
        });
        self.fetch(missing.await?).await
    }

    fn is_in_slot(&self, work: &Work) -> Result<bool, DriverError> {
        let component =
            self.slots.component(work.component.as_str()).map_err(|error| error.to_driver_error())?;
        Ok(component.has(&work.tree))
    }

    /// The chunks that neither a slot nor the store has.
    fn chunks_to_fetch(&self, work: &Work) -> Result<Vec<(Digest, u64)>, DriverError> {
        if work.recipe == Recipe::Chunks {
            return missing_chunks(&self.store, &self.slots, work);
        }
        let component =
            self.slots.component(work.component.as_str()).map_err(|error| error.to_driver_error())?;
        let lost = component.lost_chunks(&work.tree).map_err(|error| error.to_driver_error())?;
        let lost = lost.iter().map(|chunk| (Digest(*chunk.digest.as_bytes()), u64::from(chunk.bytes)));
        Ok(lost.filter(|(digest, _)| self.slots.read_chunk(digest).is_none()).collect())
    }

    async fn fetch(&self, blobs: Vec<(Digest, u64)>) -> Result<(), DriverError> {
        let mut wanted =
            WantedBlobs::new(blobs.into_iter().filter(|(blob, _)| !self.store.is_complete(blob)));
        let mut asked = PendingRequests { transfer: &self.transfer, blobs: Vec::new() };
        let mut last_progress = (wanted.bytes(), 0);
        let mut last_progress_at = Instant::now();
        while !wanted.is_empty() {
            let wants = wanted.refill();
            asked.blobs.extend(wants.iter().map(|want| want.blob));
            if !wants.is_empty()
                && self.transfer.fetch_in_lane(wants, self.holders.clone(), self.lane).is_err()
            {
                return Err(DriverError::Local("the transfer's queue is full".to_owned()));
            }
            sleep(POLL_INTERVAL).await;
            asked.blobs.retain(|blob| !(self.store.is_complete(blob) && wanted.remove(blob)));
            let own =
                self.transfer.progress().into_iter().filter(|progress| wanted.is_requested(&progress.blob));
            let now = (wanted.bytes(), own.map(|progress| progress.done_bytes).sum::<u64>());
            if now != last_progress || self.transfer.holds_back(self.lane) {
                last_progress = now;
                last_progress_at = Instant::now();
            } else if last_progress_at.elapsed() >= STALL_TIMEOUT {
                return Err(DriverError::Unreachable(format!(
                    "{} bytes of its files as they were released are neither here nor with a peer: publish it again",
                    wanted.bytes()
                )));
            }
        }
        Ok(())
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: &Work,
        act: impl FnOnce(&Self, &Work) -> Result<T, DriverError> + Send + 'static,
    ) -> Result<T, DriverError> {
        let here = self.clone();
        let work = work.clone();
        let done = tokio::task::spawn_blocking(move || act(&here, &work)).await;
        done.unwrap_or_else(|panic| {
            Err(DriverError::Local(format!("BUG: work on a slot ended early: {panic}")))
        })
    }
}

//! Fetch jobs: request from the transfer the blobs that a rollout's recipe needs and this node lacks.
//!
//! A [`Job`] ends with a result for the core, or is cancelled. One may begin early, while its release is being uploaded.
//! The core knows nothing of it until it asks for the same work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::calls::upcoming::ABANDONED_AFTER;
use groundswell_api::messages::{FetchMethod, MissingView, TransferView};
use groundswell_network::transfer::{FetchError, TransferEvent};
use groundswell_protocol::bounds::HOLDERS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Recipe, Work};
use groundswell_protocol::transfer::site_tree::SiteTree;

use super::choice::{BandwidthMeter, Choices};
use super::job::{FetchOrder, Job, Packing, SHORT_STALL, lacking_bytes, named_blobs};
use super::packs::{PACKED_BYTES_MIN, PackFetch, PackJob, Packs};
use super::{Content, StagingError};

/// The largest index that is fetched. It is enough for about half a million files.
const INDEX_BYTES_MAX: u64 = 64 << 20;
/// How long the blobs of a release that was not published wait for another attempt. Its upload waits as long.
const UNPUBLISHED_KEPT_FOR: Duration = Duration::from_secs(3_600);

const EARLIER_DELTA_IS_GONE: &str = "no peer has the delta of an earlier release";

/// How a job has ended.
pub(crate) struct FetchResult {
    pub(crate) rollout: RolloutId,
    pub(crate) outcome: Result<(), StagingError>,
}

/// A release that is being uploaded to another machine.
struct Upcoming {
    work: Work,
    heard_at: Instant,
    /// Its publisher has left, so its job was cancelled.
    is_abandoned: bool,
}

/// What the event loop knows of the links.
pub(crate) struct Surroundings {
    pub(crate) has_link: bool,
    pub(crate) is_device: bool,
    pub(crate) linked_members: Vec<NodeId>,
}

/// All fetch jobs.
pub(crate) struct Fetcher {
    content: Content,
    pub(crate) packs: Packs,
    jobs: BTreeMap<RolloutId, Job>,
    /// At most one for each component.
    upcoming: BTreeMap<RolloutId, Upcoming>,
    pub(super) choices: Choices,
    pub(super) bandwidth: BandwidthMeter,
}

impl Fetcher {
    pub(super) fn new(content: Content, packs: Packs) -> Self {
        Self {
            content,
            packs,
            jobs: BTreeMap::new(),
            upcoming: BTreeMap::new(),
            choices: Choices::default(),
            bandwidth: BandwidthMeter::default(),
        }
    }

    /// Starts a job, or updates the holders of a running one. Returns the result if the job ends at once.
    /// Only a new job calls `site`, which scans the census.
    pub(crate) fn fetch(
        &mut self,
        order: FetchOrder,
        holders: &[NodeId],
        site: impl FnOnce() -> Option<SiteTree>,
    ) -> Option<FetchResult> {
        let rollout = order.work.rollout;
        self.upcoming.remove(&rollout);
        if let Some(job) = self.jobs.get_mut(&rollout)
            && job.work == order.work
        {
            if job.holders.is_empty() {
                job.began = Instant::now();
            }
            job.set_holders(holders.to_vec());
            job.request(&self.content.transfer, job.missing.requested(), order.lane);
            return None;
        }
        self.start(order, holders.to_vec(), site(), false)
    }

    /// Begins to fetch a release that is being uploaded to `holder`, or notes that the upload goes on.
    pub(crate) fn fetch_early(&mut self, order: FetchOrder, holder: NodeId) {
        let work = order.work.clone();
        if let Some(upcoming) = self.upcoming.get_mut(&work.rollout).filter(|known| !known.is_abandoned) {
            upcoming.heard_at = Instant::now();
            return;
        }
        self.forget_upcoming(|other| other.work.component == work.component);
        tracing::info!(rollout = work.rollout.0.short(), "Fetching {} during its upload.", work.component);
        self.upcoming.insert(work.rollout, Upcoming { work, heard_at: Instant::now(), is_abandoned: false });
        // If it fails, the core will hear why when it asks for the same.
        let _ = self.start(order, vec![holder], None, true);
    }

    /// Cancels the jobs of the upcoming releases that are `unwanted`, and lets a clean-up have their blobs.
    fn forget_upcoming(&mut self, unwanted: impl Fn(&Upcoming) -> bool) {
        let forgotten: Vec<_> = self.upcoming.extract_if(.., |_, upcoming| unwanted(upcoming)).collect();
        for (rollout, _) in forgotten {
            self.cancel(rollout);
        }
    }

    /// Ends early jobs whose publisher has left, and those that the core does not want although it `knows` the release.
    pub(crate) fn review_upcoming(&mut self, knows: impl Fn(RolloutId) -> bool) {
        self.forget_upcoming(|upcoming| {
            knows(upcoming.work.rollout) || upcoming.heard_at.elapsed() >= UNPUBLISHED_KEPT_FOR
        });
        let mut abandoned = Vec::new();
        for (rollout, upcoming) in &mut self.upcoming {
            if !upcoming.is_abandoned && upcoming.heard_at.elapsed() >= ABANDONED_AFTER {
                upcoming.is_abandoned = true;
                abandoned.push(*rollout);
                tracing::warn!(
                    rollout = rollout.0.short(),
                    "The upload of {} has stopped, and nothing was published. What has arrived stays for an hour.",
                    upcoming.work.component
                );
            }
        }
        for rollout in abandoned {
            self.cancel(rollout);
        }
    }

    /// Lets the next clean-up remove what is only kept for other machines, or for another attempt to publish.
    pub(crate) fn give_way(&mut self) {
        self.packs.give_way();
        self.forget_upcoming(|upcoming| upcoming.is_abandoned);
    }

    fn start(
        &mut self,
        order: FetchOrder,
        holders: Vec<NodeId>,
        site: Option<SiteTree>,
        is_early: bool,
    ) -> Option<FetchResult> {
        let Work { rollout, index_bytes, .. } = order.work;
        if order.work.recipe == Recipe::Chunks && index_bytes > INDEX_BYTES_MAX {
            let why = format!("the tree's index has {index_bytes} bytes, which exceeds this agent's limit");
            return Some(self.fail(rollout, DriverError::BadBytes(why).into()));
        }

        self.cancel(rollout);
        let mut job = Job::new(order, holders, site.map(Arc::new), &self.content);
        job.is_early = is_early;
        job.was_held_back = is_early;
        self.jobs.insert(rollout, job);
        self.advance(rollout)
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
        self.stop_fetching(job.missing.requested().iter().map(|want| want.blob).collect());
    }

    /// Cancels those of the blobs that no job has requested.
    fn stop_fetching(&self, mut blobs: Vec<Digest>) {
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
            self.bandwidth.record_fetch(job.transferred_bytes(), job.began.elapsed());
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
            is_early: job.is_early,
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

    /// Polls progress. A job that has stalled asks more machines, and then takes another way to the same files.
    pub(crate) fn review_stalls(&mut self, surroundings: &Surroundings) -> Vec<FetchResult> {
        let Surroundings { has_link, is_device, linked_members } = surroundings;
        let Content { store, transfer, .. } = self.content.clone();
        let downloads = transfer.progress();
        let mut given_up = Vec::new();
        for (rollout, job) in &mut self.jobs {
            job.poll(&transfer, &downloads, *has_link);
            // A device's holders follow from its budget.
            if job.stalled_for() >= SHORT_STALL && !is_device {
                // Those that have voted may be gone, and a publisher may have supplied another machine.
                let mut holders = job.holders.clone();
                holders.extend(linked_members.iter().filter(|member| !job.holders.contains(member)));
                holders.truncate(HOLDERS_MAX);
                job.set_holders(holders);
                job.look_for_chunks(&store);
                job.request(&transfer, job.missing.requested(), job.lane);
            }
            let files = job.give_up_stalled_files();
            if !files.is_empty() {
                tracing::info!(
                    rollout = rollout.0.short(),
                    "Fetching chunks, since no peer serves the whole files."
                );
                given_up.push((*rollout, files));
            }
        }

        let mut ended = Vec::new();
        for (rollout, files) in given_up {
            self.stop_fetching(files);
            ended.extend(self.advance(rollout));
        }
        let stalled = self.rollouts_where(|job| job.has_lost_deltas(&store, *is_device));
        let error = DriverError::Unreachable("nothing of its deltas arrives".to_owned());
        ended.extend(stalled.into_iter().map(|rollout| self.give_up_deltas(rollout, error.clone().into())));
        // A job may wait behind one that has been cancelled.
        ended.extend(self.resume_after_packs());
        ended
    }

    /// Returns the rollouts that had made progress, or waited for a higher lane, at the last [`Self::review_stalls`].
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
        self.jobs.values().filter(|job| !job.is_early).map(|job| job.view(&downloads, &shortages)).collect()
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
        self.jobs
            .get(&rollout)
            .map(|job| job.total_bytes() - job.done_bytes(&self.content.transfer.progress()))
    }

    pub(crate) fn holders(&self, rollout: RolloutId) -> &[NodeId] {
        self.jobs.get(&rollout).map_or(&[], |job| &job.holders)
    }

    pub(super) fn works(&self) -> impl Iterator<Item = &Work> {
        self.jobs.values().map(|job| &job.work).chain(self.upcoming.values().map(|upcoming| &upcoming.work))
    }
}

//! One rollout's fetch, in rounds.
//!
//! | recipe | rounds |
//! |---|---|
//! | the release's own delta | that delta |
//! | a chain with earlier deltas | a blob that every holder has; all deltas. By then holders have been found, so a delta that they all deny is gone. |
//! | chunks | the tree's index; the whole files; the chunks that are still in neither a slot nor the store, in packs as far as they can |

use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::messages::{MissingView, SHORTAGES_SHOWN, TransferView};
use groundswell_network::transfer::{DownloadProgress, Transfer, Want};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{Recipe, Work};
use groundswell_protocol::transfer::site_tree::SiteTree;
use groundswell_protocol::trust::lane::Lane;
use groundswell_storage::slots::FileAccess;
use groundswell_storage::store::blobs::BlobStore;
use groundswell_units::formatting::bytes as size;

use super::packs::{PackFetch, Packs};
use super::wanted::WantedBlobs;
use super::{Content, StagingError};

/// The index shows whether chunks are cheaper than a chain. It is fetched for that if it adds at most this part.
const INDEX_DIVISOR: u64 = 8;
/// Packs are taken to have this part of their chunks' size.
const PACKED_DIVISOR: u64 = 2;

/// After this long without progress, a job tries what costs little.
pub(super) const SHORT_STALL: Duration = Duration::from_secs(8);
/// After this long, it takes another way although that wastes what has arrived.
const LONG_STALL: Duration = Duration::from_secs(60);
/// Going on with chunks wastes little if no more than this part of the whole files is left.
const NEARLY_DONE_DIVISOR: u64 = 32;

/// What a job is to fetch.
pub(crate) struct FetchOrder {
    pub(crate) work: Work,
    pub(crate) access: FileAccess,
    pub(crate) lane: Lane,
    /// See [`Manifest::whole_files`](groundswell_protocol::trust::manifest::Manifest::whole_files).
    pub(crate) whole_files: Vec<Digest>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    First,
    WholeFiles,
    Last,
}

/// How far a job is with fetching its chunks in packs. It requests none of them singly until that is over.
pub(super) enum Packing {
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
    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Running(fetch) if !fetch.is_over())
    }

    pub(super) fn saved_bytes(&self) -> u64 {
        match self {
            Self::Undecided | Self::Behind(_) => 0,
            Self::Running(fetch) => fetch.saved_bytes(),
            Self::Over { saved_bytes } => *saved_bytes,
        }
    }
}

/// One rollout's fetch.
pub(super) struct Job {
    pub(super) work: Work,
    access: FileAccess,
    pub(super) lane: Lane,
    whole_files: Vec<Digest>,
    /// Its release is still being uploaded, so it waits for as long as that takes.
    pub(super) is_early: bool,
    pub(super) holders: Vec<NodeId>,
    pub(super) site: Option<Arc<SiteTree>>,
    /// When the job first had a holder to ask.
    pub(super) began: Instant,
    pub(super) missing: WantedBlobs,
    pub(super) packing: Packing,
    /// Total size of the blobs wanted in all rounds so far.
    bytes: u64,
    /// The size of the chunks that are to follow the whole files.
    later_bytes: u64,
    round: Round,
    /// Free space was checked for this round.
    space_checked: bool,
    /// How much had arrived at the last poll.
    received_bytes: u64,
    last_progress_at: Instant,
    /// The last poll saw progress, or that it waits for a higher lane.
    pub(super) is_receiving: bool,
    /// It has waited for a higher lane, so its duration says nothing about the bandwidth.
    pub(super) was_held_back: bool,
}

impl Job {
    pub(super) fn new(
        order: FetchOrder,
        holders: Vec<NodeId>,
        site: Option<Arc<SiteTree>>,
        content: &Content,
    ) -> Self {
        let FetchOrder { work, access, lane, whole_files } = order;
        let mut job = Self {
            work,
            access,
            lane,
            whole_files,
            is_early: false,
            holders,
            site,
            began: Instant::now(),
            missing: WantedBlobs::default(),
            packing: Packing::Undecided,
            bytes: 0,
            later_bytes: 0,
            round: Round::First,
            space_checked: false,
            received_bytes: 0,
            last_progress_at: Instant::now(),
            is_receiving: false,
            was_held_back: false,
        };
        if !job.is_in_slot(content) {
            job.start_round(first_round(&job.work, &content.store), &content.store);
        }
        job
    }

    /// The core has named these, so the release is published.
    pub(super) fn set_holders(&mut self, mut holders: Vec<NodeId>) {
        if std::mem::take(&mut self.is_early) {
            // No vote names the publisher's agent yet.
            self.holders.retain(|holder| !holders.contains(holder));
            holders.append(&mut self.holders);
        }
        if let Packing::Running(fetch) = &self.packing {
            fetch.set_holders(&holders);
        }
        self.holders = holders;
    }

    pub(super) fn request(&self, transfer: &Transfer, wants: Vec<Want>, lane: Lane) {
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
        self.round == Round::First && self.missing.is_empty()
    }

    pub(super) fn fetches_chunks(&self) -> bool {
        self.round == Round::Last && self.work.recipe == Recipe::Chunks
    }

    pub(super) fn awaits_earlier_delta(&self, blob: &Digest) -> bool {
        let Recipe::Deltas { steps, .. } = &self.work.recipe else { return false };
        self.missing.is_requested(blob) && steps.iter().any(|step| step.is_earlier && step.blob == *blob)
    }

    /// Compares a chain with chunks, if the first round has brought the index. A file that every release replaces is in
    /// each delta, and only once among the chunks.
    pub(super) fn why_chunks_are_cheaper(&self, content: &Content, packs: &Packs) -> Option<String> {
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

    /// Goes on to the next round once one is over, and checks for space before the first byte of each.
    pub(super) fn prepare_round(&mut self, content: &Content) -> Result<(), StagingError> {
        if self.round != Round::Last && self.missing.is_empty() && !self.is_in_slot(content) {
            let before = std::mem::replace(&mut self.round, Round::Last);
            if self.work.recipe == Recipe::Chunks {
                self.start_files_or_chunks(before, content)?;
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

    fn start_files_or_chunks(&mut self, before: Round, content: &Content) -> Result<(), StagingError> {
        let mut blobs = content.reserve_missing_chunks(&self.work, self.access)?;
        self.later_bytes = 0;
        if before == Round::First {
            let (files, later_bytes) = content.files_to_fetch_whole(&self.whole_files, &blobs);
            if !files.is_empty() {
                blobs = files;
                self.later_bytes = later_bytes;
                self.round = Round::WholeFiles;
            }
        }
        self.start_round(blobs, &content.store);
        self.space_checked = true;
        Ok(())
    }

    pub(super) fn stalled_for(&self) -> Duration {
        self.last_progress_at.elapsed()
    }

    /// Ends the round of whole files if nothing of them arrives: a holder may have them only as chunks. Returns the files
    /// that are given up.
    pub(super) fn give_up_stalled_files(&mut self) -> Vec<Digest> {
        if self.round != Round::WholeFiles {
            return Vec::new();
        }
        let left = self.bytes - self.received_bytes;
        // Of the pieces that have arrived, only those that make whole chunks are of use then.
        let wastes_little = left == self.missing.bytes() || left <= self.bytes / NEARLY_DONE_DIVISOR;
        if self.stalled_for() < if wastes_little { SHORT_STALL } else { LONG_STALL } {
            return Vec::new();
        }
        self.bytes = self.received_bytes;
        std::mem::take(&mut self.missing).all().collect()
    }

    /// Also asks for the index if the release's own delta does not arrive. Whoever answers has the chunks.
    pub(super) fn look_for_chunks(&mut self, store: &BlobStore) {
        let is_own_delta =
            matches!(self.work.recipe, Recipe::Deltas { .. }) && !self.work.recipe.has_earlier_deltas();
        if is_own_delta
            && !store.is_complete(&self.work.tree)
            && self.missing.add(self.work.tree, self.work.index_bytes)
        {
            self.bytes += self.work.index_bytes;
        }
    }

    /// Whether its deltas seem to be gone, while chunks are to be had.
    pub(super) fn has_lost_deltas(&self, store: &BlobStore, is_device: bool) -> bool {
        let Recipe::Deltas { .. } = self.work.recipe else { return false };
        // A hub keeps the release's own delta for its devices, which are often cut off.
        let may_be_gone =
            self.work.recipe.has_earlier_deltas() || !is_device && store.is_complete(&self.work.tree);
        may_be_gone && self.stalled_for() >= LONG_STALL
    }

    /// Notes the progress since the last poll, and asks again if there was none. Time without a link is no stall.
    pub(super) fn poll(&mut self, transfer: &Transfer, downloads: &[DownloadProgress], has_link: bool) {
        let now = Instant::now();
        if !has_link || self.is_early {
            self.last_progress_at = now;
        }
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

    /// Returns the size of all that it fetches, as far as that is known.
    pub(super) fn total_bytes(&self) -> u64 {
        self.bytes.saturating_add(self.later_bytes)
    }

    /// Returns how much has passed the link.
    pub(super) fn transferred_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.packing.saved_bytes())
    }

    /// Returns the bytes received, including those of partial blobs.
    pub(super) fn done_bytes(&self, downloads: &[DownloadProgress]) -> u64 {
        let complete = self.bytes.saturating_sub(self.missing.bytes());
        let own = downloads.iter().filter(|download| self.is_requested(&download.blob));
        let partial: u64 = own.map(|download| download.done_bytes).sum();
        (complete + partial).min(self.bytes)
    }

    pub(super) fn is_requested(&self, blob: &Digest) -> bool {
        match &self.packing {
            Packing::Running(fetch) => fetch.is_requested(blob),
            _ => self.missing.is_requested(blob),
        }
    }

    pub(super) fn view(&self, downloads: &[DownloadProgress], shortages: &[MissingView]) -> TransferView {
        let own_downloads = downloads.iter().filter(|download| self.is_requested(&download.blob));
        let peers = own_downloads.map(|download| download.peers).max().unwrap_or(0);
        let own_shortages = shortages.iter().filter(|shortage| self.is_requested(&shortage.blob));
        TransferView {
            rollout: self.work.rollout,
            bytes: self.total_bytes(),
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
pub(super) fn named_blobs(work: &Work) -> Vec<(Digest, u64)> {
    match &work.recipe {
        Recipe::Present => Vec::new(),
        Recipe::Deltas { steps, .. } => steps.iter().map(|step| (step.blob, step.bytes)).collect(),
        Recipe::Chunks => vec![(work.tree, work.index_bytes)],
    }
}

pub(super) fn lacking_bytes(blobs: &[(Digest, u64)], store: &BlobStore) -> u64 {
    blobs.iter().filter(|(blob, _)| !store.is_complete(blob)).map(|(_, bytes)| bytes).sum()
}

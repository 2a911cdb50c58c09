//! The blob store's in-memory state: sizes, quota reservations, verification flags and cached piece hashes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::Outline;

use super::error::StoreError;

/// Blobs whose piece hashes are cached. An entry takes 10 KiB for a 20 MB blob, and 2 MiB at most.
const OUTLINES_CACHED_MAX: usize = 64;

/// 4 MiB over all entries.
const OUTLINE_VALUES_CACHED_MAX: usize = 4 * 1024 * 1024 / 32;

/// Limits on remembered queries, sized for a large and slow publication.
const ASKED_MAX: usize = 262_144;
const ASKED_KEPT: Duration = Duration::from_secs(3_600);

pub(super) type Named = (Digest, u64);

struct Whole {
    bytes: u64,
    /// Verified in full since the store was opened.
    checked: bool,
    since: Instant,
}

pub(super) struct Index {
    limit: u64,
    total: u64,
    whole: BTreeMap<Digest, Whole>,
    partial: BTreeSet<(Digest, u64)>,
    /// Partial blobs that have a writer.
    open: BTreeSet<Digest>,
    outlines: BTreeMap<Digest, (u64, Arc<Outline>)>,
    uses: u64,
    /// When a publisher last asked about each blob.
    asked: BTreeMap<Digest, Instant>,
}

impl Index {
    pub(super) fn new(limit: u64, whole: Vec<(Digest, u64)>, partial: Vec<(Digest, u64)>) -> Self {
        let sum = |list: &[(Digest, u64)]| list.iter().map(|(_, bytes)| bytes).sum::<u64>();
        Self {
            limit,
            total: sum(&whole) + sum(&partial),
            whole: whole
                .into_iter()
                .map(|(digest, bytes)| (digest, Whole { bytes, checked: false, since: Instant::now() }))
                .collect(),
            partial: partial.into_iter().collect(),
            open: BTreeSet::new(),
            outlines: BTreeMap::new(),
            uses: 0,
            asked: BTreeMap::new(),
        }
    }

    /// Whether the blob is complete. Records the query.
    pub(super) fn ask(&mut self, digest: &Digest) -> bool {
        if self.asked.len() < ASKED_MAX {
            self.asked.insert(*digest, Instant::now());
        }
        self.whole.contains_key(digest)
    }

    /// The blobs queried after `since`. Forgets older and expired queries.
    pub(super) fn counted_on(&mut self, since: Option<Instant>) -> BTreeSet<Digest> {
        let is_recent = |at: &Instant| at.elapsed() < ASKED_KEPT && since.is_none_or(|since| *at > since);
        self.asked.retain(|_, at| is_recent(at));
        self.asked.keys().copied().collect()
    }

    pub(super) fn forget_questions(&mut self, blobs: &BTreeSet<Digest>) {
        self.asked.retain(|digest, _| !blobs.contains(digest));
    }

    pub(super) fn whole_digests(&self) -> Vec<Digest> {
        self.whole.keys().copied().collect()
    }

    pub(super) fn total(&self) -> u64 {
        self.total
    }

    pub(super) fn whole_bytes(&self, digest: &Digest) -> Option<u64> {
        self.whole.get(digest).map(|whole| whole.bytes)
    }

    pub(super) fn is_checked(&self, digest: &Digest) -> bool {
        self.whole.get(digest).is_some_and(|whole| whole.checked)
    }

    pub(super) fn set_checked(&mut self, digest: &Digest) {
        if let Some(whole) = self.whole.get_mut(digest) {
            whole.checked = true;
        }
    }

    pub(super) fn reserve(&mut self, bytes: u64) -> Result<(), StoreError> {
        match self.total.checked_add(bytes).filter(|total| *total <= self.limit) {
            Some(total) => {
                self.total = total;
                Ok(())
            }
            None => Err(StoreError::Quota { needed: bytes, total: self.total, limit: self.limit }),
        }
    }

    /// Whether `bytes` more are within the limit.
    pub(super) fn check(&self, bytes: u64) -> Result<(), StoreError> {
        let within = self.total.checked_add(bytes).is_some_and(|total| total <= self.limit);
        let refused = StoreError::Quota { needed: bytes, total: self.total, limit: self.limit };
        if within { Ok(()) } else { Err(refused) }
    }

    pub(super) fn release(&mut self, bytes: u64) {
        self.total = self.total.saturating_sub(bytes);
    }

    /// Adds a blob whose bytes were reserved. Releases the reservation if another writer added it first.
    pub(super) fn enter_whole(&mut self, digest: Digest, bytes: u64) {
        self.asked.remove(&digest);
        if self.whole.insert(digest, Whole { bytes, checked: true, since: Instant::now() }).is_some() {
            self.release(bytes);
        }
    }

    pub(super) fn forget_whole(&mut self, digest: &Digest) {
        self.outlines.remove(digest);
        if let Some(whole) = self.whole.remove(digest) {
            self.release(whole.bytes);
        }
    }

    pub(super) fn has_partial(&self, digest: Digest, bytes: u64) -> bool {
        self.partial.contains(&(digest, bytes))
    }

    pub(super) fn enter_partial(&mut self, digest: Digest, bytes: u64) {
        self.partial.insert((digest, bytes));
    }

    /// Also releases the reservation, unless the blob was completed.
    pub(super) fn forget_partial(&mut self, digest: Digest, bytes: u64, became_whole: bool) {
        if self.partial.remove(&(digest, bytes)) && !became_whole {
            self.release(bytes);
        }
    }

    pub(super) fn begin(&mut self, digest: Digest) -> Result<(), StoreError> {
        if self.open.insert(digest) { Ok(()) } else { Err(StoreError::InUse { digest }) }
    }

    pub(super) fn end(&mut self, digest: &Digest) {
        self.open.remove(digest);
    }

    /// The complete and the partial blobs that are not in `keep`, not being written and not newer than `listed_at`.
    pub(super) fn not_in(&self, keep: &BTreeSet<Digest>, asked: Instant) -> (Vec<Named>, Vec<Named>) {
        let whole = self.whole.iter().filter(|(_, whole)| whole.since <= asked);
        let whole = whole.map(|(digest, whole)| (*digest, whole.bytes));
        let partial = self.partial.iter().copied().filter(|(digest, _)| !self.open.contains(digest));
        let unwanted = |(digest, _): &(Digest, u64)| !keep.contains(digest);
        (whole.filter(unwanted).collect(), partial.filter(unwanted).collect())
    }

    pub(super) fn outline(&mut self, digest: &Digest) -> Option<Arc<Outline>> {
        self.uses += 1;
        let (used, outline) = self.outlines.get_mut(digest)?;
        *used = self.uses;
        Some(outline.clone())
    }

    /// Evicts the least recently used entries.
    pub(super) fn cache_outline(&mut self, outline: &Arc<Outline>) {
        self.uses += 1;
        self.outlines.insert(outline.blob(), (self.uses, outline.clone()));
        while self.outlines.len() > 1 && self.outlines_too_large() {
            let oldest = self.outlines.iter().min_by_key(|(_, (used, _))| *used).map(|(digest, _)| *digest);
            if let Some(oldest) = oldest {
                self.outlines.remove(&oldest);
            }
        }
    }

    fn outlines_too_large(&self) -> bool {
        let values: usize = self.outlines.values().map(|(_, outline)| outline.values().len()).sum();
        self.outlines.len() > OUTLINES_CACHED_MAX || values > OUTLINE_VALUES_CACHED_MAX
    }
}

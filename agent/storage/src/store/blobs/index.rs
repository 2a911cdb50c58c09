//! The blob store's in-memory state: sizes, quota reservations, verification flags and cached piece hashes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{PieceHashes, PieceSet, piece_count};

use super::assembly::{Assembly, Place};
use super::error::StoreError;

/// Blobs whose piece hashes are cached. An entry takes 10 KiB for a 20 MB blob, and 15 MiB at most.
const CACHE_ENTRIES_MAX: usize = 64;

/// How many hashes all entries may hold together: 4 MiB of them.
const CACHED_HASHES_MAX: usize = 4 * 1024 * 1024 / 32;

/// Limits on remembered queries, sized for a large and slow publication.
const QUERIES_MAX: usize = 1 << 20;
const QUERY_RETENTION: Duration = Duration::from_secs(3_600);

pub(super) type DigestAndSize = (Digest, u64);

struct CompleteBlob {
    bytes: u64,
    /// Verified in full since the store was opened.
    checked: bool,
    since: Instant,
    /// It is in an assembly, whose size includes it.
    is_placed: bool,
}

pub(super) struct Index {
    limit: u64,
    /// The bytes that are stored or reserved.
    total: u64,
    complete: BTreeMap<Digest, CompleteBlob>,
    partial: BTreeSet<(Digest, u64)>,
    /// The assemblies, by the digest of their file.
    assemblies: BTreeMap<Digest, Arc<Assembly>>,
    /// For each of them, the pieces of its file that are here.
    assembled_pieces: BTreeMap<Digest, PieceSet>,
    /// Those of which every piece was verified as it was written, in this run.
    verified_assemblies: BTreeSet<Digest>,
    /// One place for each of their chunks, whether it has arrived or not.
    places: BTreeMap<Digest, Place>,
    /// Partial blobs that have a writer.
    open: BTreeSet<Digest>,
    /// The cached piece hashes, each with the value of `uses` when it was last used.
    piece_hashes: BTreeMap<Digest, (u64, Arc<PieceHashes>)>,
    /// Counts the uses of that cache.
    uses: u64,
    /// When a publisher last asked about each blob.
    queried: BTreeMap<Digest, Instant>,
}

impl Index {
    pub(super) fn new(limit: u64, complete: Vec<(Digest, u64)>, partial: Vec<(Digest, u64)>) -> Self {
        let sum = |list: &[(Digest, u64)]| list.iter().map(|(_, bytes)| bytes).sum::<u64>();
        Self {
            limit,
            total: sum(&complete) + sum(&partial),
            complete: complete
                .into_iter()
                .map(|(digest, bytes)| {
                    (digest, CompleteBlob { bytes, checked: false, since: Instant::now(), is_placed: false })
                })
                .collect(),
            partial: partial.into_iter().collect(),
            assemblies: BTreeMap::new(),
            assembled_pieces: BTreeMap::new(),
            verified_assemblies: BTreeSet::new(),
            places: BTreeMap::new(),
            open: BTreeSet::new(),
            piece_hashes: BTreeMap::new(),
            uses: 0,
            queried: BTreeMap::new(),
        }
    }

    /// Whether the blob is complete. Records the query.
    pub(super) fn query(&mut self, digest: &Digest) -> bool {
        if self.queried.len() < QUERIES_MAX {
            self.queried.insert(*digest, Instant::now());
        }
        self.complete.contains_key(digest)
    }

    /// The blobs queried after `since`. Forgets older and expired queries.
    pub(super) fn queried_since(&mut self, since: Option<Instant>) -> BTreeSet<Digest> {
        let is_recent =
            |at: &Instant| at.elapsed() < QUERY_RETENTION && since.is_none_or(|since| *at > since);
        self.queried.retain(|_, at| is_recent(at));
        self.queried.keys().copied().collect()
    }

    pub(super) fn forget_queries(&mut self, blobs: &BTreeSet<Digest>) {
        self.queried.retain(|digest, _| !blobs.contains(digest));
    }

    pub(super) fn complete_digests(&self) -> Vec<Digest> {
        self.complete.keys().copied().collect()
    }

    pub(super) fn total(&self) -> u64 {
        self.total
    }

    pub(super) fn unused_quota(&self) -> u64 {
        self.limit.saturating_sub(self.total)
    }

    pub(super) fn has_arrived_after(&self, digest: &Digest, moment: Instant) -> bool {
        self.complete.get(digest).is_some_and(|blob| blob.since > moment)
    }

    pub(super) fn complete_bytes(&self, digest: &Digest) -> Option<u64> {
        self.complete.get(digest).map(|complete| complete.bytes)
    }

    pub(super) fn is_checked(&self, digest: &Digest) -> bool {
        self.complete.get(digest).is_some_and(|complete| complete.checked)
    }

    pub(super) fn set_checked(&mut self, digest: &Digest) {
        if let Some(complete) = self.complete.get_mut(digest) {
            complete.checked = true;
        }
    }

    /// Counts `bytes` against the limit, if they fit.
    pub(super) fn reserve(&mut self, bytes: u64) -> Result<(), StoreError> {
        self.check(bytes)?;
        self.total += bytes;
        Ok(())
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
    pub(super) fn insert_complete(&mut self, digest: Digest, bytes: u64) {
        self.queried.remove(&digest);
        let blob = CompleteBlob { bytes, checked: true, since: Instant::now(), is_placed: false };
        if self.complete.insert(digest, blob).is_some_and(|earlier| !earlier.is_placed) {
            self.release(bytes);
        }
    }

    pub(super) fn forget_complete(&mut self, digest: &Digest) {
        self.piece_hashes.remove(digest);
        if let Some(place) = self.filled_place(digest) {
            self.forget_pieces(&place.assembly.digest, place.pieces());
        }
        if let Some(complete) = self.complete.remove(digest)
            && !complete.is_placed
        {
            self.release(complete.bytes);
        }
    }

    /// Adds an assembly, and counts its size. `marks` says which of its chunks are here.
    pub(super) fn insert_assembly(&mut self, assembly: Assembly, marks: &[bool]) {
        let assembly = Arc::new(assembly);
        self.assembled_pieces.insert(assembly.digest, PieceSet::none(piece_count(assembly.bytes)));
        for (row, place) in assembly.places().enumerate() {
            let chunk = place.chunk();
            if marks.get(row) == Some(&true) && !self.complete.contains_key(&chunk) {
                self.places.insert(chunk, place.clone());
                self.insert_placed(&place);
            } else {
                self.places.entry(chunk).or_insert(place);
            }
        }
        self.total += assembly.bytes;
        self.assemblies.insert(assembly.digest, assembly);
    }

    pub(super) fn forget_assembly(&mut self, file: &Digest) -> Option<Arc<Assembly>> {
        let assembly = self.assemblies.remove(file)?;
        for place in assembly.places() {
            if self.is_filled(&place) {
                self.forget_complete(&place.chunk());
            }
        }
        self.places.retain(|_, place| place.assembly.digest != *file);
        self.assembled_pieces.remove(file);
        self.verified_assemblies.remove(file);
        self.release(assembly.bytes);
        Some(assembly)
    }

    pub(super) fn assembly(&self, file: &Digest) -> Option<Arc<Assembly>> {
        self.assemblies.get(file).cloned()
    }

    pub(super) fn assemblies(&self) -> Vec<Arc<Assembly>> {
        self.assemblies.values().cloned().collect()
    }

    pub(super) fn place_for(&self, chunk: &Digest) -> Option<Place> {
        self.places.get(chunk).cloned()
    }

    /// Returns where a complete blob is, unless it has a file of its own.
    pub(super) fn filled_place(&self, chunk: &Digest) -> Option<Place> {
        if self.complete.get(chunk)?.is_placed { self.place_for(chunk) } else { None }
    }

    pub(super) fn is_filled(&self, place: &Place) -> bool {
        self.filled_place(&place.chunk()).as_ref() == Some(place)
    }

    /// Adds a chunk that was written to its place, unless the assembly is gone.
    pub(super) fn insert_placed(&mut self, place: &Place) {
        let chunk = place.chunk();
        if self.places.get(&chunk) != Some(place) {
            return;
        }
        self.queried.remove(&chunk);
        let blob =
            CompleteBlob { bytes: place.bytes(), checked: false, since: Instant::now(), is_placed: true };
        self.complete.entry(chunk).or_insert(blob);

        for piece in place.pieces() {
            let is_covered = place.assembly.places_of_piece(piece).all(|other| self.is_filled(&other));
            if is_covered && let Some(pieces) = self.assembled_pieces.get_mut(&place.assembly.digest) {
                pieces.insert(piece);
            }
        }
    }

    pub(super) fn assembled_pieces(&self, file: &Digest) -> Option<&PieceSet> {
        self.assembled_pieces.get(file)
    }

    /// Adds a piece that was written to an assembly, and returns the places that it completes. Returns `None` if the
    /// assembly is gone.
    pub(super) fn insert_piece(&mut self, assembly: &Arc<Assembly>, piece: u32) -> Option<Vec<Place>> {
        self.assemblies.get(&assembly.digest).filter(|present| Arc::ptr_eq(present, assembly))?;
        let pieces = self.assembled_pieces.get_mut(&assembly.digest)?;
        pieces.insert(piece);
        let is_complete = |place: &Place| place.pieces().all(|other| pieces.contains(other));
        let completed: Vec<Place> = assembly.places_of_piece(piece).filter(is_complete).collect();
        for place in &completed {
            self.insert_placed(place);
        }
        Some(completed)
    }

    pub(super) fn forget_pieces(&mut self, file: &Digest, forgotten: Range<u32>) {
        self.verified_assemblies.remove(file);
        let Some(pieces) = self.assembled_pieces.get_mut(file) else { return };
        for piece in forgotten {
            pieces.remove(piece);
        }
    }

    pub(super) fn set_verified(&mut self, file: Digest) {
        if self.assembled_pieces.get(&file).is_some_and(PieceSet::is_full) {
            self.verified_assemblies.insert(file);
        }
    }

    pub(super) fn is_verified(&self, file: &Digest) -> bool {
        self.verified_assemblies.contains(file)
    }

    pub(super) fn has_partial(&self, digest: Digest, bytes: u64) -> bool {
        self.partial.contains(&(digest, bytes))
    }

    pub(super) fn insert_partial(&mut self, digest: Digest, bytes: u64) {
        self.partial.insert((digest, bytes));
    }

    /// Forgets a partial blob, and releases its reservation.
    pub(super) fn forget_partial(&mut self, digest: Digest, bytes: u64) {
        if self.partial.remove(&(digest, bytes)) {
            self.release(bytes);
        }
    }

    /// Turns a partial blob into a complete one, which takes over its reservation.
    pub(super) fn complete_partial(&mut self, digest: Digest, bytes: u64) {
        self.partial.remove(&(digest, bytes));
        self.insert_complete(digest, bytes);
    }

    pub(super) fn begin_write(&mut self, digest: Digest) -> Result<(), StoreError> {
        if self.open.insert(digest) { Ok(()) } else { Err(StoreError::InUse { digest }) }
    }

    pub(super) fn end_write(&mut self, digest: &Digest) {
        self.open.remove(digest);
    }

    /// The complete and the partial blobs that are not in `keep`, not being written and not newer than `listed_at`.
    pub(super) fn removable(
        &self,
        keep: &BTreeSet<Digest>,
        listed_at: Instant,
    ) -> (Vec<DigestAndSize>, Vec<DigestAndSize>) {
        let complete = self.complete.iter().filter(|(_, blob)| blob.since <= listed_at && !blob.is_placed);
        let complete = complete.map(|(digest, blob)| (*digest, blob.bytes));
        let partial = self.partial.iter().copied().filter(|(digest, _)| !self.open.contains(digest));
        let unwanted = |(digest, _): &(Digest, u64)| !keep.contains(digest);
        (complete.filter(unwanted).collect(), partial.filter(unwanted).collect())
    }

    pub(super) fn piece_hashes(&mut self, digest: &Digest) -> Option<Arc<PieceHashes>> {
        self.uses += 1;
        let (used, hashes) = self.piece_hashes.get_mut(digest)?;
        *used = self.uses;
        Some(hashes.clone())
    }

    /// Adds piece hashes to the cache. Evicts the least recently used entries.
    pub(super) fn cache_piece_hashes(&mut self, hashes: &Arc<PieceHashes>) {
        self.uses += 1;
        self.piece_hashes.insert(hashes.blob(), (self.uses, hashes.clone()));
        while self.piece_hashes.len() > 1 && self.is_cache_over_limit() {
            let oldest =
                self.piece_hashes.iter().min_by_key(|(_, (used, _))| *used).map(|(digest, _)| *digest);
            if let Some(oldest) = oldest {
                self.piece_hashes.remove(&oldest);
            }
        }
    }

    fn is_cache_over_limit(&self) -> bool {
        let values: usize = self.piece_hashes.values().map(|(_, hashes)| hashes.values().len()).sum();
        self.piece_hashes.len() > CACHE_ENTRIES_MAX || values > CACHED_HASHES_MAX
    }
}

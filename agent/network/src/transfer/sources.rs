//! Reads the bytes to serve from stored blobs, unfinished blobs, assemblies and file ranges in slots.
//!
//! Every read is verified, here or by the store. All calls that read block on the disk.

use std::collections::VecDeque;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{BLOB_BYTES_MAX, PieceHashes, PieceSet, piece_count, piece_range};
use groundswell_storage::store::blobs::{
    BlobStore, PartialBlob, SMALL_BYTES_MAX, StoreError, hash_file_range,
};
use groundswell_storage::store::{ContentLocation, ContentLocator};
use parking_lot::Mutex;

/// Blobs outside the store whose piece hashes are cached.
const HASH_CACHE_MAX: usize = 256;
/// How many hashes they may have together: 16 MiB of them.
const CACHED_HASHES_MAX: usize = 1 << 19;

/// The places that pieces are read from: the blob store, and slots, which hold the files of installed versions.
#[derive(Clone)]
pub(super) struct Sources {
    pub(super) store: BlobStore,
    locators: Arc<[Arc<dyn ContentLocator>]>,
    /// The piece hashes of blobs in assemblies and slots, newest last. Most entries are for chunks, and so are small.
    hash_cache: Arc<Mutex<VecDeque<Arc<PieceHashes>>>>,
    /// Held while a whole file is hashed. Many requests for it come at once, and one pass serves them all.
    hashing: Arc<Mutex<()>>,
}

impl Sources {
    pub(super) fn new(store: BlobStore, locators: Vec<Arc<dyn ContentLocator>>) -> Self {
        Self { store, locators: locators.into(), hash_cache: Arc::default(), hashing: Arc::default() }
    }

    /// Returns the size of a blob and its pieces that are here, without verifying them.
    pub(super) fn find(&self, blob: &Digest) -> Option<(u64, PieceSet)> {
        let whole = |bytes| (bytes, PieceSet::all(piece_count(bytes)));
        let complete = self.store.bytes(blob).or_else(|| Some(self.locate(blob)?.bytes));
        complete.map(whole).or_else(|| self.store.servable_pieces(blob))
    }

    /// Finds a blob in a slot, without verifying it.
    fn locate(&self, blob: &Digest) -> Option<ContentLocation> {
        let found = self.locators.iter().find_map(|locator| locator.locate(blob));
        found.filter(|location| location.bytes <= BLOB_BYTES_MAX)
    }

    /// Reads and verifies a piece. `None` if it is missing or has changed.
    pub(super) fn read_piece(
        &self,
        blob: &Digest,
        piece: u32,
        partial: Option<&PartialBlob>,
    ) -> Option<Vec<u8>> {
        let stored = match partial {
            Some(partial) => partial.read(piece),
            None => self.store.read_piece(blob, piece),
        };
        let read = match stored {
            Ok(None) => self.read_in_place(blob, piece),
            stored => stored,
        };
        read.unwrap_or_else(|error| {
            tracing::warn!(blob = %blob.short(), piece, error = %error, "a piece cannot be served");
            None
        })
    }

    /// The piece hashes of a blob that [`Self::find`] finds.
    pub(super) fn piece_hashes(&self, blob: &Digest) -> Option<Arc<PieceHashes>> {
        let found = match self.store.piece_hashes(blob) {
            Ok(None) => self.hashes_in_place(blob),
            stored => stored,
        };
        found.unwrap_or_else(|error| {
            tracing::warn!(blob = %blob.short(), error = %error, "a blob cannot be served");
            None
        })
    }

    /// Keeps the hashes of a file, which a slot will take over without them.
    pub(super) fn remember(&self, hashes: Arc<PieceHashes>) {
        let mut cache = self.hash_cache.lock();
        cache.push_back(hashes);
        let mut values: usize = cache.iter().map(|hashes| hashes.values().len()).sum();
        while (cache.len() > HASH_CACHE_MAX || values > CACHED_HASHES_MAX)
            && let Some(oldest) = cache.pop_front()
        {
            values -= oldest.values().len();
        }
    }

    /// Reads from an assembly or a slot.
    fn read_in_place(&self, blob: &Digest, piece: u32) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(hashes) = self.hashes_in_place(blob)? else { return Ok(None) };
        let assembled = self.store.read_assembled_piece(&hashes, piece)?;
        Ok(assembled.or_else(|| self.read_from_slot(&hashes, piece)))
    }

    fn read_from_slot(&self, hashes: &PieceHashes, piece: u32) -> Option<Vec<u8>> {
        let location = self.locate(&hashes.blob())?;
        let (offset, length) = piece_range(location.bytes, piece)?;
        let mut data = vec![0; length as usize];
        let file = location.open().ok()?;
        file.read_exact_at(&mut data, location.offset.checked_add(offset)?).ok()?;
        hashes.verify(piece, &data).then_some(data)
    }

    /// Returns the piece hashes of a blob in an assembly or a slot.
    fn hashes_in_place(&self, blob: &Digest) -> Result<Option<Arc<PieceHashes>>, StoreError> {
        let cached = || self.hash_cache.lock().iter().rfind(|hashes| hashes.blob() == *blob).cloned();
        if let Some(hashes) = cached() {
            return Ok(Some(hashes));
        }
        let location = self.locate(blob);
        if let Some(hashes) = location.as_ref().and_then(|found| PieceHashes::single(*blob, found.bytes)) {
            return Ok(Some(Arc::new(hashes)));
        }

        let is_small = location.as_ref().is_some_and(|found| found.bytes <= SMALL_BYTES_MAX);
        let _turn = (!is_small).then(|| self.hashing.lock());
        if let Some(hashes) = cached() {
            return Ok(Some(hashes));
        }
        let hashes = self.store.assembly_hashes(blob)?.or_else(|| hash_in_slot(blob, &location?));
        Ok(hashes.inspect(|hashes| self.remember(Arc::clone(hashes))))
    }
}

/// Returns `None` if the blob is unreadable or has changed.
fn hash_in_slot(blob: &Digest, location: &ContentLocation) -> Option<Arc<PieceHashes>> {
    let file = location.open().ok()?;
    let hashes = hash_file_range(&file, location.offset, location.bytes).ok()?;
    if hashes.blob() != *blob {
        tracing::warn!(blob = %blob.short(), file = %location.path.display(), "a file in a slot has changed");
        return None;
    }
    Some(Arc::new(hashes))
}

//! Reads the bytes to serve from stored blobs, unfinished blobs and file ranges in slots.
//!
//! Every read is verified, here or by the store. All calls except [`Sources::locate`] block on the disk.

use std::collections::VecDeque;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{BLOB_BYTES_MAX, PieceHashes, piece_range};
use groundswell_storage::store::blobs::{BlobStore, PartialBlob, hash_file_range};
use groundswell_storage::store::{ContentLocation, ContentLocator};
use parking_lot::Mutex;

/// Blobs in slots whose piece hashes are cached.
const HASH_CACHE_MAX: usize = 256;

/// The places that pieces are read from: the blob store, and slots, which hold the files of installed versions.
#[derive(Clone)]
pub(super) struct Sources {
    pub(super) store: BlobStore,
    locators: Arc<[Arc<dyn ContentLocator>]>,
    /// The piece hashes of blobs in slots, newest last. Most entries are for chunks, and so are small.
    hash_cache: Arc<Mutex<VecDeque<Arc<PieceHashes>>>>,
}

impl Sources {
    pub(super) fn new(store: BlobStore, locators: Vec<Arc<dyn ContentLocator>>) -> Self {
        Self { store, locators: locators.into(), hash_cache: Arc::default() }
    }

    /// Finds a blob in a slot, without verifying it.
    pub(super) fn locate(&self, blob: &Digest) -> Option<ContentLocation> {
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
        match stored {
            Ok(Some(data)) => Some(data),
            Ok(None) => self.read_from_slot(blob, piece),
            Err(error) => {
                tracing::warn!(blob = %blob.short(), piece, error = %error, "a piece cannot be served");
                None
            }
        }
    }

    /// The piece hashes of a complete blob.
    pub(super) fn piece_hashes(&self, blob: &Digest) -> Option<Arc<PieceHashes>> {
        match self.store.piece_hashes(blob) {
            Ok(Some(hashes)) => Some(hashes),
            Ok(None) => self.locate(blob).and_then(|location| self.hashes_from_slot(blob, &location)),
            Err(error) => {
                tracing::warn!(blob = %blob.short(), error = %error, "a blob cannot be served");
                None
            }
        }
    }

    fn read_from_slot(&self, blob: &Digest, piece: u32) -> Option<Vec<u8>> {
        let location = self.locate(blob)?;
        let (offset, length) = piece_range(location.bytes, piece)?;
        let hashes = match PieceHashes::single(*blob, location.bytes) {
            Some(hashes) => Arc::new(hashes),
            None => self.hashes_from_slot(blob, &location)?,
        };
        let mut data = vec![0; length as usize];
        let file = location.open().ok()?;
        file.read_exact_at(&mut data, location.offset.checked_add(offset)?).ok()?;
        hashes.verify(piece, &data).then_some(data)
    }

    /// Hashes a blob in a slot, unless its hashes are cached. Returns `None` if it is unreadable or has changed.
    fn hashes_from_slot(&self, blob: &Digest, location: &ContentLocation) -> Option<Arc<PieceHashes>> {
        let known = |hashes: &&Arc<PieceHashes>| hashes.blob() == *blob && hashes.bytes() == location.bytes;
        let cache = || self.hash_cache.lock();
        if let Some(hashes) = cache().iter().rfind(known) {
            return Some(hashes.clone());
        }
        let file = location.open().ok()?;
        let hashes = Arc::new(hash_file_range(&file, location.offset, location.bytes).ok()?);
        if hashes.blob() != *blob {
            tracing::warn!(blob = %blob.short(), file = %location.path.display(), "a file in a slot has changed");
            return None;
        }
        let mut cache = cache();
        cache.push_back(hashes.clone());
        if cache.len() > HASH_CACHE_MAX {
            cache.pop_front();
        }
        Some(hashes)
    }
}

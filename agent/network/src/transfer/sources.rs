//! Reads the bytes to serve from stored blobs, unfinished blobs and file ranges in slots.
//!
//! Every read is verified, here or by the store. All calls except [`Sources::locate`] block on the disk.

use std::collections::VecDeque;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, PoisonError};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{BLOB_BYTES_MAX, PieceHashes, piece_range};
use groundswell_storage::store::blobs::{BlobStore, PartialBlob, hash_file_range};
use groundswell_storage::store::{ContentLocation, ContentLocator};

/// Blobs in slots whose piece hashes are cached.
const HASH_CACHE_MAX: usize = 256;

#[derive(Clone)]
pub(super) struct Sources {
    pub(super) store: BlobStore,
    contents: Arc<[Arc<dyn ContentLocator>]>,
    /// Newest last. Most entries are for chunks, and so are small.
    hash_cache: Arc<Mutex<VecDeque<Arc<PieceHashes>>>>,
}

impl Sources {
    pub(super) fn new(store: BlobStore, contents: Vec<Arc<dyn ContentLocator>>) -> Self {
        Self { store, contents: contents.into(), hash_cache: Arc::default() }
    }

    /// Finds a blob in a slot, without verifying it.
    pub(super) fn locate(&self, blob: &Digest) -> Option<ContentLocation> {
        let found = self.contents.iter().find_map(|content| content.locate(blob));
        found.filter(|located| located.bytes <= BLOB_BYTES_MAX)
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
            Ok(None) => self.read_located(blob, piece),
            Err(refused) => {
                tracing::warn!(blob = %blob.short(), piece, error = %refused, "a piece cannot be served");
                None
            }
        }
    }

    /// The piece hashes of a complete blob.
    pub(super) fn piece_hashes(&self, blob: &Digest) -> Option<Arc<PieceHashes>> {
        match self.store.piece_hashes(blob) {
            Ok(Some(hashes)) => Some(hashes),
            Ok(None) => self.locate(blob).and_then(|located| self.located_hashes(blob, &located)),
            Err(refused) => {
                tracing::warn!(blob = %blob.short(), error = %refused, "a blob cannot be served");
                None
            }
        }
    }

    fn read_located(&self, blob: &Digest, piece: u32) -> Option<Vec<u8>> {
        let located = self.locate(blob)?;
        let (offset, length) = piece_range(located.bytes, piece)?;
        let hashes = match PieceHashes::single(*blob, located.bytes) {
            Some(hashes) => Arc::new(hashes),
            None => self.located_hashes(blob, &located)?,
        };
        let mut data = vec![0; length as usize];
        let file = located.open().ok()?;
        file.read_exact_at(&mut data, located.offset.checked_add(offset)?).ok()?;
        hashes.verify(piece, &data).then_some(data)
    }

    fn located_hashes(&self, blob: &Digest, located: &ContentLocation) -> Option<Arc<PieceHashes>> {
        let known = |hashes: &&Arc<PieceHashes>| hashes.blob() == *blob && hashes.bytes() == located.bytes;
        let cache = || self.hash_cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(hashes) = cache().iter().find(known) {
            return Some(hashes.clone());
        }
        let file = located.open().ok()?;
        let hashes = Arc::new(hash_file_range(&file, located.offset, located.bytes).ok()?);
        if hashes.blob() != *blob {
            tracing::warn!(blob = %blob.short(), file = %located.path.display(), "a file in a slot has changed");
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

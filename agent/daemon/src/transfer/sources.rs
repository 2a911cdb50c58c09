//! Reads the bytes to serve from stored blobs, unfinished blobs and file ranges in slots.
//!
//! Every read is verified, here or by the store. All calls except [`Sources::locate`] block on the disk.

use std::collections::VecDeque;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, PoisonError};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{BLOB_BYTES_MAX, Outline, piece_range};

use crate::store::blobs::{BlobStore, PartialBlob, outline_of};
use crate::store::{Content, Located};

/// Blobs in slots whose piece hashes are cached.
const OUTLINES_MAX: usize = 256;

#[derive(Clone)]
pub(super) struct Sources {
    pub(super) store: BlobStore,
    contents: Arc<[Arc<dyn Content>]>,
    /// Newest last. Most entries are for chunks, and so are small.
    outlines: Arc<Mutex<VecDeque<Arc<Outline>>>>,
}

impl Sources {
    pub(super) fn new(store: BlobStore, contents: Vec<Arc<dyn Content>>) -> Self {
        Self { store, contents: contents.into(), outlines: Arc::default() }
    }

    /// Finds a blob in a slot, without verifying it.
    pub(super) fn locate(&self, blob: &Digest) -> Option<Located> {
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
    pub(super) fn outline(&self, blob: &Digest) -> Option<Arc<Outline>> {
        match self.store.outline(blob) {
            Ok(Some(outline)) => Some(outline),
            Ok(None) => self.locate(blob).and_then(|located| self.located_outline(blob, &located)),
            Err(refused) => {
                tracing::warn!(blob = %blob.short(), error = %refused, "a blob cannot be served");
                None
            }
        }
    }

    fn read_located(&self, blob: &Digest, piece: u32) -> Option<Vec<u8>> {
        let located = self.locate(blob)?;
        let (offset, length) = piece_range(located.bytes, piece)?;
        let outline = match Outline::single(*blob, located.bytes) {
            Some(outline) => Arc::new(outline),
            None => self.located_outline(blob, &located)?,
        };
        let mut data = vec![0; length as usize];
        let file = located.open().ok()?;
        file.read_exact_at(&mut data, located.offset.checked_add(offset)?).ok()?;
        outline.verify(piece, &data).then_some(data)
    }

    fn located_outline(&self, blob: &Digest, located: &Located) -> Option<Arc<Outline>> {
        let known = |outline: &&Arc<Outline>| outline.blob() == *blob && outline.bytes() == located.bytes;
        let outlines = || self.outlines.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(outline) = outlines().iter().find(known) {
            return Some(outline.clone());
        }
        let file = located.open().ok()?;
        let outline = Arc::new(outline_of(&file, located.offset, located.bytes).ok()?);
        if outline.blob() != *blob {
            tracing::warn!(blob = %blob.short(), file = %located.path.display(), "a file in a slot has changed");
            return None;
        }
        let mut outlines = outlines();
        outlines.push_back(outline.clone());
        if outlines.len() > OUTLINES_MAX {
            outlines.pop_front();
        }
        Some(outline)
    }
}

//! Small blobs, which come by the ten thousand: waiting for the disk once for each would take minutes.
//!
//! Those from a publisher share their syncs. Those from peers get none: peers still have them, and every read verifies.

use std::io::Write;

use groundswell_protocol::digest::Digest;

use super::error::During;
use super::{BlobStore, StoreError};

/// Bytes of a small blob at most: every chunk is one.
pub const SMALL_BYTES_MAX: u64 = groundswell_delta::CHUNK_BYTES_MAX as u64;
/// So few are synced one by one: a sync of the file system also waits for what other programs wrote.
const SYNCED_SINGLY_MAX: usize = 16;

impl BlobStore {
    /// Stores all `blobs` durably. Nothing is stored if one is not what its name says, or they have no room together.
    pub fn import_many(&self, blobs: &[(Digest, impl AsRef<[u8]>)]) -> Result<(), StoreError> {
        let mut new = Vec::new();
        for (digest, content) in blobs {
            let found = Digest::of(content.as_ref());
            if found != *digest {
                return Err(StoreError::WrongContent {
                    expected: *digest,
                    why: format!("its digest is {found}"),
                });
            }
            if !self.is_whole(digest) {
                new.push((*digest, content.as_ref()));
            }
        }
        let bytes = new.iter().map(|(_, content)| content.len() as u64).sum();
        if new.len() <= SYNCED_SINGLY_MAX {
            self.inner.index().check(bytes)?;
            return new.iter().try_for_each(|(_, content)| self.insert(content).map(drop));
        }
        self.inner.index().reserve(bytes)?;
        self.write_together(&new).inspect_err(|_| self.inner.index().release(bytes))?;
        for (digest, content) in new {
            self.inner.index().enter_whole(digest, content.len() as u64);
        }
        Ok(())
    }

    fn write_together(&self, blobs: &[(Digest, &[u8])]) -> Result<(), StoreError> {
        let mut written = Vec::new();
        for (digest, content) in blobs {
            let mut file = self.inner.folder.new_file()?;
            file.write_all(content).during("write", file.path())?;
            written.push((file.into_temp_path(), *digest, content.len() as u64));
        }
        self.inner.folder.publish_all(written)
    }

    /// Stores a verified blob that can be fetched again, without waiting for the disk.
    pub(super) fn insert_unsynced(&self, digest: Digest, content: &[u8]) -> Result<(), StoreError> {
        if self.is_whole(&digest) {
            return Ok(());
        }
        let bytes = content.len() as u64;
        self.inner.index().reserve(bytes)?;
        if self.inner.folder.write_unsynced(&digest, content).is_err() {
            // The careful way replaces a leftover, and says what else is wrong.
            self.inner.index().release(bytes);
            return self.insert(content).map(drop);
        }
        self.inner.index().enter_whole(digest, bytes);
        Ok(())
    }

    /// As [`Self::read`]. A power cut damages many chunks at once, so the first that is found has all others of earlier
    /// runs checked: one more fetch then brings them all.
    pub fn read_chunk(&self, digest: &Digest) -> Result<Option<Vec<u8>>, StoreError> {
        self.read(digest).inspect_err(|error| {
            if !matches!(error, StoreError::Damaged { .. }) {
                return;
            }
            for other in self.digests() {
                let is_small = self.bytes(&other).is_some_and(|bytes| bytes <= SMALL_BYTES_MAX);
                if is_small && !self.inner.index().is_checked(&other) {
                    // Reading removes it if it is damaged.
                    let _ = self.read(&other);
                }
            }
        })
    }
}

//! Fast paths for small blobs. They arrive by the ten thousand, so one sync each would take minutes.
//!
//! Blobs from a publisher are synced in batches. Blobs from peers are not synced: they can be fetched again, and every
//! read verifies.

use std::io::Write;

use groundswell_protocol::digest::Digest;

use super::assembly::Durability;
use super::error::IoContext;
use super::folder::PendingBlob;
use super::{BlobStore, StoreError};

/// The size of the largest small blob. Every chunk counts as small.
pub const SMALL_BYTES_MAX: u64 = groundswell_delta::CHUNK_BYTES_MAX as u64;
/// Up to this many are synced individually, because `syncfs` also waits for other programs' writes.
const SYNCED_SINGLY_MAX: usize = 16;

fn verify(expected: Digest, content: &[u8]) -> Result<(), StoreError> {
    let found = Digest::of(content);
    if found != expected {
        return Err(StoreError::WrongContent { expected, why: format!("its digest is {found}") });
    }
    Ok(())
}

fn total_bytes(blobs: &[(Digest, impl AsRef<[u8]>)]) -> u64 {
    blobs.iter().map(|(_, content)| content.as_ref().len() as u64).sum()
}

impl BlobStore {
    /// Stores all `blobs` durably. Stores none if a digest is wrong, and takes no more space unless they all fit.
    pub fn import_many(&self, blobs: &[(Digest, impl AsRef<[u8]>)]) -> Result<(), StoreError> {
        let mut new = Vec::new();
        for (digest, content) in blobs {
            verify(*digest, content.as_ref())?;
            new.push((*digest, content.as_ref()));
        }
        self.write_in_place(&new, Durability::Synced)?;
        new.retain(|(digest, _)| !self.is_complete(digest));
        if new.len() <= SYNCED_SINGLY_MAX {
            self.inner.index().check(total_bytes(&new))?;
            return new.iter().try_for_each(|(_, content)| self.insert(content).map(drop));
        }
        self.insert_batch(&new)
    }

    /// Durably stores verified blobs, each in a file of its own.
    pub(super) fn insert_batch(&self, blobs: &[(Digest, impl AsRef<[u8]>)]) -> Result<(), StoreError> {
        let bytes = total_bytes(blobs);
        self.inner.index().reserve(bytes)?;
        self.write_batch(blobs).inspect_err(|_| self.inner.index().release(bytes))?;
        for (digest, content) in blobs {
            self.inner.index().insert_complete(*digest, content.as_ref().len() as u64);
        }
        Ok(())
    }

    fn write_batch(&self, blobs: &[(Digest, impl AsRef<[u8]>)]) -> Result<(), StoreError> {
        let mut written = Vec::new();
        for (digest, content) in blobs {
            let content = content.as_ref();
            let mut file = self.inner.folder.new_file()?;
            file.write_all(content).during("write", file.path())?;
            written.push(PendingBlob {
                file: file.into_temp_path(),
                digest: *digest,
                bytes: content.len() as u64,
            });
        }
        self.inner.folder.publish_all(written)
    }

    /// Verifies and stores a chunk from a peer, without waiting for the disk.
    pub fn import_unsynced(&self, digest: Digest, content: &[u8]) -> Result<(), StoreError> {
        verify(digest, content)?;
        self.insert_unsynced(digest, content)
    }

    /// Stores a verified blob that can be fetched again, without waiting for the disk.
    pub(super) fn insert_unsynced(&self, digest: Digest, content: &[u8]) -> Result<(), StoreError> {
        self.write_in_place(&[(digest, content)], Durability::Unsynced)?;
        if self.is_complete(&digest) {
            return Ok(());
        }
        let bytes = content.len() as u64;
        self.inner.index().reserve(bytes)?;
        if self.inner.folder.write_unsynced(&digest, content).is_err() {
            // The synced path replaces a leftover file and reports any other error.
            self.inner.index().release(bytes);
            return self.insert(content).map(drop);
        }
        self.inner.index().insert_complete(digest, bytes);
        Ok(())
    }

    /// Like [`Self::read`], but on damage checks all unverified chunks. A power cut damages many at once, and one fetch
    /// can then replace them all.
    pub fn read_chunk(&self, digest: &Digest) -> Result<Option<Vec<u8>>, StoreError> {
        let outcome = self.read(digest);
        if matches!(outcome, Err(StoreError::Damaged { .. })) {
            self.verify_small_blobs();
        }
        outcome
    }

    fn verify_small_blobs(&self) {
        for digest in self.digests() {
            let is_small = self.bytes(&digest).is_some_and(|bytes| bytes <= SMALL_BYTES_MAX);
            if is_small && !self.inner.index().is_checked(&digest) {
                // Reading removes it if it is damaged.
                let _ = self.read(&digest);
            }
        }
    }
}

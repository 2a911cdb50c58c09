//! The one snapshot that a standby keeps of its owner's state.

use std::collections::HashSet;

use groundswell_protocol::digest::Digest;

use super::content::Content;
use super::error::{At, SnapshotError};
use super::{Snapshot, Snapshots, index};
use crate::Format;

impl Snapshots {
    pub fn standby_copy(&self) -> Result<Option<Snapshot>, SnapshotError> {
        Ok(self.list()?.into_iter().rfind(|snapshot| snapshot.is_standby_copy))
    }

    pub fn remove_standby_copies(&self, except: Option<u64>) -> Result<(), SnapshotError> {
        let _lock = self.lock()?;
        let mut all = self.list()?;
        all.retain(|snapshot| snapshot.is_standby_copy && Some(snapshot.id) != except);
        self.discard(&Vec::from_iter(all.iter().map(|snapshot| snapshot.id)))
    }

    /// A damaged copy is removed, so that it is fetched again.
    pub fn verify_standby_copy(&self, id: u64) -> Result<(), SnapshotError> {
        let verified = self.verify(id);
        if matches!(verified, Err(SnapshotError::Damaged { .. })) {
            self.remove_standby_copies(None)?;
        }
        verified
    }

    /// Returns the pieces that another machine's `index` names and this one lacks, in the order of an import.
    pub(crate) fn missing_pieces(&self, index: &[Vec<u8>]) -> Result<Vec<Digest>, SnapshotError> {
        // This removes what an interrupted import has left.
        let _lock = self.lock_to_add()?;
        let content = Content::in_format(self, 0, Format::Packed);
        let mut seen = HashSet::new();
        let mut missing = Vec::new();
        for bytes in index {
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let Some(segment) = index::read_record(&mut rest).at(&self.root)?.segment() else { continue };
                for piece in segment.pieces() {
                    if seen.insert(piece.digest) && !content.has(&piece.at(0)) {
                        missing.push(piece.digest);
                    }
                }
            }
        }
        Ok(missing)
    }
}

//! Lets the file of an assembly travel as one blob. Its pieces are written and read in place, so it takes no more space
//! than its chunks would, and each of the two ways can go on where the other has stopped.

use std::fs::File;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{PIECE_BYTES, PieceHashes, PieceSet};

use super::assembly::Assembly;
use super::error::IoContext;
use super::{BlobStore, StoreError, hash_file_range, read_verified};

/// Pieces may have this many per cent more bytes than the chunks that are missing.
const EXCESS_PERCENT_MAX: u64 = 3;

impl BlobStore {
    /// Whether the file is best fetched as one blob, if `chunk_bytes` of its chunks are missing. It is not if many of
    /// them repeat, or are elsewhere on this machine.
    pub fn is_worth_fetching_whole(&self, file: &Digest, chunk_bytes: u64) -> bool {
        let Some((bytes, pieces)) = self.assembled_pieces(file) else { return false };
        let piece_bytes = u64::from(pieces.pieces() - pieces.held()) * u64::from(PIECE_BYTES);
        // After a restart, only reading the file shows which pieces have arrived.
        let was_begun = self.inner.folder.has_piece_hashes(file, bytes);
        chunk_bytes > 0 && (was_begun || piece_bytes <= chunk_bytes + chunk_bytes / 100 * EXCESS_PERCENT_MAX)
    }

    /// Returns the size of a file that is being assembled, and the pieces that are here.
    pub fn assembled_pieces(&self, file: &Digest) -> Option<(u64, PieceSet)> {
        let index = self.inner.index();
        Some((index.assembly(file)?.bytes, index.assembled_pieces(file)?.clone()))
    }

    /// Like [`Self::assembled_pieces`], but `None` while the piece hashes are unknown and cannot be computed either.
    pub fn servable_pieces(&self, file: &Digest) -> Option<(u64, PieceSet)> {
        let (bytes, pieces) = self.assembled_pieces(file)?;
        let is_cached = self.inner.index().piece_hashes(file).is_some();
        let is_servable = pieces.is_full() || is_cached || self.inner.folder.has_piece_hashes(file, bytes);
        is_servable.then_some((bytes, pieces))
    }

    /// Returns the file in whose assembly a chunk has its place.
    pub fn file_of(&self, chunk: &Digest) -> Option<Digest> {
        Some(self.inner.index().place_for(chunk)?.assembly.digest)
    }

    /// Keeps the piece hashes of a file that is being assembled, so that it can be served before it is complete.
    pub fn set_piece_hashes(&self, hashes: PieceHashes) -> Result<(), StoreError> {
        if self.inner.index().assembly(&hashes.blob()).is_none() {
            return Ok(());
        }
        self.inner.folder.save_piece_hashes(&hashes)?;
        self.inner.index().cache_piece_hashes(&Arc::new(hashes));
        Ok(())
    }

    /// Returns the piece hashes of a file that is being assembled. They are computed if it is complete.
    pub fn assembly_hashes(&self, file: &Digest) -> Result<Option<Arc<PieceHashes>>, StoreError> {
        let Some(assembly) = self.inner.index().assembly(file) else { return Ok(None) };
        if let Some(hashes) = self.inner.index().piece_hashes(file) {
            return Ok(Some(hashes));
        }
        let hashes = match self.inner.folder.load_piece_hashes(file, assembly.bytes) {
            Some(hashes) => hashes,
            None if self.assembled_pieces(file).is_some_and(|(_, pieces)| pieces.is_full()) => {
                self.hash_assembly(&assembly)?
            }
            None => return Ok(None),
        };
        let hashes = Arc::new(hashes);
        self.inner.index().cache_piece_hashes(&hashes);
        Ok(Some(hashes))
    }

    fn hash_assembly(&self, assembly: &Assembly) -> Result<PieceHashes, StoreError> {
        let file = File::open(&assembly.path).during("open", &assembly.path)?;
        let hashes = hash_file_range(&file, 0, assembly.bytes)?;
        if hashes.blob() != assembly.digest {
            self.inner.index().forget_pieces(&assembly.digest, 0..hashes.pieces());
            return Err(StoreError::Damaged { digest: assembly.digest });
        }
        self.inner.try_save_piece_hashes(&hashes);
        Ok(hashes)
    }

    /// Reads and verifies a piece of a file that is being assembled. Returns `None` if it is not here.
    pub fn read_assembled_piece(
        &self,
        hashes: &PieceHashes,
        piece: u32,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let digest = hashes.blob();
        let Some(assembly) = self.inner.index().assembly(&digest) else { return Ok(None) };
        if !self.inner.index().assembled_pieces(&digest).is_some_and(|pieces| pieces.contains(piece)) {
            return Ok(None);
        }
        // A slot may have taken it over just now.
        let Ok(file) = File::open(&assembly.path) else { return Ok(None) };
        match read_verified(&file, hashes, piece) {
            Some(data) => Ok(Some(data)),
            None => Err(self.discard_piece(&assembly, piece)),
        }
    }

    /// Forgets a corrupt piece and the chunks that it has spoilt, and returns the error to report.
    pub(super) fn discard_piece(&self, assembly: &Arc<Assembly>, piece: u32) -> StoreError {
        for place in assembly.places_of_piece(piece) {
            // Reading forgets a damaged chunk.
            let _ = self.read(&place.chunk());
        }
        self.inner.index().forget_pieces(&assembly.digest, piece..piece + 1);
        StoreError::Damaged { digest: assembly.digest }
    }
}

//! Stores the chunks of a large file in an [`Assembly`], which a slot can then take over. Each byte is written once.
//!
//! To readers these chunks are blobs like any other. An assembly counts towards the store's limit at its full size.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

use groundswell_delta::{Entry, EntryKind, Tree};
use groundswell_protocol::digest::Digest;

use super::assembly::{Assembly, Durability, Place};
use super::error::IoContext;
use super::{BlobStore, StoreError};
use crate::{LARGE_BYTES, RESERVE_BYTES};

/// How many chunks are in memory while they move out of an assembly.
const MOVED_AT_ONCE: usize = 128;

impl BlobStore {
    /// Returns the large files of which more than half is yet to arrive. `is_elsewhere` knows of chunks in slots.
    pub fn files_to_assemble<'a>(
        &self,
        tree: &'a Tree,
        is_elsewhere: impl Fn(&Digest) -> bool,
    ) -> Vec<&'a Entry> {
        let mut files = Vec::new();
        let mut seen = BTreeSet::new();
        for entry in tree.entries().iter().filter(|entry| entry.bytes() >= LARGE_BYTES) {
            let EntryKind::File { chunks, .. } = &entry.kind else { continue };
            let mut lacking_bytes = 0;
            for chunk in chunks {
                let digest = Digest(*chunk.digest.as_bytes());
                let is_new = seen.insert(digest);
                if is_new
                    && !self.is_complete(&digest)
                    && !self.has_place_for(&digest)
                    && !is_elsewhere(&digest)
                {
                    lacking_bytes += u64::from(chunk.bytes);
                }
            }
            if lacking_bytes > entry.bytes() / 2 {
                files.push(entry);
            }
        }
        files
    }

    /// Reserves the space of a file, in which its chunks are stored from now on.
    pub fn begin_assembly(&self, file: &Entry) -> Result<(), StoreError> {
        let EntryKind::File { digest, bytes, chunks, .. } = &file.kind else { return Ok(()) };
        let digest = Digest(*digest.as_bytes());
        let _turn = self.inner.allocating.lock().unwrap_or_else(PoisonError::into_inner);
        if self.assembly_path(&digest).is_some() {
            return Ok(());
        }
        self.inner.folder.check_space(bytes + RESERVE_BYTES)?;
        self.inner.index().reserve(*bytes)?;

        let chunks = chunks.iter().map(|chunk| (Digest(*chunk.digest.as_bytes()), chunk.bytes)).collect();
        let assembly = Assembly::new(self.inner.folder.assembly_path(&digest, *bytes), digest, chunks);
        let allocated = assembly.allocate().during("allocate", &assembly.path);
        self.inner.index().release(*bytes);
        match &allocated {
            Ok(()) => self.inner.index().insert_assembly(assembly, &[]),
            // The next start removes what this leaves.
            Err(_) => drop(assembly.remove()),
        }
        allocated
    }

    /// Whether an assembly has reserved the space for this chunk.
    pub fn has_place_for(&self, chunk: &Digest) -> bool {
        self.inner.index().place_for(chunk).is_some()
    }

    /// Returns where the file with this digest is being assembled.
    pub fn assembly_path(&self, file: &Digest) -> Option<PathBuf> {
        self.inner.index().assembly(file).map(|assembly| assembly.path.clone())
    }

    /// Stores those of the verified `blobs` that have a place. The caller stores whatever is not complete afterwards.
    pub(super) fn write_in_place(
        &self,
        blobs: &[(Digest, &[u8])],
        durability: Durability,
    ) -> Result<(), StoreError> {
        let mut by_file: BTreeMap<Digest, Vec<(Place, &[u8])>> = BTreeMap::new();
        for &(digest, content) in blobs {
            let Some(place) = self.inner.index().place_for(&digest) else { continue };
            if place.bytes() == content.len() as u64 && !self.is_complete(&digest) {
                by_file.entry(place.assembly.digest).or_default().push((place, content));
            }
        }
        for chunks in by_file.values() {
            let assembly = &chunks[0].0.assembly;
            match assembly.write(chunks, durability) {
                // A clean-up has removed it meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                written => written.during("write", &assembly.path)?,
            }
            for (place, _) in chunks {
                self.inner.index().insert_placed(place);
            }
        }
        Ok(())
    }

    /// Fills an assembly's gaps from the store and from `elsewhere`. Returns whether it then has the file's content.
    pub(crate) fn complete_assembly(
        &self,
        digest: &Digest,
        elsewhere: impl Fn(&Digest) -> Option<Vec<u8>>,
    ) -> io::Result<bool> {
        let Some(assembly) = self.inner.index().assembly(digest) else { return Ok(false) };
        let file = File::options().read(true).write(true).open(&assembly.path)?;
        if self.inner.index().is_verified(digest) {
            file.sync_data()?;
            return Ok(true);
        }
        for place in assembly.places() {
            if self.inner.index().is_filled(&place) {
                continue;
            }
            let stored = self.read(&place.chunk()).ok().flatten();
            match stored.or_else(|| elsewhere(&place.chunk())) {
                Some(content) if content.len() as u64 == place.bytes() => {
                    file.write_all_at(&content, place.offset)?;
                }
                _ => return Ok(false),
            }
        }
        if sync_and_hash(&file)? == digest.0 {
            return Ok(true);
        }
        for place in assembly.places() {
            // Reading forgets a damaged chunk, so the next attempt fetches it.
            let _ = self.read(&place.chunk());
        }
        Ok(false)
    }

    /// Removes the assembly of this file, with all its chunks.
    pub(crate) fn remove_assembly(&self, file: &Digest) -> Result<(), StoreError> {
        let _turn = self.inner.allocating.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(assembly) = self.inner.index().forget_assembly(file) else { return Ok(()) };
        self.inner.folder.remove_piece_hashes(file, assembly.bytes)?;
        assembly.remove().during("remove", &assembly.path)
    }

    /// Removes an assembly unless at least half of its chunks are to be kept. Fewer move to files of their own.
    pub(super) fn retain_assembly(
        &self,
        assembly: &Arc<Assembly>,
        keep: &BTreeSet<Digest>,
        listed_at: Instant,
    ) -> Result<(), StoreError> {
        let mut filled = 0;
        let mut kept = Vec::new();
        for place in assembly.places() {
            let index = self.inner.index();
            if !index.is_filled(&place) {
                continue;
            }
            filled += 1;
            if keep.contains(&place.chunk()) || index.has_arrived_after(&place.chunk(), listed_at) {
                kept.push(place.chunk());
            }
        }
        let is_wanted = !kept.is_empty() || assembly.places().any(|place| keep.contains(&place.chunk()));
        if assembly.since > listed_at || (is_wanted && kept.len() * 2 >= filled) {
            return Ok(());
        }

        for chunks in kept.chunks(MOVED_AT_ONCE) {
            let mut blobs = Vec::new();
            for chunk in chunks {
                if let Some(content) = self.read(chunk)? {
                    blobs.push((*chunk, content));
                }
            }
            self.insert_batch(&blobs)?;
        }
        self.remove_assembly(&assembly.digest)
    }
}

/// Does both at once, since one waits for the disk and the other for the processor.
fn sync_and_hash(file: &File) -> io::Result<blake3::Hash> {
    std::thread::scope(|scope| {
        let syncing = std::thread::Builder::new().spawn_scoped(scope, || file.sync_data())?;
        let digest = blake3::Hasher::new().update_reader(file)?.finalize();
        syncing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        Ok(digest)
    })
}

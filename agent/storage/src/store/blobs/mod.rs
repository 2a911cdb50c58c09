//! [`BlobStore`]: content-addressed storage in one directory.
//!
//! A blob becomes visible only when it is complete, verified and on disk. A crash leaves only complete blobs and
//! resumable partial ones. Small blobs from peers are not synced: see `small`. The chunks of a large file share one
//! file: see `large` and `whole`.
//!
//! **Corrupt data is never returned.** [`BlobStore::open_blob`] verifies a blob once per run, [`BlobStore::read`] every
//! time, and [`BlobStore::read_piece`] checks each piece against its hash. A blob that fails is removed and reported as
//! [`StoreError::Damaged`].
//!
//! The store does not know what blobs mean or who needs them. All calls block, so async callers use the blocking pool.

mod assembly;
mod error;
mod folder;
mod index;
mod large;
mod partial;
mod small;
#[cfg(test)]
mod tests;
mod whole;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{PieceHashes, PieceHashesBuilder, piece_range};
use groundswell_release::disk::hash_pieces;

pub use error::StoreError;
pub use partial::PartialBlob;
pub use small::SMALL_BYTES_MAX;

use error::IoContext;
use folder::Folder;
use index::Index;

/// Size limit of [`BlobStore::read`]; larger blobs are opened as files.
pub const READ_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone, Copy, Debug)]
pub struct StoreLimits {
    /// Limit over all blobs. Partial ones count at their full size.
    pub total_bytes: u64,
}

impl StoreLimits {
    /// Allows half of the disk that has `directory`. On a small disk, its free space is the limit.
    pub fn for_disk_of(directory: &Path) -> Self {
        const TOTAL_BYTES_MIN: u64 = 8 << 30;
        let disk_bytes =
            rustix::fs::statvfs(directory).map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize));
        Self { total_bytes: TOTAL_BYTES_MIN.max(disk_bytes / 2) }
    }
}

/// A folder of blobs. Clones share it; one process opens a folder once.
#[derive(Clone)]
pub struct BlobStore {
    inner: Arc<Inner>,
}

struct Inner {
    folder: Folder,
    index: Mutex<Index>,
    /// Held while the files of an assembly are created or removed.
    allocating: Mutex<()>,
}

impl Inner {
    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BlobStore {
    /// Opens or creates the store. Removes temporary and truncated files, and ignores unknown ones.
    pub fn open(directory: &Path, limits: StoreLimits) -> Result<Self, StoreError> {
        let folder = Folder::open(directory)?;
        let complete = folder.scan_complete()?;
        let partial = folder.scan_partial()?;
        let assemblies = folder.scan_assemblies()?;
        let files = assemblies.iter().map(|(assembly, _)| (assembly.digest, assembly.bytes));
        folder.sweep_piece_hashes(&complete.iter().chain(&partial).copied().chain(files).collect())?;
        let mut index = Index::new(limits.total_bytes, complete, partial);
        for (assembly, marks) in assemblies {
            index.insert_assembly(assembly, &marks);
        }
        Ok(Self { inner: Arc::new(Inner { folder, index: Mutex::new(index), allocating: Mutex::default() }) })
    }

    /// Whether the blob is complete. Records the query for [`Self::queried_since`], since the publisher will skip the
    /// upload.
    pub fn query(&self, digest: &Digest) -> bool {
        self.inner.index().query(digest)
    }

    pub fn is_complete(&self, digest: &Digest) -> bool {
        self.bytes(digest).is_some()
    }

    /// The blobs queried after `since` and not uploaded afterwards. A publisher skips blobs that the store or a slot
    /// has, and until its manifest arrives nothing else protects them from removal.
    pub fn queried_since(&self, since: Option<Instant>) -> BTreeSet<Digest> {
        self.inner.index().queried_since(since)
    }

    pub fn forget_queries(&self, blobs: &BTreeSet<Digest>) {
        self.inner.index().forget_queries(blobs);
    }

    /// The size of a complete blob.
    pub fn bytes(&self, digest: &Digest) -> Option<u64> {
        self.inner.index().complete_bytes(digest)
    }

    /// The complete blobs.
    pub fn digests(&self) -> Vec<Digest> {
        self.inner.index().complete_digests()
    }

    /// Checks that `bytes` more fit within the limit and on a writable disk, so that a fetch can fail early. Reserves
    /// nothing.
    pub fn check_space(&self, bytes: u64) -> Result<(), StoreError> {
        self.inner.index().check(bytes)?;
        self.inner.folder.check_space(bytes)
    }

    /// Bytes stored or reserved.
    pub fn total_bytes(&self) -> u64 {
        self.inner.index().total()
    }

    /// Returns how many more bytes its limit allows.
    pub fn unused_quota(&self) -> u64 {
        self.inner.index().unused_quota()
    }

    /// Stores `content`, unless present, and returns its digest.
    pub fn insert(&self, content: &[u8]) -> Result<Digest, StoreError> {
        let hashes = PieceHashes::of(content)?;
        self.store(hashes.blob(), hashes.bytes(), |file| {
            file.write_all(content).during("write", display_name(&hashes.blob()).as_ref())?;
            Ok(hashes.clone())
        })?;
        Ok(hashes.blob())
    }

    /// Streams a blob into the store, verifying its size and digest. Reads nothing if it is present.
    pub fn import(&self, mut reader: impl Read, expected: Digest, bytes: u64) -> Result<(), StoreError> {
        self.store(expected, bytes, |file| copy_verified(&mut reader, file, expected, bytes))
    }

    /// The whole content of a blob of at most [`READ_BYTES_MAX`], verified; `None` if it is not here.
    pub fn read(&self, digest: &Digest) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(bytes) = self.bytes(digest) else { return Ok(None) };
        if bytes > READ_BYTES_MAX {
            return Err(StoreError::TooLargeToRead { digest: *digest, bytes });
        }
        let Some((file, start)) = self.open_file(digest, bytes)? else { return Ok(None) };
        let mut content = vec![0; usize::try_from(bytes).unwrap_or(0)];
        let read = file.read_exact_at(&mut content, start);
        if read.is_err() || Digest::of(&content) != *digest {
            return Err(self.discard_damaged(digest, bytes));
        }
        self.inner.index().set_checked(digest);
        Ok(Some(content))
    }

    /// Opens a blob's file, verifying it on first use in this run; `None` if it has no file of its own.
    pub fn open_blob(&self, digest: &Digest) -> Result<Option<File>, StoreError> {
        let Some(bytes) = self.bytes(digest) else { return Ok(None) };
        if self.inner.index().filled_place(digest).is_some() {
            return Ok(None);
        }
        let Some((file, start)) = self.open_file(digest, bytes)? else { return Ok(None) };
        if !self.inner.index().is_checked(digest) {
            self.verify_file(&file, start, digest, bytes)?;
        }
        Ok(Some(file))
    }

    /// Piece number `piece` of a blob, verified; `None` if the blob is not here or has no such piece.
    pub fn read_piece(&self, digest: &Digest, piece: u32) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(hashes) = self.piece_hashes(digest)? else { return Ok(None) };
        let Some((offset, length)) = piece_range(hashes.bytes(), piece) else { return Ok(None) };
        let mut data = vec![0; length as usize];
        let Some((file, start)) = self.open_file(digest, hashes.bytes())? else { return Ok(None) };
        let read = file.read_exact_at(&mut data, start + offset);
        if read.is_err() || !hashes.verify(piece, &data) {
            return Err(self.discard_damaged(digest, hashes.bytes()));
        }
        Ok(Some(data))
    }

    /// The piece hashes of a complete blob: cached in memory or on disk, or else computed.
    pub fn piece_hashes(&self, digest: &Digest) -> Result<Option<Arc<PieceHashes>>, StoreError> {
        let (cached, bytes) = {
            let mut index = self.inner.index();
            (index.piece_hashes(digest), index.complete_bytes(digest))
        };
        let Some(bytes) = bytes else { return Ok(None) };
        if cached.is_some() {
            return Ok(cached);
        }
        let hashes = match self.inner.folder.load_piece_hashes(digest, bytes) {
            Some(hashes) => Arc::new(hashes),
            None => {
                let Some((file, start)) = self.open_file(digest, bytes)? else { return Ok(None) };
                self.verify_file(&file, start, digest, bytes)?
            }
        };
        self.inner.index().cache_piece_hashes(&hashes);
        Ok(Some(hashes))
    }

    /// Starts or resumes writing a blob piece by piece, verifying pieces from an earlier run. Reserves the full size. A
    /// blob has one writer at a time.
    pub fn partial(&self, digest: Digest, bytes: u64) -> Result<PartialBlob, StoreError> {
        PartialBlob::open(self.inner.clone(), digest, bytes)
    }

    /// Removes every blob that is not in `keep`, except unfinished ones that are being written. Goes on
    /// after a file that cannot be removed and returns the first such error.
    pub fn retain(&self, keep: &BTreeSet<Digest>) -> Result<(), StoreError> {
        self.retain_as_of(keep, Instant::now())
    }

    /// Like [`Self::retain`], but also keeps blobs that arrived after `listed_at`.
    pub fn retain_as_of(&self, keep: &BTreeSet<Digest>, listed_at: Instant) -> Result<(), StoreError> {
        let (complete, partial) = self.inner.index().removable(keep, listed_at);
        let mut outcome = Ok(());
        for (digest, bytes) in complete {
            self.inner.index().forget_complete(&digest);
            outcome = outcome.and(self.inner.folder.remove_complete(&digest, bytes));
        }
        for (digest, bytes) in partial {
            self.inner.index().forget_partial(digest, bytes);
            outcome = outcome.and(self.inner.folder.remove_partial(&digest, bytes));
        }
        let assemblies = self.inner.index().assemblies();
        for assembly in &assemblies {
            outcome = outcome.and(self.retain_assembly(assembly, keep, listed_at));
        }
        outcome
    }

    /// Reserves space, lets `fill` write a temporary file, and publishes it.
    fn store(
        &self,
        digest: Digest,
        bytes: u64,
        fill: impl FnOnce(&mut File) -> Result<PieceHashes, StoreError>,
    ) -> Result<(), StoreError> {
        if self.is_complete(&digest) {
            return Ok(());
        }
        self.inner.index().reserve(bytes)?;
        let written = self.inner.folder.new_file().and_then(|mut file| {
            let hashes = fill(file.as_file_mut())?;
            self.inner.folder.publish(file, &digest, bytes)?;
            Ok(hashes)
        });
        match written {
            Ok(hashes) => {
                self.inner.index().insert_complete(digest, bytes);
                self.inner.try_save_piece_hashes(&hashes);
                Ok(())
            }
            Err(error) => {
                self.inner.index().release(bytes);
                Err(error)
            }
        }
    }

    /// Opens a complete blob's file. One that cannot be opened counts as damaged, unless resources ran out.
    /// Returns it with the blob's offset, or `None` if the blob was removed since it was looked up.
    fn open_file(&self, digest: &Digest, bytes: u64) -> Result<Option<(File, u64)>, StoreError> {
        let find_place = || self.inner.index().filled_place(digest);
        let place = find_place();
        let (path, start) = match &place {
            Some(place) => (place.assembly.path.clone(), place.offset),
            None => (self.inner.folder.complete_path(digest, bytes), 0),
        };
        match File::open(&path) {
            Err(_) if !self.is_complete(digest) => Ok(None),
            // A clean-up has just moved it out of its assembly.
            Err(_) if find_place() != place => self.open_file(digest, bytes),
            Err(error) if !super::is_out_of_resources(&error) => Err(self.discard_damaged(digest, bytes)),
            opened => opened.map(|file| Some((file, start))).during("open", &path),
        }
    }

    /// Hashes the whole blob. The result is trusted until the store is reopened.
    fn verify_file(
        &self,
        file: &File,
        start: u64,
        digest: &Digest,
        bytes: u64,
    ) -> Result<Arc<PieceHashes>, StoreError> {
        let hashes =
            hash_file_range(file, start, bytes).ok().filter(|piece_hashes| piece_hashes.blob() == *digest);
        let Some(hashes) = hashes else { return Err(self.discard_damaged(digest, bytes)) };
        self.inner.index().set_checked(digest);
        if !self.has_place_for(digest) {
            self.inner.try_save_piece_hashes(&hashes);
        }
        Ok(Arc::new(hashes))
    }

    /// Removes a corrupt blob and returns the error to report.
    fn discard_damaged(&self, digest: &Digest, bytes: u64) -> StoreError {
        let place = self.inner.index().filled_place(digest);
        self.inner.index().forget_complete(digest);
        let removed = match place {
            Some(place) => place.unmark().during("write the table of", &place.assembly.path),
            None => self.inner.folder.remove_complete(digest, bytes),
        };
        if let Err(error) = removed {
            tracing::warn!(blob = %digest.short(), error = %error, "a damaged blob cannot be removed");
        }
        StoreError::Damaged { digest: *digest }
    }
}

impl Inner {
    /// Saves piece hashes for later runs. The file is only a cache, so failure is harmless.
    fn try_save_piece_hashes(&self, hashes: &PieceHashes) {
        if let Err(error) = self.folder.save_piece_hashes(hashes) {
            tracing::debug!(blob = %hashes.blob().short(), error = %error, "could not save piece hashes");
        }
    }
}

/// Computes the piece hashes and digest of a file range.
pub fn hash_file_range(file: &File, offset: u64, bytes: u64) -> Result<PieceHashes, StoreError> {
    hash_pieces(bytes, |piece, at| file.read_exact_at(piece, offset + at)).map_err(StoreError::Source)
}

fn read_verified(file: &File, hashes: &PieceHashes, piece: u32) -> Option<Vec<u8>> {
    let (offset, length) = piece_range(hashes.bytes(), piece)?;
    let mut data = vec![0; length as usize];
    file.read_exact_at(&mut data, offset).ok()?;
    hashes.verify(piece, &data).then_some(data)
}

/// Copies a blob into `file`, checks its size and digest, and returns its piece hashes.
fn copy_verified(
    reader: &mut impl Read,
    file: &mut File,
    expected: Digest,
    bytes: u64,
) -> Result<PieceHashes, StoreError> {
    let mut builder = PieceHashesBuilder::new(bytes)?;
    let wrong = |why: String| StoreError::WrongContent { expected, why };
    let mut data = Vec::new();
    while let Some(length) = builder.next_length().filter(|length| *length > 0) {
        data.clear();
        reader.take(u64::from(length)).read_to_end(&mut data).map_err(StoreError::Source)?;
        if data.len() != length as usize {
            return Err(wrong(format!("it ended before its announced {bytes} bytes")));
        }
        builder.push(&data)?;
        file.write_all(&data).during("write", display_name(&expected).as_ref())?;
    }
    if reader.read(&mut [0]).map_err(StoreError::Source)? != 0 {
        return Err(wrong(format!("it is longer than its announced {bytes} bytes")));
    }
    let hashes = builder.finish()?;
    if hashes.blob() != expected {
        return Err(wrong(format!("its digest is {}", hashes.blob())));
    }
    Ok(hashes)
}

/// Names a temporary file in errors, since its real name is random.
fn display_name(digest: &Digest) -> String {
    format!("blob {}", digest.short())
}

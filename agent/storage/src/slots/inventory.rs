//! An in-memory index of the chunks in a complete slot, which skips changed and corrupt data.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use groundswell_delta::{EntryKind, Hash, ReadAt, ReadTree, Tree, TreePath};
use groundswell_protocol::digest::Digest;

use super::changes::{BuildPeriod, Changes, FileTime, HashChecks, find_changes};
use super::layout::INDEX_EXTENSION;
use super::seal::{is_sealed_with, nanoseconds_of, unseal};
use super::sharing::SharedFile;
use crate::store::{is_out_of_resources, open_regular};
use groundswell_release::tree_files::Directory;

/// Where each chunk of a slot lies. It takes about 48 bytes per chunk; the tree's encoding takes 36.
#[derive(Debug)]
pub(super) struct Inventory {
    pub(super) tree: Digest,
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    /// When this process learnt that it is complete.
    pub(super) since: Instant,
    /// The number of entries in its tree.
    pub(super) entries: usize,
    files: Vec<FileEntry>,
    /// The files that are large enough to be found by their digests, with their positions in `files`.
    shareable: Vec<(Hash, usize)>,
    /// The chunks, sorted by digest, each once.
    chunks: Vec<ChunkEntry>,
    /// Chunks that failed verification when read.
    corrupt: Mutex<BTreeSet<Digest>>,
    last_scan: Mutex<ScanResult>,
    pub(super) built: Option<BuildPeriod>,
}

#[derive(Debug, Default)]
struct ScanResult {
    changes: Arc<Changes>,
    checks: HashChecks,
    /// Files touched after the build whose hash still matches, with their `ctime`.
    intact: BTreeMap<TreePath, FileTime>,
}

#[derive(Debug)]
struct FileEntry {
    path: TreePath,
    /// The nanoseconds of its modification time, if it is sealed.
    seal: u32,
}

#[derive(Debug)]
struct ChunkEntry {
    digest: Digest,
    bytes: u32,
    /// The file's position in [`Inventory::files`].
    file: u32,
    offset: u64,
}

/// A chunk's byte range in a file. Verify what is read there: programs can write to their slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkLocation {
    pub path: PathBuf,
    pub offset: u64,
    pub bytes: u32,
}

impl Inventory {
    pub(super) fn new(tree: &Tree, name: Digest, path: PathBuf) -> Self {
        let mut files = Vec::new();
        let mut shareable = Vec::new();
        let mut locations = Vec::new();
        for entry in tree.entries() {
            let EntryKind::File { digest, chunks, .. } = &entry.kind else { continue };
            let file = u32::try_from(files.len()).expect("BUG: more files in a tree than ENTRIES_MAX");
            if let Some(shared) = SharedFile::of(entry) {
                shareable.push((shared.digest, files.len()));
            }
            files.push(FileEntry { path: entry.path.clone(), seal: nanoseconds_of(digest) });
            let mut offset = 0;
            for chunk in chunks {
                let digest = Digest(*chunk.digest.as_bytes());
                locations.push(ChunkEntry { digest, bytes: chunk.bytes, file, offset });
                offset += u64::from(chunk.bytes);
            }
        }
        locations.sort_by_key(|location| location.digest);
        locations.dedup_by_key(|location| location.digest);
        locations.shrink_to_fit();
        // The index is always on disk by now.
        let built = BuildPeriod::of(&path, &path.with_extension(INDEX_EXTENSION)).ok();
        Self {
            built,
            tree: name,
            path,
            bytes: tree.bytes(),
            since: Instant::now(),
            entries: tree.entries().len(),
            files,
            shareable,
            chunks: locations,
            corrupt: Mutex::default(),
            last_scan: Mutex::default(),
        }
    }

    /// Finds a chunk, unless its file may have changed.
    pub(super) fn locate(&self, digest: &Digest) -> Option<ChunkLocation> {
        let (location, file) = self.find(digest).filter(|(_, file)| !self.is_altered(file))?;
        Some(ChunkLocation {
            path: self.path.join(&file.path),
            offset: location.offset,
            bytes: location.bytes,
        })
    }

    /// Finds a shareable file with this content, unless it may have changed.
    pub(super) fn find_file(&self, wanted: &Digest) -> Option<PathBuf> {
        let same = self.shareable.iter().filter(|(digest, _)| *digest == wanted.0);
        let file = same.map(|(_, at)| &self.files[*at]).find(|file| !self.is_altered(file))?;
        Some(self.path.join(&file.path))
    }

    pub(super) fn sealed_files(&self) -> Vec<&TreePath> {
        self.files.iter().filter(|file| self.is_sealed(file)).map(|file| &file.path).collect()
    }

    fn is_sealed(&self, file: &FileEntry) -> bool {
        self.path.join(&file.path).symlink_metadata().is_ok_and(|found| is_sealed_with(&found, file.seal))
    }

    /// Whether the slot has the chunk. If its file changed, reads the chunk to see whether it is intact.
    pub(super) fn holds(&self, digest: &Digest) -> bool {
        self.find(digest).is_some_and(|(_, file)| !self.is_altered(file) || self.read(digest).is_some())
    }

    /// Compares the slot with its tree. `index` is the file that marks it complete.
    pub(super) fn scan(&self, index: &Path, tree: &Tree) -> io::Result<Arc<Changes>> {
        // Do not hold the lock during a long scan: peers ask for chunks meanwhile.
        let mut checks = std::mem::take(&mut self.last_scan().checks);
        let changes = find_changes(&self.path, index, tree, &mut checks).map(Arc::new);
        let intact = checks.intact_files(tree);
        let mut last_scan = self.last_scan();
        last_scan.checks = checks;
        last_scan.intact = intact;
        last_scan.changes = changes?;
        Ok(Arc::clone(&last_scan.changes))
    }

    /// Returns the changes that the last scan found.
    pub(super) fn changes(&self) -> Arc<Changes> {
        Arc::clone(&self.last_scan().changes)
    }

    /// Forgets which files and chunks were found intact or corrupt. Must be called after files were replaced.
    pub(super) fn clear_hash_checks(&self) {
        self.last_scan().checks = HashChecks::default();
        self.corrupt.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn last_scan(&self) -> MutexGuard<'_, ScanResult> {
        self.last_scan.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a file is known to have changed, or was touched since the last scan.
    fn is_altered(&self, FileEntry { path, seal }: &FileEntry) -> bool {
        let Ok(found) = self.path.join(path).symlink_metadata() else { return true };
        let changed_at = (found.ctime(), found.ctime_nsec());
        let is_untouched =
            is_sealed_with(&found, *seal) || self.built.is_none_or(|built| built.may_cover(changed_at));
        let last_scan = self.last_scan();
        let was_found_altered = last_scan.changes.altered.binary_search(path).is_ok();
        was_found_altered || (!is_untouched && last_scan.intact.get(path) != Some(&changed_at))
    }

    /// Reads and verifies a chunk. A corrupt one is not offered again.
    pub(super) fn read(&self, digest: &Digest) -> Option<Vec<u8>> {
        let (location, file) = self.find(digest)?;
        let read = read_at(&self.path, &file.path, location);
        if read.as_ref().is_err_and(is_out_of_resources) {
            return None;
        }
        let bytes = read.ok().filter(|bytes| Digest::of(bytes) == *digest);
        if bytes.is_none() {
            self.corrupt.lock().unwrap_or_else(PoisonError::into_inner).insert(*digest);
            if self.is_sealed(file) {
                // The disk has damaged it. Without the seal, every slot that shares it finds that out.
                let _ = open_regular(&self.path.join(&file.path)).and_then(|damaged| unseal(&damaged));
            }
        }
        bytes
    }

    fn find(&self, digest: &Digest) -> Option<(&ChunkEntry, &FileEntry)> {
        let at = self.chunks.binary_search_by_key(digest, |location| location.digest).ok()?;
        if self.corrupt.lock().unwrap_or_else(PoisonError::into_inner).contains(digest) {
            return None;
        }
        let location = self.chunks.get(at)?;
        Some((location, self.files.get(location.file as usize)?))
    }
}

fn read_at(slot: &Path, file: &TreePath, location: &ChunkEntry) -> io::Result<Vec<u8>> {
    let file = Directory::open(slot)?.open(file)?;
    let mut bytes = vec![0; location.bytes as usize];
    file.read_exact_at(&mut bytes, location.offset)?;
    Ok(bytes)
}

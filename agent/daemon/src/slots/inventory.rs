//! Which chunks a complete slot holds, and where.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use groundswell_delta::{EntryKind, ReadAt, ReadTree, Tree, TreePath};
use groundswell_protocol::digest::Digest;

use super::changes::{Built, Changes, Moment, Proven, changed_at, look};
use super::layout::INDEX_EXTENSION;
use crate::store::is_out_of_resources;
use groundswell_release::tree_files::Directory;

/// A complete slot: its tree's name, its size, and its chunks. Some 48 bytes a chunk; the tree's encoding has 36.
#[derive(Debug)]
pub(super) struct Inventory {
    pub(super) tree: Digest,
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    /// When this process learnt that it is complete.
    pub(super) since: Instant,
    files: Vec<TreePath>,
    /// Sorted by digest, each once.
    places: Vec<Place>,
    /// Chunks that were not what the tree says when they were read.
    rotten: Mutex<BTreeSet<Digest>>,
    looked: Mutex<Looked>,
    built: Option<Built>,
}

/// What was found when the slot was last looked at.
#[derive(Debug, Default)]
struct Looked {
    changes: Arc<Changes>,
    proven: Proven,
    /// Files that changed after their slot was built and are right, and when they did.
    right: BTreeMap<TreePath, Moment>,
}

#[derive(Debug)]
struct Place {
    digest: Digest,
    bytes: u32,
    file: u32,
    offset: u64,
}

/// Where a chunk lies. Verify what is read there: programs can write to their own slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkPlace {
    /// The file.
    pub path: PathBuf,
    /// Its offset there, in bytes.
    pub offset: u64,
    /// Its size.
    pub bytes: u32,
}

impl Inventory {
    pub(super) fn new(tree: &Tree, name: Digest, path: PathBuf) -> Self {
        let mut files = Vec::new();
        let mut places = Vec::new();
        for entry in tree.entries() {
            let EntryKind::File { chunks, .. } = &entry.kind else { continue };
            let file = u32::try_from(files.len()).expect("BUG: more files in a tree than ENTRIES_MAX");
            files.push(entry.path.clone());
            let mut offset = 0;
            for chunk in chunks {
                let digest = Digest(*chunk.digest.as_bytes());
                places.push(Place { digest, bytes: chunk.bytes, file, offset });
                offset += u64::from(chunk.bytes);
            }
        }
        places.sort_by_key(|place| place.digest);
        places.dedup_by_key(|place| place.digest);
        places.shrink_to_fit();
        // What the process learns of a slot begins with its index in place.
        let built = Built::of(&path, &path.with_extension(INDEX_EXTENSION)).ok();
        Self {
            built,
            tree: name,
            path,
            bytes: tree.bytes(),
            since: Instant::now(),
            files,
            places,
            rotten: Mutex::default(),
            looked: Mutex::default(),
        }
    }

    /// Where a chunk lies; none in files that are known to have been changed.
    pub(super) fn locate(&self, digest: &Digest) -> Option<ChunkPlace> {
        let (place, file) = self.find(digest).filter(|(_, file)| !self.is_altered(file))?;
        Some(ChunkPlace { path: self.path.join(file), offset: place.offset, bytes: place.bytes })
    }

    /// Whether a chunk is here. One in a changed file is read, to see whether it was spared.
    pub(super) fn holds(&self, digest: &Digest) -> bool {
        self.find(digest).is_some_and(|(_, file)| !self.is_altered(file) || self.read(digest).is_some())
    }

    /// Compares the slot with its tree. `index` is the file that marks it complete.
    pub(super) fn look(&self, index: &Path, tree: &Tree) -> io::Result<Arc<Changes>> {
        // Taken out meanwhile: reading may take long, and peers ask for chunks.
        let mut proven = std::mem::take(&mut self.looked().proven);
        let changes = look(&self.path, index, tree, &mut proven).map(Arc::new);
        let right = proven.right_files(tree);
        let mut looked = self.looked();
        (looked.proven, looked.right) = (proven, right);
        looked.changes = changes?;
        Ok(Arc::clone(&looked.changes))
    }

    /// What the last look found.
    pub(super) fn changes(&self) -> Arc<Changes> {
        Arc::clone(&self.looked().changes)
    }

    /// Files were replaced: what was found out by reading counts no more.
    pub(super) fn forget_proofs(&self) {
        self.looked().proven = Proven::default();
        self.rotten.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn looked(&self) -> MutexGuard<'_, Looked> {
        self.looked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a file is known to have been changed, or was touched since the last look.
    fn is_altered(&self, file: &TreePath) -> bool {
        let looked = self.looked();
        let Ok(changed_at) = changed_at(&self.path.join(file)) else { return true };
        let is_untouched = self.built.is_none_or(|built| built.may_cover(changed_at));
        looked.changes.altered.binary_search(file).is_ok()
            || !is_untouched && looked.right.get(file) != Some(&changed_at)
    }

    /// The chunk's bytes, verified. One that is not what it should be is not offered again.
    pub(super) fn read(&self, digest: &Digest) -> Option<Vec<u8>> {
        let (place, file) = self.find(digest)?;
        let read = read_at(&self.path, file, place);
        if read.as_ref().is_err_and(is_out_of_resources) {
            return None;
        }
        let bytes = read.ok().filter(|bytes| Digest::of(bytes) == *digest);
        if bytes.is_none() {
            self.rotten.lock().unwrap_or_else(PoisonError::into_inner).insert(*digest);
        }
        bytes
    }

    fn find(&self, digest: &Digest) -> Option<(&Place, &TreePath)> {
        let at = self.places.binary_search_by_key(digest, |place| place.digest).ok()?;
        if self.rotten.lock().unwrap_or_else(PoisonError::into_inner).contains(digest) {
            return None;
        }
        let place = self.places.get(at)?;
        Some((place, self.files.get(place.file as usize)?))
    }
}

fn read_at(slot: &Path, file: &TreePath, place: &Place) -> io::Result<Vec<u8>> {
    let file = Directory::open(slot)?.open(file)?;
    let mut bytes = vec![0; place.bytes as usize];
    file.read_exact_at(&mut bytes, place.offset)?;
    Ok(bytes)
}

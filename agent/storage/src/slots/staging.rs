//! Builds a version in a new slot, from deltas or chunks. The slot becomes visible once it is verified and durable.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, PoisonError};

use groundswell_delta::{
    ChainStep, ChunkRef, Entry, EntryKind, Hash, Limits, ReadAt, TREE_BYTES_MAX, TREE_ENCODING_BYTES_MAX,
    Tree, TreeError, apply_chain, build_from_chunks, chain_target,
};
use groundswell_protocol::digest::Digest;
use rustix::fs::statvfs;

use super::bulk;
use super::component::Component;
use super::disk;
use super::error::{SlotError, StageError};
use super::inventory::Inventory;
use super::layout::{SlotLink, short_name};
use super::new_files::{NewFiles, Progress, Reuse};
use super::salvage;
use super::scratch::ScratchSpace;
use super::sharing::{FileAccess, Sharing, turn_to_build};
use crate::{LARGE_BYTES, RESERVE_BYTES};
use groundswell_release::memory;
use groundswell_release::tree_files::Directory;

/// Allows 1/32 of the files' size for partly filled blocks.
const OVERHEAD_DIVISOR: u64 = 32;

/// A chain of deltas may take this part of the free memory. Other builds and the machine's services need the rest.
const CHAIN_MEMORY_DIVISOR: u64 = 4;

/// The block size assumed for every file system: ZFS and NFS report far larger blocks than a small file takes.
const BLOCK_BYTES: u64 = 4096;

/// What a version is built from.
#[derive(Clone, Copy)]
pub enum StagingSource<'a> {
    /// A chain of deltas from a local version.
    Deltas {
        /// The base of the first delta.
        old: Digest,
        steps: &'a [DeltaSource<'a>],
        /// Interrupts work that reports no progress.
        cancelled: Option<&'a Arc<AtomicBool>>,
    },
    /// Chunks, read from local slots where possible.
    Chunks {
        /// The tree's encoding. Its digest need not have been verified.
        index: &'a [u8],
        /// Supplies the other chunks; `None` if unavailable.
        blobs: &'a dyn Fn(&Digest) -> io::Result<Option<Vec<u8>>>,
    },
}

/// One delta of a chain.
#[derive(Clone, Copy)]
pub struct DeltaSource<'a> {
    /// The resulting tree.
    pub tree: Digest,
    /// Size limit for that tree's files.
    pub tree_bytes: u64,
    /// The delta's bytes. Its digest need not have been verified.
    pub delta: &'a dyn ReadAt,
    /// Size limit for the delta.
    pub delta_bytes: u64,
}

/// A version that is in a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Staged {
    /// The slot's directory.
    pub path: PathBuf,
    pub already_staged: bool,
}

impl Component {
    /// Builds a tree in a verified, durable slot, unless one has it already. Writes at most `bytes`, the size in the
    /// manifest. On error the partial build is removed.
    pub fn stage(
        &self,
        tree: &Digest,
        bytes: u64,
        source: StagingSource<'_>,
        progress: &Progress<'_>,
    ) -> Result<Staged, StageError> {
        self.stage_with(tree, bytes, bytes, source, Reuse::default(), progress)
    }

    /// Like [`Self::stage`], but shares files with other versions: large ones only if the version is large, and small
    /// ones only if there are many. What is not shared can be repaired from another version.
    pub fn stage_sharing(
        &self,
        tree: &Digest,
        bytes: u64,
        source: StagingSource<'_>,
        sharing: Sharing<'_>,
        progress: &Progress<'_>,
    ) -> Result<Staged, StageError> {
        let is_read_only = sharing.access == FileAccess::ReadOnly;
        let before = match source {
            StagingSource::Deltas { old, .. } => Some(old),
            StagingSource::Chunks { .. } => self.active().map(|active| active.tree),
        };
        let predecessor = before.filter(|_| is_read_only).and_then(|before| self.predecessor(&before));
        let mut reuse = Reuse { large: None, small: predecessor.as_ref(), offers_small: is_read_only };
        if bytes < LARGE_BYTES {
            return self.stage_with(tree, bytes, bytes, source, reuse, progress);
        }

        reuse.large = Some(sharing);
        let target = match source {
            StagingSource::Deltas { old, steps, .. } => {
                self.inventory(&old).ok_or(StageError::BaseMissing(old))?;
                chain_target(&*self.base_tree(&old, reuse)?, &chain_of(tree, bytes, steps))?
            }
            StagingSource::Chunks { index, .. } => decode_index(tree, bytes, index)?,
        };
        let _turn = turn_to_build(&target);
        let linked = target.entries().iter().filter(|entry| sharing.will_link(&target, entry));
        let new_bytes = bytes.saturating_sub(linked.map(Entry::bytes).sum());

        let staged = self.stage_with(tree, bytes, new_bytes, source, reuse, progress)?;
        if !staged.already_staged {
            sharing.remove_assemblies(&target);
        }
        Ok(staged)
    }

    /// Of the version's `bytes`, only `new_bytes` need space.
    fn stage_with(
        &self,
        tree: &Digest,
        bytes: u64,
        new_bytes: u64,
        source: StagingSource<'_>,
        reuse: Reuse<'_>,
        progress: &Progress<'_>,
    ) -> Result<Staged, StageError> {
        let _one_at_a_time = self.0.staging.lock().unwrap_or_else(PoisonError::into_inner);
        // A slot whose directory somebody has deleted is built again.
        self.lock().complete.retain(|_, slot| slot.tree != *tree || slot.path.is_dir());
        if let Some(inventory) = self.inventory(tree) {
            return Ok(Staged { path: inventory.path.clone(), already_staged: true });
        }
        if self.lock().complete.contains_key(&short_name(tree)) {
            return Err(StageError::NameTaken { short: short_name(tree) });
        }
        self.make_space(new_bytes)?;

        let staged =
            self.build(tree, bytes, source, reuse, progress).and_then(|index| self.publish(tree, &index));
        if staged.is_err() {
            self.clean_up(&short_name(tree));
        }
        staged
    }

    /// Deletes salvaged files, the oldest first, until `bytes` fit or none can be deleted.
    fn make_space(&self, bytes: u64) -> Result<(), StageError> {
        loop {
            match self.check_space(bytes) {
                Err(error @ StageError::NoSpace { .. }) => {
                    if !salvage::remove_oldest(&self.0.layout.kept()) {
                        return Err(error);
                    }
                }
                outcome => return outcome,
            }
        }
    }

    /// Checks that `bytes` fit on the slots' disk, without reserving them.
    pub fn check_space(&self, bytes: u64) -> Result<(), StageError> {
        check_space(&self.0.layout.slots, bytes)
    }

    /// Checks that a tree's entries and the chunks to fetch fit on disk. Counts blocks and inodes, since small files take more
    /// than their size.
    pub fn check_space_for_entries<'a>(
        &self,
        entries: impl Iterator<Item = &'a Entry>,
        chunk_sizes: impl Iterator<Item = u64>,
    ) -> Result<(), StageError> {
        let (needed, bytes) = inodes_and_bytes(entries, chunk_sizes);
        let path = &self.0.layout.slots;
        check_space(path, bytes.min(TREE_BYTES_MAX))?;
        match statvfs(path) {
            // File systems without a fixed number of inodes report none at all.
            Ok(disk) if disk.f_files > 0 && disk.f_favail < needed => {
                Err(StageError::NoInodes { needed, free: disk.f_favail, path: path.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Deletes the oldest folder of salvaged files.
    pub fn free_space(&self) {
        salvage::remove_oldest(&self.0.layout.kept());
    }

    /// Removes the remains of a failed staging. Ignores errors, since the next start tries again.
    fn clean_up(&self, short: &str) {
        let layout = &self.0.layout;
        let _ = disk::remove(&layout.staging(short));
        let _ = disk::remove(&layout.staging_index(short));
        let is_linked =
            SlotLink::ALL.into_iter().any(|link| layout.read_link(link).as_deref() == Some(short));
        if !is_linked
            && layout.slot(short).is_dir()
            && let Ok(trash) = self.discard(short)
        {
            let _ = disk::remove(&trash);
        }
    }

    /// Builds the tree in the staging directory and syncs it.
    fn build(
        &self,
        tree: &Digest,
        bytes: u64,
        source: StagingSource<'_>,
        reuse: Reuse<'_>,
        progress: &Progress<'_>,
    ) -> Result<Tree, StageError> {
        let path = self.0.layout.staging(&short_name(tree));
        let failed = || SlotError::disk("make", &path);
        disk::remove(&path).map_err(failed())?;
        disk::ensure_directory(&path).map_err(failed())?;
        let mut files = NewFiles::new(Directory::open(&path).map_err(failed())?, progress).reusing(reuse);
        let built = match source {
            StagingSource::Deltas { old, steps, cancelled } => {
                let scratch = ScratchSpace::in_directory(&self.0.layout.slots)
                    .cancelled_by(cancelled.cloned().unwrap_or_default());
                self.with_slot_pinned(&old, || {
                    self.build_from_deltas(&old, &chain_of(tree, bytes, steps), reuse, &scratch, &mut files)
                })?
            }
            StagingSource::Chunks { index, blobs } => {
                let new = decode_index(tree, bytes, index)?;
                build_from_chunks(&new, &mut self.chunk_reader(blobs), &mut files)?;
                new
            }
        };
        let written = files.take_written();
        files.complete().map_err(SlotError::disk("sync", &path))?;
        if reuse.offers_small {
            bulk::seal_files(&built, &written, &path).map_err(SlotError::disk("seal", &path))?;
        }
        if let Some(sharing) = reuse.large {
            sharing.seal_files(&built, &path).map_err(SlotError::disk("seal", &path))?;
        }
        Ok(built)
    }

    /// Keeps a slot from being collected while `work` reads it.
    fn with_slot_pinned<T>(&self, old: &Digest, work: impl FnOnce() -> T) -> T {
        self.lock().in_use = Some(*old);
        let done = work();
        self.lock().in_use = None;
        done
    }

    /// Returns the index of a delta's base, which has been read already if it is the predecessor.
    fn base_tree<'a>(&self, old: &Digest, reuse: Reuse<'a>) -> Result<Cow<'a, Tree>, SlotError> {
        match reuse.small {
            Some(predecessor) => Ok(Cow::Borrowed(&predecessor.tree)),
            None => self.tree(old).map(Cow::Owned),
        }
    }

    fn build_from_deltas<'a>(
        &self,
        old: &Digest,
        chain: &[ChainStep<'a, dyn ReadAt + 'a>],
        reuse: Reuse<'_>,
        scratch: &ScratchSpace,
        files: &mut NewFiles<'_>,
    ) -> Result<Tree, StageError> {
        let inventory = self.inventory(old).ok_or(StageError::BaseMissing(*old))?;
        let old_tree = self.base_tree(old, reuse)?;
        let old_files = Directory::open(&inventory.path).map_err(SlotError::disk("open", &inventory.path))?;
        // Versions in between that stay in memory wear no flash.
        let memory = memory::available() / CHAIN_MEMORY_DIVISOR;
        Ok(apply_chain(&old_tree, &old_files, chain, files, memory, scratch)?)
    }

    /// A chunk reader that tries local slots first, then `blobs`.
    pub(super) fn chunk_reader(
        &self,
        blobs: &dyn Fn(&Digest) -> io::Result<Option<Vec<u8>>>,
    ) -> impl FnMut(&ChunkRef) -> io::Result<Vec<u8>> {
        |wanted| {
            let digest = Digest(*wanted.digest.as_bytes());
            if let Some(bytes) = self.read_chunk(&digest) {
                return Ok(bytes);
            }
            blobs(&digest)?.ok_or_else(|| {
                io::Error::new(io::ErrorKind::NotFound, "no slot here has it, and it was not fetched")
            })
        }
    }

    /// Renames the staging directory into place, then writes the index that marks it complete.
    fn publish(&self, tree: &Digest, index: &Tree) -> Result<Staged, StageError> {
        let layout = &self.0.layout;
        let short = short_name(tree);
        let path = layout.slot(&short);
        let staging = layout.staging(&short);
        let mut state = self.lock();
        let failed = || SlotError::disk("complete", &path);
        if disk::existing(&path).map_err(failed())?.is_some() {
            // This replaces a damaged slot. A link may point to it, so it must never be missing.
            disk::remove(&layout.index(&short)).map_err(failed())?;
            disk::exchange(&staging, &path).map_err(failed())?;
        } else {
            disk::rename(&staging, &path).map_err(failed())?;
        }
        disk::sync_directory(&layout.slots).map_err(failed())?;
        disk::write_atomic(&layout.index(&short), &layout.staging_index(&short), &index.encode())
            .map_err(failed())?;

        let inventory = Inventory::new(index, *tree, path.clone());
        state.complete.insert(short, Arc::new(inventory));
        drop(state);
        // After an exchange this holds the damaged slot.
        let _ = disk::remove(&staging);
        Ok(Staged { path, already_staged: false })
    }
}

impl<'a> DeltaSource<'a> {
    fn step(&self) -> ChainStep<'a, dyn ReadAt + 'a> {
        let limits =
            Limits { delta_bytes: self.delta_bytes, new_bytes: self.tree_bytes, ..Limits::default() };
        ChainStep { delta: self.delta, to: Hash::from_bytes(self.tree.0), limits }
    }
}

/// Returns the chain of these deltas, which must end at `tree` with at most `bytes`.
fn chain_of<'a>(tree: &Digest, bytes: u64, steps: &[DeltaSource<'a>]) -> Vec<ChainStep<'a, dyn ReadAt + 'a>> {
    let mut chain: Vec<_> = steps.iter().map(DeltaSource::step).collect();
    if let Some(last) = chain.last_mut() {
        last.to = Hash::from_bytes(tree.0);
        last.limits.new_bytes = bytes;
    }
    chain
}

fn decode_index(tree: &Digest, bytes: u64, index: &[u8]) -> Result<Tree, StageError> {
    check_index_bytes(index)?;
    let found = Digest::of(index);
    if found != *tree {
        return Err(StageError::OtherIndex { found, expected: *tree });
    }
    let new = Tree::decode(index)?;
    if new.bytes() > bytes {
        return Err(StageError::Size { found: new.bytes(), promised: bytes });
    }
    Ok(new)
}

/// Estimates the inodes and the bytes that a tree and its fetched chunks take on the disk.
fn inodes_and_bytes<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    chunk_sizes: impl Iterator<Item = u64>,
) -> (u64, u64) {
    let sizes = entries.map(|entry| match entry.kind {
        EntryKind::File { bytes, .. } => bytes,
        EntryKind::Directory => BLOCK_BYTES,
        EntryKind::Symlink { .. } => 0,
    });
    sizes
        .chain(chunk_sizes)
        .fold((0, 0), |(inodes, bytes), size| (inodes + 1, bytes + size.next_multiple_of(BLOCK_BYTES)))
}

fn check_index_bytes(index: &[u8]) -> Result<(), StageError> {
    if index.len() > TREE_ENCODING_BYTES_MAX {
        let found = index.len() as u64;
        let limit = TREE_ENCODING_BYTES_MAX as u64;
        return Err(TreeError::TooLarge { what: "bytes of encoding", found, limit }.into());
    }
    Ok(())
}

pub(super) fn free_bytes(directory: &Path) -> Result<u64, SlotError> {
    let disk = statvfs(directory).map_err(io::Error::from).map_err(SlotError::disk("measure", directory))?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Checks for free space for `bytes` plus overhead and reserve.
pub(super) fn check_space(directory: &Path, bytes: u64) -> Result<(), StageError> {
    if bytes > TREE_BYTES_MAX {
        return Err(StageError::Size { found: bytes, promised: TREE_BYTES_MAX });
    }
    let free = free_bytes(directory)?;
    let needed = bytes + bytes / OVERHEAD_DIVISOR + RESERVE_BYTES;
    if free < needed {
        return Err(StageError::NoSpace { needed, free, path: directory.to_owned() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_small_file_and_chunk_takes_a_block_and_an_inode() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("lib")).unwrap();
        std::fs::write(folder.path().join("lib/a"), "a").unwrap();
        let tree = groundswell_delta::scan(&Directory::open(folder.path()).unwrap()).unwrap();
        assert_eq!(inodes_and_bytes(tree.entries().iter(), [1, 4_097].into_iter()), (4, 5 * 4_096));
    }
}

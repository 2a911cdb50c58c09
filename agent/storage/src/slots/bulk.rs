//! Links the small files of a folder like `node_modules` from the version before, instead of writing each again.
//!
//! As in `sharing`, this is only for versions whose programs cannot write to their files, and only sealed files are linked.
//! All other small files are copies, so an edit by hand in one version leaves the others as they were.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use blake3::Hash;
use groundswell_delta::{Entry, EntryKind, Reading, Tree, TreePath};
use groundswell_protocol::digest::Digest;
use groundswell_release::tree_files::{Directory, LastFolder, mode_of, open_in};
use rustix::fs::{AtFlags, FileType, Stat, linkat, statat, unlinkat};

use super::changes::{BuildPeriod, ctime_of};
use super::component::Component;
use super::disk::{DiskStep, step};
use super::seal::{has_seal, seal};
use super::sharing::SHARED_BYTES_MIN;
use crate::store::open_regular;

/// A folder at the top of a version is shared if this many entries lie below it.
pub(super) const BULK_ENTRIES_MIN: usize = 1_000;

/// The slot that a new version takes its unchanged small files from.
pub(super) struct Predecessor {
    pub(super) tree: Tree,
    files: Directory,
    built: Option<BuildPeriod>,
}

impl Component {
    /// Returns `None` if the slot is too small to have shared files, or cannot be read.
    pub(super) fn predecessor(&self, tree: &Digest) -> Option<Predecessor> {
        let inventory = self.inventory(tree).filter(|inventory| inventory.entries > BULK_ENTRIES_MIN)?;
        let files = Directory::open(&inventory.path).ok()?;
        Some(Predecessor { tree: self.tree(tree).ok()?, files, built: inventory.built })
    }
}

impl Predecessor {
    /// Links the file into `folder`, if this version has it at the same path, and intact. Returns whether it did.
    pub(super) fn link(&self, entry: &Entry, last: &mut LastFolder, folder: &OwnedFd) -> io::Result<bool> {
        let Some(file) = SmallFile::of(entry) else { return Ok(false) };
        if self.tree.get(&entry.path) != Some(entry) {
            return Ok(false);
        }
        let name = entry.path.name();
        let Ok(source) = last.above(&self.files, &entry.path) else { return Ok(false) };
        let Ok(found) = statat(source, name, AtFlags::SYMLINK_NOFOLLOW) else { return Ok(false) };
        if !file.is_sealed(&found) {
            return Ok(false);
        }
        // Root can put a seal back after an edit, but not the ctime. Other links change that too, so then the bytes decide.
        let is_untouched = self.built.is_some_and(|built| built.covers(ctime_of(&found)));
        if !is_untouched && hash(source, name).ok() != Some(file.digest) {
            return Ok(false);
        }

        step(DiskStep::Link, entry.path.as_ref())?;
        if linkat(source, name, folder, name, AtFlags::empty()).is_err() {
            return Ok(false);
        }
        // It may have been written to, replaced, or given to a program that can write, just before the link was made.
        let linked = statat(folder, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if linked.st_ino == found.st_ino && file.is_sealed(&linked) {
            return Ok(true);
        }
        unlinkat(folder, name, AtFlags::empty())?;
        Ok(false)
    }
}

fn hash(folder: &OwnedFd, name: &str) -> io::Result<Hash> {
    Ok(blake3::Hasher::new().update_reader(Reading::new(open_in(folder, name)?))?.finalize())
}

/// A file that everybody may read, and that is too small for `sharing`.
struct SmallFile {
    digest: Hash,
    bytes: u64,
    mode: u32,
}

impl SmallFile {
    fn of(entry: &Entry) -> Option<Self> {
        let EntryKind::File { digest, bytes, executable, .. } = entry.kind else { return None };
        let mode = if executable { 0o755 } else { 0o644 };
        (bytes < SHARED_BYTES_MIN && entry.private.is_none()).then_some(Self { digest, bytes, mode })
    }

    fn is_sealed(&self, found: &Stat) -> bool {
        FileType::from_raw_mode(found.st_mode) == FileType::RegularFile
            && has_seal(found, &self.digest)
            && u64::try_from(found.st_size) == Ok(self.bytes)
            && mode_of(found) & 0o7777 == self.mode
            && found.st_uid == rustix::process::geteuid().as_raw()
    }
}

/// Seals those of the `written` files that the next version may link. They must be verified and synced.
pub(super) fn seal_files(tree: &Tree, written: &[TreePath], directory: &Path) -> io::Result<()> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for folder in tree.entries().iter().filter_map(|entry| top_folder(&entry.path)) {
        *counts.entry(folder).or_default() += 1;
    }
    for path in written {
        let count = top_folder(path).and_then(|folder| counts.get(folder));
        if count.is_some_and(|count| *count >= BULK_ENTRIES_MIN)
            && let Some(file) = tree.get(path).and_then(SmallFile::of)
        {
            seal(&open_regular(&directory.join(path))?, &file.digest)?;
        }
    }
    Ok(())
}

fn top_folder(path: &TreePath) -> Option<&str> {
    Some(path.as_str().split_once('/')?.0)
}

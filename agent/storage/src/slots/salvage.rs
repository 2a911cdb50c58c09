//! Salvages files that programs wrote into slots before these are removed or restored, so that uploads or a database
//! are never lost silently.
//!
//! ```text
//! DIRECTORY/NAME/kept/0001766000000-0123456789abcdef/    seconds since 1970, and the slot: its changed and added files
//! ```
//! The newest folder stays unless it is large and the disk nearly full. Older ones stay while the total is within
//! [`KEPT_BYTES_MAX`]. Any may be deleted if a new version needs the space. Every deletion is logged.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use groundswell_units::clock::unix_seconds;

use super::disk;
use crate::beneath::Handle;
use crate::listing::entries_in;

/// How many bytes are kept for a component. Only the newest folder may exceed it.
const KEPT_BYTES_MAX: u64 = 1 << 30;
/// How many folders are kept for a component.
const KEPT_FOLDERS_MAX: usize = 8;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// The folder for files salvaged from one slot; created on first use.
pub(super) struct SalvageFolder {
    folder: PathBuf,
    kept: usize,
}

impl SalvageFolder {
    /// Chooses an unused folder in `directory` for the slot named `short`.
    pub(super) fn of(directory: &Path, short: &str) -> Self {
        // The clock may have been set back, and the folder be there already.
        let free = (unix_seconds()..).map(|moment| directory.join(format!("{moment:013}-{short}")));
        let folder = free.into_iter().find(|folder| folder.symlink_metadata().is_err());
        Self { folder: folder.expect("BUG: no unused folder name"), kept: 0 }
    }

    /// Moves `path` out of the slot into this folder.
    pub(super) fn salvage(&mut self, slot: &Path, path: &Path) -> io::Result<()> {
        let (_above, source) = Handle::open_trusted(slot)?.locate(path)?;
        let location = self.folder.join(path);
        let parent = location.parent().unwrap_or(&self.folder);
        // It may hold secrets, in directories that were closed to others.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
        disk::rename(&source, &location)?;
        self.kept += 1;
        Ok(())
    }

    /// Returns the folder, or `None` if nothing was salvaged.
    pub(super) fn folder(&self) -> Option<&Path> {
        (self.kept > 0).then_some(&self.folder)
    }
}

/// Removes the oldest folders beyond the bounds. One that cannot be removed is tried again next time.
pub(super) fn prune(directory: &Path) {
    let mut total = 0_u64;
    for (number, folder) in folders(directory).into_iter().rev().enumerate() {
        let bytes = disk_usage(&folder);
        total = total.saturating_add(bytes);
        let is_beyond = total > KEPT_BYTES_MAX;
        // A crash loop may have filled it with core dumps.
        if number == 0 && is_beyond && free_bytes(&folder).is_some_and(|free| free < bytes) {
            remove(&folder, bytes, "it is large, and the disk nearly full");
        } else if number > 0 && (is_beyond || number >= KEPT_FOLDERS_MAX) {
            remove(&folder, bytes, "newer ones exceed the limit");
        }
    }
}

/// Frees space for a new version. Returns whether a folder was removed.
pub(super) fn remove_oldest(directory: &Path) -> bool {
    let Some(oldest) = folders(directory).into_iter().next() else { return false };
    remove(&oldest, disk_usage(&oldest), "a new version needs the space")
}

fn remove(folder: &Path, bytes: u64, why: &str) -> bool {
    match disk::remove(folder) {
        Ok(()) => {
            tracing::warn!(folder = %folder.display(), bytes, "Deleted files that a program had written into an old version: {why}.");
            true
        }
        Err(error) => {
            tracing::warn!(folder = %folder.display(), %error, "Cannot delete files that a program had written into an old version.");
            false
        }
    }
}

fn free_bytes(path: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(path).ok()?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// All folders, the oldest first: their names begin with the time.
fn folders(directory: &Path) -> Vec<PathBuf> {
    let entries = entries_in(directory);
    let mut folders: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    folders.sort();
    folders
}

fn disk_usage(folder: &Path) -> u64 {
    let mut bytes = 0_u64;
    let mut unread = vec![folder.to_owned()];
    while let Some(directory) = unread.pop() {
        for entry in entries_in(&directory) {
            let Ok(found) = entry.metadata() else { continue };
            if found.is_dir() {
                unread.push(entry.path());
            } else {
                bytes = bytes.saturating_add(found.blocks() * STAT_BLOCK_BYTES);
            }
        }
    }
    bytes
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_salvaged_through_a_link_that_has_replaced_a_directory() {
        let machine = tempfile::tempdir().unwrap();
        let [slot, private, kept] = ["slot", "private", "kept"].map(|name| machine.path().join(name));
        fs::create_dir(&slot).unwrap();
        fs::create_dir(&private).unwrap();
        fs::write(private.join("key"), "secret").unwrap();
        std::os::unix::fs::symlink(&private, slot.join("config")).unwrap();
        assert!(SalvageFolder::of(&kept, "slot").salvage(&slot, Path::new("config/key")).is_err());
        assert!(private.join("key").exists());
    }
}

//! What programs wrote into the folders of versions that are gone: kept aside for a while, so that nobody loses uploads or a
//! database without having been told.
//!
//! ```text
//! DIRECTORY/NAME/kept/0001766000000-0123456789abcdef/    seconds since 1970, and the slot: its changed and added files
//! ```
//! The newest of these folders stays unless it is large and the disk nearly full, older ones while all together have less than
//! [`KEPT_BYTES_MAX`]; and all make room for a version that has none. Whatever goes is named in the log.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use super::disk;

/// Bytes of all that is kept of one component beyond the newest folder.
const KEPT_BYTES_MAX: u64 = 1 << 30;
/// Folders that are kept of one component.
const KEPT_FOLDERS_MAX: usize = 8;

/// A folder for what is taken out of one slot; made when there is something to keep.
pub(super) struct Keeping {
    folder: PathBuf,
    kept: usize,
}

impl Keeping {
    pub(super) fn of(directory: &Path, short: &str) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        // The clock may have been set back, and the folder be there already.
        let free = (now..).map(|moment| directory.join(format!("{moment:013}-{short}")));
        let folder = free.into_iter().find(|folder| folder.symlink_metadata().is_err());
        Self { folder: folder.expect("BUG: no second without such a folder"), kept: 0 }
    }

    /// Moves something out of a slot.
    pub(super) fn take(&mut self, slot: &Path, path: &Path) -> io::Result<()> {
        let place = self.folder.join(path);
        let parent = place.parent().unwrap_or(&self.folder);
        // It may hold secrets, in directories that were closed to others.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
        disk::rename(&slot.join(path), &place)?;
        self.kept += 1;
        Ok(())
    }

    /// Where things are kept, if there are any.
    pub(super) fn folder(&self) -> Option<&Path> {
        (self.kept > 0).then_some(&self.folder)
    }
}

/// Removes the oldest folders beyond the bounds. One that cannot be removed is tried again next time.
pub(super) fn bound(directory: &Path) {
    let mut total = 0_u64;
    for (number, folder) in folders(directory).into_iter().rev().enumerate() {
        let bytes = bytes_of(&folder);
        total = total.saturating_add(bytes);
        let is_beyond = total > KEPT_BYTES_MAX;
        // A program that crashes again and again leaves its memory there each time.
        if number == 0 && is_beyond && free_bytes(&folder).is_some_and(|free| free < bytes) {
            remove(&folder, bytes, "it is large, and the disk nearly full");
        } else if number > 0 && (is_beyond || number >= KEPT_FOLDERS_MAX) {
            remove(&folder, bytes, "later ones need its place");
        }
    }
}

/// Removes the oldest folder, for a version that has no room. Returns whether there was one.
pub(super) fn make_room(directory: &Path) -> bool {
    let Some(oldest) = folders(directory).into_iter().next() else { return false };
    remove(&oldest, bytes_of(&oldest), "a new version needs the room")
}

fn remove(folder: &Path, bytes: u64, why: &str) -> bool {
    match disk::remove(folder) {
        Ok(()) => {
            tracing::warn!(folder = %folder.display(), bytes, "What a program had written beside an old version was deleted: {why}.");
            true
        }
        Err(error) => {
            tracing::warn!(folder = %folder.display(), %error, "What a program had written beside an old version cannot be deleted.");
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
    let entries = fs::read_dir(directory).into_iter().flatten().filter_map(Result::ok);
    let mut folders: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    folders.sort();
    folders
}

/// What a folder takes on the disk.
fn bytes_of(folder: &Path) -> u64 {
    let mut bytes = 0_u64;
    let mut unread = vec![folder.to_owned()];
    while let Some(directory) = unread.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().filter_map(Result::ok) {
            let Ok(found) = entry.metadata() else { continue };
            if found.is_dir() {
                unread.push(entry.path());
            } else {
                bytes = bytes.saturating_add(found.blocks() * 512);
            }
        }
    }
    bytes
}

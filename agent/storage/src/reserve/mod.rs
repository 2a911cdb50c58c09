//! Disk space that is set aside, so that a full disk keeps no vote or lease from being recorded.
//!
//! The space always belongs to a file, and is overwritten there. It is never freed to make room, since another program
//! could take it first.
//!
//! - **A record in a file of its own** is written into one of the *spares* in `reserve/`, and the two then exchange
//!   their names. That is atomic, and needs neither a block nor an inode. The former record is the next spare, so only
//!   a new record uses one up. It stays an ordinary file, which any version of the agent reads.
//! - **The journal** has blocks allocated beyond its end, and is never cut.
//!
//! A file system that copies on write needs new blocks even to overwrite. There a write can still fail, and leaves the
//! record as it was.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use groundswell_release::disk::{parent, sync_directory, write_atomic};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::Serialize;

use crate::access::create_private;

const FOLDER: &str = "reserve";
/// The folders that have records. They are made beforehand, since that takes space too.
const RECORD_FOLDERS: [&str; 3] = ["certificates", "failover", "schedules"];
const SPARES: usize = 16;
/// A failover's record has about 2 KiB, and that of a certificate 16 KiB.
const SPARE_BYTES_MIN: usize = 32 << 10;
/// The journal doubles when it grows, so it can use at least half of this.
const JOURNAL_ROOM_BYTES: u64 = 2 << 20;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
const MODE: u32 = 0o600;

/// What becomes of the part of a spare that a record does not fill.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rest {
    Spaces,
    Cut,
}

/// Replaces a file in the data folder, atomically and durably.
///
/// Nobody may read it meanwhile, since the file that had the name is overwritten.
pub fn write_json(data: &Path, path: &Path, value: &impl Serialize) -> io::Result<()> {
    replace(data, path, &serde_json::to_vec(value)?, Rest::Spaces)
}

/// Like [`write_json`], for a format that cannot end with spaces. On a full disk, a record that has grown uses up a
/// spare, so its length should seldom change.
pub fn write_exact(data: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace(data, path, bytes, Rest::Cut)
}

fn replace(data: &Path, path: &Path, bytes: &[u8], rest: Rest) -> io::Result<()> {
    ensure_folder(parent(path))?;
    if Spares::lock(data).and_then(|spares| spares.replace(path, bytes, rest)).is_ok() {
        return Ok(());
    }
    // There may be no spare yet, the path may be on another disk, and some file systems cannot exchange names.
    write_atomic(path, bytes, MODE).map_err(|problem| io::Error::other(problem.why))
}

/// Sets aside whatever is missing. It writes nothing while the reserve is whole.
pub fn refill(data: &Path) -> io::Result<()> {
    for folder in RECORD_FOLDERS {
        ensure_folder(&data.join(folder))?;
    }
    let is_whole = |path: PathBuf| length_of(&path).is_some_and(|length| length >= SPARE_BYTES_MIN);
    if !spare_paths(data).all(is_whole) {
        let _spares = Spares::lock(data)?;
        spare_paths(data).try_for_each(|path| grow(&path, SPARE_BYTES_MIN))?;
    }
    match File::options().write(true).open(data.join("journal")) {
        Ok(journal) => allocate_ahead(&journal),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Frees the inode of a spare, for what cannot be made beforehand. Returns `false` if none can be spared.
pub fn free_inode(data: &Path) -> bool {
    let Ok(spares) = Spares::lock(data) else { return false };
    match &spares.smallest_first()[..] {
        [(_, smallest), _, ..] => fs::remove_file(smallest).is_ok(),
        _ => false,
    }
}

/// Allocates the blocks of the journal, and those that it will grow into. Its length stays the same.
pub(crate) fn allocate_ahead(journal: &File) -> io::Result<()> {
    let metadata = journal.metadata()?;
    let wanted = metadata.len().saturating_mul(2).saturating_add(JOURNAL_ROOM_BYTES);
    if metadata.blocks().saturating_mul(BLOCK_BYTES) >= wanted {
        return Ok(());
    }
    // Agents run only on Linux.
    #[cfg(target_os = "linux")]
    rustix::fs::fallocate(journal, rustix::fs::FallocateFlags::KEEP_SIZE, 0, wanted)?;
    Ok(())
}

/// The spares, for one thread at a time.
struct Spares<'a> {
    data: &'a Path,
    folder: File,
}

impl<'a> Spares<'a> {
    fn lock(data: &'a Path) -> io::Result<Self> {
        let path = data.join(FOLDER);
        ensure_folder(&path)?;
        let folder = File::open(path)?;
        folder.lock()?;
        let spares = Self { data, folder };
        // An agent may have died just after an exchange. Until that is durable, a spare is still the record on the disk.
        spares.folder.sync_all()?;
        Ok(spares)
    }

    fn smallest_first(&self) -> Vec<(usize, PathBuf)> {
        let mut spares =
            Vec::from_iter(spare_paths(self.data).filter_map(|path| Some((length_of(&path)?, path))));
        spares.sort();
        spares
    }

    fn replace(&self, path: &Path, bytes: &[u8], rest: Rest) -> io::Result<()> {
        let is_new = length_of(path).is_none();
        let spare = self.choose(bytes.len(), is_new).ok_or(io::ErrorKind::StorageFull)?;
        // While the disk has room, both files get enough of it for the record to double.
        let room = (2 * bytes.len()).next_power_of_two().max(SPARE_BYTES_MIN);
        let _ = grow(&spare, room);
        overwrite(&spare, bytes, rest)?.sync_all()?;

        if is_new {
            fs::rename(&spare, path)?;
        } else {
            renameat_with(CWD, &spare, CWD, path, RenameFlags::EXCHANGE)?;
        }
        sync_directory(parent(path))?;
        self.folder.sync_all()?;

        // The record is safe, whatever happens here. The former one may have had keys.
        let _ = overwrite(&spare, &[], Rest::Spaces);
        let _ = grow(&spare, room);
        Ok(())
    }

    /// Returns the smallest spare that is large enough, or else the largest.
    fn choose(&self, length: usize, is_new: bool) -> Option<PathBuf> {
        let mut spares = self.smallest_first();
        // A new record gives nothing back, and the existing ones must still be able to change.
        if is_new {
            spares.pop();
        }
        let chosen = spares.iter().find(|(size, _)| *size >= length).or(spares.last())?;
        Some(chosen.1.clone())
    }
}

impl Drop for Spares<'_> {
    fn drop(&mut self) {
        // Closing is not enough while a child that was just forked shares the file.
        let _ = self.folder.unlock();
    }
}

fn spare_paths(data: &Path) -> impl Iterator<Item = PathBuf> {
    (0..SPARES).map(move |number| data.join(FOLDER).join(number.to_string()))
}

/// Returns `None` for all but regular files.
fn length_of(path: &Path) -> Option<usize> {
    let metadata = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_file)?;
    usize::try_from(metadata.len()).ok()
}

fn ensure_folder(folder: &Path) -> io::Result<()> {
    if folder.exists() {
        return Ok(());
    }
    create_private(folder)?;
    sync_directory(parent(folder))
}

/// Creates or lengthens a spare. It writes real bytes, since a hole has no blocks.
fn grow(spare: &Path, length: usize) -> io::Result<()> {
    let missing = length.saturating_sub(length_of(spare).unwrap_or(0));
    File::options().create(true).append(true).mode(MODE).open(spare)?.write_all(&vec![b' '; missing])
}

fn overwrite(spare: &Path, bytes: &[u8], rest: Rest) -> io::Result<File> {
    let file = File::options().write(true).open(spare)?;
    let mut content = bytes.to_vec();
    if rest == Rest::Spaces {
        let length = length_of(spare).ok_or(io::ErrorKind::InvalidInput)?;
        content.resize(length.max(bytes.len()), b' ');
    }
    file.write_all_at(&content, 0)?;
    if rest == Rest::Cut {
        file.set_len(bytes.len() as u64)?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests;

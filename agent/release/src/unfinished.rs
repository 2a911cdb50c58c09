//! Hidden folders and files for work in progress, which a later command removes if their process was killed.
//!
//! Each is locked (`flock`) while it is in use. The kernel releases the lock however the process ends.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{OFlags, StatFs, statfs};
use tempfile::{Builder, NamedTempFile, TempDir};

/// How their names begin. It is longer than `.groundswell-`, so that a user's `.groundswell-backup` is never mistaken
/// for ours.
pub(crate) const PREFIX: &str = ".groundswell-unfinished-";
/// How often creation is tried. Another command may remove an entry between its creation and its locking.
const TRIES: usize = 8;

/// Makes a folder in `parent`. It is in use for as long as the returned file is open.
pub fn folder(parent: &Path) -> io::Result<(TempDir, File)> {
    remove_abandoned(parent);
    for _ in 0..TRIES {
        let created = builder(0o755).tempdir_in(parent)?;
        match File::open(created.path()) {
            Ok(lock) if claim(&lock, created.path()) => return Ok((created, lock)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Err(io::ErrorKind::ResourceBusy.into())
}

/// Makes a file in `parent`. It is in use for as long as it is open.
pub fn file(parent: &Path, mode: u32) -> io::Result<NamedTempFile> {
    remove_abandoned(parent);
    for _ in 0..TRIES {
        let created = builder(mode).tempfile_in(parent)?;
        if claim(created.as_file(), created.path()) {
            return Ok(created);
        }
    }
    Err(io::ErrorKind::ResourceBusy.into())
}

fn builder(mode: u32) -> Builder<'static, 'static> {
    let mut builder = Builder::new();
    builder.prefix(PREFIX).permissions(Permissions::from_mode(mode));
    builder
}

/// Locks a new entry, and returns whether it is still ours. Also succeeds on file systems without locks, where nothing
/// is removed either.
fn claim(lock: &File, path: &Path) -> bool {
    !matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) && path.exists()
}

/// Removes the entries that no process has locked. Errors are ignored, since a failed clean-up must not block new work.
fn remove_abandoned(parent: &Path) {
    // NFS does not show a folder's lock to other machines.
    if statfs(parent).is_ok_and(|disk| is_nfs(&disk)) {
        return;
    }
    let Ok(entries) = fs::read_dir(parent) else { return };
    for entry in entries.flatten() {
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            let _ = remove_unless_locked(&entry.path());
        }
    }
}

#[cfg(target_os = "linux")]
fn is_nfs(disk: &StatFs) -> bool {
    disk.f_type == rustix::fs::NFS_SUPER_MAGIC
}

#[cfg(not(target_os = "linux"))]
fn is_nfs(disk: &StatFs) -> bool {
    disk.f_fstypename.starts_with(&b"nfs\0".map(u8::cast_signed))
}

fn remove_unless_locked(path: &Path) -> io::Result<()> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let lock = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    let found = lock.metadata()?;
    if found.uid() != rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    lock.try_lock()?;
    if found.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::NewDirectory;

    #[test]
    fn only_abandoned_work_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let running = NewDirectory::begin(&dir.path().join("one")).unwrap();
        let open = file(dir.path(), 0o644).unwrap();
        let [killed, half, link] = ["a", "b", "c"].map(|name| dir.path().join(format!("{PREFIX}{name}")));
        let users = dir.path().join(".groundswell-backup/data");
        fs::create_dir_all(killed.join("blobs")).unwrap();
        fs::create_dir_all(&users).unwrap();
        fs::write(&half, "x").unwrap();
        std::os::unix::fs::symlink(".groundswell-backup", link).unwrap();
        NewDirectory::begin(&dir.path().join("two")).unwrap();
        assert!(!killed.exists() && !half.exists());
        assert!(users.exists() && open.path().exists());
        running.finish().unwrap();
    }
}

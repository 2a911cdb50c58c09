//! File system operations on slots. Each calls [`step`] first, so that tests can trace their order and inject failures.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use crate::failures::optional;

/// The type of a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskStep {
    MakeDirectory,
    Create,
    Write,
    Sync,
    SyncDirectory,
    Link,
    Rename,
    Remove,
}

/// Fault injection hook, called before each operation.
#[cfg(not(test))]
#[expect(clippy::unnecessary_wraps, reason = "in tests it may fail")]
pub(super) fn step(_: DiskStep, _: &Path) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
pub(super) use super::tests::injection::step;

/// Durably creates a directory if it is missing.
pub(super) fn ensure_directory(path: &Path) -> io::Result<()> {
    step(DiskStep::MakeDirectory, path)?;
    match fs::create_dir(path) {
        Ok(()) => sync_directory(path.parent().unwrap_or(Path::new("/"))),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Writes a file atomically and durably.
pub(super) fn write_atomic(path: &Path, temporary: &Path, bytes: &[u8]) -> io::Result<()> {
    step(DiskStep::Create, temporary)?;
    let mut file = File::create(temporary)?;
    step(DiskStep::Write, temporary)?;
    file.write_all(bytes)?;
    step(DiskStep::Sync, temporary)?;
    file.sync_all()?;
    rename(temporary, path)?;
    sync_directory(path.parent().unwrap_or(Path::new("/")))
}

/// Points a link at a target, atomically and durably.
pub(super) fn replace_symlink(link: &Path, temporary: &Path, target: &Path) -> io::Result<()> {
    remove(temporary)?;
    step(DiskStep::Link, temporary)?;
    symlink(target, temporary)?;
    rename(temporary, link)?;
    sync_directory(link.parent().unwrap_or(Path::new("/")))
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    step(DiskStep::Rename, to)?;
    move_to(from, to)
}

/// Renames, with a fallback for overlayfs, which cannot rename a directory of a lower layer (`data` in a container
/// image).
fn move_to(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error)
            if error.kind() == io::ErrorKind::CrossesDevices && fs::symlink_metadata(from)?.is_dir() =>
        {
            move_entries(from, to)
        }
        done => done,
    }
}

fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        move_to(&entry.path(), &to.join(entry.file_name()))?;
    }
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    fs::remove_dir(from)
}

/// Swaps two paths atomically. Where that is unsupported, as on NFS, `second` is briefly missing.
pub(super) fn exchange(first: &Path, second: &Path) -> io::Result<()> {
    step(DiskStep::Rename, second)?;
    match renameat_with(CWD, first, CWD, second, RenameFlags::EXCHANGE) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP | Errno::XDEV) => {
            exchange_by_renames(first, second)
        }
        done => Ok(done?),
    }
}

fn exchange_by_renames(first: &Path, second: &Path) -> io::Result<()> {
    let aside = first.with_extension("aside");
    move_to(second, &aside)?;
    fs::rename(first, second)?;
    fs::rename(&aside, first)
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    step(DiskStep::SyncDirectory, path)?;
    File::open(path)?.sync_all()
}

/// Removes a file, link or directory tree, if present, without following links. Refuses a directory that contains a
/// mount point, to protect the mounted data.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let Some(metadata) = existing(path)? else {
        return Ok(());
    };
    step(DiskStep::Remove, path)?;
    if !metadata.is_dir() {
        return fs::remove_file(path);
    }
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    if let Some(mounted) = mounted_below(&path.canonicalize()?, &mounts) {
        return Err(io::Error::other(format!("{} is mounted in it: unmount that first", mounted.display())));
    }
    fs::remove_dir_all(path)
}

/// The first mount point below a directory, given the text of `/proc/self/mountinfo`.
fn mounted_below(directory: &Path, mounts: &str) -> Option<PathBuf> {
    // The mount point is the fifth field of a line.
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    points.map(unescape_mount_point).find(|point| point != directory && point.starts_with(directory))
}

/// Undoes the kernel's octal escapes of white space and backslashes.
fn unescape_mount_point(point: &str) -> PathBuf {
    point.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\").into()
}

/// A path's metadata, without following links; `None` if it does not exist.
pub(super) fn existing(path: &Path) -> io::Result<Option<fs::Metadata>> {
    optional(fs::symlink_metadata(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_mount_points_below_a_directory() {
        let mounts = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
            40 22 8:2 / /data/web/slots/1/up\\040loads rw,relatime shared:1 - ext4 /dev/sdb1 rw\n";
        let found = |directory: &str| mounted_below(Path::new(directory), mounts);
        assert_eq!(found("/data/web/slots/1"), Some(PathBuf::from("/data/web/slots/1/up loads")));
        assert_eq!(found("/data/web/slots/10"), None);
        assert_eq!(found("/data/web/slots/1/up loads"), None);
    }

    #[test]
    fn a_directory_that_cannot_be_renamed_is_moved_entry_by_entry() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("1");
        let to = dir.path().join("trash-1");
        fs::create_dir_all(from.join("bin")).unwrap();
        fs::write(from.join("bin/server"), "x").unwrap();
        symlink("bin", from.join("link")).unwrap();
        move_entries(&from, &to).unwrap();
        assert!(!from.exists() && to.join("link").is_symlink() && to.join("link/server").is_file());
    }

    #[test]
    fn paths_are_swapped_without_atomic_exchange() {
        let dir = tempfile::tempdir().unwrap();
        let one = dir.path().join("staging-1");
        let other = dir.path().join("2");
        fs::create_dir(&one).unwrap();
        fs::write(&other, "a file").unwrap();
        exchange_by_renames(&one, &other).unwrap();
        assert!(one.is_file() && other.is_dir());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}

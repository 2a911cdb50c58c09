//! Copies a folder in passes, so that its program must stop only for the last. The original is only read.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_release::disk::{parent, sync_file_system, write_atomic};
use groundswell_units::clock::unix_ms;
use rustix::fs::{CWD, FileType, Mode, fstatvfs, mknodat};

use super::attributes::{Attributes, clear_extended};
use groundswell_storage::beneath::{Bounds, Handle};

const BLOCK_BYTES: u64 = 256 << 10;
/// A copy stops short of filling the disk, to which the original's program may still be writing.
const RESERVE_BYTES: u64 = 128 << 20;
/// Writes to a mapped page leave a file's times alone for a while, so only old times show that it is at rest.
const AT_REST_AFTER: Duration = Duration::from_secs(300);
const DEPTH_MAX: usize = 256;

/// Stands for a file's path, inode, size and time of change.
type Stamp = [u8; 32];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// The original is in use. The copy serves only to shorten the last pass.
    Ahead,
    /// Nothing writes to the original.
    Last,
}

struct Mirror {
    pass: Pass,
    /// In Unix seconds.
    at_rest_before: i64,
    /// The files that were at rest in the pass before, and those that are in this one.
    known: HashSet<Stamp>,
    stamps: Vec<Stamp>,
    /// The copy of each file that has several names, by its device and inode.
    linked: HashMap<[u64; 2], PathBuf>,
}

/// Makes `copy` equal to `original`, and durable. Nobody else may have access to the folder above `copy`, where a file
/// notes what the next pass need not read.
pub fn mirror(original: &Path, copy: &Path, pass: Pass) -> io::Result<()> {
    let now = Duration::from_millis(unix_ms());
    mirror_at(original, copy, pass, now.saturating_sub(AT_REST_AFTER).as_secs().cast_signed())
}

fn mirror_at(original: &Path, copy: &Path, pass: Pass, at_rest_before: i64) -> io::Result<()> {
    let notes = copy.with_extension("stamps");
    let known = fs::read(&notes).unwrap_or_default().as_chunks::<32>().0.iter().copied().collect();
    // After a pass that is cut short, no file of the copy can be trusted.
    remove(&notes)?;
    // It is opened before the copy, since a sync may miss write errors from before its descriptor.
    let folder = File::open(parent(copy))?;
    folder.sync_all()?;

    let mut mirror = Mirror { pass, at_rest_before, known, stamps: Vec::new(), linked: HashMap::new() };
    let top = Bounds::default().folder(original)?.ok_or(io::ErrorKind::NotFound)?;
    mirror.copy_entry(&Original::open(&top, ".".as_ref(), top.real_path()?)?, copy, 0)?;
    sync_file_system(&folder)?;
    write_atomic(&notes, mirror.stamps.as_flattened(), 0o600).map_err(io::Error::other)
}

/// An entry of the original, which a running program may replace at any time.
struct Original {
    entry: Handle,
    found: Metadata,
    /// Its name in the open directory above it.
    named: PathBuf,
    /// Its whole path, which is never opened.
    path: PathBuf,
}

impl Original {
    fn open(folder: &Handle, name: &OsStr, path: PathBuf) -> io::Result<Self> {
        let entry = folder.child(name)?;
        Ok(Self { found: entry.metadata()?, entry, named: folder.at(name), path })
    }

    fn copy_attributes(&self, to: &Path) -> io::Result<()> {
        clear_extended(to)?;
        Attributes::read(&self.named, &self.found)?.apply(to)
    }
}

impl Mirror {
    fn copy_entry(&mut self, from: &Original, to: &Path, depth: usize) -> io::Result<()> {
        let found = &from.found;
        let can_reuse = found.is_dir() || found.is_file();
        if !can_reuse || to.symlink_metadata().is_ok_and(|old| old.file_type() != found.file_type()) {
            remove(to)?;
        }

        if found.is_file() {
            return self.copy_file(from, to);
        }
        if found.file_type().is_socket() {
            return Ok(());
        }
        if found.is_dir() {
            self.copy_folder(from, to, depth)?;
        } else if found.is_symlink() {
            symlink(from.entry.target()?, to)?;
        } else {
            mknodat(CWD, to, FileType::from_raw_mode(found.mode()), Mode::RUSR, found.rdev())?;
        }
        from.copy_attributes(to)
    }

    fn copy_folder(&mut self, from: &Original, to: &Path, depth: usize) -> io::Result<()> {
        if depth > DEPTH_MAX {
            return Err(io::Error::other(format!("its directories are more than {DEPTH_MAX} deep")));
        }
        fs::create_dir_all(to)?;
        fs::set_permissions(to, Permissions::from_mode(0o700))?;

        let names = from.entry.names()?;
        for entry in fs::read_dir(to)? {
            let entry = entry?;
            if names.binary_search(&entry.file_name()).is_err() {
                remove(&entry.path())?;
            }
        }
        for name in names {
            let inner = Original::open(&from.entry, &name, from.path.join(&name));
            match inner.and_then(|inner| self.copy_entry(&inner, &to.join(&name), depth + 1)) {
                Err(error) if self.pass == Pass::Ahead && error.kind() == io::ErrorKind::NotFound => {}
                outcome => outcome?,
            }
        }
        Ok(())
    }

    fn copy_file(&mut self, from: &Original, to: &Path) -> io::Result<()> {
        let found = &from.found;
        let inode = [found.dev(), found.ino()];
        let stamp = stamp_of(&from.path, found);
        if let Some(first) = self.linked.get(&inode) {
            remove(to)?;
            fs::hard_link(first, to)?;
        } else if !self.known.contains(&stamp) || !to.exists() {
            write_differences(&from.entry.open()?, found.len(), to)?;
            from.copy_attributes(to)?;
        }
        if found.nlink() > 1 {
            self.linked.insert(inode, to.to_owned());
        }
        if found.ctime() < self.at_rest_before {
            self.stamps.push(stamp);
        }
        Ok(())
    }
}

fn stamp_of(path: &Path, found: &Metadata) -> Stamp {
    let mut hasher = blake3::Hasher::new();
    hasher.update([found.dev(), found.ino(), found.len()].map(u64::to_le_bytes).as_flattened());
    hasher.update([found.ctime(), found.ctime_nsec()].map(i64::to_le_bytes).as_flattened());
    hasher.update(path.as_os_str().as_encoded_bytes());
    hasher.finalize().into()
}

/// Writes only the blocks that differ, which also keeps a sparse file sparse.
fn write_differences(original: &File, length: u64, to: &Path) -> io::Result<()> {
    if to.symlink_metadata().is_ok_and(|old| old.nlink() > 1 || old.permissions().readonly()) {
        remove(to)?;
    }
    let copy = File::options().read(true).write(true).create(true).truncate(false).open(to)?;
    copy.set_len(length)?;

    let mut wanted = Vec::new();
    let mut present = Vec::new();
    let mut offset = 0;
    loop {
        wanted.clear();
        let count = original.take(BLOCK_BYTES.min(length - offset)).read_to_end(&mut wanted)?;
        if count == 0 {
            return Ok(());
        }
        present.resize(count, 0_u8);
        copy.read_exact_at(&mut present, offset)?;
        if wanted != present {
            let disk = fstatvfs(&copy)?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < RESERVE_BYTES {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk has no room for a copy"));
            }
            copy.write_all_at(&wanted, offset)?;
        }
        offset += count as u64;
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_pass_brings_every_change_and_follows_no_link() {
        let root = tempfile::tempdir().unwrap();
        let [from, to, outside] = ["from", "to", "outside"].map(|name| root.path().join(name));
        fs::create_dir(&from).unwrap();
        fs::create_dir(&outside).unwrap();
        for name in ["gone", "changed", "first"] {
            fs::write(from.join(name), "old").unwrap();
        }
        fs::hard_link(from.join("first"), from.join("second")).unwrap();
        symlink(&outside, from.join("link")).unwrap();
        mirror(&from, &to, Pass::Ahead).unwrap();
        assert_eq!(to.join("first").metadata().unwrap().nlink(), 2);
        assert!(to.join("link").is_symlink());

        for name in ["gone", "second", "link"] {
            fs::remove_file(from.join(name)).unwrap();
        }
        fs::create_dir(from.join("link")).unwrap();
        for name in ["changed", "second", "link/file"] {
            fs::write(from.join(name), "new").unwrap();
        }
        fs::set_permissions(&from, Permissions::from_mode(0o750)).unwrap();
        mirror(&from, &to, Pass::Last).unwrap();

        let read = |name: &str| fs::read_to_string(to.join(name)).unwrap_or_default();
        assert_eq!(
            ["gone", "changed", "first", "second", "link/file"].map(read),
            ["", "new", "old", "new", "new"]
        );
        assert_eq!(to.metadata().unwrap().mode() & 0o777, 0o750);
        assert!(!outside.join("file").exists());
    }

    #[test]
    fn a_file_at_rest_is_read_again_only_after_a_pass_that_failed() {
        let root = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| root.path().join(name));
        fs::create_dir(&from).unwrap();
        fs::write(from.join("file"), "true").unwrap();
        mirror_at(&from, &to, Pass::Ahead, i64::MAX).unwrap();
        fs::write(to.join("file"), "torn").unwrap();
        mirror_at(&from, &to, Pass::Ahead, i64::MAX).unwrap();
        assert_eq!(fs::read(to.join("file")).unwrap(), b"torn");

        assert!(mirror(&root.path().join("missing"), &to, Pass::Ahead).is_err());
        mirror_at(&from, &to, Pass::Last, i64::MAX).unwrap();
        assert_eq!(fs::read(to.join("file")).unwrap(), b"true");
    }
}

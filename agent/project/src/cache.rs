//! Keeps what builds have installed, copied and searched, in `~/.cache/groundswell/builds`. Each entry is a folder, named after all that
//! decides its contents.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use groundswell_release::problem::Problem;
use groundswell_release::unfinished;

use crate::files::readable_entries;

/// How long an entry is kept after its last use.
const KEPT_FOR: Duration = Duration::from_secs(14 * 86_400);
/// The file that marks a folder as a cache (<https://bford.info/cachedir/>).
pub(crate) const TAG_FILE: &str = "CACHEDIR.TAG";

/// All that decides an entry's contents.
#[derive(Clone, Default)]
pub(crate) struct Key(blake3::Hasher);

impl Key {
    pub(crate) fn add(&mut self, part: impl AsRef<[u8]>) {
        let part = part.as_ref();
        self.0.update(&(part.len() as u64).to_le_bytes());
        self.0.update(part);
    }

    /// Adds a file's content, or its absence.
    pub(crate) fn add_file(&mut self, path: &Path) {
        let Ok(content) = fs::read(path) else {
            self.add("absent");
            return;
        };
        self.add("present");
        self.add(content);
    }

    /// Returns 32 digits. More would only lengthen the paths in `#!` lines.
    pub(crate) fn hex(&self) -> String {
        self.0.finalize().to_hex().chars().take(32).collect()
    }
}

/// Returns the entry for `key`. If there is none, `fill` gets an empty folder, which is renamed once that has succeeded.
pub(crate) fn folder(
    kind: &str,
    key: &Key,
    fill: impl FnOnce(&Path) -> Result<(), Problem>,
) -> Result<PathBuf, Problem> {
    let cache = crate::image::cache::folder()?.join("builds");
    entry_in(&cache, &format!("{kind}-{}", key.hex()), fill)
}

/// Returns the file that remembers which of a component's files have been searched, if there can be one.
pub fn scan_cache(component: &str, platform: &str) -> Option<PathBuf> {
    // Another program may search for other things.
    let program = std::env::current_exe().ok()?.metadata().ok()?;
    let mut key = Key::default();
    key.add(format!("{} {} {:?}", env!("CARGO_PKG_VERSION"), program.len(), program.modified().ok()?));
    key.add(component);
    key.add(platform);
    Some(folder("searched", &key, |_| Ok(())).ok()?.join("passed"))
}

fn entry_in(
    cache: &Path,
    name: &str,
    fill: impl FnOnce(&Path) -> Result<(), Problem>,
) -> Result<PathBuf, Problem> {
    let entry = cache.join(name);
    let failed = |error: io::Error| Problem::writing(&entry, &error);
    fs::create_dir_all(cache).map_err(failed)?;
    // CI systems often keep caches inside the project, where this one must not pass for a build's output.
    fs::write(cache.join(TAG_FILE), "Signature: 8a477f597d28d172789f06886806bc55\n").map_err(failed)?;

    let lock = File::create(cache.join(format!("{name}.lock"))).map_err(failed)?;
    // On a file system without locks, two builds may both fill a folder, and the first rename counts.
    let _ = lock.lock();
    lock.set_modified(SystemTime::now()).map_err(failed)?;
    if entry.is_dir() {
        return Ok(entry);
    }

    for other in readable_entries(cache) {
        // The next build that adds an entry tries again.
        let _ = remove_if_expired(cache, &other.path());
    }
    let (scratch, _in_use) = unfinished::folder(cache).map_err(failed)?;
    let pending = scratch.path().join(name);
    fs::create_dir(&pending).map_err(failed)?;
    fill(&pending)?;
    if let Err(error) = fs::rename(&pending, &entry)
        && !entry.is_dir()
    {
        return Err(failed(error));
    }
    Ok(entry)
}

/// Removes the entry of a lock file, whose time is that of the last use.
fn remove_if_expired(cache: &Path, lock_file: &Path) -> io::Result<()> {
    if lock_file.extension().is_none_or(|ending| ending != "lock") {
        return Ok(());
    }
    let lock = File::open(lock_file)?;
    lock.try_lock()?;
    if lock.metadata()?.modified()?.elapsed().unwrap_or_default() < KEPT_FOR {
        return Ok(());
    }
    let entry = lock_file.with_extension("");
    if entry.exists() {
        // It is moved away first, so that an interruption leaves no half of an entry.
        let (bin, _in_use) = unfinished::folder(cache)?;
        fs::rename(entry, bin.path().join("expired"))?;
    }
    fs::remove_file(lock_file)
}

/// Merges `from` into `to`, replacing the files that both have. The copies may be hard links, so they may be replaced
/// or removed, but never written to.
pub(crate) fn copy_out(from: &Path, to: &Path) -> Result<(), Problem> {
    let kind = from.symlink_metadata().map_err(|error| Problem::reading(from, &error))?.file_type();
    let failed = |error: io::Error| Problem::writing(to, &error);
    fs::create_dir_all(to.parent().unwrap_or(to)).map_err(failed)?;
    link_entry(from, kind, to).map_err(failed)
}

fn link_entry(from: &Path, kind: fs::FileType, to: &Path) -> io::Result<()> {
    if kind.is_file() && fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    if let Ok(present) = to.symlink_metadata() {
        if !present.is_dir() {
            fs::remove_file(to)?;
        } else if !kind.is_dir() {
            fs::remove_dir_all(to)?;
        }
    }

    if kind.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else if kind.is_file() {
        fs::copy(from, to)?;
    } else if kind.is_dir() {
        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            link_entry(&entry.path(), entry.file_type()?, &to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_filled_once_and_kept_until_it_expires() {
        let folder = tempfile::tempdir().unwrap();
        let cache = folder.path();
        assert!(entry_in(cache, "a", |_| Err(Problem::local("", "", ""))).is_err());
        assert!(!cache.join("a").exists());

        let entry = entry_in(cache, "a", |_| Ok(())).unwrap();
        entry_in(cache, "b", |_| Ok(())).unwrap();
        assert_eq!(entry_in(cache, "a", |_| panic!("filled twice")).unwrap(), entry);

        fs::create_dir(cache.join("old")).unwrap();
        File::create(cache.join("old.lock")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        entry_in(cache, "c", |_| Ok(())).unwrap();
        assert!(!cache.join("old").exists());
    }

    #[test]
    fn merging_does_not_write_through_an_earlier_copy() {
        let folder = tempfile::tempdir().unwrap();
        let at = |path: &str| folder.path().join(path);
        for name in ["first", "second"] {
            fs::create_dir(at(name)).unwrap();
            fs::write(at(name).join("file"), name).unwrap();
            symlink("file", at(name).join("link")).unwrap();
            copy_out(&at(name), &at("tree")).unwrap();
        }
        assert_eq!(fs::read_to_string(at("tree/link")).unwrap(), "second");
        assert_eq!(fs::read_to_string(at("first/file")).unwrap(), "first");
    }
}

//! Copies into a component's state the files that its release has in the project's lasting folders.
//!
//! A file follows the releases until the program changes or deletes it. Nothing is ever deleted here. The record of what
//! was shipped lies in the state, so that it is restored and moved with the files. The program can forge it, and so lose
//! only files of its own.

#![cfg(target_os = "linux")]

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_release::tree_files::SHIPPED_STATE;
use groundswell_storage::failures::optional;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};

use groundswell_storage::beneath::{Handle, Owner};

const RECORD_FILE: &str = ".swell-shipped.json";
const RECORD_BYTES_MAX: u64 = 64 << 20;
const TEMPORARY_FILE: &str = ".swell-shipped.new";
const SQLITE_HEADER: [u8; 16] = *b"SQLite format 3\0";

#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// The version that was applied last.
    tree: Option<Digest>,
    /// Each file as the last release that had it shipped it.
    files: BTreeMap<PathBuf, Content>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Content {
    bytes: u64,
    digest: Digest,
}

impl Content {
    fn of(file: &Handle) -> io::Result<Self> {
        let bytes = file.metadata()?.len();
        let hash = blake3::Hasher::new().update_reader(file.open()?.take(bytes))?.finalize();
        Ok(Self { bytes, digest: Digest(*hash.as_bytes()) })
    }

    fn is_in(self, entry: &Handle) -> bool {
        let has_size = entry.metadata().is_ok_and(|found| found.is_file() && found.len() == self.bytes);
        has_size && Self::of(entry).is_ok_and(|content| content == self)
    }
}

/// Applies the version `tree` in `slot` to the directory `state`, and creates the folders that are missing. Returns the
/// paths at which the release has something new, and the program's own data stays instead.
pub fn apply(slot: &Path, tree: Digest, state: &Path, owner: Option<Owner>) -> io::Result<Vec<PathBuf>> {
    let shipped = Handle::open_trusted(slot)?.beneath(SHIPPED_STATE.as_ref())?;
    let state = Handle::open_trusted(state)?;
    let record = read_record(&state).unwrap_or_default();
    let mut copier =
        Copier { is_new_version: record.tree != Some(tree), record, owner, passed_over: Vec::new() };
    copier.copy_folder(&shipped, &state, Path::new(""))?;

    if copier.is_new_version && !copier.record.files.is_empty() {
        copier.record.tree = Some(tree);
        let text = serde_json::to_vec(&copier.record)?;
        let written = copier.write_temporary(&state, text.as_slice(), 0o600)?;
        fs::rename(written, state.at(RECORD_FILE))?;
    }
    Ok(copier.passed_over)
}

fn read_record(state: &Handle) -> Option<Record> {
    let file = state.child(RECORD_FILE.as_ref()).ok()?;
    if !file.metadata().ok()?.is_file() {
        return None;
    }
    serde_json::from_reader(io::BufReader::new(file.open().ok()?.take(RECORD_BYTES_MAX))).ok()
}

struct Copier {
    record: Record,
    is_new_version: bool,
    owner: Option<Owner>,
    passed_over: Vec<PathBuf>,
}

impl Copier {
    fn copy_folder(&mut self, from: &Handle, to: &Handle, within: &Path) -> io::Result<()> {
        for name in from.names()? {
            let entry = from.child(&name)?;
            let kind = entry.metadata()?.file_type();
            let path = within.join(&name);
            if kind.is_dir() {
                let inner = match optional(to.child(&name))? {
                    Some(inner) => inner,
                    None => to.create_for(&name, 0o755, self.owner)?,
                };
                if inner.metadata()?.is_dir() {
                    self.copy_folder(&entry, &inner, &path)?;
                } else if self.is_new_version && !entry.names()?.is_empty() {
                    self.passed_over.push(path);
                }
            } else if kind.is_file() && self.is_new_version {
                self.copy_file(&entry, to, &name, path)?;
            }
        }
        if self.is_new_version {
            // After a power failure, a file that only the record has would count as deleted by the program.
            to.open()?.sync_all()?;
        }
        Ok(())
    }

    fn copy_file(&mut self, file: &Handle, to: &Handle, name: &OsStr, path: PathBuf) -> io::Result<()> {
        let content = Content::of(file)?;
        let earlier = self.record.files.insert(path.clone(), content);
        if earlier == Some(content) {
            return Ok(());
        }

        let mut flags = RenameFlags::NOREPLACE;
        if let Some(present) = optional(to.child(name))? {
            if content.is_in(&present) {
                return Ok(());
            }
            // A database may look untouched while its changes are in a journal.
            let is_untouched =
                earlier.is_some_and(|earlier| earlier.is_in(&present)) && !is_database(&present);
            if !is_untouched {
                self.passed_over.push(path);
                return Ok(());
            }
            flags = RenameFlags::empty();
        }
        let written = self.write_temporary(to, file.open()?, file.metadata()?.mode() & 0o755)?;
        Ok(renameat_with(CWD, written, CWD, to.at(name), flags)?)
    }

    fn write_temporary(&self, folder: &Handle, mut content: impl Read, mode: u32) -> io::Result<PathBuf> {
        let path = folder.at(TEMPORARY_FILE);
        // A crash may have left one.
        let _ = fs::remove_file(&path);
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&path)?;
        io::copy(&mut content, &mut file)?;
        if let Some(Owner { user, group }) = self.owner {
            fchown(&file, Some(user), Some(group))?;
        }
        file.sync_all()?;
        Ok(path)
    }
}

fn is_database(file: &Handle) -> bool {
    let mut header = [0; SQLITE_HEADER.len()];
    let read = file.open().and_then(|mut file| file.read_exact(&mut header));
    read.is_ok() && header == SQLITE_HEADER
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn ship(state: &Path, files: &[(&str, &str)]) -> Vec<PathBuf> {
        let slot = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = slot.path().join(SHIPPED_STATE).join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        apply(slot.path(), Digest::of(format!("{files:?}").as_bytes()), state, None).unwrap()
    }

    #[test]
    fn a_file_follows_the_releases_until_the_program_touches_it() {
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path();
        let read = |name| fs::read_to_string(state.join(name)).unwrap_or_default();
        ship(state, &[("a/plain", "1"), ("edited", "1"), ("deleted", "1"), ("dropped", "1")]);
        fs::write(state.join("edited"), "x").unwrap();
        fs::remove_file(state.join("deleted")).unwrap();

        assert_eq!(
            ship(state, &[("a/plain", "2"), ("edited", "2"), ("deleted", "1")]),
            [Path::new("edited")]
        );
        assert_eq!(["a/plain", "edited", "deleted", "dropped"].map(read), ["2", "x", "", "1"]);

        ship(state, &[("db", "SQLite format 3\0a")]);
        assert_eq!(ship(state, &[("db", "SQLite format 3\0b")]), [Path::new("db")]);
    }

    #[test]
    fn no_link_in_the_state_is_followed() {
        let state = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        symlink(outside.path(), state.path().join("media")).unwrap();
        for name in ["file", RECORD_FILE, TEMPORARY_FILE] {
            symlink(outside.path().join(name), state.path().join(name)).unwrap();
        }
        assert_eq!(ship(state.path(), &[("media/a", "1"), ("file", "1"), ("other", "1")]).len(), 2);
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}

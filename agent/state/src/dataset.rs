//! This machine's record of whose data it has, in `datasets/NAME.json`, and the marks by which it knows the directories.
//!
//! An application may empty its directory, and `initdb` needs it empty, so no file can tell the right directory from the
//! mount point beneath it. Its inode and time of birth can. A copy of it is another directory, since nothing shows that
//! the copy is complete. An extended attribute, whose number rises with each start and snapshot, gives away an earlier
//! image of its disk.
//!
//! Only a service with a `log` may not empty its directory: once that is there, the data is missing without it.

#![cfg(target_os = "linux")]

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use groundswell_protocol::state::ownership::{Files, Holding};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::{sync_directory, write_atomic};
use groundswell_storage::access::{VOLUMES, create_private};
use groundswell_storage::beneath::{Bounds, Handle};
use groundswell_storage::failures::optional;
use groundswell_storage::listing::paths_in;
use rustix::fs::{XattrFlags, getxattr, setxattr};
use serde::{Deserialize, Serialize};

use crate::snapshots::{MARK_PREFIX, state_names};

const FOLDER: &str = "datasets";
/// A start makes empty directories down to a container's volumes. Anything deeper is the service's.
const EMPTY_DEPTH_MAX: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatasetRecord {
    pub holding: Holding,
    /// The service was stopped for its latest snapshot, and has not been started since.
    pub is_saved_whole: bool,
    /// Another machine has taken the dataset over, and what that lacks has been set aside.
    pub is_settled: bool,
    /// It is part of the attribute's name, since components may share a directory.
    token: u64,
    marks: Vec<Mark>,
    /// The definition's `state.log`, if that was there when the directories were marked.
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<PathBuf>,
}

/// A directory as it was when the record was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    /// Absolute, or relative to the agent's data.
    path: PathBuf,
    inode: u64,
    born: Option<SystemTime>,
    /// What its attribute was last set to, or 0.
    number: u64,
}

/// The directories that hold a component's state.
#[derive(Clone)]
pub struct Directories {
    data: PathBuf,
    /// Its `$STATE_DIRECTORY`.
    root: PathBuf,
    /// The absolute paths that its snapshots have.
    folders: Vec<PathBuf>,
    /// Its `state.log`, as the definition names it.
    log: Option<PathBuf>,
    bounds: Bounds,
}

impl DatasetRecord {
    /// Reads a component's record, which is empty if there is no file.
    pub fn read(data: &Path, component: &ComponentName) -> io::Result<Self> {
        let Some(bytes) = optional(std::fs::read(path_of(data, component)))? else {
            return Ok(Self::default());
        };
        Ok(serde_json::from_slice(&bytes)?)
    }

    /// Whether the component has never had a record here. That is quicker to learn than what a record says.
    pub fn is_absent(data: &Path, component: &ComponentName) -> bool {
        path_of(data, component).try_exists().is_ok_and(|exists| !exists)
    }

    /// Reads the records of all components, as far as they can be read.
    pub fn read_all(data: &Path) -> Vec<Self> {
        let read = |path: &PathBuf| serde_json::from_slice(&std::fs::read(path).ok()?).ok();
        let paths = paths_in(&data.join(FOLDER));
        paths
            .iter()
            .filter(|path| path.extension().is_some_and(|kind| kind == "json"))
            .filter_map(read)
            .collect()
    }

    pub fn write(&self, data: &Path, component: &ComponentName) -> io::Result<()> {
        let folder = data.join(FOLDER);
        if !folder.exists() {
            create_private(&folder)?;
            sync_directory(data)?;
        }
        write_atomic(&path_of(data, component), &serde_json::to_vec(self)?, 0o600).map_err(io::Error::other)
    }

    /// Whether it says anything about data that should be here.
    pub fn is_in_force(&self) -> bool {
        self.holding.consent.is_some() || self.holding.claim.as_ref().is_some_and(|claim| !claim.is_purged)
    }

    /// Compares the directories with the record.
    pub fn inspect(&self, directories: &Directories) -> Files {
        if !self.is_in_force() {
            let has_files = directories.folders.iter().any(|folder| directories.has_files(folder));
            return if has_files { Files::Unknown } else { Files::Empty };
        }
        for mark in &self.marks {
            let path = directories.data.join(&mark.path);
            if !directories.folders.iter().any(|folder| folder.starts_with(&path) || path.starts_with(folder))
            {
                continue;
            }
            let Some(folder) = directories.open(&path) else { return Files::Empty };
            if self.number_on(&folder).is_some_and(|number| number < mark.number) {
                return Files::Older;
            }
            if !is_same_directory(&folder, mark) {
                return if directories.has_files(&path) { Files::Unknown } else { Files::Empty };
            }
        }
        if self.log.is_some() && self.log == directories.log && directories.present_log().is_none() {
            return Files::Empty;
        }
        Files::Recorded
    }

    /// Whether `state.log` was there when the directories were marked.
    pub fn has_had_log(&self) -> bool {
        self.log.is_some()
    }

    /// Marks the directories as they are now. The record must be written afterwards. `random` is needed only once.
    pub fn mark(&mut self, directories: &Directories, random: u64) -> io::Result<()> {
        if self.token == 0 {
            self.token = random | 1;
        }
        let next = self.marks.iter().map(|mark| mark.number).max().unwrap_or(0).saturating_add(1);
        let mut marks = Vec::new();
        for (path, folder) in directories.to_mark() {
            let found = folder.metadata()?;
            // A directory that was marked later than this record must not be taken for the older one afterwards.
            let before = self.number_on(&folder).unwrap_or(0);
            let number = next.max(before.saturating_add(1));
            let is_set =
                setxattr(folder.path(), self.attribute(), &number.to_le_bytes(), XattrFlags::empty()).is_ok()
                    && folder.open().and_then(|file| file.sync_all()).is_ok();
            marks.push(Mark {
                path: path.trim_prefix(&directories.data).to_owned(),
                inode: found.ino(),
                born: found.created().ok(),
                number: if is_set { number } else { before },
            });
        }
        self.marks = marks;
        self.log = directories.present_log().cloned();
        Ok(())
    }

    fn attribute(&self) -> String {
        format!("{MARK_PREFIX}{:016x}", self.token)
    }

    fn number_on(&self, folder: &Handle) -> Option<u64> {
        let mut value = [0; 8];
        let length = getxattr(folder.path(), self.attribute(), &mut value[..]).ok()?;
        (length == value.len()).then(|| u64::from_le_bytes(value))
    }
}

impl Directories {
    /// `folders` are absolute. Without any, all of the component's `$STATE_DIRECTORY` counts.
    pub fn new(data: &Path, component: &ComponentName, mut folders: Vec<PathBuf>, bounds: Bounds) -> Self {
        // Fails only for an empty path.
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
        let root = data.join("state").join(component.as_str());
        if folders.is_empty() {
            folders.push(root.clone());
        }
        Self { data, root, folders, log: None, bounds: bounds.without_users_links() }
    }

    #[must_use]
    pub fn with_folders(self, folders: Vec<PathBuf>) -> Self {
        Self { folders, ..self }
    }

    #[must_use]
    pub fn with_log(self, log: Option<&Path>) -> Self {
        Self { log: log.map(Path::to_owned), ..self }
    }

    fn present_log(&self) -> Option<&PathBuf> {
        self.log.as_ref().filter(|log| self.open(&self.root.join(log)).is_some())
    }

    pub fn folders(&self) -> &[PathBuf] {
        &self.folders
    }

    fn open(&self, path: &Path) -> Option<Handle> {
        self.bounds.folder(path).ok()?
    }

    /// Returns the directories that a service cannot replace: its own, absolute ones, and those on a disk of their own.
    fn to_mark(&self) -> Vec<(PathBuf, Handle)> {
        let (mut inner, mut paths): (Vec<PathBuf>, Vec<PathBuf>) =
            self.folders.iter().cloned().partition(|folder| folder.starts_with(&self.root));
        if !inner.is_empty() {
            paths.push(self.root.clone());
        }
        let volumes = self.root.join(VOLUMES);
        if let Some(folder) = self.open(&volumes) {
            inner.extend(folder.names().unwrap_or_default().into_iter().map(|name| volumes.join(name)));
            inner.push(volumes);
        }
        let device = |path: &Path| Some(self.open(path)?.metadata().ok()?.dev());
        paths.extend(
            inner
                .into_iter()
                .filter(|path| *path != self.root && device(path) != path.parent().and_then(device)),
        );
        paths.sort();
        paths.dedup();
        paths.into_iter().filter_map(|path| self.open(&path).map(|folder| (path, folder))).collect()
    }

    fn has_files(&self, path: &Path) -> bool {
        self.open(path).is_some_and(|folder| has_files(&folder, EMPTY_DEPTH_MAX))
    }
}

/// What cannot be read counts as data.
fn has_files(folder: &Handle, depth_left: usize) -> bool {
    let Ok(names) = state_names(folder) else { return true };
    names.iter().any(|name| match folder.child(name) {
        Ok(entry) if depth_left > 0 && entry.metadata().is_ok_and(|found| found.is_dir()) => {
            has_files(&entry, depth_left - 1)
        }
        _ => true,
    })
}

fn is_same_directory(folder: &Handle, mark: &Mark) -> bool {
    folder.metadata().is_ok_and(|found| found.ino() == mark.inode && found.created().ok() == mark.born)
}

fn path_of(data: &Path, component: &ComponentName) -> PathBuf {
    data.join(FOLDER).join(format!("{component}.json"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use groundswell_protocol::state::ownership::Consent;
    use groundswell_protocol::state::{DatasetId, Position};

    use super::*;

    fn directories_of_db(data: &Path) -> Directories {
        let name = ComponentName::new("db").unwrap();
        Directories::new(data, &name, Vec::new(), Bounds::of_component(data, "db"))
    }

    fn consent() -> Consent {
        Consent {
            dataset: DatasetId(1),
            began_from: None,
            restored_from: None,
            replaces: Position::default(),
        }
    }

    #[test]
    fn data_is_missing_once_its_log_has_come_and_gone() {
        let data = tempfile::tempdir().unwrap();
        let cluster = data.path().join("state/db/cluster");
        let with_log = |log: &str| directories_of_db(data.path()).with_log(Some(Path::new(log)));
        let directories = with_log("cluster/wal");
        let mut record = DatasetRecord::default();
        record.holding.consent = Some(consent());
        fs::create_dir_all(&cluster).unwrap();
        record.mark(&directories, 7).unwrap();
        assert_eq!(record.inspect(&directories), Files::Recorded);

        fs::create_dir(cluster.join("wal")).unwrap();
        record.mark(&directories, 7).unwrap();
        fs::remove_dir_all(&cluster).unwrap();
        assert_eq!(record.inspect(&directories), Files::Empty);
        assert_eq!(record.inspect(&with_log("other/wal")), Files::Recorded);

        // An operator accepts it as it is.
        record.mark(&directories, 7).unwrap();
        assert_eq!(record.inspect(&directories), Files::Recorded);
    }

    #[test]
    fn a_directory_is_known_however_empty_and_no_other_passes_for_it() {
        let data = tempfile::tempdir().unwrap();
        let state = data.path().join("state/db");
        let name = ComponentName::new("db").unwrap();
        let directories = directories_of_db(data.path());
        let mut record = DatasetRecord::default();
        fs::create_dir_all(state.join("volumes/rows")).unwrap();
        assert_eq!(record.inspect(&directories), Files::Empty);

        record.holding.consent = Some(consent());
        record.mark(&directories, 7).unwrap();
        record.write(data.path(), &name).unwrap();
        let record = DatasetRecord::read(data.path(), &name).unwrap();
        fs::remove_dir_all(state.join("volumes")).unwrap();
        assert_eq!(record.inspect(&directories), Files::Recorded);

        let aside = data.path().join("aside");
        fs::rename(&state, &aside).unwrap();
        assert_eq!(record.inspect(&directories), Files::Empty);
        fs::create_dir(&state).unwrap();
        assert_eq!(record.inspect(&directories), Files::Empty);
        fs::write(state.join("rows"), "").unwrap();
        assert_eq!(record.inspect(&directories), Files::Unknown);

        // A copy that was interrupted has the attribute already.
        let _ = setxattr(&state, record.attribute(), &1_u64.to_le_bytes(), XattrFlags::empty());
        assert_eq!(record.inspect(&directories), Files::Unknown);

        // An operator accepts the new directory, and then the disk with the old one returns.
        let mut accepted = record.clone();
        accepted.mark(&directories, 7).unwrap();
        assert_eq!(accepted.inspect(&directories), Files::Recorded);
        fs::remove_dir_all(&state).unwrap();
        fs::rename(&aside, &state).unwrap();
        assert_ne!(accepted.inspect(&directories), Files::Recorded);
    }
}

//! Records which keeper runs an instance, so that the next agent can adopt it.

use crate::directory::readable_entries;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

pub(super) const FOLDER: &str = "instances";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct InstanceRecord {
    pub(super) keeper: u32,
    /// The keeper's start time in clock ticks since boot, to detect pid reuse.
    pub(super) started_ticks: u64,
    pub(super) output: PathBuf,
}

impl InstanceRecord {
    /// Returns `None` if the record is missing or unreadable; the process is then replaced instead of adopted.
    pub(super) fn read(directory: &Path, id: &str) -> Option<Self> {
        serde_json::from_slice(&fs::read(directory.join(FOLDER).join(id)).ok()?).ok()
    }

    /// Writes the record without syncing it, since no process survives a power cut.
    pub(super) fn write(&self, directory: &Path, id: &str) -> io::Result<()> {
        fs::create_dir_all(directory.join(FOLDER))?;
        fs::write(directory.join(FOLDER).join(id), serde_json::to_vec(self)?)
    }

    /// Removes the record. A failure is harmless: a stale record matches no process.
    pub(super) fn remove(directory: &Path, id: &str) {
        let _ = fs::remove_file(directory.join(FOLDER).join(id));
    }

    /// Removes the records of all keepers whose pids are not among the `living`.
    pub(super) fn remove_stale(directory: &Path, living: &[u32]) {
        for entry in readable_entries(directory.join(FOLDER)) {
            let id = entry.file_name().to_string_lossy().into_owned();
            if Self::read(directory, &id).is_none_or(|record| !living.contains(&record.keeper)) {
                Self::remove(directory, &id);
            }
        }
    }
}

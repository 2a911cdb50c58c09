//! Which process serves, written down for the next agent: it takes over one that runs as it would start it itself.

use super::settings::ServiceSettings;
use groundswell_protocol::digest::Digest;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "serving.json";

/// The process that serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Serving {
    /// The process id of its keeper.
    pub(super) keeper: u32,
    /// The keeper's start time in clock ticks since the boot: a later process may get its number.
    pub(super) started_ticks: u64,
    /// The slot that it was started in.
    pub(super) slot: PathBuf,
    /// Its output file.
    pub(super) output: PathBuf,
    /// A digest of the settings that it was started with.
    pub(super) settings: Digest,
}

impl Serving {
    /// What was written last, if it can be read: without it a process is replaced instead of taken over.
    pub(super) fn read(state_directory: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(state_directory.join(FILE)).ok()?).ok()
    }

    /// Writes it down. Not synced: after a power cut there is no process.
    pub(super) fn write(&self, state_directory: &Path) -> io::Result<()> {
        let (path, temporary) = (state_directory.join(FILE), state_directory.join("serving.json.new"));
        fs::write(&temporary, serde_json::to_vec(self)?)?;
        fs::rename(temporary, path)
    }
}

/// A digest of what a process was given when it was started, and keeps.
pub(super) fn digest_of(settings: &ServiceSettings) -> Digest {
    let ServiceSettings { run, listen, environment, ready, folders, account, .. } = settings;
    let notifies = matches!(ready, super::Readiness::Notify { .. });
    let mut given = format!("{:?}", (run, listen, environment, notifies, folders));
    if let Some(account) = account {
        given.push_str(&format!("{account:?}"));
    }
    Digest::of(given.as_bytes())
}

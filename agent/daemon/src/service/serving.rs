//! Records the serving process in `serving.json`. The next agent adopts it if the settings are unchanged.

use super::settings::ServiceSettings;
use groundswell_protocol::digest::Digest;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "serving.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServingRecord {
    /// The process id of its keeper.
    pub(super) keeper: u32,
    /// The keeper's start time in clock ticks since boot, to detect pid reuse.
    pub(super) started_ticks: u64,
    pub(super) slot: PathBuf,
    pub(super) output: PathBuf,
    /// A digest of the settings that it was started with.
    pub(super) settings: Digest,
}

impl ServingRecord {
    /// `None` if missing or unreadable; the process is then replaced instead of adopted.
    pub(super) fn read(state_directory: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(state_directory.join(FILE)).ok()?).ok()
    }

    /// Not synced: no process survives a power cut.
    pub(super) fn write(&self, state_directory: &Path) -> io::Result<()> {
        let (path, temporary) = (state_directory.join(FILE), state_directory.join("serving.json.new"));
        fs::write(&temporary, serde_json::to_vec(self)?)?;
        fs::rename(temporary, path)
    }
}

/// Hashes the settings that are fixed at process start. It uses their `Debug` text, so renaming one of these types or
/// fields restarts services on an agent upgrade.
pub(super) fn settings_digest(settings: &ServiceSettings) -> Digest {
    let ServiceSettings { run, listen, environment, ready, folders, account, .. } = settings;
    let notifies = matches!(ready, super::Readiness::Notify { .. });
    let mut given = format!("{:?}", (run, listen, environment, notifies, folders));
    if let Some(account) = account {
        given.push_str(&format!("{account:?}"));
    }
    Digest::of(given.as_bytes())
}

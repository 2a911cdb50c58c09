//! What the control API serves straight from the disk: past releases and snapshots.

use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::slots::Slots;
use crate::views::Snapshot;

/// Where an agent keeps them.
#[derive(Clone)]
pub struct Storage {
    pub data: PathBuf,
    pub slots: Arc<Slots>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotView {
    #[serde(flatten)]
    pub snapshot: Snapshot,
    /// A rollback to its version may need it.
    pub pinned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotVerdict {
    pub id: u64,
    /// `None` if it is intact.
    pub damage: Option<String>,
}

/// A version of settings, before a machine has filled anything in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsView {
    pub version: String,
    pub definition: Option<String>,
    /// It came as an encrypted release.
    pub encrypted: bool,
    pub files: Vec<SettingsFile>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsFile {
    pub path: String,
    pub base64: String,
    pub executable: bool,
}

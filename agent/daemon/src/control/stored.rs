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

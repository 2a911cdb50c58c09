//! Snapshots of a component's state, as the control API shows them.

use groundswell_protocol::identity::NodeId;
use serde::{Deserialize, Serialize};

/// Why a snapshot was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    Switch,
    BeforeRestore,
    #[default]
    Manual,
    Scheduled,
    /// Fetched from a copy on another member.
    Fetched,
}

/// The summary of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: u64,
    /// The version whose state it is. Empty if the summary is damaged.
    pub version: String,
    pub reason: Reason,
    pub unix_ms: u64,
    pub files: u64,
    /// The sum of the files' lengths.
    pub bytes: u64,
    /// What no earlier snapshot held and no reflink could share.
    pub added_bytes: u64,
    pub reflinked_bytes: u64,
    /// For a fetched one: whose state it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<NodeId>,
    /// The maintenance job that made it, and that will remove it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The first entry that could not be saved, and why. Only a switch and a restore go on without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_out: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotView {
    #[serde(flatten)]
    pub snapshot: Snapshot,
    /// A rollback to its version may need it.
    pub pinned: bool,
}

/// The result of verifying a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotVerdict {
    pub id: u64,
    /// `None` if it is intact.
    pub damage: Option<String>,
}

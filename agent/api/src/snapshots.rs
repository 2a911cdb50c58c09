//! Snapshots of a component's state, as the control API shows them.

use std::fmt;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::{DatasetId, Position};
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

/// Why a snapshot was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// It precedes a switch, or a migration.
    Switch,
    BeforeRestore,
    #[default]
    Manual,
    Scheduled,
    /// Fetched from a copy on another member.
    Fetched,
}

/// Why a snapshot has data that is nowhere else. It stays until an operator removes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SetAside {
    /// An operator's restore, import or move has replaced it.
    Replaced,
    /// A rollback has replaced it.
    RolledBack,
    /// It has writes that the machine which took the dataset over lacks.
    Superseded,
}

/// The migration that a snapshot precedes. It may be that of another component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub component: ComponentName,
    /// The version and the order of the release that has it.
    pub version: String,
    pub order: ReleaseOrder,
    /// The tree that the component ran until then.
    pub from: Option<Digest>,
    pub to: Digest,
}

impl Migration {
    pub fn of(manifest: &Manifest, from: Option<Digest>) -> Self {
        Self {
            component: manifest.component.clone(),
            version: manifest.version.clone(),
            order: manifest.order,
            from,
            to: manifest.tree,
        }
    }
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
    /// The space that it took on the disk, beside earlier snapshots and without reflinks.
    pub added_bytes: u64,
    pub reflinked_bytes: u64,
    /// For a fetched one: whose state it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<NodeId>,
    /// The maintenance job that made it, and that will remove it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The first entry that it lacks, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_out: Option<String>,
    /// Snapshots of agents before 0.5.0 have neither a dataset nor a position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dataset: Option<DatasetId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_aside: Option<SetAside>,
    /// This machine keeps it as a standby, until its owner has a newer one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_standby_copy: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before_migration: Option<Box<Migration>>,
}

impl Snapshot {
    /// Whether it exists only for the time of an import or export.
    pub fn is_temporary(&self) -> bool {
        self.reason == Reason::Fetched && self.copy_of.is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotView {
    #[serde(flatten)]
    pub snapshot: Snapshot,
    /// A rollback to its version may need it, or it has the data from before a migration.
    pub pinned: bool,
}

/// The result of verifying a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotVerdict {
    pub id: u64,
    /// `None` if it is intact.
    pub damage: Option<String>,
}

/// The steps by which restored data comes to outlast its machine, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unsaved {
    /// It becomes the dataset's next generation when the service may start on it.
    Start,
    Snapshot,
    Copy,
    /// A failover would bring back what was replaced, or would not take place.
    Standby,
}

/// Continues "the restored data".
impl fmt::Display for Unsaved {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Start => "is not in use",
            Self::Snapshot => "has no snapshot",
            Self::Copy => "has no copy",
            Self::Standby => "is on no standby that could take over",
        })
    }
}

/// How far a machine has come in saving a component's data, since that was last restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saving {
    pub left: Option<Unsaved>,
    /// What is in the way. If nothing is left, it says why there are fewer copies than are wanted.
    pub why: Option<String>,
    /// The size of the data, at most.
    pub bytes: u64,
    /// A release with state runs on the machine, or is bound to it.
    pub is_in_use: bool,
}

/// How the copies of one component's state fare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyView {
    pub component: ComponentName,
    /// When the snapshot was made that `holders` have.
    pub unix_ms: Option<u64>,
    /// That snapshot's place in history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<(DatasetId, Position)>,
    pub holders: Vec<NodeId>,
    /// The data was restored, and `holders` do not have the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsaved: Option<Unsaved>,
    pub problem: Option<String>,
    /// `problem` keeps copies from being made, rather than from being made often.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_failing: bool,
    /// There is a newer snapshot that no member has taken, or snapshots are overdue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stale: bool,
    /// What the copy lacks of the state, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<String>,
    /// When the oldest snapshot on the machine was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_since_unix_ms: Option<u64>,
    /// It has files in `$STATE_DIRECTORY`, but its definition has no `[state]`, so no copy is ever made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_undeclared: bool,
}

impl CopyView {
    /// Returns the view of a component that has no copy yet.
    pub fn new(component: ComponentName) -> Self {
        Self {
            component,
            unix_ms: None,
            stamp: None,
            holders: Vec::new(),
            unsaved: None,
            problem: None,
            is_failing: false,
            is_stale: false,
            lacks: None,
            history_since_unix_ms: None,
            is_undeclared: false,
        }
    }
}

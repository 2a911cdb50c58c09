//! What the control API shows of maintenance jobs, and of what runs out: disks, the policy and a guest's token.

use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MaintenanceView {
    pub jobs: Vec<JobView>,
    /// The disks that hold the agent's data, a component's state, or a path of a job.
    pub disks: Vec<DiskView>,
    pub warnings: Vec<Warning>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<crate::upgrades::SystemUpdates>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobView {
    pub name: String,
    /// Its kind: the value of `job` in agent.toml, or `command`.
    pub job: String,
    pub components: Vec<ComponentName>,
    /// Its windows and `every`, in words.
    pub schedule: String,
    pub next: Option<Slot>,
    /// The systemd timer that starts the next run.
    pub timer: Option<String>,
    /// Why a run that is due has not begun.
    pub waits: Option<String>,
    pub running_since: Option<u64>,
    /// The latest runs, newest first.
    pub runs: Vec<Run>,
    /// When the last successful run ended.
    pub succeeded: Option<u64>,
}

/// When this machine may begin one run. All times here are Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// The start of the time that all zones share.
    pub round: u64,
    pub at: u64,
    /// The end of its zone's part.
    pub until: u64,
}

/// One run of a job, which has ended or was missed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub began: u64,
    pub took_ms: u64,
    pub started_by: StartedBy,
    pub outcome: Outcome,
    pub what: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartedBy {
    Agent,
    Timer,
    Operator,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Ok,
    Failed,
    /// Its time passed before it could begin, for all its components or for some.
    Missed,
}

impl Outcome {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Missed => "missed",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RunRequest {
    /// Whether to run only within this machine's slot. A timer asks in this way.
    pub if_due: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunAnswer {
    /// `None` if it was not due, or waits.
    pub run: Option<Run>,
    pub what: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskView {
    /// The first watched folder on it.
    pub path: String,
    pub bytes: u64,
    pub free_bytes: u64,
    /// Both are 0 on file systems without such a limit.
    pub inodes: u64,
    pub free_inodes: u64,
    /// In how many seconds it will be full, if it keeps filling as it has.
    pub full_in_s: Option<u64>,
    /// While it is short of space: the largest of the agent's folders on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub largest: Option<FolderSize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderSize {
    pub path: String,
    /// Whose state, cache or logs it holds. `None` for releases, snapshots and copies.
    pub component: Option<ComponentName>,
    pub bytes: u64,
}

/// A warning that a resource is about to run out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    pub of: Resource,
    /// For a disk: its path.
    pub path: Option<String>,
    pub what: String,
    pub todo: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// The fleet's policy expires, and with it the keys that it names.
    Policy,
    Token,
    Disk,
}

impl Resource {
    pub const ALL: [Self; 3] = [Self::Policy, Self::Token, Self::Disk];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Token => "token",
            Self::Disk => "disk",
        }
    }
}

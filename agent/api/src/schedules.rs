//! Scheduled tasks: what a machine reports of them.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::lease::scheduled::{Run, TaskId};
use groundswell_protocol::time::UnixSeconds;
use serde::{Deserialize, Serialize};

/// What one machine knows of a scheduled task. Another may know of a later run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleReport {
    pub task: TaskId,
    /// As in `0 3 * * * Europe/Berlin`.
    pub schedule: String,
    pub last: Option<Run>,
    pub next: Option<UnixSeconds>,
    /// What is wrong, if this machine is the one to say so.
    pub trouble: Option<String>,
    /// If that is a failed run, the machine that has its output.
    pub failed_on: Option<NodeId>,
}

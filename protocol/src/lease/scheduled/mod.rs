//! Tasks with a schedule: each run starts at most once, and never beside another (S20).
//!
//! A run is a [duty](super::duty) with one difference: a lease that ends without a word counts as a start, so the run is
//! reported and not repeated. Each grantor keeps a [`Ledger`]. Each machine that has the task keeps a [`Scheduler`], which
//! takes these steps when a run is due:
//!
//! 1. It waits for its turn, and *glances* at three grantors. Most machines learn here that another was first.
//! 2. It *surveys* all grantors, and those of earlier censuses that may have granted a run.
//! 3. It claims the lease with a duty's `Attempt`, which renews that while the task runs, and tells the outcome.
//!
//! Wall clocks only name a run and say when it is due. Whether it has started is in the ledgers, and leases go by
//! monotonic clocks. `protocol/DECISIONS.md` has the argument, and what it assumes.

mod ledger;
mod past;
mod scheduler;
mod survey;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::ledger::{Ledger, Stored};
pub use self::past::{Past, Resumption, Run, RunState};
pub use self::scheduler::{Effect, Input, Readiness, Request, Scheduler, Situation};
use super::duty::{Standing, Step};
use crate::committee::Committee;
use crate::identity::NodeId;
use crate::time::UnixSeconds;
use crate::trust::census::Census;
use crate::trust::names::ComponentName;

/// A machine starts no run unless most grantors' clocks are this close to its own.
pub const CLOCKS_AGREE_WITHIN_S: u64 = 30;

/// What runs that must not overlap have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskId {
    pub component: ComponentName,
    pub name: String,
    /// `None` if every machine runs it, each as its own grantor.
    pub ring: Option<String>,
}

/// The grantors of one census.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grantors {
    /// The [order](Census::order) of that census.
    pub census: u64,
    pub members: Vec<NodeId>,
}

impl Grantors {
    pub fn of(census: &Census, ring: &str) -> Self {
        Self { census: census.order(), members: Committee::DutyGrantors.members_in(census, ring) }
    }

    pub fn alone(node: NodeId) -> Self {
        Self { census: 0, members: vec![node] }
    }
}

/// What a machine asks of a grantor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Asks for its [`View`]. A machine that knows of a trouble offers to report that.
    Look {
        offers_report: bool,
        /// The grantor passes it on to machines that have missed the releases in between.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        resumed: Option<Resumption>,
    },
    Lease(Box<Claim>, Step),
}

/// A run that a machine wants to start, with all that its survey has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub run: Run,
    pub past: Past,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    View(Box<View>),
    Lease(Standing),
}

/// What one grantor knows of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// It will grant no run under an earlier census than this.
    pub census: u64,
    pub clock: UnixSeconds,
    pub past: Past,
    pub running: Option<Run>,
    /// Other grantors than today's, which may have granted a run that `past` lacks.
    pub earlier: Vec<Grantors>,
    /// The machine that asked is the one to tell people.
    pub is_reporter: bool,
}

/// What people must hear of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The last run has failed, or was interrupted.
    Ended(Run),
    /// No run has started since this one was due.
    Overdue(UnixSeconds, Obstacle),
    /// Runs have begun again, after a gap.
    Missed(Gap),
    /// The clock has already shown this time, which is now in the future.
    ClockWentBack(UnixSeconds),
}

/// The runs that were due at `from` or later, and before `before`. Each was missed or interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub from: UnixSeconds,
    pub before: UnixSeconds,
}

/// Why a run does not start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    StillRuns(NodeId),
    NoMajority,
    ClocksDiffer,
    /// The grantors have answered, but have not given the lease.
    Refused,
    NoMachine,
    /// Its time has passed, and the task makes no run up.
    TooLate,
    CannotStart(String),
}

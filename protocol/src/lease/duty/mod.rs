//! "One machine of the fleet does this": runs a job once, and never beside another that takes the same lock.
//!
//! Each [grantor](crate::committee::Committee::DutyGrantors) keeps a [`Book`]. A machine that needs the job done makes an
//! [`Attempt`]. It runs the job only while a majority of the grantors lease it the lock, and then tells them how it ended.
//! Two majorities share a member, so the next machine finds either the lease or the outcome (S17). A holder counts a shorter
//! time than a grantor, from before it asked, so their clocks need only run at about the same rate.
//!
//! A job must be safe to repeat, since its machine may die before anybody hears of the outcome. Grantors are trusted to
//! tell the truth and to keep their disks.
//!
//! A new kind of job implements [`Duty`], as [`Migration`] does. The driver carries [`Step`]s to the grantors and
//! [`Standing`]s back, and stores the books.

mod attempt;
mod book;
mod poll;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::attempt::{Attempt, Conclusion, Effect, Input, JobEnd};
pub use self::book::{Book, Holder, Stored};
pub use self::poll::{ANSWER_TIMEOUT, Request};
use crate::facts::RolloutId;
use crate::time::Span;
use crate::trust::names::{ComponentName, is_label};

/// How long a grantor keeps a lease after its last renewal.
pub const LEASE_TIME: Span = Span::seconds(60);
/// How long a holder relies on it. The rest allows for drifting clocks, and for the job's processes to end.
pub const HOLD_TIME: Span = Span::seconds(45);

/// Names one run of a job. Grantors remember its outcome under this name.
pub trait Duty: Clone + PartialEq {
    /// What duties that must not run together have in common.
    type Lock: Clone + Ord;

    fn lock(&self) -> Self::Lock;

    /// Whether its size is bounded, so that a grantor may store it.
    fn is_valid(&self) -> bool;
}

/// A release's migration. It runs once for each ring, and never beside another of its component in that ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub component: ComponentName,
    pub rollout: RolloutId,
    pub ring: String,
}

impl Duty for Migration {
    type Lock = ComponentName;

    fn lock(&self) -> ComponentName {
        self.component.clone()
    }

    fn is_valid(&self) -> bool {
        is_label(&self.ring)
    }
}

/// How a job ended. The error says why it failed.
pub type Outcome = Result<(), String>;

/// What a machine asks of a grantor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Asks for the standing, and changes nothing.
    Look,
    /// Takes the lease, or renews it.
    Acquire,
    Release,
    /// Records the outcome, and releases the lease.
    End(Outcome),
}

/// What a grantor answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    Free,
    /// The machine that asked has the lease.
    Granted,
    /// Another has the lease, or may have it.
    Taken,
    Ended(Outcome),
}

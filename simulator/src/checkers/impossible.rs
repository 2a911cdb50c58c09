//! Reasons why a scenario cannot finish, whatever the protocol does. They are not violations.

use std::fmt;

use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "reason")]
pub enum Impossible {
    /// Fewer jurors are left than the quorum.
    TooFewElectors {
        /// Jurors that are running, honest and connected to each other.
        there: usize,
        /// Jury size.
        of: usize,
        quorum: usize,
    },
    /// The release, or one of its pieces, is on none of the remaining machines.
    NobodyHolds {
        version: String,
        /// The first missing piece; `None` if no machine has a partial download.
        piece: Option<u32>,
    },
    /// An operator paused the rollout and never resumed it.
    Paused { version: String },
    /// The fleet fails more requests than the plan's objective allows.
    BudgetUsedUp { version: String },
    /// A good release's first machines happen to be slower than the others, and too few to tell whether that is chance.
    Unclear { version: String },
    /// Nobody approves a ring that needs it.
    NotApproved { version: String, ring: String },
    /// Jurors wait for machines that are pinned until after the scenario's limit.
    Pinned { version: String },
    /// The window of a machine does not open before the scenario's limit.
    WindowClosed { version: String },
    /// Machines that are gone for good use up the budget of one that lacks the release.
    NoPlace { version: String },
    /// A machine has links to too few electors to get a lease.
    NoLease { machine: u32, needed: usize },
    /// The condition of the publish step was never met.
    NeverPublished { version: String },
    /// A machine cannot reach enough electors to recover its signed facts.
    CannotRecover { machine: u32, needed: usize },
}

impl fmt::Display for Impossible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooFewElectors { there, of, quorum } => {
                write!(f, "too few electors: {there} of {of}, quorum {quorum}")
            }
            Self::NobodyHolds { version, piece: None } => {
                write!(f, "{version} is on none of the remaining nodes")
            }
            Self::NobodyHolds { version, piece: Some(piece) } => {
                write!(f, "piece {piece} of {version} is on none of the remaining nodes")
            }
            Self::Paused { version } => write!(f, "{version} is paused by an operator"),
            Self::BudgetUsedUp { version } => {
                write!(f, "{version} waits for an error budget that is used up")
            }
            Self::Unclear { version } => write!(f, "a comparison of {version} stayed unclear"),
            Self::NotApproved { version, ring } => write!(f, "nobody approves {version} for {ring}"),
            Self::Pinned { version } => write!(f, "{version} waits for machines that stay pinned"),
            Self::WindowClosed { version } => write!(f, "the window of {version} stays closed"),
            Self::NoPlace { version } => write!(f, "machines that are gone use up the budget of {version}"),
            Self::NoLease { machine, needed } => {
                write!(f, "node {machine} cannot reach the {needed} electors it needs for a lease")
            }
            Self::NeverPublished { version } => write!(f, "{version} was never published"),
            Self::CannotRecover { machine, needed } => {
                write!(f, "node {machine} cannot reach the {needed} electors it needs to recover")
            }
        }
    }
}

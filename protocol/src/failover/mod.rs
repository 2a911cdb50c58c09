//! Failover: a standby takes a service and its data over when their owner is lost (S25, S26, L10).
//!
//! Each service with `failover` has one [`Record`], which its owner signs. It names the standbys, and three or five
//! *grantors*, among them the owner and the standbys. Every machine plays its part through a [`Participant`].
//!
//! - The owner sends its record to the grantors every few seconds. It has a lease while a majority of them, or all
//!   standbys, store that record and have voted for no later owner.
//! - The record lists the standbys that are *ready*: their copy is recent enough even if the owner writes until its
//!   lease ends. So only the owner's clock measures the loss.
//! - A ready standby becomes the owner by an election. A grantor votes only after the owner's lease must have ended,
//!   once in each term, and never for a machine with an older record than its own.
//! - An operator's move needs an election too, so it cannot start a second writer either.
//!
//! | file | purpose |
//! |---|---|
//! | `record` | the record, and when it overrides signed placement |
//! | `message`, `situation` | what machines send, and what the driver knows |
//! | `participant` | a machine's memory, and whom it calls |
//! | `grantor` | answering |
//! | `owner`, `cohort` | keeping the record and the lease; choosing standbys and grantors |
//! | `election` | becoming the owner |
//!
//! `protocol/DECISIONS.md` has the argument.

mod cohort;
mod election;
mod grantor;
mod message;
mod owner;
mod participant;
mod record;
mod situation;

pub use self::election::Outage;
pub use self::message::{Answer, CopyId, Purpose, Question, Request};
pub use self::participant::{Participant, Stored};
pub use self::record::{Binding, Incarnation, Phase, Record, SignedRecord, Takeover};
pub use self::situation::{Situation, Terms};
use crate::time::Span;

/// The owner's processes are killed this long after it has sent its last successful renewal.
pub const LEASE: Span = Span::seconds(20);
/// The shortest wait for a silent owner. The margin is for clocks that differ in rate, and for removing a container.
pub const AFTER_MIN: Span = Span::seconds(30);
/// How much longer grantors wait for an agent that has ended in order, as for a reboot.
pub const PLANNED_ABSENCE: Span = Span::seconds(300);
pub const ANSWER_TIMEOUT: Span = Span::seconds(8);
pub const GRANTORS_MIN: usize = 3;
const GRANTORS_MAX: usize = 5;
pub const STANDBYS_MAX: usize = GRANTORS_MAX - 1;
const ASK_EVERY: Span = Span::seconds(2);
/// A machine counts as silent after this time.
const SILENT_AFTER: Span = Span::seconds(10);

//! Replicas: which machines run a component that is not meant for all.
//!
//! The replicas of a component in one audience are a [`Group`] with numbered *seats*. A machine leases a seat from a
//! majority of the few *grantors* of the audience's environments, and renews all that it has from them with one heartbeat.
//! While nothing changes, heartbeats are five times as far apart.
//! Grantors keep no seat on disk: after a start they first listen for as long as a lease lasts.
//!
//! One grantor is the *planner*. It asks machines for their [offers](fit::Offer) when a seat is free, and invites the
//! best. An invitation has no force: the machine checks its own capacity, and needs the majority.
//!
//! A replica without a seat keeps running until enough seated ones are ready. That one rule covers drains, scaling
//! down, moves, and the healing of a split. An exclusive replica instead stops before its lease ends.
//!
//! | file | purpose |
//! |---|---|
//! | `context` | groups, grantors and timing, as they follow from signed documents |
//! | `fit` | whether a replica fits a machine, and which machines are best |
//! | `message` | what holders and grantors send |
//! | `holder` | a machine's own replicas: claiming, renewing, ending |
//! | `book` | a grantor's record of seats |
//! | `planner` | filling free seats |
//! | `scaling`, `usage` | the number that the load asks for; the past, and forecasts from it |
//! | `grantor`, `status` | joins the last four; reports on them |
//! | `desk` | a machine's dealings with one set of grantors, of which it may be one |
//!
//! `node/placing.rs` connects all this to rollouts.

pub(crate) mod book;
pub mod context;
pub(crate) mod desk;
pub mod fit;
pub(crate) mod grantor;
pub(crate) mod holder;
pub mod message;
mod planner;
mod scaling;
pub mod status;
pub mod usage;

pub use context::Group;

/// The note of a member that skips a release for this reason. Older agents could not read a new reason in a vote.
pub const REPLICA_HAS_MOVED: &str = "its replica has ended, or moved to another machine";

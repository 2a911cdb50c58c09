//! Leases: rights that a machine gets from others, and that end unless it renews them.
//!
//! **For a job that one machine of the fleet does, use [`duty`].** The other kinds have needs of their own:
//!
//! | a lease on | is granted by | needs | its rules are in |
//! |---|---|---|---|
//! | a duty, such as a migration | [`DutyGrantors`] | a majority | [`duty`] |
//! | a run of a scheduled task | [`DutyGrantors`] | a majority, and once that of earlier grantors | [`scheduled`] |
//! | a place in a budget of unavailable machines | [`BudgetGrantors`] | a quorum, since grantors may lie | [`budget`] |
//! | a replica's seat | [`SeatGrantors`] | a majority | [`crate::placement`] |
//! | running a service with failover | its own grantors | a majority, or all standbys | [`crate::failover`] |
//! | sending a notification | [`Witnesses`] | the first that answers, since twice is better than never | the agent |
//! | fetching a piece into a site | one member of that site | that one, since it only saves traffic | [`crate::transfer`] |
//!
//! A grantor of many leases keeps them in a [`LeaseTable`].
//!
//! [`DutyGrantors`]: crate::committee::Committee::DutyGrantors
//! [`BudgetGrantors`]: crate::committee::Committee::BudgetGrantors
//! [`SeatGrantors`]: crate::committee::Committee::SeatGrantors
//! [`Witnesses`]: crate::committee::Committee::Witnesses

pub mod budget;
pub mod duty;
pub mod scheduled;
mod table;

pub use budget::{Answer, Claim, Place};
pub use table::LeaseTable;

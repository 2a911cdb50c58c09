//! Runs a release's migration once for each ring, and never two of a component together.
//!
//! The first electors of the census each keep a [`Book`]. A machine runs the migration only while a majority of them grant
//! it the component's lease, and then tells them how it ended. Two majorities share a member, so the next machine finds
//! either the lease or the outcome. A holder counts a shorter time than a grantor, from before it asked, so the clocks
//! need only run at about the same rate.

mod book;
mod coordinator;
mod holder;
#[cfg(test)]
mod tests;

pub(crate) use self::book::Book;
pub(crate) use self::coordinator::{MigrationRunner, Migrations};
pub(crate) use self::holder::{Attempt, Grantors};

//! The exam's scenario for migrations.

use std::ops::RangeInclusive;

use groundswell_protocol::mutations::Mutation;

use crate::scenario::{Scenario, catalogue};

/// The mutations that need this scenario.
pub(super) const MUTATIONS: RangeInclusive<Mutation> = Mutation::DutyGivenTwice..=Mutation::AbortIgnored;

/// Every seed plays the shipped scenario, and decides which machine gets the lease.
pub(super) fn scenario() -> Scenario {
    catalogue::named("migration", 7).expect("BUG: it is shipped")
}

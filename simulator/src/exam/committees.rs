//! The exam's scenarios for environments with their own voters.

use std::ops::RangeInclusive;

use groundswell_protocol::mutations::Mutation;

use crate::scenario::{Scenario, catalogue};

/// The mutations that need these scenarios.
pub(super) const MUTATIONS: RangeInclusive<Mutation> = Mutation::PredecessorsIgnored..=Mutation::VotersShared;

pub(super) fn scenario(mutation: Mutation) -> Scenario {
    let name = if mutation == Mutation::VotersShared { "staging-off" } else { "own-voters" };
    catalogue::named(name, 7).expect("BUG: it is shipped")
}

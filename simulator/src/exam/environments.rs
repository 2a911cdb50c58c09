//! The exam's scenarios for rollbacks, limited keys, moves and confinements.

use std::ops::RangeInclusive;

use groundswell_protocol::mutations::Mutation;

use crate::scenario::{Scenario, catalogue};

/// The mutations that need these scenarios.
pub(super) const MUTATIONS: RangeInclusive<Mutation> =
    Mutation::RollbackStopped..=Mutation::ConfinementIgnored;

pub(super) fn scenario(mutation: Mutation) -> Scenario {
    let name = match mutation {
        Mutation::RollbackStopped => "rollback-stays",
        Mutation::KeyLimitIgnored => "limited-key",
        Mutation::MovedMachineKeeps => "moved-machine",
        _ => "confinement",
    };
    catalogue::named(name, 7).expect("BUG: it is shipped")
}

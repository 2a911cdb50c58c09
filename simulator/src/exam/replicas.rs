//! The exam's scenarios for replicas.

use std::ops::RangeInclusive;

use groundswell_protocol::mutations::Mutation;

use crate::scenario::{Scenario, catalogue};
use crate::swarm::{self, Extras};

/// Those that need these scenarios.
pub(super) const MUTATIONS: RangeInclusive<Mutation> =
    Mutation::SeatGivenTwice..=Mutation::MovedReleaseOnTrial;

/// The first seeds play shipped scenarios, and the others are generated.
pub(super) fn generate(seed: u64, sizes: &RangeInclusive<u32>) -> Scenario {
    match (1..)
        .zip([("exclusive", 7), ("replicas", 12), ("replicas-lose-a-zone", 12), ("false-start", 7)])
        .find(|(one, _)| *one == seed)
    {
        Some((_, (name, nodes))) => catalogue::named(name, nodes).expect("BUG: it is shipped"),
        None => swarm::generate(seed, sizes, Extras { replicas: true, ..Extras::default() }),
    }
}

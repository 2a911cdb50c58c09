//! The exam's scenarios for windows, pins, rings, budgets, lanes and bundles.

use std::ops::RangeInclusive;

use groundswell_protocol::mutations::Mutation;

use crate::scenario::{Scenario, catalogue};
use crate::swarm::{self, Extras};

/// Those that need these scenarios.
pub(super) const MUTATIONS: RangeInclusive<Mutation> =
    Mutation::WindowIgnored..=Mutation::PartsRevertUnordered;

/// Shipped scenarios with situations that the generator rarely produces.
const RARE: [&str; 4] = ["dead-ring", "wrong-clock", "split-budgets", "bad-bundle"];

/// Every fourth seed plays one of those.
pub fn generate(seed: u64, sizes: &RangeInclusive<u32>) -> Scenario {
    let rare = RARE[usize::try_from(seed / 4).unwrap_or(0) % RARE.len()];
    let shipped = seed.is_multiple_of(4).then(|| catalogue::find(rare, None)?.ok()).flatten();
    shipped.unwrap_or_else(|| swarm::generate(seed, sizes, Extras { rules: false, gates: true }))
}

//! The exam's scenarios for windows, pins, rings, budgets, lanes and bundles.

use std::ops::RangeInclusive;

use groundswell_protocol::mutations::Mutation;

use crate::scenario::{Act, Count, Order, Scenario, Step, When, catalogue};
use crate::swarm::{self, Extras};

/// Those that need these scenarios.
pub(super) const MUTATIONS: RangeInclusive<Mutation> =
    Mutation::WindowIgnored..=Mutation::PartsRevertUnordered;

/// Shipped scenarios with situations that the generator rarely produces, the quickest first.
const RARE: [&str; 7] =
    ["bad-bundle", "pinned-machine", "dead-ring", "approval", "split-budgets", "emergency", "wrong-clock"];

/// The first seeds play those, and the others are generated.
pub fn generate(seed: u64, sizes: &RangeInclusive<u32>) -> Scenario {
    let name = (1..).zip(RARE).find(|(number, _)| *number == seed).map(|(_, name)| name);
    let Some(mut scenario) = name.and_then(|name| catalogue::find(name, None)?.ok()) else {
        return swarm::generate(seed, sizes, Extras { rules: false, gates: true });
    };
    if name == Some("wrong-clock") {
        // Both while the window is closed, so that only its clock stands between each machine and its trial.
        let publishes = scenario.steps.iter_mut().filter(|step| matches!(step.act, Act::Publish { .. }));
        publishes.for_each(|step| step.when = When::At(40_000));
        let act = Act::Command { release: 1, order: Order::Promote(Count::Permille(1000)) };
        scenario.steps.push(Step { when: When::At(60_000), act });
    }
    scenario
}

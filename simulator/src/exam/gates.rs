//! The exam's scenarios for windows, pins, rings, budgets, lanes and bundles.

use std::ops::RangeInclusive;

use groundswell_protocol::mutations::Mutation;

use crate::scenario::{Act, Count, Order, Scenario, Selector, Step, When, catalogue};
use crate::swarm::{self, Extras};

/// Those that need these scenarios.
pub(super) const MUTATIONS: RangeInclusive<Mutation> =
    Mutation::WindowIgnored..=Mutation::PartsRevertUnordered;

/// Changes a shipped scenario so that one rule alone keeps it safe.
type Variation = fn(&mut Scenario);

/// Shipped scenarios with situations that the generator rarely produces, the quickest first.
const RARE: [(&str, Variation); 8] = [
    ("bad-bundle", |_| {}),
    ("pinned-machine", |_| {}),
    ("dead-ring", |_| {}),
    ("approval", |_| {}),
    ("split-budgets", |_| {}),
    ("emergency", |_| {}),
    ("wrong-clock", promote_outside_window),
    ("split-budgets", restart_after_done),
];

/// The first seeds play those, and the others are generated.
pub fn generate(seed: u64, sizes: &RangeInclusive<u32>) -> Scenario {
    let Some((_, (name, vary))) = (1..).zip(RARE).find(|(number, _)| *number == seed) else {
        return swarm::generate(seed, sizes, Extras { gates: true, ..Extras::default() });
    };
    let mut scenario = catalogue::find(name, None).and_then(Result::ok).expect("BUG: it is shipped");
    vary(&mut scenario);
    scenario
}

fn promote(scenario: &mut Scenario, milliseconds: u64, ranks: u32) {
    let act = Act::Command { release: 1, order: Order::Promote(Count::Number(ranks)) };
    scenario.steps.push(Step { when: When::At(milliseconds), act });
}

/// Only its clock then stands between each machine and its trial. The checker allows a wrong clock an error of 95 s, so
/// the window has been closed for longer.
fn promote_outside_window(scenario: &mut Scenario) {
    let publishes = scenario.steps.iter_mut().filter(|step| matches!(step.act, Act::Publish { .. }));
    publishes.for_each(|step| step.when = When::At(150_000));
    promote(scenario, 170_000, scenario.nodes);
}

/// Grantors also count the votes of a live rollout. Of a trial after it is done they know only by its lease.
fn restart_after_done(scenario: &mut Scenario) {
    scenario.plan.trial_s = 30;
    scenario.releases.truncate(2);
    scenario.steps.retain(|step| matches!(step.act, Act::Publish { release: 1, .. }));
    promote(scenario, 6_000, scenario.nodes + 1);
    let act = Act::Crash { who: Selector::OfFleet(1000), back_after: Some(1_000) };
    scenario.steps.push(Step { when: When::At(20_000), act });
}

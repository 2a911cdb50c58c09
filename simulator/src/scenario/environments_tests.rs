//! Plays the shipped scenarios of rollbacks and environments, with random crashes and partitions around each step.

use std::ops::RangeInclusive;

use super::{Act, Scenario, Selector, Step, When, catalogue};
use crate::generator::Generator;
use crate::swarm::{RunResult, play};

fn with_faults(name: &str, seed: u64) -> Scenario {
    let mut scenario = catalogue::named(name, 7).unwrap();
    let mut draw = Generator::new(seed).split("faults", 0);
    for step in scenario.steps.clone() {
        let When::At(at) = step.when else { continue };
        let when = When::At(at + draw.between(0, 20_000).saturating_sub(4_000));
        let lasts = draw.between(1_000, 40_000);
        if draw.chance(700) {
            let who = Selector::Node(u32::try_from(draw.below(scenario.nodes.into())).unwrap());
            scenario.steps.push(Step { when, act: Act::Crash { who, back_after: Some(lasts) } });
        } else {
            scenario.steps.push(Step { when, act: Act::Split { permille: 300 } });
            scenario.steps.push(Step { when: When::After(lasts), act: Act::Heal });
        }
    }
    scenario
}

fn check_seeds(seeds: RangeInclusive<u64>) {
    let mut failures = Vec::new();
    for seed in seeds {
        for name in
            ["rollback-stays", "limited-key", "moved-machine", "confinement", "staging-off", "own-voters"]
        {
            let (result, _) = play(&with_faults(name, seed), seed, false);
            if result != RunResult::Held {
                failures.push(format!("{name}, seed {seed}: {result:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn properties_hold_for_seeds_1_and_2() {
    check_seeds(1..=2);
}

#[test]
#[ignore = "long"]
fn properties_hold_for_seeds_3_to_100() {
    check_seeds(3..=100);
}

#[test]
#[ignore = "long"]
fn a_limited_key_releases_in_a_fleet_whose_jurors_are_not_all_linked() {
    let (result, _) = play(&catalogue::named("limited-key", 100).unwrap(), 1, false);
    assert_eq!(result, RunResult::Held);
}

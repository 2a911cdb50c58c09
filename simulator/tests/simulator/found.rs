//! Regression tests: shrunk scenarios in `found/` for bugs that the swarm found. Each file starts by describing its
//! bug.

use std::path::Path;

use groundswell_simulator::report::Outcome;
use groundswell_simulator::scenario::{Scenario, file};
use groundswell_simulator::world::World;

/// Larger fleets take many seconds in a debug build.
const QUICK_NODES_MAX: u32 = 10;

fn read(name: &str) -> Scenario {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/found").join(format!("{name}.toml"));
    let text = std::fs::read_to_string(&path).expect("a scenario file");
    file::parse(&text, name, None).unwrap_or_else(|error| panic!("{error}"))
}

fn play(name: &str) -> Outcome {
    let scenario = read(name);
    let seed = scenario.seed.expect("a regression scenario has a seed");
    World::play(scenario, seed, Box::new(|_| {}))
}

/// Plays the scenarios whose number of machines is chosen, and returns how many these are.
fn check_scenarios(is_chosen: impl Fn(u32) -> bool) -> usize {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/found");
    let mut played = 0;
    for entry in std::fs::read_dir(folder).expect("the folder of scenarios") {
        let path = entry.expect("an entry of the folder").path();
        let name = path.file_stem().and_then(|name| name.to_str()).expect("a name");
        if !is_chosen(read(name).nodes) {
            continue;
        }
        let outcome = play(name);
        assert!(outcome.violations.is_empty(), "{name}: {}", outcome.summary());
        played += 1;
    }
    played
}

#[test]
fn regression_scenarios_of_small_fleets_violate_no_property() {
    assert!(check_scenarios(|nodes| nodes <= QUICK_NODES_MAX) >= 27);
}

#[test]
#[ignore = "long"]
fn regression_scenarios_of_large_fleets_violate_no_property() {
    assert!(check_scenarios(|nodes| nodes > QUICK_NODES_MAX) >= 9);
}

#[test]
fn a_rollout_without_a_quorum_to_open_times_out() {
    let outcome = play("one-stop-and-no-quorum");
    assert!(outcome.ending.is_some(), "{}", outcome.summary());
}

#[test]
fn a_release_stops_without_gossip_despite_an_unheard_node() {
    let outcome = play("unheard-without-gossip");
    assert_eq!(outcome.ending.as_deref(), Some("stopped"), "{}", outcome.summary());
}

//! Regression tests: shrunk scenarios in `found/` for bugs that the swarm found. Each file starts by describing its
//! bug.

use std::path::Path;

use groundswell_simulator::report::Outcome;
use groundswell_simulator::scenario::file;
use groundswell_simulator::world::World;

fn play(name: &str) -> Outcome {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/found").join(format!("{name}.toml"));
    let text = std::fs::read_to_string(&path).expect("a scenario file");
    let scenario = file::parse(&text, name, None).unwrap_or_else(|error| panic!("{error}"));
    let seed = scenario.seed.expect("a regression scenario has a seed");
    World::play(scenario, seed, Box::new(|_| {}))
}

#[test]
fn regression_scenarios_violate_no_property() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/found");
    let mut played = 0;
    for entry in std::fs::read_dir(folder).expect("the folder of scenarios") {
        let path = entry.expect("an entry of the folder").path();
        let name = path.file_stem().and_then(|name| name.to_str()).expect("a name");
        let outcome = play(name);
        assert!(outcome.violations.is_empty(), "{name}: {}", outcome.summary());
        played += 1;
    }
    assert!(played >= 9);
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

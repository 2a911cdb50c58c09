//! Runs scenarios on small fleets. The checkers verify the general properties; these tests add the expectations
//! specific to each scenario.

use groundswell_protocol::facts::StopReason;

use super::{Act, Count, Goal, Liar, Lie, Scenario, Selector, Step, When, catalogue, random};
use crate::checkers::impossible::Impossible;
use crate::determinism::run_twice;
use crate::report::Outcome;
use crate::world::World;

fn play(scenario: Scenario, seed: u64) -> Outcome {
    World::play(scenario, seed, Box::new(|_| {}))
}

fn run_checked(name: &str, nodes: u32, seed: u64) -> Outcome {
    let scenario = catalogue::named(name, nodes).expect("BUG: the scenario is shipped");
    let outcome = play(scenario, seed);
    assert!(outcome.violations.is_empty(), "{}", outcome.summary());
    outcome
}

#[test]
fn the_seed_determines_the_run() {
    let fingerprint = |seed| run_checked("loss", 7, seed).fingerprint;
    assert_eq!(fingerprint(1), fingerprint(1));
    assert_ne!(fingerprint(1), fingerprint(2));
}

#[test]
fn a_good_release_completes_in_fleets_of_every_size() {
    for nodes in [1, 2, 3, 4, 7, 12] {
        let outcome = run_checked("calm-day", nodes, u64::from(nodes));
        assert_eq!(outcome.exposed, nodes);
        assert_eq!(outcome.ending.as_deref(), Some("done"));
    }
}

#[test]
fn a_bad_release_stops_inside_its_first_wave() {
    for (nodes, most) in [(1, 1), (2, 1), (3, 1), (4, 2), (7, 2), (12, 2)] {
        let outcome = run_checked("bad-release", nodes, 1);
        assert!(outcome.exposed <= most, "{}", outcome.summary());
        assert_eq!(outcome.ending.as_deref(), Some("stopped"));
    }
}

#[test]
fn a_release_that_fails_late_stops_too() {
    for name in ["late-bad", "crashes-host"] {
        assert!(run_checked(name, 7, 1).exposed <= 4);
    }
}

#[test]
fn a_killed_leader_is_replaced() {
    for (nodes, seed) in [(4, 1), (7, 2), (12, 3)] {
        let outcome = run_checked("leader-killed", nodes, seed);
        assert!(outcome.exposed >= nodes - 1, "{}", outcome.summary());
    }
}

#[test]
fn partitions_heal() {
    for seed in 1..=2 {
        run_checked("split-brain", 7, seed);
        run_checked("minority", 7, seed);
    }
}

#[test]
fn crashes_only_delay_a_rollout() {
    for seed in 1..=2 {
        run_checked("black-friday", 5, seed);
        run_checked("trial-crash", 4, seed);
    }
}

#[test]
fn restoring_an_old_disk_image_violates_no_property() {
    for seed in 1..=3 {
        run_checked("restored-disk", 5, seed);
    }
}

/// Runs the shipped scenarios whose smallest fleet is of one of these sizes.
fn check_shipped_scenarios(sizes: impl std::ops::RangeBounds<u32>) {
    // The slowest of them has a test of its own, and so has each from `window-closes` on.
    let names = catalogue::names().into_iter().take_while(|name| *name != "window-closes");
    let mut played = 0;
    for name in names.filter(|name| *name != "slow-leak") {
        let scenario = catalogue::find(name, None).expect("it is shipped").expect("it is valid");
        let nodes = scenario.nodes_min.max(5);
        if !sizes.contains(&nodes) {
            continue;
        }
        let outcome = run_checked(name, nodes, 1);
        assert!(outcome.ending.is_some(), "{}", outcome.summary());
        played += 1;
    }
    assert!(played > 0);
}

#[test]
fn shipped_scenarios_for_small_fleets_reach_their_goal() {
    check_shipped_scenarios(..=16);
}

#[test]
#[ignore = "long"]
fn shipped_scenarios_for_large_fleets_reach_their_goal() {
    check_shipped_scenarios(17..);
}

#[test]
fn isolated_core_settles_or_reports_why_it_cannot() {
    let mut ended = 0;
    for seed in 1..=8 {
        let mut scenario = catalogue::named("calm-day", 7).expect("BUG: the scenario is shipped");
        scenario
            .steps
            .push(Step { when: When::Opened { release: 1, ranks: Count::Number(2) }, act: Act::Core });
        scenario.goal = Goal::Ends(1);
        let outcome = play(scenario, seed);
        assert!(outcome.violations.is_empty(), "{}", outcome.summary());
        assert_ne!(outcome.impossible.is_some(), outcome.settled_ms.is_some(), "{}", outcome.summary());
        ended += u32::from(outcome.settled_ms.is_some());
    }
    assert!(ended > 0);
}

#[test]
fn a_fleet_without_enough_electors_holds_and_says_why() {
    let mut scenario = catalogue::named("calm-day", 7).expect("BUG: the scenario is shipped");
    for node in 3..6 {
        let act = Act::Crash { who: Selector::Node(node), back_after: None };
        scenario.steps.push(Step { when: When::Opened { release: 1, ranks: Count::Number(2) }, act });
    }
    let outcome = play(scenario, 1);
    let why = Impossible::TooFewElectors { there: 4, of: 7, quorum: 5 };
    assert_eq!(outcome.impossible, Some(why.clone()), "{}", outcome.summary());
    assert_eq!(why.to_string(), "too few electors: 4 of 7, quorum 5");
    assert_eq!(outcome.violations, []);
}

#[test]
fn outcome_names_the_piece_that_no_node_holds() {
    let mut scenario = catalogue::named("calm-day", 7).expect("BUG: the scenario is shipped");
    scenario.releases[1].delta_bytes = None;
    scenario.links.up_bytes = 400_000;
    let act = Act::Crash { who: Selector::Publisher, back_after: None };
    scenario.steps.push(Step { when: When::At(15_000), act });
    let outcome = play(scenario, 1);
    let Some(Impossible::NobodyHolds { piece: Some(piece), .. }) = &outcome.impossible else {
        panic!("{}", outcome.summary());
    };
    let why = format!("piece {piece} of 2.0.0 is on none of the remaining nodes");
    assert!(outcome.summary().contains(&why), "{}", outcome.summary());
    assert_eq!(outcome.violations, []);
}

#[test]
fn agents_of_another_version_are_refused_and_the_rest_completes() {
    for nodes in [4, 7, 12] {
        let outcome = run_checked("mixed-versions", nodes, 1);
        assert_eq!((outcome.exposed, outcome.ending.as_deref()), (nodes, Some("done")));
        assert!(outcome.counters.refusals > 0, "{}", outcome.summary());
    }
}

#[test]
fn lying_leader_cannot_rush_or_stop_a_rollout() {
    for (nodes, seed) in [(4, 1), (7, 2), (12, 3)] {
        assert_eq!(run_checked("lying-leader", nodes, seed).exposed, nodes);
    }
}

#[test]
#[ignore = "long"]
fn a_slow_leak_is_caught_on_the_canaries() {
    let outcome = run_checked("slow-leak", 7, 1);
    assert!(outcome.exposed <= 2 && outcome.virtual_ms > 3_600_000, "{}", outcome.summary());
}

#[test]
fn node_enrolled_late_still_gets_the_release() {
    let mut scenario = catalogue::named("calm-day", 5).expect("BUG: the scenario is shipped");
    scenario.steps.push(Step { when: When::At(10_000), act: Act::Enrol { who: Selector::Node(3) } });
    let outcome = play(scenario, 1);
    assert!(outcome.violations.is_empty(), "{}", outcome.summary());
    assert_eq!(outcome.exposed, 5);
}

#[test]
fn forged_ballots_open_nothing() {
    let mut scenario = catalogue::named("calm-day", 4).expect("BUG: the scenario is shipped");
    scenario.liars = vec![Liar { who: Selector::Node(2), lie: Lie::Forges }];
    let outcome = play(scenario, 1);
    assert!(outcome.violations.is_empty(), "{}", outcome.summary());
    assert!(outcome.counters.refusals > 0);
}

/// Runs each seed twice; the runs must be identical.
fn check_seeds(seeds: std::ops::RangeInclusive<u64>) {
    for seed in seeds {
        let outcome =
            run_twice(&random::generate(seed, &(4..=12)), seed).unwrap_or_else(|parting| panic!("{parting}"));
        assert!(outcome.violations.is_empty(), "{}", outcome.summary());
    }
}

#[test]
fn properties_hold_for_seeds_1_to_6() {
    check_seeds(1..=6);
}

#[test]
#[ignore = "long"]
fn properties_hold_for_seeds_7_to_300() {
    check_seeds(7..=300);
}

#[test]
fn a_release_that_is_up_but_worse_is_stopped_by_the_rule_meant_for_it() {
    for (name, nodes, reason, most) in [
        ("slower", 16, StopReason::Comparison, 4),
        ("more-errors", 7, StopReason::Evidence, 2),
        ("memory-leak", 7, StopReason::Evidence, 2),
        ("metric-disappears", 7, StopReason::Expired, 2),
    ] {
        let outcome = run_checked(name, nodes, 1);
        assert!(outcome.stop_reason == Some(reason) && outcome.exposed <= most, "{}", outcome.summary());
    }
}

#[test]
fn a_release_waits_for_the_error_budget() {
    let mut scenario = catalogue::named("budget-used-up", 5).expect("BUG: the scenario is shipped");
    let outcome = play(scenario.clone(), 1);
    assert!(outcome.times.first_measured_ms > Some(480_000) && outcome.exposed == 5, "{}", outcome.summary());
    scenario.load.errors = super::load::Share::per_cent(1);
    let outcome = play(scenario, 1);
    assert_eq!(outcome.impossible, Some(Impossible::BudgetUsedUp { version: "2.0.0".to_owned() }));
    assert!(outcome.violations.is_empty() && outcome.exposed == 0, "{}", outcome.summary());
}

#[test]
fn properties_hold_under_rules_for_seeds_1_to_2() {
    check_seeds_under_rules(1..=2);
}

#[test]
#[ignore = "long"]
fn properties_hold_under_rules_for_seeds_3_to_25() {
    check_seeds_under_rules(3..=25);
}

fn check_seeds_under_rules(seeds: std::ops::RangeInclusive<u64>) {
    for seed in seeds {
        let scenario = crate::swarm::generate(
            seed,
            &(4..=12),
            crate::swarm::Extras { rules: true, ..Default::default() },
        );
        let outcome = run_twice(&scenario, seed).unwrap_or_else(|parting| panic!("{parting}"));
        assert!(outcome.violations.is_empty(), "{}", outcome.summary());
    }
}

/// A release with the given health on seven machines, two of them of class "edge".
fn with_health(health: &str, goal: &str) -> Scenario {
    let text = format!(
        "name = \"ill\"\nabout = \"test\"\nnodes = 7\nlimit = \"30m\"\ngoal = {{ {goal} = \"2\" }}\n\
         [[group]]\nnodes = 5\n[[group]]\nnodes = 2\nclass = \"edge\"\n\
         [[release]]\nversion = \"1\"\nsequence = 1\n\
         [[release]]\nversion = \"2\"\nsequence = 2\n{health}\n\
         [[step]]\nat = \"5s\"\npublish = {{ release = \"2\", on = 0 }}\n"
    );
    super::file::parse(&text, "ill", None).unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn every_kind_of_bad_release_reaches_few_machines() {
    for (health, most) in [
        ("health = \"fails-at-boot\"", 2),
        ("health = { leaks = \"2s\" }", 2),
        ("health = { fails-on-class = \"server\" }", 4),
        ("health = \"spoils-state\"", 2),
    ] {
        let goal = if health.contains("class") { "ends" } else { "stops" };
        let outcome = play(with_health(health, goal), 1);
        assert!(outcome.violations.is_empty(), "{health}: {}", outcome.summary());
        assert!(outcome.exposed <= most, "{health}: {}", outcome.summary());
    }
}

#[test]
fn falsely_healthy_release_completes_and_is_counted_as_unnoticed() {
    let outcome = play(with_health("health = \"lies\"", "completes"), 1);
    assert!(outcome.violations.is_empty(), "{}", outcome.summary());
    assert_eq!((outcome.exposed, outcome.unnoticed), (7, 7));
}

#[test]
fn a_thief_below_the_threshold_gets_nothing_accepted() {
    for thief in ["one-key", "one-key-twice", "other-roles", "machines"] {
        let mut scenario = with_health("", "completes");
        let forged = format!(
            "{}\n[[release]]\nversion = \"9\"\nsequence = 9\nsigned = false\nthief = \"{thief}\"\n\
             [[step]]\nat = \"6s\"\npublish = {{ release = \"9\", on = 3 }}\n",
            super::file::write(&scenario)
        );
        scenario = super::file::parse(&forged, "thief", None).unwrap_or_else(|error| panic!("{error}"));
        let outcome = play(scenario, 1);
        assert!(outcome.violations.is_empty(), "{thief}: {}", outcome.summary());
        assert_eq!(outcome.exposed, 7);
        assert!(outcome.counters.refusals > 0, "{thief}");
    }
}

//! What the shipped scenarios with brief trials, evidence and a watch must show beyond the properties.

use super::gates_tests::play;
use super::{catalogue, file};
use crate::determinism::run_twice;
use crate::report::Outcome;
use crate::swarm::{Extras, generate};

const RULES: Extras =
    Extras { rules: true, gates: false, audiences: false, replicas: false, migrations: false };

/// Also returns the log.
fn play_shipped(name: &str) -> (Outcome, String) {
    play(catalogue::named(name, 7).expect("BUG: the scenario is shipped"))
}

#[test]
fn only_the_canary_has_a_full_trial() {
    let (outcome, log) = play_shipped("brief-trials");
    let (canary, later) = outcome.waves.split_first().expect("a wave");
    assert!(canary.milliseconds >= 35_000 && later.iter().all(|wave| wave.milliseconds < 6_000), "{log}");
}

#[test]
fn brief_trials_open_nothing_once_the_canary_has_failed() {
    let (outcome, log) = play_shipped("canary-fails-late");
    assert!(!log.contains("2.0.0: done") && outcome.exposed < 7, "{log}");
}

#[test]
fn the_canary_waits_for_its_check_and_then_for_an_operator() {
    let (_, log) = play_shipped("canary-gate");
    let (before, _) = log.split_once("approves canary").expect("an approval");
    assert!(before.contains("ring passes") && before.matches(": open ").count() == 1, "{log}");
}

#[test]
fn idle_machines_do_not_outvote_the_one_with_clients() {
    let (_, log) = play_shipped("idle-majority");
    assert!(log.contains("failed with more requests") && !log.contains("2.0.0: done"), "{log}");
}

#[test]
fn a_rollout_waits_for_a_trial_that_is_finding_errors() {
    let (_, log) = play_shipped("errors-at-the-end");
    let (before, _) = log.split_once("2.0.0: done").expect("it is done");
    assert!(before.contains("is back on"), "{log}");
}

#[test]
fn a_release_that_is_clearly_worse_once_it_is_done_is_recalled() {
    for name in ["quiet-site", "pinned-under-watch", "crashes-again"] {
        let (_, log) = play_shipped(name);
        let (_, later) = log.split_once("2.0.0: done").expect("it is done first");
        assert!(later.contains("goes back under watch") && later.contains("2.0.0: stopped"), "{log}");
    }
}

#[test]
fn one_machine_takes_only_itself_back() {
    let (outcome, log) = play_shipped("one-complaint");
    assert_eq!(outcome.left_behind, 1, "{log}");
}

#[test]
fn no_machine_goes_back_without_leave_or_after_the_watch() {
    for (name, alarms) in [("only-an-alarm", 7), ("watch-is-over", 0)] {
        let (_, log) = play_shipped(name);
        assert!(log.matches("raises an alarm").count() == alarms && !log.contains("is back on"), "{log}");
    }
}

#[test]
fn a_caller_stops_the_release_that_breaks_it() {
    let (_, log) = play_shipped("breaks-its-caller");
    assert!(!log.contains("2.0.0: done"), "{log}");
}

#[test]
fn machines_return_to_a_good_release_after_an_outage() {
    let (outcome, log) = play_shipped("outage-under-watch");
    assert!(log.contains("goes back under watch") && outcome.left_behind == 0, "{log}");
}

#[test]
fn scenarios_with_a_watch_are_valid_and_can_be_written() {
    let mut all = String::new();
    for seed in 0..300 {
        let scenario = generate(seed, &(1..=20), Extras { gates: seed % 2 == 0, ..RULES });
        let text = file::write(&scenario);
        assert_eq!(file::parse(&text, "random", None).as_ref(), Ok(&scenario), "{text}");
        all.push_str(&text);
    }
    for word in [
        "\nlater = ",
        "\nwatch = ",
        "\ncanary = ",
        "\nlull = ",
        "\nidle = ",
        "\nenrol = ",
        "lists-clients",
        "breaks-callers",
        "crashes-every",
        "blames-late",
    ] {
        assert!(all.contains(word), "no seed generates {word}");
    }
}

#[test]
fn the_fleet_settles_where_it_once_did_not() {
    for seed in [300_109, 300_241, 401_218] {
        let outcome = run_twice(&generate(seed, &(4..=12), RULES), seed);
        let outcome = outcome.unwrap_or_else(|parting| panic!("{parting}"));
        assert!(outcome.violations.is_empty(), "seed {seed}: {}", outcome.summary());
    }
}

#[test]
#[ignore = "long"]
fn properties_hold_with_rules_for_seeds_1_to_200() {
    for seed in 1..=200 {
        let outcome = run_twice(&generate(seed, &(4..=12), RULES), seed);
        let outcome = outcome.unwrap_or_else(|parting| panic!("{parting}"));
        assert!(outcome.violations.is_empty(), "seed {seed}: {}", outcome.summary());
    }
}

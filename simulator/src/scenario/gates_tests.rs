//! What the shipped scenarios with windows, rings, budgets, lanes, pins and bundles must show beyond the properties.

use std::cell::RefCell;
use std::rc::Rc;

use super::releases::CheckModel;
use super::{Act, Scenario, catalogue, file};
use crate::checkers::impossible::Impossible;
use crate::determinism::run_twice;
use crate::report::{Outcome, ReleaseOutcome};
use crate::swarm::{Extras, generate};
use crate::world::World;

const HOUR_MS: u64 = 3_600_000;

fn shipped(name: &str) -> Scenario {
    catalogue::named(name, 12).expect("BUG: the scenario is shipped")
}

/// Also returns the log.
pub(super) fn play(scenario: Scenario) -> (Outcome, String) {
    let log = Rc::new(RefCell::new(String::new()));
    let sink = Rc::clone(&log);
    let outcome = World::play(scenario, 1, Box::new(move |line| sink.borrow_mut().extend([line, "\n"])));
    assert!(outcome.violations.is_empty(), "{}{}", log.borrow(), outcome.summary());
    (outcome, log.take())
}

fn release<'a>(outcome: &'a Outcome, version: &str) -> &'a ReleaseOutcome {
    outcome.releases.iter().find(|release| release.version == version).expect("it was published")
}

#[test]
fn a_kill_reaches_every_machine_within_two_seconds() {
    let kill = play(shipped("kill-switch")).0.kill.expect("a kill");
    assert!(kill.machines == 12 && kill.last_after_ms < 2_000, "{kill:?}");
}

#[test]
fn a_window_that_closes_in_a_wave_is_waited_for_over_the_weekend() {
    let (outcome, log) = play(shipped("window-closes"));
    assert_eq!((outcome.exposed, outcome.skipped_ms.div_ceil(HOUR_MS)), (12, 65), "{log}");
    let (friday, monday) = log.split_once("clocks jump").expect("a wait");
    assert!(friday.contains(": open ") && monday.contains(": open "), "{log}");
}

#[test]
fn each_zone_waits_for_its_own_night() {
    let (outcome, log) = play(shipped("window-by-zone"));
    assert_eq!((outcome.exposed, outcome.skipped_ms.div_ceil(HOUR_MS)), (12, 17), "{log}");
}

#[test]
fn wrong_clocks_are_noticed_and_outvoted() {
    let (outcome, log) = play(shipped("wrong-clock"));
    assert!(log.contains("machine 11 finds its clock") && log.contains("s behind"), "{log}");
    assert!(outcome.times.ended_ms > Some(745_000) && outcome.exposed == 12, "{log}");
}

#[test]
fn two_rollouts_get_through_one_budget_despite_splits() {
    let (outcome, _) = play(shipped("split-budgets"));
    assert!(outcome.releases.iter().all(|release| release.exposed == 12), "{:?}", outcome.releases);
}

#[test]
fn production_waits_for_its_approval_however_long() {
    let mut scenario = shipped("approval");
    let (outcome, log) = play(scenario.clone());
    assert!(outcome.times.ended_ms > Some(300_000) && log.contains("check of its ring passes"), "{log}");
    scenario.steps.retain(|step| !matches!(step.act, Act::Approve { .. }));
    let (outcome, _) = play(scenario);
    let why = Impossible::NotApproved { version: "2.0.0".to_owned(), ring: "production".to_owned() };
    assert_eq!((outcome.exposed, outcome.impossible), (3, Some(why)));
}

#[test]
fn a_dead_ring_is_passed_only_by_promotion() {
    let mut scenario = shipped("dead-ring");
    assert_eq!(play(scenario.clone()).0.exposed, 9);
    scenario.steps.retain(|step| !matches!(step.act, Act::Command { .. }));
    scenario.goal = super::Goal::Stops(1);
    assert_eq!(play(scenario).0.exposed, 0);
}

#[test]
fn a_check_that_fails_or_hangs_keeps_the_release_in_its_ring() {
    for model in [CheckModel::Fails, CheckModel::Hangs] {
        let mut scenario = shipped("failed-check");
        scenario.releases[1].checks.insert("staging".to_owned(), model);
        assert_eq!(play(scenario).0.exposed, 3);
    }
}

#[test]
fn an_emergency_is_done_while_the_window_is_closed() {
    let (outcome, log) = play(shipped("emergency"));
    assert!(release(&outcome, "tls-2").ended_ms < Some(150_000), "{log}");
    assert!(log.contains("is back on its old version"), "the canary makes way: {log}");
    assert_eq!((release(&outcome, "tls-stolen").exposed, outcome.exposed), (0, 12));
}

#[test]
fn a_rollout_is_done_without_pinned_machines_but_waits_for_a_pinned_ring() {
    let (outcome, log) = play(shipped("pinned-machine"));
    assert!(outcome.times.ended_ms < Some(120_000) && outcome.settled_ms > Some(300_000), "{log}");
    assert_eq!(outcome.exposed, 11);
    let (outcome, log) = play(shipped("pinned-ring"));
    assert!(outcome.times.ended_ms > Some(300_000) && outcome.exposed == 12, "{log}");
}

#[test]
fn a_bundle_with_a_bad_part_goes_back_whole() {
    let (outcome, log) = play(shipped("bad-bundle"));
    let exposed = ["schema-2", "api-2", "2.0.0"].map(|version| release(&outcome, version).exposed);
    assert_eq!(exposed, [3, 3, 2], "{log}");
    assert!(outcome.releases.iter().all(|release| release.ending.as_deref() == Some("stopped")));
}

#[test]
#[ignore = "long"]
fn of_a_hundred_components_only_the_bad_one_is_stopped() {
    let (outcome, _) = play(shipped("hundred-components"));
    let done = outcome.releases.iter().filter(|release| release.ending.as_deref() == Some("done"));
    assert_eq!((done.count(), outcome.exposed), (99, 2));
    assert!(outcome.settled_ms < Some(600_000), "{}", outcome.summary());
}

#[test]
fn mistakes_about_gates_are_refused_with_their_line() {
    for (name, right, wrong, expected) in [
        ("approval", "ring = \"production\" }", "ring = \"producton\" }", "did you mean `production`"),
        ("pinned-ring", "ring 1", "ring 2", "there is no ring 2"),
        ("pinned-ring", ", release = \"1.0.0\", lasts = \"7d\"", ", lasts = \"7d\"", "needs a `release`"),
        ("dead-ring", "[\"staging\", ", "[\"stagin\", ", "did you mean `staging`"),
        ("window-closes", "UTC+1", "Europe/Paris", "an offset"),
        ("window-closes", "35+01:00", "35", "with its offset"),
        ("failed-check", "{ staging = \"fails\"", "{ production = \"fails\"", "no check after this ring"),
        ("emergency", "[emergency]\noutside-windows = true", "", "needs `emergency"),
        ("bad-bundle", "\"shop\"", "\"other\"", "a bundle has 2 to"),
    ] {
        let (_, text) = catalogue::SHIPPED.iter().find(|(known, _)| *known == name).expect("it is shipped");
        let error =
            file::parse(&text.replacen(right, wrong, 1), "a.toml", None).expect_err(wrong).to_string();
        assert!(error.contains(expected) && error.contains("a.toml:"), "{error}");
    }
}

fn check_seeds(seeds: std::ops::RangeInclusive<u64>) {
    for seed in seeds {
        let scenario = generate(seed, &(4..=12), Extras { gates: true, ..Extras::default() });
        let outcome = run_twice(&scenario, seed).unwrap_or_else(|parting| panic!("{parting}"));
        assert!(outcome.violations.is_empty(), "seed {seed}: {}", outcome.summary());
    }
}

#[test]
fn properties_hold_with_gates_for_seeds_1_to_2() {
    check_seeds(1..=2);
}

#[test]
#[ignore = "long"]
fn properties_hold_with_gates_for_seeds_3_to_200() {
    check_seeds(3..=200);
}

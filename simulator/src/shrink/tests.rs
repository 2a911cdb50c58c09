//! Tests that artificial failures shrink to exactly their cause.

use std::assert_matches;
use std::time::Duration;

use super::{Failing, Reproduces, Settings, Shrinker, has_same_failure, shrink};
use crate::checkers::Property;
use crate::scenario::{Act, Goal, Lie, Scenario, Selector, When, random};
use crate::swarm::{self, RunResult};

const SETTINGS: Settings = Settings { budget: Duration::from_secs(3600), threads: 2 };

fn shrunk(scenario: Scenario, liveness: bool, reproduces: &Reproduces<'_>) -> Failing {
    let failing = Failing { scenario, seed: 77 };
    assert!(reproduces(&failing), "the planted failure is there");
    Shrinker::new(failing, liveness, SETTINGS, reproduces, &mut |_, _| {}).run()
}

/// A large scenario with every kind of fault.
fn big() -> Scenario {
    let sizes = 1000..=1000;
    let mut scenario = random::generate(1, &sizes);
    for seed in 2..40 {
        scenario.steps.extend(random::generate(seed, &sizes).steps.into_iter().skip(1));
        scenario.liars.extend(random::generate(seed, &sizes).liars);
    }
    // The merged steps come from scenarios with different zones, so use the default ones.
    scenario.groups.clear();
    scenario.steps.retain(|step| !releases(&step.act, 2));
    assert!(scenario.steps.len() > 100 && scenario.liars.len() > 100);
    assert_eq!(scenario.check(), Ok(()));
    scenario
}

fn releases(act: &Act, of: usize) -> bool {
    matches!(act, Act::Publish { release, .. } | Act::Command { release, .. } if *release >= of)
}

fn crashes(scenario: &Scenario) -> usize {
    scenario.steps.iter().filter(|s| matches!(s.act, Act::Crash { who: Selector::Node(_), .. })).count()
}

fn floods(scenario: &Scenario) -> bool {
    scenario.liars.iter().any(|liar| liar.lie == Lie::Floods)
}

#[test]
fn a_failure_of_two_crashes_a_liar_and_five_machines_shrinks_to_just_that() {
    let reproduces = |f: &Failing| crashes(&f.scenario) >= 2 && floods(&f.scenario) && f.scenario.nodes >= 5;
    let small = shrunk(big(), false, &reproduces).scenario;
    assert_eq!((small.nodes, small.steps.len(), small.liars.len()), (5, 2, 1), "{small:?}");
    assert!(small.steps.iter().all(|step| matches!(step.when, When::At(0) | When::After(0))), "{small:?}");
}

#[test]
fn liveness_failure_keeps_its_heal_and_publish_steps() {
    let splits = |s: &Scenario| s.steps.iter().any(|step| matches!(step.act, Act::Split { .. }));
    let small = shrunk(big(), true, &|f| splits(&f.scenario)).scenario;
    let acts: Vec<&Act> = small.steps.iter().map(|step| &step.act).collect();
    assert_matches!(
        acts.as_slice(),
        [Act::Publish { release: 1, .. }, Act::Split { .. }, Act::Heal],
        "{acts:?}"
    );
    assert_eq!((small.nodes, small.liars.len()), (1, 0));
}

#[test]
fn result_does_not_depend_on_thread_count() {
    let reproduces = |f: &Failing| crashes(&f.scenario) >= 3 && f.scenario.nodes % 3 == 1;
    let by = |threads| {
        let settings = Settings { threads, ..SETTINGS };
        Shrinker::new(Failing { scenario: big(), seed: 1 }, false, settings, &reproduces, &mut |_, _| {})
            .run()
    };
    assert_eq!(by(1), by(2));
}

#[test]
fn every_reported_reduction_still_fails() {
    let reproduces = |f: &Failing| crashes(&f.scenario) >= 2;
    let mut reports = 0;
    let mut on_progress = |failing: &Failing, _: &super::ShrinkProgress| {
        assert!(reproduces(failing));
        reports += 1;
    };
    let _ =
        Shrinker::new(Failing { scenario: big(), seed: 1 }, false, SETTINGS, &reproduces, &mut on_progress)
            .run();
    assert!(reports > 3);
}

#[test]
fn zero_budget_leaves_the_scenario_unchanged() {
    let settings = Settings { budget: Duration::ZERO, ..SETTINGS };
    let failing = Failing { scenario: random::generate(1, &(4..=12)), seed: 1 };
    let mut expected = failing.clone();
    expected.scenario.nodes_min = 1;
    let small = Shrinker::new(failing, false, settings, &|_| true, &mut |_, _| {}).run();
    assert_eq!(small, expected);
}

#[test]
fn an_impossible_goal_shrinks_to_one_machine_and_the_release() {
    let mut scenario = random::generate(3, &(9..=9));
    scenario.releases[1].health = crate::scenario::releases::HealthModel::Good;
    scenario.goal = Goal::Stops(1);
    let (end, _) = swarm::play(&scenario, 3, false);
    assert_matches!(end, RunResult::Breached { property: Property::L3, .. });
    let small = shrink(Failing { scenario, seed: 3 }, &end, SETTINGS, &mut |_, _| {});
    assert!(has_same_failure(&end, &swarm::play(&small.scenario, small.seed, false)));
    assert_eq!((small.scenario.nodes, small.scenario.steps.len()), (1, 1), "{:?}", small.scenario);
    assert_eq!(small.scenario.liars, []);
}

/// A stalled rollout expires after its plan's `hold`; until then liveness is not violated.
#[test]
fn liveness_time_limit_lets_a_stalled_rollout_expire() {
    let scenario = random::generate(1, &(4..=4));
    let hold_s = u64::from(scenario.plan.hold_s);
    let plays = |one: &Failing| swarm::play(&one.scenario, one.seed, false);
    let seconds = super::ample_seconds(&Failing { scenario, seed: 1 }, &plays).expect("it settles");
    assert!(seconds > hold_s, "{seconds} s, and a rollout may stall for {hold_s}");
}

//! When a node may start a trial: replaced members that return, dependencies, and concurrent components.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::node::Input;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::WaitReason;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::manifest::Requirement;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Rung;

use super::fleet::{FIRST, Fleet};

const MINUTE: Span = Span::seconds(60);

fn named(name: &str) -> ComponentName {
    ComponentName::new(name).unwrap()
}

/// A fleet whose machines run these components.
fn with_components(count: usize, names: &[&str]) -> Fleet {
    let mut fleet = Fleet::bare(count);
    for machine in &mut fleet.machines {
        machine.components.extend(names.iter().map(|name| named(name)));
    }
    fleet.start_all();
    fleet.run_until(MINUTE, Fleet::all_can_sign);
    fleet
}

/// A node whose fetch takes about `stage_s` announces its trial at the same time as its replacement.
#[test]
#[ignore = "long"]
fn simultaneous_announcements_do_not_deadlock() {
    for late_ms in (0..1_000).step_by(10) {
        let mut fleet = with_components(3, &[]);
        let mut manifest = fleet.fixtures.manifest(1, "1.0");
        manifest.plan.stage_s = 5;
        let (rollout, fact) = fleet.sign(manifest);
        let first = fleet.rank_order(rollout)[0];
        fleet.fetch_ms.insert(first, 5_000 + late_ms);
        fleet.submit(0, fact);
        assert!(
            fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Confirmed)),
            "{late_ms} ms after stage_s"
        );
    }
}

#[test]
fn a_release_does_not_expire_while_its_requirement_rolls_out() {
    let mut fleet = with_components(4, &["base"]);
    let mut top = fleet.fixtures.manifest(1, "1.0");
    top.requires = vec![Requirement { component: named("base"), min_sequence: 1 }];
    top.plan.hold_s = 20;
    let (top, top_fact) = fleet.sign(top);
    let mut base = fleet.fixtures.manifest(1, "1.0-base");
    base.component = named("base");
    base.plan.trial_s = 30;
    let (base, base_fact) = fleet.sign(base);
    fleet.submit(0, base_fact);
    fleet.submit(0, top_fact);
    assert!(fleet.run_until(MINUTE.times(5), |f| f.all_at(base, Stage::Confirmed)));
    assert!(fleet.run_until(MINUTE, |f| f.all_at(top, Stage::Confirmed)));
}

#[test]
fn releases_that_require_each_other_expire() {
    let mut fleet = with_components(4, &["base"]);
    let mut rollouts = Vec::new();
    for (one, other) in [("web", "base"), ("base", "web")] {
        let mut manifest = fleet.fixtures.manifest(1, one);
        manifest.component = named(one);
        manifest.requires = vec![Requirement { component: named(other), min_sequence: 1 }];
        manifest.plan.hold_s = 20;
        let (rollout, fact) = fleet.sign(manifest);
        fleet.submit(0, fact);
        rollouts.push(rollout);
    }
    let expired = |f: &Fleet| {
        rollouts.iter().all(|id| f.rollout(0, *id).is_some_and(|r| r.ending == Some(Ending::Stopped)))
    };
    assert!(fleet.run_until(MINUTE, expired));
}

/// In a large fleet non-jurors cannot see how many trials have begun, so jurors hold replaced members back.
#[test]
#[ignore = "long"]
fn a_replaced_member_of_a_large_fleet_waits_for_a_wave_with_capacity() {
    let mut fleet = Fleet::new(80);
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    let mut number = 0;
    let (rollout, fact, first) = loop {
        number += 1;
        let mut manifest = fleet.fixtures.manifest(1, &format!("1.{number}"));
        manifest.plan.stage_s = 10;
        manifest.plan.trial_s = 60;
        let (rollout, fact) = fleet.sign(manifest);
        let first = fleet.rank_order(rollout)[0];
        if (0..64).all(|term| fleet.leader(rollout, term) != first) {
            break (rollout, fact, first);
        }
    };
    fleet.fetch_ms.insert(first, 20_000);
    fleet.submit(0, fact);
    assert!(fleet.run_until(MINUTE.times(10), |f| f.stage(first, rollout) == Some(Stage::Trial)));
    let status = fleet.rollout(fleet.leader(rollout, 0), rollout).unwrap();
    assert!(
        status.tally.good >= 3 && status.open == 80,
        "the waves of 1 and 3 are full without it: {status:?}"
    );
    assert!(fleet.run_until(MINUTE.times(10), |f| f.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn a_delayed_node_does_not_start_a_release_that_is_held_by_failures() {
    let mut fleet = with_components(4, &[]);
    let mut manifest = fleet.fixtures.manifest(1, "1.0");
    manifest.plan.stage_s = 5;
    let (rollout, fact) = fleet.sign(manifest);
    let ranked = fleet.rank_order(rollout);
    fleet.fetch_ms.insert(ranked[0], 60_000);
    // With no version to revert to, the cause of the failure stays unknown.
    for node in 0..4 {
        fleet.unhealthy.insert((node, Digest::of(b"1.0")));
    }
    fleet.submit(0, fact);
    assert!(fleet.run_until(MINUTE.times(2), |f| f.stage(ranked[0], rollout) == Some(Stage::Staged)));
    let status = fleet.rollout(ranked[0], rollout).unwrap();
    assert_eq!((status.hold, status.tally.doubt), (Hold::Failures, 2));
    fleet.advance(MINUTE);
    assert_eq!(fleet.stage(ranked[0], rollout), Some(Stage::Staged));
}

/// For example, another program has taken the component's port.
#[test]
fn a_component_that_cannot_revert_blocks_no_other() {
    let mut fleet = Fleet::bare(3);
    for machine in &mut fleet.machines {
        machine.components.insert(named("base"));
    }
    fleet.install_first();
    fleet.start_all();
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    let (web, fact) = fleet.release(1, "1.0");
    let first = fleet.rank_order(web)[0];
    for version in ["1.0", FIRST] {
        fleet.unstartable.insert((first, Digest::of(version.as_bytes())));
    }
    fleet.submit(0, fact);
    assert!(fleet.run_until(MINUTE, |f| f.stage(first, web) == Some(Stage::Reverting)));
    let mut base = fleet.fixtures.manifest(1, "1.0-base");
    base.component = named("base");
    let (base, fact) = fleet.sign(base);
    fleet.submit(0, fact);
    assert!(fleet.run_until(MINUTE.times(2), |f| f.all_at(base, Stage::Confirmed)));
    assert_eq!(fleet.stage(first, web), Some(Stage::Reverting));
}

/// Publishes a release whose version is `COMPONENT-SEQUENCE`.
fn release_of(fleet: &mut Fleet, component: &str, sequence: u64, requires: &[&str]) -> RolloutId {
    let mut manifest = fleet.fixtures.manifest(sequence, &format!("{component}-{sequence}"));
    manifest.component = named(component);
    manifest.requires =
        requires.iter().map(|name| Requirement { component: named(name), min_sequence: 1 }).collect();
    let (rollout, fact) = fleet.sign(manifest);
    fleet.submit(0, fact);
    rollout
}

#[test]
fn independent_components_run_separate_concurrent_trials_up_to_the_limit() {
    let mut fleet = with_components(1, &["a", "b", "c"]);
    fleet.input(0, Input::TrialsAtOnce(2));
    let both = ["a", "b"].map(|name| release_of(&mut fleet, name, 1, &[]));
    assert!(fleet.run_until(MINUTE, |f| both.iter().all(|one| f.all_at(*one, Stage::Trial))));
    let third = release_of(&mut fleet, "c", 1, &[]);
    assert!(
        fleet.run_until(MINUTE, |f| f.rollout(0, third).is_some_and(|status| status.trial_wait.is_some()))
    );
    let wait = fleet.rollout(0, third).unwrap().trial_wait.unwrap();
    assert_eq!((wait.reason, wait.rollouts.len()), (WaitReason::Limit, 2));
    let report =
        HealthReport { health: Health::Unhealthy, numbers: HealthNumbers::default(), note: String::new() };
    fleet.unhealthy.insert((0, Digest::of(b"a-1")));
    fleet.input(0, Input::Probed { component: named("a"), tree: Digest::of(b"a-1"), report });
    assert!(
        fleet.run_until(MINUTE.times(2), |f| [both[1], third]
            .iter()
            .all(|one| f.all_at(*one, Stage::Confirmed)))
    );
    assert!(!fleet.all_at(both[0], Stage::Confirmed));
}

#[test]
fn a_component_is_not_tried_concurrently_with_a_transitive_dependency() {
    let mut fleet = with_components(1, &["db", "api", "shop"]);
    fleet.input(0, Input::TrialsAtOnce(8));
    release_of(&mut fleet, "db", 1, &[]);
    release_of(&mut fleet, "api", 1, &["db"]);
    let shop = release_of(&mut fleet, "shop", 1, &["api"]);
    assert!(fleet.run_until(MINUTE.times(4), |f| f.all_at(shop, Stage::Trial)));
    let db = release_of(&mut fleet, "db", 2, &[]);
    assert!(fleet.run_until(MINUTE, |f| f.rollout(0, db).is_some_and(|status| status.trial_wait.is_some())));
    let wait = fleet.rollout(0, db).unwrap().trial_wait.unwrap();
    assert_eq!((wait.reason, wait.rollouts), (WaitReason::Dependency, vec![shop]));
    assert!(fleet.run_until(MINUTE.times(2), |f| f.all_at(db, Stage::Confirmed)));
}

#[test]
fn members_learn_of_more_components_than_fit_in_one_beacon() {
    let names: Vec<String> = (0..20).map(|number| format!("c{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut fleet = with_components(2, &names);
    for node in 0..2 {
        fleet.input(node, Input::TrialsAtOnce(20));
    }
    let mut all: Vec<RolloutId> = names.iter().map(|name| release_of(&mut fleet, name, 1, &[])).collect();
    fleet.advance(MINUTE.times(2));
    all[3] = release_of(&mut fleet, names[3], 2, &[]);
    fleet.advance(MINUTE.times(5));
    all.sort_unstable();
    for member in fleet.status(0).members {
        let mut known: Vec<RolloutId> = member.installed.iter().map(|one| one.rollout).collect();
        known.sort_unstable();
        assert_eq!(known, all);
    }
}

/// One machine whose version does not start any more.
fn with_a_broken_version() -> Fleet {
    let mut fleet = Fleet::bare(1);
    fleet.install_first();
    fleet.unstartable.insert((0, Digest::of(FIRST.as_bytes())));
    fleet.start_all();
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    fleet
}

#[test]
fn a_second_fix_is_tried_when_neither_the_first_nor_the_old_version_starts() {
    let mut fleet = with_a_broken_version();
    fleet.unstartable.insert((0, Digest::of(b"1.0")));
    let bad = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(bad, Stage::Reverting)));
    let good = fleet.publish(0, 2, "2.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(good, Stage::Confirmed)));
}

#[test]
fn a_broken_version_is_not_started_again_over_a_fix_that_starts_slowly() {
    let mut fleet = with_a_broken_version();
    fleet.advance(Span::seconds(1));
    fleet.start_ms = 8_000;
    let fix = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(fix, Stage::Activating)));
    fleet.unstartable.clear();
    fleet.advance(MINUTE);
    assert_eq!(fleet.machines[0].slot.get(&named("web")), Some(&Digest::of(b"1.0")));
}

#[test]
fn a_machine_that_was_suspended_through_its_trial_waits_for_its_probes() {
    let mut fleet = with_components(1, &[]);
    let rollout = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Trial)));
    fleet.now = fleet.now + Span::seconds(2 * u64::from(fleet.fixtures.manifest(1, "1.0").plan.trial_s) + 1);
    fleet.input(0, Input::Wake);
    assert!(fleet.all_at(rollout, Stage::Trial));
}

#[test]
fn a_switch_may_take_long_only_while_the_driver_says_that_it_goes_on() {
    for (reports, ending) in [(true, Ending::Done), (false, Ending::Stopped)] {
        let mut fleet = with_components(1, &[]);
        fleet.start_ms = 600_000;
        let mut manifest = fleet.fixtures.manifest(1, "1.0");
        manifest.plan.hold_s = 900;
        let (rollout, signed) = fleet.sign(manifest);
        fleet.submit(0, signed);
        for _ in 0..100 {
            fleet.advance(Span::seconds(10));
            if reports && fleet.all_at(rollout, Stage::Activating) {
                fleet.input(0, Input::Switching(named("web")));
            }
        }
        assert_eq!(fleet.rollout(0, rollout).unwrap().ending, Some(ending));
    }
}

#[test]
fn only_a_rollback_is_tried_by_all_jurors_together() {
    for rolls_back in [false, true] {
        let mut fleet = Fleet::bare(6);
        fleet.start_all();
        let mut manifest = fleet.fixtures.manifest(1, "1.0");
        manifest.rolls_back = rolls_back;
        manifest.plan.bake_s = 0;
        manifest.plan.ladder = vec![Rung::Permille(1_000)];
        let (rollout, signed) = fleet.sign(manifest);
        fleet.submit(0, signed);
        assert_eq!(fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Trial)), rolls_back);
        assert!(fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Confirmed)));
    }
}

//! A rollback stays (S24). `base` stands for an application's main process, and `web` for a worker.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::{Event, Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::bundle::{Bundle, Part};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::{Plan, Rung};

use super::fleet::Fleet;
use super::fleet::fixtures::{plan, web};
use super::fleet::labelled::{MINUTE, named};

fn fleet(count: usize) -> Fleet {
    Fleet::labelled(count, |_| ("zone", "production"))
}

fn at_once() -> Plan {
    Plan { ladder: vec![Rung::Permille(1000)], bake_s: 0, ..plan() }
}

fn roll_back<const N: usize>(fleet: &mut Fleet, components: [&str; N], plan: &Plan) -> [RolloutId; N] {
    let manifests = components.map(|name| fleet.manifest_of(name, 1, Plan { hold_s: 20, ..plan.clone() }));
    let parts = manifests.iter().map(|one| Part { component: one.component.clone(), order: one.order });
    let bundle = (N > 1).then(|| Bundle { id: Digest::of(b"back"), parts: parts.collect() });
    manifests.map(|one| fleet.publish_manifest(Manifest { bundle: bundle.clone(), rolls_back: true, ..one }))
}

#[track_caller]
fn assert_nothing_returns(fleet: &mut Fleet) {
    fleet.advance(MINUTE);
    let returns =
        |event: &Event| matches!(event, Event::Stopped { .. } | Event::Stage { to: Stage::Reverting, .. });
    assert_eq!(fleet.first_event(returns), None);
}

fn set_failing(fleet: &mut Fleet, is_failing: bool) {
    for node in 0..fleet.machines.len() {
        fleet.set_unhealthy(node, "web-1", is_failing);
    }
}

#[test]
fn a_failing_part_stays_through_a_restart_and_recovers() {
    for (count, plan) in [(1, at_once()), (4, at_once()), (4, plan())] {
        let mut fleet = fleet(count);
        set_failing(&mut fleet, true);
        let [base, web] = roll_back(&mut fleet, ["base", "web"], &plan);
        fleet.await_all(base, Stage::Confirmed);
        fleet.advance(MINUTE);
        let first = fleet.rank_order(web)[0];
        assert_eq!(fleet.stage(first, web), Some(Stage::Failed));
        fleet.crash(first);
        fleet.start(first);
        assert_nothing_returns(&mut fleet);

        set_failing(&mut fleet, false);
        fleet.await_all(web, Stage::Confirmed);
    }
}

#[test]
fn a_refused_part_holds_up_neither_a_later_one_nor_a_machine_that_was_off() {
    let mut fleet = fleet(4);
    for node in 0..4 {
        fleet.crash(node);
        fleet.machines[node].components.insert(named("clock"));
    }
    (0..3).for_each(|node| fleet.start(node));
    let [base, web, clock] = roll_back(&mut fleet, ["base", "web", "clock"], &at_once());
    fleet.needs.insert(web, Digest::of(b"never released"));
    assert_nothing_returns(&mut fleet);
    fleet.start(3);
    fleet.await_all(base, Stage::Confirmed);
    fleet.await_all(clock, Stage::Confirmed);
    assert_eq!(fleet.seen(web).hold, Hold::NoGoodMachine);

    fleet.needs.clear();
    fleet.await_all(web, Stage::Confirmed);
}

#[test]
fn machines_that_fail_take_no_other_back() {
    for (plan, ending) in [(at_once(), Some(Ending::Done)), (plan(), None)] {
        let mut fleet = fleet(3);
        let [rollout] = roll_back(&mut fleet, ["web"], &plan);
        let first = fleet.rank_order(rollout)[0];
        set_failing(&mut fleet, true);
        fleet.set_unhealthy(first, "web-1", false);
        fleet.advance(MINUTE);
        assert_eq!(fleet.seen(rollout).ending, ending);
        assert!(fleet.entered(rollout, Stage::Reverting).iter().all(|(_, node)| *node != first));
    }
}

#[test]
fn a_rollback_outlasts_an_outage_of_both_versions() {
    let mut fleet = fleet(1);
    set_failing(&mut fleet, true);
    fleet.unhealthy.insert((0, fleet.machines[0].slot[&web()]));
    let [rollout] = roll_back(&mut fleet, ["web"], &at_once());
    fleet.advance(MINUTE.times(20));
    fleet.unhealthy.clear();
    assert!(fleet.run_until(MINUTE.times(2), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn a_version_that_works_nowhere_is_given_up_before_any_part_follows() {
    let mut fleet = fleet(3);
    set_failing(&mut fleet, true);
    let [_, later] = roll_back(&mut fleet, ["web", "base"], &at_once());
    fleet.await_stop(later);
    assert!(fleet.tried(later).is_empty());
}

#[test]
fn an_operator_can_abort_it() {
    let mut fleet = fleet(1);
    set_failing(&mut fleet, true);
    let [base, web] = roll_back(&mut fleet, ["base", "web"], &at_once());
    fleet.await_all(web, Stage::Failed);
    fleet.command(0, web, Instruction::Stop);
    fleet.await_all(web, Stage::Reverted);
    fleet.await_all(base, Stage::Reverted);
}

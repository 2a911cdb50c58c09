//! Promotion from ring to ring.

use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::{Input, InputVerdict, Refusal};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::rings::{Check, CheckResult, Ring};

use super::fleet::Fleet;
use super::fleet::fixtures::plan;
use super::fleet::labelled::{MINUTE, MONDAY};

/// The first `staging` nodes are in staging.
pub(crate) fn fleet(count: usize, staging: usize) -> Fleet {
    Fleet::labelled(count, |node| ("z", if node < staging { "staging" } else { "production" }))
}

pub(crate) fn two_rings() -> Plan {
    let rings = ["staging", "production"].map(|name| Ring { name: name.into(), ..Ring::default() });
    Plan { rings: rings.into(), stage_s: 5, hold_s: 20, ..plan() }
}

fn with_check() -> Plan {
    let mut plan = two_rings();
    plan.rings[0].check = Some(Check { command: vec!["./smoke".into()], timeout_s: 10 });
    plan
}

pub(crate) fn answer_check(fleet: &mut Fleet, rollout: RolloutId, passed: bool) {
    assert!(fleet.run_until(MINUTE, |fleet| !fleet.checks.is_empty()));
    fleet.advance(Span::seconds(3));
    let [(node, _)] = std::mem::take(&mut fleet.checks)[..] else { panic!("one machine runs it") };
    fleet.input(node, Input::Checked { rollout, result: CheckResult { passed, note: "so\nit is".into() } });
}

#[test]
fn production_waits_for_check_soak_and_approval_across_a_restart() {
    let mut fleet = fleet(7, 3);
    let mut plan = with_check();
    plan.rings[0].soak_s = 30;
    plan.rings[1].approve = true;
    let rollout = fleet.publish_plan(plan);
    answer_check(&mut fleet, rollout, true);
    fleet.await_hold(rollout, Hold::Soak);
    assert_eq!(fleet.seen(rollout).gates.rings[0].check.as_ref().unwrap().note, "so it is");
    fleet.await_hold(rollout, Hold::Approval);
    (0..7).for_each(|node| fleet.crash(node));
    fleet.start_all();
    fleet.advance(MINUTE);
    assert_eq!(
        (fleet.seen(rollout).hold, Vec::from_iter(fleet.tried(rollout))),
        (Hold::Approval, vec![0, 1, 2])
    );
    assert!(fleet.checks.is_empty(), "its result was kept");
    let beyond = fleet.fixtures.command(rollout, Instruction::Approve(2));
    assert_eq!(fleet.submit(0, beyond), InputVerdict::Refused(Refusal::OutOfRange));
    fleet.command(0, rollout, Instruction::Approve(1));
    fleet.await_all(rollout, Stage::Confirmed);
}

#[test]
fn a_check_that_fails_or_hangs_keeps_the_release_from_production() {
    for answers in [true, false] {
        let mut fleet = fleet(5, 2);
        let rollout = fleet.publish_plan(with_check());
        if answers {
            answer_check(&mut fleet, rollout, false);
        }
        assert!(fleet.await_stop(rollout).contains("the check of a ring failed"));
        assert_eq!(fleet.tried(rollout).len(), 2);
    }
}

#[test]
fn a_dead_ring_opens_nothing_until_an_operator_promotes() {
    for promotes in [true, false] {
        let mut fleet = fleet(7, 2);
        (0..2).for_each(|node| fleet.crash(node));
        let rollout = fleet.publish_plan(two_rings());
        fleet.await_hold(rollout, Hold::NoGoodMachine);
        if promotes {
            fleet.command(6, rollout, Instruction::Promote(3));
            fleet.await_all(rollout, Stage::Confirmed);
        } else {
            assert!(fleet.await_stop(rollout).contains("no machine of a ring"));
            assert!(fleet.tried(rollout).is_empty());
        }
    }
}

#[test]
fn machines_lost_in_staging_do_not_widen_the_first_wave_of_production() {
    let mut fleet = fleet(13, 4);
    (0..3).for_each(|node| fleet.crash(node));
    let rollout = fleet.publish_plan(two_rings());
    assert!(fleet.run_until(MINUTE, |fleet| fleet.tried(rollout).len() > 1));
    fleet.advance(Span::seconds(2));
    assert_eq!((fleet.seen(rollout).open, fleet.tried(rollout).len()), (5, 2));
    fleet.await_all(rollout, Stage::Confirmed);
}

#[test]
fn a_ring_that_went_well_does_not_hide_failures_in_the_next() {
    let mut fleet = fleet(14, 10);
    (10..14).for_each(|node| fleet.set_unhealthy(node, "web-1", true));
    let ladder = vec![Rung::Nodes(1), Rung::Permille(1000)];
    let rollout = fleet.publish_plan(Plan { hold_permille: 400, stop_permille: 400, ladder, ..two_rings() });
    assert!(fleet.await_stop(rollout).contains("enough nodes failed"));
    assert_eq!(fleet.tried(rollout).len(), 12);
}

#[test]
fn a_machine_that_is_moved_to_production_waits_for_its_approval() {
    let mut fleet = fleet(6, 3);
    let mut plan = two_rings();
    plan.rings[1].approve = true;
    plan.schedule.start = Some(MONDAY + 10);
    let rollout = fleet.publish_plan(plan);
    let moved = fleet.rank_order(rollout)[0];
    let Statement::Census(census) = &fleet.fixtures.census.statement else { unreachable!() };
    let mut members = census.enrolments();
    members
        .iter_mut()
        .filter(|one| one.node == fleet.machines[moved].id)
        .for_each(|one| one.ring = "production".into());
    let census = Statement::Census(Census::new(2, 1, fleet.fixtures.census.id, &members).into());
    fleet.submit(0, Fact::sign(fleet.fixtures.fleet, census, &[&fleet.fixtures.enrol]).signed);
    fleet.await_hold(rollout, Hold::Approval);
    fleet.advance(Span::seconds(30));
    assert!(fleet.tried(rollout).len() == 2 && !fleet.tried(rollout).contains(&moved));
    fleet.command(0, rollout, Instruction::Approve(1));
    fleet.await_all(rollout, Stage::Confirmed);
}

//! The check and the approval that follow the canary.

use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::rings::{CanaryGate, Check};

use crate::fleet::fixtures::plan;
use crate::fleet::labelled::MINUTE;
use crate::rings::{answer_check, fleet, two_rings};

fn gated(plan: Plan) -> Plan {
    let check = Some(Check { command: vec!["./smoke".into()], timeout_s: 10 });
    Plan { canary: CanaryGate { check, approve: true }, hold_s: 20, ..plan }
}

fn approval(plan: &Plan) -> Instruction {
    Instruction::Approve(plan.canary_approval().try_into().unwrap())
}

#[test]
fn the_rest_waits_for_the_check_and_then_for_the_approval_across_a_restart() {
    // With one machine there is no rest, and only the end waits.
    for (count, staging, plan) in [(1, 0, plan()), (5, 0, plan()), (7, 3, two_rings()), (4, 3, two_rings())] {
        let mut fleet = fleet(count, staging);
        let plan = gated(plan);
        let rollout = fleet.publish_plan(plan.clone());
        fleet.await_hold(rollout, Hold::Check);
        assert!(fleet.run_until(MINUTE, |fleet| !fleet.checks.is_empty()));
        assert_eq!(fleet.checks[0].0, fleet.rank_order(rollout)[staging], "the canary runs it");
        answer_check(&mut fleet, rollout, true);
        fleet.await_hold(rollout, Hold::Approval);
        (0..count).for_each(|node| fleet.crash(node));
        fleet.start_all();
        fleet.advance(MINUTE);
        let seen = fleet.seen(rollout);
        assert_eq!((seen.hold, seen.ending, fleet.tried(rollout).len()), (Hold::Approval, None, staging + 1));
        fleet.command(0, rollout, approval(&plan));
        fleet.await_all(rollout, Stage::Confirmed);
        assert!(fleet.checks.is_empty(), "its result was kept");
    }
}

#[test]
fn a_canary_that_goes_off_at_the_gate_is_replaced_only_after_the_approval() {
    let mut fleet = fleet(5, 0);
    let plan = Plan { canary: CanaryGate { check: None, approve: true }, ..plan() };
    let rollout = fleet.publish_plan(plan.clone());
    fleet.await_hold(rollout, Hold::Approval);
    let order = fleet.rank_order(rollout);
    fleet.advance(MINUTE.times(10));
    fleet.crash(order[0]);
    fleet.advance(MINUTE.times(10));
    assert_eq!(fleet.tried(rollout).len(), 1);
    fleet.command(order[1], rollout, approval(&plan));
    assert!(fleet.run_until(MINUTE.times(5), |fleet| fleet.tried(rollout).len() == 5));
}

#[test]
fn a_check_that_fails_or_hangs_stops_the_release_in_spite_of_an_approval() {
    for (count, answers) in [(1, true), (5, true), (5, false)] {
        let mut fleet = fleet(count, 0);
        let plan = gated(plan());
        let rollout = fleet.publish_plan(plan.clone());
        fleet.command(count - 1, rollout, approval(&plan));
        if answers {
            answer_check(&mut fleet, rollout, false);
        }
        assert!(fleet.await_stop(rollout).contains("check"));
        assert_eq!(fleet.tried(rollout).len(), 1);
    }
}

#[test]
fn the_approval_of_the_last_ring_is_not_that_of_its_canary() {
    let mut fleet = fleet(6, 2);
    let mut plan = Plan { canary: CanaryGate { check: None, approve: true }, ..two_rings() };
    plan.rings[1].approve = true;
    let rollout = fleet.publish_plan(plan.clone());
    fleet.await_hold(rollout, Hold::Approval);
    fleet.command(0, rollout, Instruction::Approve(1));
    fleet.advance(MINUTE);
    assert_eq!((fleet.seen(rollout).hold, fleet.tried(rollout).len()), (Hold::Approval, 3));
    fleet.command(0, rollout, approval(&plan));
    fleet.await_all(rollout, Stage::Confirmed);
}

#[test]
fn a_promotion_gets_past_both() {
    for (count, open) in [(1, 2), (5, 3)] {
        let mut fleet = fleet(count, 0);
        let rollout = fleet.publish_plan(gated(plan()));
        fleet.await_hold(rollout, Hold::Check);
        fleet.command(0, rollout, Instruction::Promote(open));
        fleet.await_all(rollout, Stage::Confirmed);
    }
}

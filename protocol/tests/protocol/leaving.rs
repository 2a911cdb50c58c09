//! Agents that end in order during a trial or bake.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Input;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::plan::Plan;

use super::fleet::Fleet;
use super::fleet::fixtures::{plan, web};
use super::fleet::labelled::MINUTE;

fn shut_down(fleet: &mut Fleet, node: usize) {
    fleet.input(node, Input::Leaving);
    fleet.advance(Span::milliseconds(50));
    fleet.crash(node);
}

/// Runs until the first machine is in this stage, and returns that machine too.
fn until_canary(count: usize, stage: Stage) -> (Fleet, RolloutId, usize) {
    let mut fleet = Fleet::labelled(count, |_| ("a", "r"));
    let rollout = fleet.publish_plan(Plan { trial_s: 10, bake_s: 10, ..plan() });
    let canary = fleet.rank_order(rollout)[0];
    assert!(fleet.run_until(MINUTE, |fleet| fleet.stage(canary, rollout) == Some(stage)));
    fleet.advance(Span::seconds(1));
    (fleet, rollout, canary)
}

#[test]
fn orderly_restarts_do_not_end_a_trial_and_crashes_still_do() {
    for (crashes, ending) in [(0, Ending::Done), (3, Ending::Stopped)] {
        let (mut fleet, rollout, canary) = until_canary(3, Stage::Trial);
        for turn in 0..6 + crashes {
            if turn < 6 {
                shut_down(&mut fleet, canary);
            } else {
                fleet.crash(canary);
            }
            fleet.start(canary);
            fleet.advance(Span::milliseconds(5 + turn % 2 * 1_000));
        }
        fleet.advance(MINUTE.times(2));
        assert_eq!(fleet.seen(rollout).ending, Some(ending));
    }
}

#[test]
fn a_machine_that_is_shut_down_is_replaced_and_one_that_hangs_stops_the_release() {
    for stage in [Stage::Trial, Stage::Healthy] {
        for (in_order, ending) in [(true, Ending::Done), (false, Ending::Stopped)] {
            let (mut fleet, rollout, canary) = until_canary(3, stage);
            shut_down(&mut fleet, canary);
            if !in_order {
                fleet.start(canary);
                fleet.advance(Span::seconds(1));
                fleet.crash(canary);
            }
            fleet.advance(MINUTE.times(3));
            assert_eq!(fleet.seen(rollout).ending, Some(ending), "{stage:?}");
        }
    }
}

#[test]
fn a_juror_that_starts_later_is_told_who_has_left() {
    let (mut fleet, rollout, canary) = until_canary(3, Stage::Healthy);
    let late = (canary + 1) % 3;
    fleet.crash(late);
    shut_down(&mut fleet, canary);
    fleet.advance(Span::seconds(10));
    fleet.start(late);
    fleet.advance(MINUTE.times(3));
    assert_eq!(fleet.seen(rollout).ending, Some(Ending::Done));
}

#[test]
fn a_release_that_shuts_machines_down_gets_two_and_waits_for_them() {
    let (mut fleet, rollout, first) = until_canary(7, Stage::Trial);
    shut_down(&mut fleet, first);
    assert!(fleet.run_until(MINUTE.times(2), |fleet| fleet.tried(rollout).len() == 2));
    let second = fleet.rank_order(rollout)[1];
    shut_down(&mut fleet, second);
    fleet.advance(MINUTE.times(5));
    assert_eq!((fleet.tried(rollout).len(), fleet.seen(rollout).ending), (2, None));
    [first, second].into_iter().for_each(|node| fleet.start(node));
    fleet.await_all(rollout, Stage::Confirmed);
}

#[test]
fn a_new_agent_that_never_comes_up_is_blamed() {
    let mut fleet = Fleet::labelled(3, |_| ("a", "r"));
    (0..3).for_each(|node| drop(fleet.input(node, Input::AgentComponent(web()))));
    let baking = fleet.publish_manifest(fleet.manifest_of("base", 1, Plan { bake_s: 100, ..plan() }));
    fleet.command(2, baking, Instruction::Promote(3));
    fleet.await_all(baking, Stage::Healthy);
    fleet.start_ms = 1_000;
    let agent = fleet.publish_plan(plan());
    let canary = fleet.rank_order(agent)[0];
    assert!(fleet.run_until(MINUTE, |fleet| fleet.stage(canary, agent) == Some(Stage::Activating)));
    shut_down(&mut fleet, canary);
    fleet.advance(MINUTE.times(3));
    assert_eq!([agent, baking].map(|one| fleet.seen(one).ending), [Ending::Stopped, Ending::Done].map(Some));
}

#[test]
fn a_machine_that_is_off_all_along_holds_no_rollout_for_the_plans_stage() {
    let mut fleet = Fleet::labelled(4, |_| ("a", "r"));
    fleet.crash(3);
    let rollout = fleet.publish_plan(Plan { stage_s: 600, hold_s: 3600, ..plan() });
    assert!(fleet.run_until(MINUTE.times(3), |fleet| fleet.stage(0, rollout) == Some(Stage::Confirmed)));
}

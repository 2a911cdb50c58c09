//! Releases to the machines that are left when too many jurors are gone.

use groundswell_protocol::facts::{Fact, RolloutId};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::status::Signing;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::{Instruction, Waiver};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::pin::Machines;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::unavailable::Unavailable;

use super::fleet::Fleet;
use super::fleet::fixtures::plan;
use super::fleet::labelled::MINUTE;
use super::pins::{pin, set};

const SOON: Span = Span::seconds(20);

/// Only the first `left` of `count` machines run.
fn fleet_with(left: usize, count: usize) -> Fleet {
    let mut fleet = Fleet::labelled(count, |_| ("a", "r"));
    (left..count).for_each(|node| fleet.crash(node));
    fleet
}

/// Names the jurors that node 0 does not hear, as `swell rollout promote` does.
fn waive(fleet: &mut Fleet, rollout: RolloutId, open: u32) {
    fleet.advance(Span::seconds(3));
    let ballots = fleet.rollout(0, rollout).unwrap().ballots;
    let absent = (0..).zip(ballots).filter(|(_, ballot)| !ballot.fresh).map(|(seat, _)| 1_u64 << seat).sum();
    fleet.command(0, rollout, Instruction::Waive(Waiver { open, absent }));
}

fn promote_all(fleet: &mut Fleet, rollout: RolloutId) {
    let count = u32::try_from(fleet.machines.len()).unwrap();
    waive(fleet, rollout, count);
    fleet.command(0, rollout, Instruction::Promote(count));
}

#[test]
fn the_machines_that_are_left_take_it_and_the_others_follow() {
    let budget = Unavailable { zone: None, fleet: Some(Rung::Nodes(1)) };
    for (left, count, restarts, unavailable) in [
        (2, 4, false, Unavailable::default()),
        (1, 2, true, budget),
        (2, 7, true, budget),
        (1, 4, true, Unavailable::default()),
    ] {
        let mut fleet = fleet_with(left, count);
        for node in (0..left).filter(|_| restarts) {
            fleet.crash(node);
            fleet.start(node);
        }
        let rollout = fleet.publish_plan(Plan { unavailable, ..plan() });
        fleet.await_hold(rollout, Hold::TooFewJurors);
        promote_all(&mut fleet, rollout);
        assert!(fleet.run_until(SOON, |fleet| fleet.all_at(rollout, Stage::Healthy)), "{left} of {count}");
        let back = fleet.now;
        (left..count).for_each(|node| fleet.start(node));
        fleet.await_all(rollout, Stage::Confirmed);
        let late: Vec<_> =
            fleet.entered(rollout, Stage::Trial).into_iter().filter(|(at, _)| *at > back).collect();
        let take_turns = late.windows(2).all(|pair| pair[1].0 >= pair[0].0 + Span::seconds(2));
        assert!(unavailable.is_empty() || take_turns, "with a quorum the budget holds again: {late:?}");
    }
}

#[test]
fn a_promotion_alone_waives_nothing_and_a_waiver_only_the_ranks_that_it_names() {
    let mut fleet = fleet_with(2, 4);
    let rollout = fleet.publish_plan(plan());
    waive(&mut fleet, rollout, 0);
    fleet.command(0, rollout, Instruction::Promote(4));
    fleet.advance(MINUTE);
    assert!(fleet.tried(rollout).is_empty() && fleet.seen(rollout).gates.lacks_news);
    let (rank, first) = (0..).zip(fleet.rank_order(rollout)).find(|(_, node)| *node < 2).unwrap();
    waive(&mut fleet, rollout, rank + 1);
    fleet.advance(MINUTE);
    assert_eq!(Vec::from_iter(fleet.tried(rollout)), [first]);
}

#[test]
fn pins_trials_and_stops_still_hold() {
    let mut fleet = fleet_with(3, 10);
    let pinned = pin(Machines::One(fleet.machines[2].id), 3_600);
    set(&mut fleet, pinned);
    fleet.set_unhealthy(1, "web-1", true);
    let rollout = fleet.publish_plan(plan());
    promote_all(&mut fleet, rollout);
    fleet.advance(SOON);
    let stages = |fleet: &Fleet| [0, 1, 2].map(|node| fleet.stage(node, rollout).unwrap());
    assert_eq!(stages(&fleet), [Stage::Healthy, Stage::Failed, Stage::Staged]);
    fleet.command(2, rollout, Instruction::Stop);
    fleet.start(5);
    fleet.advance(SOON);
    assert_eq!((stages(&fleet)[0], fleet.tried(rollout).len()), (Stage::Reverted, 2));
}

#[test]
fn a_machine_still_needs_news_from_those_that_are_left() {
    let mut fleet = fleet_with(2, 4);
    let rollout = fleet.publish_plan(plan());
    waive(&mut fleet, rollout, 4);
    fleet.partition(&[&[], &[0]]);
    fleet.command(0, rollout, Instruction::Promote(4));
    fleet.advance(MINUTE);
    assert_eq!(fleet.stage(0, rollout), Some(Stage::Freshening));
}

#[test]
fn a_waiver_lets_a_restarted_machine_sign_in_that_rollout_alone() {
    let mut fleet = fleet_with(2, 4);
    fleet.crash(1);
    fleet.start(1);
    let [waived, other] =
        ["web", "base"].map(|name| fleet.publish_manifest(fleet.manifest_of(name, 1, plan())));
    promote_all(&mut fleet, waived);
    fleet.await_all(waived, Stage::Healthy);
    assert_eq!(fleet.status(1).signing, Signing::Yes);
    let id = fleet.machines[1].id;
    let votes = fleet.seen(other).votes;
    assert!(votes.iter().any(|vote| vote.node == id && vote.state.is_none()), "{votes:?}");
}

#[test]
fn a_waiver_that_hides_the_agent_that_it_needs_is_refused() {
    let fleet = fleet_with(1, 1);
    let waiver = Waiver { open: 1, absent: 2 };
    let rollout = fleet.fixtures.release(1, "1.0").0;
    let body = fleet.fixtures.command(rollout, Instruction::Waive(waiver)).body;
    let (statement, _): (Vec<u8>, _) =
        bincode::decode_from_slice(&body[34..], bincode::config::legacy()).unwrap();
    assert!(Fact::read_body(&body, None).is_ok());
    assert!(Fact::read_body(&[&[body[0], 1], &body[2..34], &statement[..]].concat(), None).is_err());
}

#[test]
fn a_release_that_cannot_move_keeps_no_lower_lane_waiting() {
    for later in ["web", "base"] {
        let mut fleet = fleet_with(2, 4);
        let stuck = fleet.publish_plan(Plan { lane: Lane::High, ..plan() });
        fleet.advance(Span::seconds(1));
        fleet.command(0, stuck, Instruction::Promote(4));
        let later = fleet.publish_manifest(fleet.manifest_of(later, 2, plan()));
        promote_all(&mut fleet, later);
        assert!(fleet.run_until(SOON, |fleet| fleet.all_at(later, Stage::Healthy)));
    }
}

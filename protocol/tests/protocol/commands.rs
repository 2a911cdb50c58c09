//! Operator commands, duplicate sequence numbers, and the jury's quorum and leader.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Ballot, BallotKind, BallotValue, Fact, Key, Statement};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Event, Input, InputVerdict, Record, Refusal, Via};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;

use crate::fleet::{FIRST, Fleet, gossip};

const MINUTE: Span = Span::seconds(60);
const PAUSE: Instruction = Instruction::Flow { counter: 1, pause: true };
const RESUME: Instruction = Instruction::Flow { counter: 2, pause: false };

fn ready(count: usize) -> Fleet {
    let mut fleet = Fleet::new(count);
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    fleet
}

fn stopped_everywhere(fleet: &Fleet, rollout: groundswell_protocol::facts::RolloutId) -> bool {
    fleet.running().all(|n| fleet.rollout(n, rollout).is_some_and(|r| r.ending == Some(Ending::Stopped)))
}

#[test]
fn pause_holds_a_rollout_and_resume_continues_it() {
    let mut fleet = ready(5);
    let rollout = fleet.publish(0, 1, "1.0");
    let canary = fleet.rank_order(rollout)[0];
    assert!(fleet.run_until(MINUTE, |f| f.stage(canary, rollout) == Some(Stage::Trial)));
    fleet.command(1, rollout, PAUSE);
    fleet.advance(MINUTE.times(10));
    let status = fleet.rollout(0, rollout).unwrap();
    assert_eq!((status.open, status.hold, status.ending), (1, Hold::Paused, None), "a pause outlasts hold_s");
    assert_eq!(status.next_flow_counter, 2);
    fleet.command(2, rollout, RESUME);
    assert!(fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn a_pause_keeps_open_nodes_from_switching() {
    let mut fleet = ready(5);
    let (rollout, fact) = fleet.release(1, "1.0");
    fleet.submit(0, fact);
    fleet.command(0, rollout, PAUSE);
    fleet.command(0, rollout, Instruction::Promote(5));
    fleet.advance(MINUTE);
    assert_eq!(fleet.rollout(0, rollout).unwrap().open, 5);
    assert_eq!(fleet.checker.switches, 0);
    fleet.command(0, rollout, RESUME);
    assert!(fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn a_promote_opens_without_the_jury() {
    let mut fleet = ready(5);
    let rollout = fleet.publish(0, 1, "1.0");
    fleet.run_until(MINUTE, |f| f.running().all(|n| f.rollout(n, rollout).is_some()));
    fleet.command(0, rollout, Instruction::Promote(6));
    assert!(fleet.run_until(Span::seconds(8), |f| f.all_at(rollout, Stage::Confirmed)), "no waves, no bake");
}

#[test]
fn an_abort_wins_over_promote_and_done() {
    let mut fleet = ready(5);
    let rollout = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.rollout(0, rollout).is_some_and(|r| r.open == 4)));
    fleet.command(0, rollout, Instruction::Stop);
    fleet.command(1, rollout, Instruction::Promote(6));
    assert!(fleet.run_until(MINUTE, |f| stopped_everywhere(f, rollout)));
    fleet.advance(MINUTE);
    assert!(fleet.machines.iter().all(|m| m.slot.values().all(|tree| *tree == Digest::of(FIRST.as_bytes()))));
}

#[test]
fn commands_are_bounded_and_need_the_operator() {
    let mut fleet = ready(3);
    let rollout = fleet.publish(0, 1, "1.0");
    let fixtures = fleet.fixtures.clone();
    let high = fixtures.command(rollout, Instruction::Promote(5));
    assert_eq!(fleet.submit(0, high), InputVerdict::Refused(Refusal::OutOfRange));
    let stranger = fixtures.command_under(1, &fixtures.release, rollout, Instruction::Stop);
    assert_eq!(fleet.submit(0, stranger), InputVerdict::Refused(Refusal::Unsigned));
    let unknown = fixtures.command_under(7, &fixtures.operator, rollout, Instruction::Stop);
    assert_eq!(fleet.submit(0, unknown), InputVerdict::Refused(Refusal::MissingParent));
}

/// The outcome does not depend on the order in which commands arrive.
#[test]
fn commands_commute_and_the_safer_one_wins() {
    let orders =
        [PAUSE, Instruction::Flow { counter: 1, pause: false }, Instruction::Promote(2), Instruction::Stop];
    let mut ends = Vec::new();
    for first in 0..4 {
        for second in (0..4).filter(|x| *x != first) {
            for third in (0..4).filter(|x| *x != first && *x != second) {
                let fourth = 6 - first - second - third;
                let mut fleet = ready(2);
                let rollout = fleet.publish(0, 1, "1.0");
                for (turn, which) in [first, second, third, fourth].into_iter().enumerate() {
                    let command = fleet.fixtures.command(rollout, orders[which]);
                    fleet.checker.record_command(rollout, orders[which]);
                    fleet.run_until(MINUTE, |f| f.rollout(turn % 2, rollout).is_some());
                    fleet.submit(turn % 2, command);
                }
                fleet.advance(MINUTE);
                assert!(fleet.has_converged());
                let status = fleet.rollout(1, rollout).unwrap();
                ends.push((status.paused, status.ending, status.stopped_why));
            }
        }
    }
    ends.dedup();
    assert_eq!(ends, vec![(true, Some(Ending::Stopped), Some("an operator aborted it".to_owned()))]);
}

#[test]
fn duplicate_sequences_are_both_stopped_and_the_next_release_proceeds() {
    let mut fleet = ready(5);
    let (one, fact_one) = fleet.release(1, "1.0");
    let (other, fact_other) = fleet.release(1, "1.0-rebuilt");
    fleet.submit(0, fact_one);
    fleet.submit(4, fact_other);
    assert!(fleet.run_until(MINUTE, |f| stopped_everywhere(f, one) && stopped_everywhere(f, other)));
    assert_eq!(fleet.checker.switches, 0);
    let next = fleet.publish(0, 2, "2.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(next, Stage::Confirmed)));
}

/// S8: a late duplicate still conflicts, even after the first release was retired.
#[test]
fn a_late_duplicate_sequence_stops_the_rollout_in_progress() {
    let mut fleet = ready(5);
    let one = fleet.publish(0, 1, "1.0");
    let canary = fleet.rank_order(one)[0];
    assert!(fleet.run_until(MINUTE, |f| f.stage(canary, one) == Some(Stage::Healthy)));
    let duplicate = fleet.publish(0, 1, "1.0-rebuilt");
    assert!(fleet.run_until(MINUTE, |f| stopped_everywhere(f, one) && stopped_everywhere(f, duplicate)));
    fleet.advance(MINUTE.times(2));
    for (sequence, version) in [(2, "2.0"), (3, "3.0"), (4, "4.0")] {
        for node in 0..5 {
            fleet.set_unhealthy(node, version, true);
        }
        fleet.publish(0, sequence, version);
        fleet.advance(MINUTE);
    }
    fleet.advance(MINUTE.times(2));
    assert!(fleet.status(0).ended.iter().all(|e| e.ending == Ending::Stopped), "{:?}", fleet.status(0).ended);
    for node in 0..5 {
        fleet.crash(node);
    }
    fleet.start_all();
    fleet.advance(MINUTE);
    for rollout in fleet.status(0).rollouts {
        assert_eq!(rollout.ending, Some(Ending::Stopped), "a stop is permanent");
    }
}

/// S4: fewer ballots than a quorum open nothing, whatever their values. Ballots that cause an opening are persisted.
#[test]
fn ballots_below_the_quorum_open_nothing() {
    let mut fleet = ready(7);
    // Only node 0 runs; the test signs the other nodes' ballots.
    for node in 1..7 {
        fleet.crash(node);
    }
    let (rollout, fact) = fleet.release(1, "1.0");
    fleet.submit(0, fact);
    let fixtures = fleet.fixtures.clone();
    for liar in 1..5 {
        let juror = fixtures.nodes[liar].public();
        let ballot = fixtures
            .sign_as_node(liar, Statement::Ballot(Ballot { rollout, juror, say: BallotValue::Open(8) }));
        let input = Input::Received { from: juror, via: Via::Gossip, frame: &gossip(&ballot) };
        fleet.input(0, input);
        assert_eq!(fleet.rollout(0, rollout).unwrap().open, 0, "{liar} ballots of 5");
    }
    let juror = fixtures.nodes[5].public();
    let ballot =
        fixtures.sign_as_node(5, Statement::Ballot(Ballot { rollout, juror, say: BallotValue::Open(1) }));
    fleet.input(0, Input::Received { from: juror, via: Via::Gossip, frame: &gossip(&ballot) });
    assert_eq!(fleet.rollout(0, rollout).unwrap().open, 1, "the lowest value in the quorum counts");
    let kept = fleet.machines[0].disk.durable.len();
    fleet.advance(Span::seconds(1));
    assert!(fleet.machines[0].disk.durable.len() >= kept + 5, "the ballots behind an opening are kept");
}

/// One juror must not be able to drive up other nodes' disk writes.
#[test]
fn a_ballot_flood_is_rate_limited_on_disk_and_in_gossip() {
    let mut fleet = ready(7);
    let rollout = fleet.publish(0, 1, "1.0");
    fleet.run_until(MINUTE, |f| f.rollout(1, rollout).is_some());
    for node in 1..7 {
        fleet.crash(node);
    }
    let fixtures = fleet.fixtures.clone();
    let juror = fixtures.nodes[6].public();
    let asked = fleet.machines[0].disk.write_count;
    let mut passed = 0;
    for term in 1..200 {
        let ballot = fixtures
            .sign_as_node(6, Statement::Ballot(Ballot { rollout, juror, say: BallotValue::Term(term) }));
        let out = fleet.input(0, Input::Received { from: juror, via: Via::Gossip, frame: &gossip(&ballot) });
        passed += usize::from(out.unwrap().verdict == Some(InputVerdict::Accepted));
        fleet.advance(Span::milliseconds(10));
    }
    assert!(
        fleet.machines[0].disk.write_count - asked < 20,
        "{} writes",
        fleet.machines[0].disk.write_count - asked
    );
    assert!(passed <= 4, "{passed} relays in two seconds");
    assert!(!fleet.machines[0].disk.durable.contains_key(&Record::fact_key(&Key::Ballot(
        rollout,
        juror,
        BallotKind::Term
    ))));
}

/// L2: a leader that is silent is replaced.
#[test]
fn a_leader_that_dies_is_replaced() {
    for count in [3, 4, 7] {
        let mut fleet = ready(count);
        let rollout = fleet.publish(0, 1, "1.0");
        let leader = fleet.leader(rollout, 0);
        assert!(fleet.run_until(MINUTE, |f| f.rollout(leader, rollout).is_some_and(|r| r.open >= 1)));
        fleet.crash(leader);
        let at = fleet.now;
        let led = |e: &Event| matches!(e, Event::Term { term: 1, .. });
        assert!(fleet.run_until(MINUTE, |f| f.first_event(led).is_some()), "n={count}");
        assert!(fleet.first_event(led).unwrap().0.since(at) < Span::seconds(5), "n={count}");
        // The dead node never completes a trial: `stage_s` and the silence rule replace it in its wave.
        assert!(fleet.run_until(MINUTE.times(5), |f| f.all_at(rollout, Stage::Confirmed)), "n={count}");
    }
}

/// L6: with too few reachable electors the rollout holds and reports why, but is not stopped.
#[test]
fn a_minority_holds_and_stops_nothing() {
    let mut fleet = ready(7);
    let rollout = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.rollout(0, rollout).is_some_and(|r| r.open == 1)));
    let ranked = fleet.rank_order(rollout);
    fleet.partition(&[&ranked[..4], &ranked[4..]]);
    fleet.advance(MINUTE.times(10));
    for node in 0..7 {
        let status = fleet.rollout(node, rollout).unwrap();
        assert_eq!((status.hold, status.ending), (Hold::TooFewJurors, None));
        assert!(status.ballots.iter().all(|ballot| ballot.stop.is_none()));
    }
    fleet.partition(&[]);
    assert!(fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Confirmed)));
}

/// An isolated node may hold a valid opening but have missed a stop, so it must not switch.
#[test]
fn a_node_without_fresh_beacons_does_not_activate() {
    let mut fleet = ready(5);
    let rollout = fleet.publish(0, 1, "1.0");
    let ranked = fleet.rank_order(rollout);
    assert!(fleet.run_until(MINUTE, |f| f.stage(ranked[0], rollout) == Some(Stage::Healthy)));
    let victim = ranked[1];
    let before = fleet.status(victim).rollouts[0].open;
    // Once the victim knows that the canary is healthy, its wave has capacity for it.
    assert!(fleet.run_until(MINUTE, |f| f.rollout(victim, rollout).unwrap().tally.good == 1));
    // Deliver only ballots: the victim learns that its rank is open, and nothing else.
    fleet.partition(&[&[], &[victim]]);
    fleet.run_until(MINUTE, |f| f.rollout(ranked[0], rollout).unwrap().open > before);
    let fixtures = fleet.fixtures.clone();
    for juror in 0..5 {
        let id = fixtures.nodes[juror].public();
        let ballot = Statement::Ballot(Ballot { rollout, juror: id, say: BallotValue::Open(2) });
        let signed = Fact::sign(fixtures.fleet, ballot, &[&fixtures.nodes[juror]]);
        if juror != victim {
            let frame = gossip(&Arc::new(signed));
            fleet.input(victim, Input::Received { from: id, via: Via::Gossip, frame: &frame });
        }
    }
    assert_eq!(fleet.rollout(victim, rollout).unwrap().open, 2);
    fleet.advance(MINUTE);
    assert_eq!(fleet.stage(victim, rollout), Some(Stage::Freshening));
    assert_eq!(fleet.installed(victim).trial, None);
}

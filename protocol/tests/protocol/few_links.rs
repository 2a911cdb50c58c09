//! Fleets without a full mesh. Each machine has six links, and its other frames arrive as through a tunnel.

mod absent;
mod budgets;
mod documents;
mod files;
mod openings;
mod pulling;

use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::event::{Event, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Input, Via};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::{Instruction, Waiver};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::Rung;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::frame::{Frame, News};

use crate::fleet::Fleet;
use crate::fleet::effects::frames_of;
use crate::fleet::fixtures::Fixtures;
use crate::fleet::labelled::MINUTE;

const SECOND: Span = Span::seconds(1);

fn started(fixtures: Fixtures) -> Fleet {
    started_with_released(fixtures, |_| false)
}

/// The machines that `is_released` picks run the previous release.
fn started_with_released(fixtures: Fixtures, is_released: impl Fn(usize) -> bool) -> Fleet {
    let mut fleet = Fleet::of(fixtures);
    for (_, machine) in fleet.machines.iter_mut().enumerate().filter(|(node, _)| is_released(*node)) {
        machine.version = AgentVersion::PREVIOUS;
    }
    fleet.network.link_distances = Some(&[1, 4, 11]);
    fleet.install_first();
    fleet.start_all();
    fleet.advance(Span::seconds(10));
    assert!(fleet.all_can_sign());
    fleet.sent = Some(Vec::new());
    fleet
}

/// Only its jury counts, which is the first four machines.
fn large_fleet() -> Fleet {
    started(Fixtures::with_electors(80, 4))
}

fn publish(fleet: &mut Fleet, at: usize, change: impl FnOnce(&mut Manifest)) -> RolloutId {
    let Statement::Census(census) = &fleet.fixtures.census.statement else { unreachable!() };
    let mut manifest = fleet.fixtures.manifest(1, "1.0").for_fleet(census);
    change(&mut manifest);
    let (rollout, fact) = fleet.sign(manifest);
    fleet.submit(at, fact);
    rollout
}

/// Hands a node a frame, and returns those that it sends at once.
fn deliver(fleet: &mut Fleet, from: usize, to: usize, frame: &Frame) -> Vec<Frame> {
    let from = fleet.machines[from].id;
    let effects =
        fleet.input(to, Input::Received { from, via: Via::Direct, frame: &frame.encode() }).unwrap();
    let frames = frames_of(&effects).map(|bytes| Frame::decode(bytes).unwrap());
    frames.map(|frame| fleet.checker.unpacked(fleet.fixtures.fleet, frame)).collect()
}

fn sent(fleet: &Fleet) -> impl Iterator<Item = &Frame> {
    fleet.sent.iter().flatten()
}

fn facts_in(frame: &Frame) -> &[SignedFact] {
    match frame {
        Frame::Facts { facts, .. } => facts,
        Frame::Gossip(fact) => std::slice::from_ref(fact),
        _ => &[],
    }
}

fn statements_in(frame: &Frame) -> impl Iterator<Item = Statement> {
    facts_in(frame).iter().map(|signed| Fact::read_body(&signed.body, None).unwrap().1)
}

fn until_canary(fleet: &mut Fleet, rollout: RolloutId, stage: Stage) -> usize {
    let canary = fleet.rank_order(rollout)[0];
    assert!(fleet.run_until(MINUTE, |fleet| fleet.stage(canary, rollout) == Some(stage)));
    canary
}

#[test]
fn a_release_completes_with_any_number_of_electors_and_no_vote_is_gossiped() {
    for (members, electors) in [(36, 36), (36, 3), (74, 1), (74, 5), (74, 74)] {
        let mut fleet = started(Fixtures::with_electors(members, electors));
        let rollout = publish(&mut fleet, 20, |_| {});
        let is_done = fleet.run_until(Span::seconds(40), |fleet| fleet.all_at(rollout, Stage::Confirmed));
        assert!(
            is_done,
            "{electors} of {members}: {:?}",
            fleet.rollout(0, rollout).map(|status| status.tally)
        );
        let mut gossiped =
            sent(&fleet).filter(|frame| matches!(frame, Frame::Gossip(_))).flat_map(statements_in);
        assert!(!gossiped.any(|statement| matches!(statement, Statement::Vote(_))));
    }
}

#[test]
fn a_release_in_a_large_fleet_needs_no_further_recovery() {
    let mut fleet = started(Fixtures::with_electors(100, 100));
    let rollout = publish(&mut fleet, 20, |_| {});
    let canary = fleet.rank_order(rollout)[0];
    assert!(fleet.run_until(Span::seconds(2), |fleet| fleet.stage(canary, rollout) == Some(Stage::Trial)));
    let syncs = sent(&fleet).filter(|frame| matches!(frame, Frame::Digest { equal: false, .. })).count();
    assert!(syncs < 100, "{syncs}");
}

/// The policy states no version, and most members have never met.
#[test]
fn a_large_fleet_takes_up_a_new_feature_without_a_new_policy() {
    let mut fleet = started(Fixtures::with_electors(100, 100));
    let rollout = publish(&mut fleet, 20, |manifest| manifest.needs_agent = AgentVersion::UNRELEASED);
    let canary = fleet.rank_order(rollout)[0];
    assert!(fleet.run_until(Span::seconds(2), |fleet| fleet.stage(canary, rollout) == Some(Stage::Trial)));
}

#[test]
fn an_upgraded_agent_recovers_from_electors_that_it_took_for_upgraded_too() {
    let mut fleet = started_with_released(Fixtures::with_electors(80, 4), |_| true);
    // None of the four electors is its neighbour.
    let node = 40;
    fleet.crash(node);
    fleet.machines[node].version = AgentVersion::OWN;
    fleet.start(node);
    assert!(fleet.run_until(Span::seconds(5), Fleet::all_can_sign));
}

#[test]
fn a_bad_release_is_stopped_in_its_first_wave() {
    let mut fleet = large_fleet();
    for node in 0..80 {
        fleet.set_unhealthy(node, "1.0", true);
    }
    let rollout = publish(&mut fleet, 20, |_| {});
    fleet.advance(MINUTE);
    assert_eq!(fleet.rollout(50, rollout).unwrap().ending, Some(Ending::Stopped));
    assert!(fleet.checker.switches <= 3, "{}", fleet.checker.switches);
}

#[test]
fn news_counts_only_from_jurors_with_the_nonce_and_without_a_halt() {
    let mut fleet = large_fleet();
    fleet.network.drops = |frame| matches!(frame, Frame::News(_));
    let rollout = publish(&mut fleet, 20, |_| {});
    let canary = until_canary(&mut fleet, rollout, Stage::Freshening);
    fleet.advance(SECOND);
    let Some(Frame::News(news)) = sent(&fleet).find(|frame| matches!(frame, Frame::News(_))).cloned() else {
        panic!("no juror has answered");
    };
    let useless = [
        ([0, 1], News { nonce: news.nonce ^ 1, ..news.clone() }),
        ([0, 1], News { is_halted: true, ..news.clone() }),
        ([0, 1], News { census: 2, ..news.clone() }),
        ([8, 9], news.clone()),
        ([0, 0], news.clone()),
    ];
    for (senders, news) in useless {
        for sender in senders {
            deliver(&mut fleet, sender, canary, &Frame::News(news.clone()));
        }
        assert_eq!(fleet.stage(canary, rollout), Some(Stage::Freshening), "{news:?}");
    }
    deliver(&mut fleet, 1, canary, &Frame::News(news));
    assert_eq!(fleet.stage(canary, rollout), Some(Stage::Announcing));
}

#[test]
fn jurors_are_not_asked_again_while_their_answers_keep_coming() {
    let mut fleet = started(Fixtures::with_electors(80, 16));
    fleet.network.drops = |frame| matches!(frame, Frame::News(_));
    let rollout = publish(&mut fleet, 20, |_| {});
    let canary = until_canary(&mut fleet, rollout, Stage::Freshening);
    let questions =
        |fleet: &Fleet| sent(fleet).filter(|frame| matches!(frame, Frame::NewsRequest { .. })).count();
    fleet.advance(Span::milliseconds(100));
    let first_round = questions(&fleet);
    let news = sent(&fleet).find(|frame| matches!(frame, Frame::News(_))).cloned().unwrap();

    let jurors: Vec<usize> = (0..16).filter(|juror| *juror != canary).take(4).collect();
    for juror in &jurors {
        fleet.advance(Span::milliseconds(700));
        deliver(&mut fleet, *juror, canary, &news);
    }
    assert_eq!(questions(&fleet), first_round);

    // The same answer again is no progress.
    fleet.advance(Span::milliseconds(700));
    deliver(&mut fleet, jurors[0], canary, &news);
    fleet.advance(Span::milliseconds(700));
    assert!(questions(&fleet) > first_round);
}

#[test]
fn a_member_that_dies_in_its_bake_is_never_good_though_its_beacon_is_fresh() {
    let mut fleet = large_fleet();
    let rollout = publish(&mut fleet, 20, |manifest| manifest.plan.bake_s = 5);
    let canary = until_canary(&mut fleet, rollout, Stage::Healthy);
    fleet.advance(Span::seconds(4));
    fleet.crash(canary);
    fleet.advance(Span::seconds(10));
    let status = fleet.rollout(0, rollout).unwrap();
    assert_eq!((status.tally.good, status.open), (0, 1));
}

#[test]
fn a_last_beacon_reaches_the_jury_by_neighbours() {
    let mut fleet = large_fleet();
    let rollout = publish(&mut fleet, 20, |_| {});
    let canary = until_canary(&mut fleet, rollout, Stage::Trial);
    let effects = fleet.input(canary, Input::Leaving).unwrap();
    assert_eq!(frames_of(&effects).count(), 6);
    fleet.advance(Span::milliseconds(50));
    fleet.crash(canary);
    assert!(fleet.run_until(MINUTE.times(5), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
    assert_eq!(fleet.rollout(0, rollout).unwrap().tally.bad, 0);
}

#[test]
fn only_jurors_get_the_votes_that_they_lack_and_not_twice_at_once() {
    let mut fleet = large_fleet();
    fleet.network.drops = |frame| matches!(frame, Frame::VotesHeld { .. });
    let rollout = publish(&mut fleet, 20, |manifest| manifest.plan.bake_s = 100);
    until_canary(&mut fleet, rollout, Stage::Healthy);
    fleet.advance(Span::seconds(10));
    let complete =
        sent(&fleet).filter(|frame| matches!(frame, Frame::VotesHeld { .. })).last().cloned().unwrap();
    let empty = Frame::VotesHeld { rollout, first: 0, marks: vec![0] };
    let beyond = Frame::VotesHeld { rollout, first: u32::MAX, marks: vec![0; 9] };
    for (from, frame, votes) in
        [(9, &empty, 0), (1, &empty, 1), (1, &empty, 0), (2, &complete, 0), (3, &beyond, 0)]
    {
        let answers = deliver(&mut fleet, from, 0, frame);
        let statements = answers.iter().flat_map(statements_in);
        assert_eq!(statements.filter(|statement| matches!(statement, Statement::Vote(_))).count(), votes);
    }
}

#[test]
fn a_steady_stream_of_facts_does_not_put_off_the_circle() {
    let mut fleet = large_fleet();
    let rollout = publish(&mut fleet, 20, |_| {});
    fleet.command(20, rollout, Instruction::Flow { counter: 1, pause: true });
    fleet.advance(SECOND);
    let member = fleet.machines[30].id;
    let mut frames = Vec::new();
    for count in 1..200 {
        fleet.now = fleet.now + Span(1);
        let beacon = fleet.fixtures.sign_as_node(30, Statement::Beacon(crate::large::beacon(member, count)));
        let frame = Frame::Facts { facts: vec![beacon.signed], confirm: false, last: false };
        frames.extend(deliver(&mut fleet, 30, 0, &frame));
    }
    assert!(frames.iter().flat_map(statements_in).any(|statement| statement.author() == Some(member)));
}

#[test]
fn only_machines_that_are_cut_off_with_their_neighbours_suspect_a_freeze() {
    let mut fleet = large_fleet();
    fleet.partition(&[&[], &[40, 41, 42]]);
    fleet.advance(MINUTE.times(30));
    for node in 0..80 {
        let alarms =
            fleet.count_events(|at, event| at == node && matches!(event, Event::FreezeSuspected { .. }));
        assert_eq!(alarms > 0, (40..=42).contains(&node), "{node}");
    }
}

#[test]
fn a_waiver_that_leaves_a_quorum_keeps_the_budget_for_members_that_hear_no_jurors() {
    let mut fleet = large_fleet();
    fleet.crash(3);
    let rollout = publish(&mut fleet, 20, |manifest| {
        // The dead machine takes one of the two places.
        manifest.plan.unavailable.fleet = Some(Rung::Nodes(2));
    });
    let seat = fleet.checker.published[&rollout].roster.seat(&fleet.machines[3].id).unwrap();
    fleet.command(20, rollout, Instruction::Waive(Waiver { open: 8, absent: 1 << seat }));
    fleet.command(20, rollout, Instruction::Promote(8));
    fleet.advance(MINUTE);
    assert_eq!(fleet.most_on_trial(|_| true), 1);
}

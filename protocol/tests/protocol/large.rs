//! Fleets with more electors than jury seats, where the jury is drawn and most nodes exchange little.
//!
//! Each has a released agent, so all talk directly. `few_links` tests the others.

use groundswell_protocol::facts::{Ballot, BallotValue, Beacon, Fact, Heads, Key, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::{Event, Stage};
use groundswell_protocol::node::{Input, Via};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::frame::Frame;

use crate::fleet::effects::frames_of;
use crate::fleet::{Fleet, gossip};

const SECOND: Span = Span::seconds(1);

/// A node cannot tell whether its first beacon from a juror is a replay. Only a later one with a higher count proves
/// freshness.
#[test]
fn beacons_of_unknown_jurors_are_fresh_only_once_their_count_rises() {
    let mut fleet = Fleet::with_released_agent(65);
    assert!(fleet.run_until(Span::seconds(60), Fleet::all_can_sign));
    let (rollout, manifest) = fleet.release(1, "1.0");
    let ranked = fleet.rank_order(rollout);
    let jurors = ranked[1..].to_vec();
    let node = ranked[0];
    let liar = ranked[1];
    let others: Vec<usize> = (0..65).filter(|other| *other != node).collect();
    fleet.partition(&[&[node], &others]);
    fleet.submit(node, manifest);
    let from = fleet.machines[liar].id;
    let deliver = |fleet: &mut Fleet, fact: &Fact| {
        let frame = gossip(fact);
        fleet.input(node, Input::Received { from, via: Via::Gossip, frame: &frame });
    };
    for juror in &jurors {
        let value = BallotValue::Open(1);
        let ballot = Ballot { rollout, juror: fleet.machines[*juror].id, say: value };
        let ballot = fleet.fixtures.sign_as_node(*juror, Statement::Ballot(ballot));
        deliver(&mut fleet, &ballot);
    }
    let reached = |stage| move |fleet: &Fleet| fleet.stage(node, rollout) == Some(stage);
    assert!(fleet.run_until(Span::seconds(60), reached(Stage::Freshening)));

    let send_beacons = |fleet: &mut Fleet, count| {
        for juror in &jurors {
            let beacon = beacon(fleet.machines[*juror].id, count);
            let beacon = fleet.fixtures.sign_as_node(*juror, Statement::Beacon(beacon));
            deliver(fleet, &beacon);
        }
    };
    for _ in 0..30 {
        send_beacons(&mut fleet, 1);
        fleet.advance(SECOND);
        assert_eq!(fleet.stage(node, rollout), Some(Stage::Freshening));
    }
    send_beacons(&mut fleet, 2);
    assert!(fleet.run_until(SECOND, reached(Stage::Announcing)));
}

/// Half of a large fleet may ask one juror at once, so a request must cost one beacon rather than a full sync.
#[test]
fn a_freshness_request_returns_only_the_jurors_beacon() {
    let mut fleet = Fleet::with_released_agent(65);
    assert!(fleet.run_until(Span::seconds(60), Fleet::all_can_sign));
    let (rollout, manifest) = fleet.release(1, "1.0");
    let ranked = fleet.rank_order(rollout);
    let juror = ranked[1];
    let node = ranked[0];
    fleet.submit(juror, manifest);
    fleet.advance(SECOND);
    let from = fleet.machines[node].id;
    let me = fleet.machines[juror].id;
    let ask = |fleet: &mut Fleet, of: NodeId| {
        let frame = Frame::Want { keys: vec![Key::Beacon(of).short()] }.encode();
        let input = Input::Received { from, via: Via::Direct, frame: &frame };
        let effects = fleet.input(juror, input).expect("it runs");
        frames_of(&effects).map(|bytes| Frame::decode(bytes).expect("a frame")).collect::<Vec<_>>()
    };
    let answers = ask(&mut fleet, me);
    let [Frame::Facts { facts, confirm: false, last: false }] = &answers[..] else { panic!("{answers:?}") };
    let [signed] = &facts[..] else { panic!("{facts:?}") };
    let fact = Fact::read(fleet.fixtures.fleet, signed.clone()).expect("a fact");
    assert_eq!(fact.key, Key::Beacon(me));
    let others = ask(&mut fleet, from);
    assert_eq!(
        others,
        [Frame::Facts { facts: Vec::new(), confirm: false, last: true }],
        "it does not serve other nodes' beacons"
    );
}

/// Requests a node's beacon and returns its count. The request itself causes a new beacon to be signed.
fn beacon_count(fleet: &mut Fleet, node: usize) -> u32 {
    let me = fleet.machines[node].id;
    let from = fleet.machines[(node + 1) % 65].id;
    let frame = Frame::Want { keys: vec![Key::Beacon(me).short()] }.encode();
    let input = Input::Received { from, via: Via::Direct, frame: &frame };
    let effects = fleet.input(node, input).expect("it runs");
    let frames: Vec<_> = frames_of(&effects).map(|bytes| Frame::decode(bytes).expect("a frame")).collect();
    let [Frame::Facts { facts, .. }] = &frames[..] else { panic!("{frames:?}") };
    let fact = Fact::read(fleet.fixtures.fleet, facts[0].clone()).expect("a fact");
    let Statement::Beacon(beacon) = fact.statement else { panic!("{fact:?}") };
    beacon.count
}

/// The leader is replaced as soon as it misses beacons at the plan's rate. A new leader gets time to speed up.
#[test]
fn in_a_drawn_jury_only_the_leader_sends_beacons_at_the_plans_rate() {
    let mut fleet = Fleet::with_released_agent(65);
    assert!(fleet.run_until(Span::seconds(60), Fleet::all_can_sign));
    let rollout = fleet.publish(0, 1, "1.0");
    fleet.command(0, rollout, Instruction::Flow { counter: 1, pause: true });
    fleet.advance(Span::seconds(15));
    let leader = fleet.leader(rollout, 0);
    let others = [1, 2].map(|term| fleet.leader(rollout, term));
    let beacons_sent = |fleet: &mut Fleet, nodes: [usize; 3], seconds| {
        let before = nodes.map(|node| beacon_count(fleet, node));
        fleet.advance(Span::seconds(seconds));
        let after = nodes.map(|node| beacon_count(fleet, node));
        [0, 1, 2].map(|index| after[index] - before[index] - 1)
    };
    let [much, rarely @ ..] = beacons_sent(&mut fleet, [leader, others[0], others[1]], 60);
    assert!(much >= 110 && rarely.iter().all(|count| (5..=8).contains(count)), "{much}, {rarely:?}");
    fleet.crash(leader);
    let term = |fleet: &Fleet| fleet.rollout(others[0], rollout).map(|status| status.term);
    assert!(fleet.run_until(Span::seconds(5), |fleet| term(fleet) == Some(1)));
    let before = beacon_count(&mut fleet, others[0]);
    fleet.advance(Span::seconds(20));
    assert!(beacon_count(&mut fleet, others[0]) - before >= 36);
    assert_eq!(term(&fleet), Some(1), "the new leader keeps its term");
    // A juror that crashed before its term is replaced as quickly.
    fleet.crash(others[1]);
    fleet.crash(others[0]);
    assert!(fleet.run_until(Span::seconds(10), |fleet| {
        let juror = fleet.leader(rollout, 3);
        fleet.rollout(juror, rollout).is_some_and(|status| status.term == 3)
    }));
}

/// Nodes that are neither jurors nor open lose nothing by syncing rarely. At the active rate their syncs made up half
/// the traffic of a fleet of 10,000.
#[test]
#[ignore = "long"]
fn non_jurors_sync_rarely_until_they_are_open() {
    let mut fleet = Fleet::with_released_agent(66);
    assert!(fleet.run_until(Span::seconds(60), Fleet::all_can_sign));
    let rollout = fleet.publish(0, 1, "1.0");
    fleet.command(0, rollout, Instruction::Flow { counter: 1, pause: true });
    fleet.advance(Span::seconds(20));
    let jurors: Vec<usize> = (0..64).map(|term| fleet.leader(rollout, term)).collect();
    let non_juror = (0..66).find(|node| !jurors.contains(node)).expect("64 of 66 judge");
    let synced = |fleet: &mut Fleet, seconds| {
        let of = |fleet: &Fleet, one| {
            fleet.count_events(|node, event| node == one && matches!(event, Event::Synced { .. }))
        };
        let before = [of(fleet, jurors[0]), of(fleet, non_juror)];
        fleet.advance(Span::seconds(seconds));
        [of(fleet, jurors[0]) - before[0], of(fleet, non_juror) - before[1]]
    };
    let [juror, rarely] = synced(&mut fleet, 120);
    assert!((11..=19).contains(&juror) && (3..=7).contains(&rarely), "{juror}, {rarely}");
    fleet.command(0, rollout, Instruction::Promote(66));
    fleet.advance(SECOND);
    let [_, often] = synced(&mut fleet, 60);
    assert!(often >= 5, "{often}");
}

pub(crate) fn beacon(node: NodeId, count: u32) -> Beacon {
    Beacon {
        rests: false,
        node,
        boot: 1,
        incarnation: 7,
        count,
        heads: Heads { policy: 1, census: 1, facts: 0 },
        active: Vec::new(),
        installed: Vec::new(),
        addresses: Vec::new(),
        needs_agent: AgentVersion::FIRST,
        clock: None,
        behind: Vec::new(),
    }
}

//! Fleets with more electors than jury seats, where the jury is drawn and most nodes exchange little.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Beacon, Fact, Heads, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Event;
use groundswell_protocol::node::{Input, Via};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::frame::Frame;

use crate::fleet::Fleet;
use crate::fleet::effects::frames_of;

const SECOND: Span = Span::seconds(1);

/// Returns the count of a juror's latest beacon, which it shows in a sync.
fn beacon_count(fleet: &mut Fleet, node: usize) -> u32 {
    let from = fleet.machines[(node + 1) % 65].id;
    let frame = Frame::Digest { digest: Digest([0; 32]), beacon: None, yours: None, equal: false }.encode();
    let input = Input::Received { from, via: Via::Direct, frame: &frame };
    let effects = fleet.input(node, input).expect("it runs");
    let first = frames_of(&effects).next().map(Frame::decode);
    let Some(Ok(Frame::Summary { beacon: Some(signed), .. })) = first else { panic!("{first:?}") };
    let fact = Fact::read(fleet.fixtures.fleet, signed).expect("a fact");
    let Statement::Beacon(beacon) = fact.statement else { panic!("{fact:?}") };
    beacon.count
}

/// The leader is replaced as soon as it misses beacons at the plan's rate. A new leader gets time to speed up.
#[test]
fn in_a_drawn_jury_only_the_leader_sends_beacons_at_the_plans_rate() {
    let mut fleet = Fleet::new(65);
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
        [0, 1, 2].map(|index| after[index] - before[index])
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
    let mut fleet = Fleet::new(66);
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

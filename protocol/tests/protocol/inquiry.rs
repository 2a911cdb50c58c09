//! Jurors without a direct link to each other request the facts they miss from other jurors.

use std::collections::BTreeSet;

use groundswell_protocol::facts::{Fact, Key};
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{Event, Input, Via};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::wire::frame::Frame;

use crate::fleet::Fleet;
use crate::fleet::effects::frames_of;

/// Jurors behind NAT: enough that the rest of a drawn jury of 64 falls short of the quorum of 43.
const NAT_JURORS: usize = 26;

/// A fleet with a drawn jury, in which the canary and many jurors are behind NAT.
fn fleet_behind_nat() -> Fleet {
    let mut fleet = Fleet::new(66);
    assert!(fleet.run_until(Span::seconds(60), Fleet::all_can_sign));
    let (rollout, _) = fleet.release(1, "1.0");
    let ranked = fleet.rank_order(rollout);
    // Jurors are ranked last, so the first two ranks are not jurors.
    fleet.put_behind_nat(ranked[..1].iter().chain(&ranked[2..2 + NAT_JURORS]).copied());
    fleet
}

#[test]
fn a_drawn_jury_opens_waves_with_many_jurors_behind_nat() {
    let mut fleet = fleet_behind_nat();
    let rollout = fleet.publish(0, 1, "1.0");
    let canary = fleet.rank_order(rollout)[0];
    let open = |fleet: &Fleet| fleet.rollout(canary, rollout).map_or(0, |status| status.open);
    assert!(
        fleet.run_until(Span::seconds(60), |fleet| open(fleet) > 1),
        "the first wave is judged by a quorum"
    );
    assert_eq!(fleet.count_events(|_, event| matches!(event, Event::StopBallot { .. })), 0);
}

#[test]
fn a_bad_release_is_stopped_with_its_canary_and_jurors_behind_nat() {
    let mut fleet = fleet_behind_nat();
    let all: Vec<usize> = fleet.running().collect();
    for node in all {
        fleet.set_unhealthy(node, "1.0", true);
    }
    let rollout = fleet.publish(0, 1, "1.0");
    let stopped = |fleet: &Fleet| {
        fleet.running().all(|node| fleet.rollout(node, rollout).is_some_and(|status| status.ending.is_some()))
    };
    assert!(fleet.run_until(Span::seconds(60), stopped));
}

#[test]
fn a_rollout_completes_without_gossip_and_with_slow_beacons() {
    let mut fleet = Fleet::new(24);
    fleet.network.gossip = false;
    assert!(fleet.run_until(Span::seconds(120), Fleet::all_can_sign));
    let mut manifest = fleet.fixtures.manifest(1, "1.0");
    manifest.plan.beacon_ms = 20_000;
    let (rollout, fact) = fleet.sign(manifest);
    fleet.submit(0, fact);
    let done = |fleet: &Fleet| fleet.all_at(rollout, Stage::Confirmed);
    assert!(fleet.run_until(Span::seconds(1_200), done), "{:?}", fleet.rollout(0, rollout));
}

/// Answering is costly, so only jurors get answers. Requests about a dead juror back off.
#[test]
#[ignore = "long"]
fn missed_requests_are_for_jurors_only_and_back_off_for_dead_nodes() {
    let mut fleet = Fleet::new(66);
    assert!(fleet.run_until(Span::seconds(60), Fleet::all_can_sign));
    let (rollout, manifest) = fleet.release(1, "1.0");
    let ranked = fleet.rank_order(rollout);
    let member = ranked[0];
    let asked = ranked[10];
    let juror = ranked[11];
    let dead = ranked[12];
    fleet.submit(asked, manifest);
    fleet.command(asked, rollout, Instruction::Flow { counter: 1, pause: true });
    fleet.advance(Span::seconds(20));
    let ask = |fleet: &mut Fleet, from: usize| {
        let frame = Frame::Missed { rollout, seats: u64::MAX, ranks: vec![0, 1, 70_000] }.encode();
        let input = Input::Received { from: fleet.machines[from].id, via: Via::Direct, frame: &frame };
        let effects = fleet.input(asked, input).expect("it runs");
        let frames: Vec<_> =
            frames_of(&effects).map(|bytes| Frame::decode(bytes).expect("a frame")).collect();
        frames
            .into_iter()
            .flat_map(|frame| match fleet.checker.unpacked(fleet.fixtures.fleet, frame) {
                Frame::Facts { facts, confirm: false, last: false } => facts,
                other => panic!("{other:?}"),
            })
            .map(|signed| Fact::read(fleet.fixtures.fleet, signed).expect("a fact").key)
            .collect::<BTreeSet<Key>>()
    };
    assert_eq!(ask(&mut fleet, member), BTreeSet::new());
    let answer = ask(&mut fleet, juror);
    assert!(answer.contains(&Key::Beacon(fleet.machines[dead].id)), "{answer:?}");
    assert_eq!(answer.len(), 63, "all jurors but the one that answers");
    assert_eq!(ask(&mut fleet, juror), BTreeSet::new(), "an immediate repeat is not answered");
    assert_eq!(ask(&mut fleet, ranked[13]).len(), 63, "the rate limit is per juror");
    fleet.advance(Span::seconds(2));
    assert!(!ask(&mut fleet, juror).is_empty());
    fleet.crash(dead);
    fleet.advance(Span::seconds(100));
    let questions = |fleet: &Fleet| fleet.checker.missed_requests;
    let before = questions(&fleet);
    fleet.advance(Span::seconds(120));
    let asked = questions(&fleet) - before;
    assert!((63..=63 * 4).contains(&asked), "{asked} requests from 63 jurors in two minutes");
    assert!(fleet.rollout(juror, rollout).is_some_and(|status| status.paused));
}

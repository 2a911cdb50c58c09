//! Votes and beacons that jurors offer each other by name.

use groundswell_protocol::bounds::PULL_TIMEOUT;
use groundswell_protocol::wire::listing::{self, Listed, Register};

use super::*;

/// Nothing is under way in it, so all frames are answers to the test's.
fn paused() -> (Fleet, RolloutId) {
    let mut fleet = large_fleet();
    let rollout = publish(&mut fleet, 20, |_| {});
    fleet.command(20, rollout, Instruction::Flow { counter: 1, pause: true });
    fleet.advance(Span::seconds(5));
    (fleet, rollout)
}

fn listing_of(fleet: &Fleet, rollout: RolloutId, node: usize, rank: u64) -> Vec<u8> {
    let author = fleet.checker.published[&rollout].roster.number_of(&fleet.machines[node].id).unwrap();
    listing::encode(&[Listed { author, register: Register::Beacon, rank }])
}

fn requests<'a>(frames: impl IntoIterator<Item = &'a Frame>) -> usize {
    frames.into_iter().filter(|frame| matches!(frame, Frame::FactsRequest { .. })).count()
}

#[test]
fn other_jurors_are_asked_only_if_the_first_does_not_deliver() {
    let (mut fleet, rollout) = paused();
    let offer = Frame::FactsOffer { rollout, listing: listing_of(&fleet, rollout, 30, u64::MAX) };
    fleet.sent = Some(Vec::new());
    assert_eq!(requests(&deliver(&mut fleet, 1, 0, &offer)), 1);
    for juror in [2, 2, 3] {
        assert_eq!(requests(&deliver(&mut fleet, juror, 0, &offer)), 0);
    }
    fleet.advance(PULL_TIMEOUT.times(5));
    assert_eq!(requests(sent(&fleet)), 3, "each that has offered it is asked once");
    let sizes = fleet.machines[0].node.as_ref().unwrap().sizes();
    assert_eq!(sizes.iter().find(|size| size.name == "offered facts").unwrap().count, 0);
}

#[test]
fn only_jurors_offer_and_get_beacons() {
    let (mut fleet, rollout) = paused();
    let listing = listing_of(&fleet, rollout, 30, u64::MAX);
    assert_eq!(
        requests(&deliver(&mut fleet, 9, 0, &Frame::FactsOffer { rollout, listing: listing.clone() })),
        0
    );
    let request = Frame::FactsRequest { rollout, listing: listing.repeat(5) };
    for (asker, beacons) in [(9, 0), (1, 1)] {
        assert_eq!(deliver(&mut fleet, asker, 0, &request).iter().flat_map(facts_in).count(), beacons);
    }
}

#[test]
fn a_machine_that_runs_no_version_seldom_repeats_that() {
    let mut fleet = Fleet::of(Fixtures::new(4));
    fleet.start_all();
    fleet.advance(Span::seconds(10));
    let rollout = publish(&mut fleet, 0, |manifest| manifest.plan.judge = 2);
    fleet.command(0, rollout, Instruction::Flow { counter: 1, pause: true });
    fleet.advance(Span::seconds(5));
    let writes =
        |fleet: &Fleet| fleet.machines.iter().map(|machine| machine.disk.write_count).collect::<Vec<_>>();
    let before = writes(&fleet);
    fleet.advance(Span::seconds(20));
    assert_eq!(writes(&fleet), before);
}

//! Documents that go from neighbour to neighbour.

use std::assert_matches;
use std::sync::Arc;

use groundswell_protocol::bounds::{FRAME_MAX, OFFER_ENTRIES_MAX};
use groundswell_protocol::device::patch::Table;
use groundswell_protocol::sync::summary;
use groundswell_protocol::trust::inventory::{Description, Inventory};
use groundswell_protocol::wire::frame::Entry;

use super::*;
use crate::fleet::fixtures::key;

fn fleet() -> Fleet {
    started(Fixtures::new(40))
}

fn census_with(fleet: &Fleet, newcomers: usize) -> Fact {
    let mut nodes: Vec<_> = fleet.machines.iter().map(|machine| machine.id).collect();
    nodes.extend((0..newcomers).map(|number| key(&format!("newcomer {number}")).public()));
    fleet.fixtures.next_census(2, 1, &nodes, &fleet.fixtures.enrol).0
}

fn with_new_census(fleet: &Fleet) -> usize {
    fleet.count_events(|_, event| matches!(event, Event::Census { version: 2, .. }))
}

fn whole_copies(fleet: &Fleet, fact: &Fact) -> usize {
    sent(fleet).flat_map(facts_in).filter(|signed| **signed == fact.signed).count()
}

fn patches(fleet: &Fleet) -> usize {
    sent(fleet).filter(|frame| matches!(frame, Frame::Patch { .. })).count()
}

#[test]
fn one_admission_costs_each_machine_one_patch() {
    let mut fleet = fleet();
    let census = census_with(&fleet, 1);
    fleet.submit(0, census.signed.clone());
    fleet.advance(SECOND);
    assert_eq!((with_new_census(&fleet), patches(&fleet), whole_copies(&fleet, &census)), (40, 39, 0));
}

#[test]
fn a_sync_brings_a_patch_when_the_offers_were_lost() {
    let mut fleet = fleet();
    // The overlay's survey tells each machine the versions of all, and not only of its neighbours.
    let peers: Vec<_> = fleet.machines.iter().map(|machine| (machine.id, machine.version)).collect();
    for node in 0..peers.len() {
        for &(peer, version) in &peers {
            fleet.input(node, Input::PeerRuns { peer, version });
        }
    }
    fleet.network.drops = |frame| matches!(frame, Frame::Offer { .. });
    let census = census_with(&fleet, 1);
    fleet.submit(0, census.signed.clone());
    fleet.advance(MINUTE.times(20));
    assert_eq!((with_new_census(&fleet), whole_copies(&fleet, &census)), (40, 0));
}

#[test]
fn a_document_too_large_for_gossip_comes_once_to_each_machine() {
    let mut fleet = fleet();
    let census = census_with(&fleet, 500);
    assert!(census.signed.body.len() > FRAME_MAX);
    fleet.submit(0, census.signed.clone());
    fleet.advance(SECOND);
    assert_eq!((with_new_census(&fleet), whole_copies(&fleet, &census)), (40, 39));
}

#[test]
fn the_first_inventory_travels_whole_and_the_next_as_a_patch() {
    let mut fleet = fleet();
    for (version, named, copies) in [(1, 39, 39), (2, 40, 0)] {
        let describe = |node: usize| {
            (
                fleet.machines[node].id,
                Description { name: Some(format!("web-{node}")), ..Description::default() },
            )
        };
        let inventory = Inventory::new(1, version, &(0..named).map(describe).collect());
        let fact = Fact::sign(
            fleet.fixtures.fleet,
            Statement::Inventory(Arc::new(inventory)),
            &[&fleet.fixtures.enrol],
        );
        fleet.submit(0, fact.signed.clone());
        fleet.advance(SECOND);
        assert_eq!(fleet.count_events(|_, event| *event == Event::Inventory { version }), 40);
        assert_eq!(whole_copies(&fleet, &fact), copies);
    }
}

#[test]
fn a_manifest_that_gossip_has_lost_is_offered_by_whoever_gets_it() {
    let mut fleet = fleet();
    let (rollout, manifest) = fleet.release(1, "1.0");
    fleet.network.gossip = false;
    deliver(&mut fleet, 1, 0, &Frame::Facts { facts: vec![manifest], confirm: false, last: false });
    let is_known = |fleet: &Fleet| fleet.running().all(|node| fleet.stage(node, rollout).is_some());
    assert!(fleet.run_until(Span::milliseconds(200), is_known));
}

#[test]
fn after_a_wrong_patch_the_whole_is_asked_for_and_then_another_neighbour() {
    let mut fleet = fleet();
    let census = census_with(&fleet, 1);
    let entry = summary::entry(&census);
    let requests = deliver(&mut fleet, 21, 20, &Frame::Offer { entries: vec![entry] });
    let [Frame::DocumentRequest { sketch, .. }] = &requests[..] else { panic!("{requests:?}") };
    let patch = Table::of(&census_with(&fleet, 2).statement).unwrap().patch(&census, sketch).unwrap();
    let wrong = Frame::Patch { entry, patch };
    assert_eq!(deliver(&mut fleet, 19, 20, &wrong), [], "it was not asked");
    let requests = deliver(&mut fleet, 21, 20, &wrong);
    assert_matches!(&requests[..], [Frame::DocumentRequest { sketch, .. }] if sketch.is_empty());
    assert_eq!(deliver(&mut fleet, 21, 20, &wrong), []);

    fleet.crash(21);
    fleet.submit(0, census.signed);
    fleet.advance(Span::seconds(3));
    assert_eq!(with_new_census(&fleet), 39);
}

#[test]
fn empty_offers_of_one_peer_keep_nothing_out() {
    let mut fleet = fleet();
    let mut requests = 0;
    for key in 0..400 {
        requests +=
            deliver(&mut fleet, 21, 20, &Frame::Offer { entries: vec![Entry { key, rank: 0, id: 0 }] }).len();
    }
    assert_eq!(requests, OFFER_ENTRIES_MAX);
    let census = census_with(&fleet, 1);
    fleet.submit(0, census.signed);
    fleet.advance(SECOND);
    assert_eq!(with_new_census(&fleet), 40);
}

//! Tests of the gossip model: connectivity, mesh size, announcements and validation delay.

use std::collections::BTreeSet;

use super::*;
use crate::machine::message::Message;
use crate::scenario::links::LinkSpec;

fn reachable_count(gossip: &Gossip, of: impl Fn(&Gossip, u32) -> Vec<u32>, start: u32) -> usize {
    let mut reached = BTreeSet::from([start]);
    let mut todo = vec![start];
    while let Some(node) = todo.pop() {
        for next in of(gossip, node) {
            if reached.insert(next) {
                todo.push(next);
            }
        }
    }
    reached.len()
}

#[test]
fn each_side_of_a_partition_is_connected_and_no_link_crosses() {
    for nodes in [5, 40, 200] {
        let root = Generator::new(3);
        let mut links = Links::new(LinkSpec::default(), &vec![0; nodes], &root);
        let mut gossip = Gossip::new(true, nodes, &root);
        let mut alive = vec![true; nodes];
        gossip.repair(&alive, &links);
        let few = u32::try_from(nodes / 3).unwrap_or(1);
        (0..few).for_each(|node| links.set_side(node, 1));
        gossip.mark_all_dirty();
        gossip.repair(&alive, &links);
        alive[nodes / 2] = false;
        gossip.mark_dirty(u32::try_from(nodes / 2).unwrap_or(1));
        gossip.repair(&alive, &links);
        for (start, count) in [(0, nodes / 3), (u32::try_from(nodes - 1).unwrap_or(1), nodes - nodes / 3 - 1)]
        {
            assert_eq!(reachable_count(&gossip, |gossip, node| gossip.linked(node).to_vec(), start), count);
        }
        for node in 0..u32::try_from(nodes).unwrap_or(0) {
            for other in gossip.linked(node) {
                assert!(reaches(&alive, &links, node, *other));
                assert!(gossip.linked(*other).binary_search(&node).is_ok(), "links have two ends");
            }
            for other in gossip.mesh(node) {
                assert!(gossip.linked(node).binary_search(other).is_ok(), "a mesh is made of links");
                assert!(gossip.mesh(*other).binary_search(&node).is_ok(), "a mesh has two ends");
            }
        }
    }
}

#[test]
fn meshes_keep_their_degree() {
    let root = Generator::new(5);
    let nodes = 500;
    let links = Links::new(LinkSpec::default(), &vec![0; nodes], &root);
    let mut gossip = Gossip::new(true, nodes, &root);
    let mut heartbeats = 0;
    while !gossip.is_clean() {
        gossip.repair(&vec![true; nodes], &links);
        heartbeats += 1;
        assert!(heartbeats < 60, "meshes converge");
    }
    let sizes: Vec<usize> = (0..500).map(|node| gossip.mesh(node).len()).collect();
    assert!(sizes.iter().all(|size| (MESH.0..MESH.2).contains(size)), "{sizes:?}");
    // Thirty real agents had 2.98 neighbours each: see docs/measured/fleets.md#the-simulator.
    let all: usize = sizes.iter().sum();
    assert!((1450..1550).contains(&all), "{all}");
    let linked = (0..500).map(|node| gossip.linked(node).len()).min();
    assert!(linked >= Some(LINKS_TARGET), "{linked:?}");
}

#[test]
fn only_machines_lacking_a_message_get_announcements() {
    let root = Generator::new(7);
    let nodes = 60;
    let links = Links::new(LinkSpec::default(), &vec![0; nodes], &root);
    let mut gossip = Gossip::new(true, nodes, &root);
    gossip.repair(&vec![true; nodes], &links);
    let flight = gossip.publish(Moment::seconds(1), 0, &Message::new(vec![1; 100]));
    for node in 1..59 {
        assert!(gossip.mark_received(Moment::seconds(1), node, &flight));
        assert!(!gossip.mark_received(Moment::seconds(1), node, &flight), "a duplicate");
    }
    let mut notified = BTreeSet::new();
    for second in 2..5 {
        for announced in gossip.announce(Moment::seconds(second), |_| true) {
            assert!(flight.has(announced.from));
            notified.insert(announced.to);
        }
    }
    assert_eq!(notified, BTreeSet::from([59]));
    gossip.expire(Moment::seconds(62));
    let again = gossip.publish(Moment::seconds(62), 3, &Message::new(vec![1; 100]));
    assert!(!again.has(0), "it was forgotten after a minute");
}

#[test]
fn a_validation_delay_postpones_relays_and_records_arrival_times() {
    let root = Generator::new(9);
    let small = Message::new(vec![2; 100]);
    let mut at_once = Gossip::new(true, 4, &root);
    let flight = at_once.publish(Moment::seconds(1), 0, &small);
    assert_eq!((0..4).map(|node| at_once.wait_micros(node, &flight)).max(), Some(0));
    assert!(!flight.received_before(0, Moment::seconds(9), || 0), "small messages trigger no IDONTWANT");

    let mut judging = Gossip::new(true, 4, &root).with_validation_delay(5_000);
    let flight = judging.publish(Moment::seconds(1), 0, &small);
    let waits: BTreeSet<u64> = (0..4).map(|node| judging.wait_micros(node, &flight)).collect();
    assert!(waits.len() > 1 && waits.iter().all(|wait| *wait < 10_000), "{waits:?}");
    assert!(flight.received_before(0, Moment::seconds(1).after_micros(300), || 300), "its copy is here");
    assert!(
        !flight.received_before(0, Moment::seconds(1).after_micros(299), || 300),
        "its copy is in flight"
    );
}

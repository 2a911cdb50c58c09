//! A fleet is partitioned into two halves and then healed.
//!
//! Cutting loopback traffic needs root, so each half is given only its own nodes as bootstrap peers. Giving one node a
//! peer in the other half heals the partition.

use std::time::Duration;

use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::status::Signing;

use super::drafts::offline;
use super::trees;
use crate::support::{Fleet, assert_holds_for, until};

const HALVES: [[usize; 3]; 2] = [[0, 1, 2], [3, 4, 5]];
/// How long to watch for something that must not happen.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

#[test]
#[ignore = "long"]
fn a_partitioned_rollout_holds_and_completes_after_healing() {
    let mut fleet = partitioned();
    let release = fleet.publish_tree("1.0", 1, &[], trees::plan());
    until("the first half knows that it is too small", || {
        fleet.all_see(&HALVES[0], release.rollout(), |known| known.hold == Hold::TooFewJurors)
    });
    assert_holds_for(OBSERVATION_TIME, "half a fleet opens nothing", || {
        fleet.all_see(&HALVES[0], release.rollout(), |known| known.open == 0)
    });
    heal(&mut fleet);
    fleet.until_installed("1.0", &fleet.all());
}

#[test]
#[ignore = "long"]
fn duplicate_sequences_are_both_stopped_when_the_partition_heals() {
    let mut fleet = partitioned();
    let one = fleet.signed(&fleet.draft("1.0", 1));
    let other = fleet.signed(&fleet.draft("1.0-again", 1));
    fleet.publish_to(&one, 0);
    fleet.publish_to(&other, 3);
    heal(&mut fleet);
    until("everybody knows both, and both are stopped", || {
        [&one, &other].iter().all(|release| {
            fleet.all_see(&fleet.all(), release.rollout(), |known| known.stopped_why.is_some())
        })
    });
    for index in fleet.all() {
        assert_eq!(fleet.active_version(index), None);
    }
    fleet.publish_tree("2.0", 2, &[], trees::plan());
    fleet.until_installed("2.0", &fleet.all());
}

/// A fleet of six, each half of which knows only of itself.
fn partitioned() -> Fleet {
    let mut fleet = offline(6);
    for half in HALVES {
        let known: Vec<String> = half.iter().map(|index| fleet.machine(*index).peer_address()).collect();
        for index in half {
            set_bootstrap(&fleet, index, &known);
        }
    }
    for index in fleet.all() {
        fleet.start(index);
    }
    fleet.until_all("its own half, and only that", |status| {
        status.node.signing == Signing::Yes && status.counters.links == 2
    });
    fleet
}

/// Restarts node 3 with a bootstrap peer in the first half.
fn heal(fleet: &mut Fleet) {
    let known: Vec<String> = [0, 4, 5].map(|index: usize| fleet.machine(index).peer_address()).to_vec();
    set_bootstrap(fleet, 3, &known);
    fleet.kill(3);
    fleet.start(3);
}

fn set_bootstrap(fleet: &Fleet, index: usize, peers: &[String]) {
    let machine = fleet.machine(index);
    let config = machine.config();
    let line = config.lines().find(|line| line.starts_with("bootstrap")).expect("a list of peers");
    machine.edit(line, &format!("bootstrap = {peers:?}"));
}

//! A fleet member that serves corrupt pieces.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::Signing;

use super::corrupt_peer::CorruptPeer;
use super::drafts::offline;
use crate::support::{Machine, block_on};

#[test]
fn corrupt_pieces_are_detected_and_fetched_elsewhere() {
    let mut fleet = offline(4);
    // Throttle the only honest holder so that nodes try the corrupt peer first.
    fleet.machine(0).prepend("transfer.upload = '200 kB/s'");
    for index in 0..3 {
        fleet.start(index);
    }
    let members: Vec<NodeId> = fleet.machines().iter().map(Machine::node).collect();
    fleet.until_all("a member that may sign", |status| status.node.signing == Signing::Yes);

    let release = fleet.signed(&fleet.draft("1.0", 1));
    let bootstrap = fleet.bootstrap();
    let corrupt_peer = block_on(CorruptPeer::start(fleet.machine(3), &members, &bootstrap, &release));
    fleet.until_all("a link to the corrupt peer", |status| status.counters.links >= 3);
    fleet.publish_to(&release, 0);
    block_on(corrupt_peer.claim(fleet.machine(3), &fleet.client(0), &release));
    fleet.until_installed("1.0", &[0, 1, 2]);

    assert!(corrupt_peer.served() > 0, "the corrupt peer received no request");
    let mut noticed = 0;
    for index in 0..3 {
        noticed += fleet.status(index).counters.corrupt_pieces;
    }
    assert!(noticed > 0, "the corruption was not detected");
}

//! Decides when the peer cache is written: only when too few of the peers in it would lead back into the fleet.

use std::time::Instant;

use groundswell_protocol::identity::NodeId;

use super::super::peer_cache::{CACHED_NODES_MAX, PeerCache};
use super::SwarmTask;

/// So many good peers are enough for a node whose neighbours change.
const GOOD_PEERS_ENOUGH: usize = 8;

impl SwarmTask {
    pub(super) fn maintain_peer_cache(&mut self, now: Instant) {
        let Some(mut cache) = self.peer_cache.take() else { return };
        if cache.is_due(now) {
            self.save_if_outdated(&mut cache, now);
        }
        // Otherwise nothing would show that the peers of long ago have moved.
        if let Some(node) = cache.take_due_probe(now)
            && self.is_sparse()
        {
            self.demand_link(node);
        }
        self.peer_cache = Some(cache);
    }

    fn save_if_outdated(&mut self, cache: &mut PeerCache, now: Instant) {
        let start = self.random.next();
        let gate = &self.swarm.behaviour().gate;
        let is_useful =
            |node: &NodeId| !gate.is_guest(node) && !gate.devices.contains(node) && self.book.knows(node);
        let linked = Vec::from_iter(self.connections.nodes().filter(is_useful));
        let mut good = Vec::new();
        for (node, addresses) in cache.saved() {
            let may_answer = self.connections.is_linked(node) || !self.book.has_failed(node);
            if may_answer && is_useful(node) && self.book.is_still_at(node, addresses) {
                good.push(*node);
            }
        }
        let enough = if self.is_device {
            GOOD_PEERS_ENOUGH
        } else if self.is_sparse() {
            self.links_target.min(GOOD_PEERS_ENOUGH)
        } else {
            self.links_target
        };
        if good.len() >= linked.len().min(enough) {
            return;
        }

        let others = self.book.shareable_nodes(start).copied().take(CACHED_NODES_MAX);
        let mut entries: Vec<(NodeId, Vec<_>)> = Vec::new();
        for node in linked.into_iter().chain(good).chain(others) {
            if entries.iter().all(|(listed, _)| *listed != node) {
                entries.push((node, self.book.addresses(&node)));
            }
        }
        cache.save(&entries, now);
    }
}

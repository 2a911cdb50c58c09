//! Peer exchange: linked peers share the addresses of admitted nodes.
//!
//! A fleet needs this to start: a node signs its beacon only after hearing from enough electors, whom it would
//! otherwise find by their beacons. A hint causes at most a dial, which verifies the key. Only configured and
//! self-reported addresses are shared, so a wrong hint does not spread.

use std::collections::BTreeSet;
use std::time::Instant;

use groundswell_protocol::identity::NodeId;
use libp2p::Multiaddr;

use super::super::address_book::AddressSource;
use super::super::peers::{self, ANSWER_NODES_MAX, NodeAddresses, PeerExchangeEvent, QueryError};
use super::super::random::Random;
use super::SwarmTask;

impl SwarmTask {
    /// Queries the peers that are due, and returns when the next one is.
    pub(super) fn send_due_queries(&mut self, now: Instant) -> Option<Instant> {
        let missing = self.is_missing_links();
        for node in self.queries.due(now, missing, self.random.next()) {
            self.counters.peers_asked.add_one();
            self.query(node, None);
        }
        let wanted = self.lookups.take_due(now);
        if !wanted.is_empty() {
            let linked: BTreeSet<_> = self.connections.nodes().filter(|node| self.is_meshed(node)).collect();
            for node in linked {
                self.query(node, Some(wanted.clone()));
            }
        }

        let next_query = missing.then(|| self.queries.next_due());
        let next_lookup = self.lookups.next_due(now);
        [next_query, next_lookup].into_iter().flatten().min()
    }

    /// Asks a peer in the background for the addresses of the `wanted` nodes, or of any.
    fn query(&mut self, node: NodeId, wanted: Option<Vec<NodeId>>) {
        let control = self.swarm.behaviour().streams.new_control();
        let sender = self.channels.exchange_sender.clone();
        self.spawn_helper(async move {
            let answer = peers::ask(node, wanted.as_deref(), control).await;
            // Fails only when the swarm task is shutting down.
            let _ = sender.send(PeerExchangeEvent::Response { by: node, answer }).await;
        });
    }

    /// Dials a node for a call, or first looks for its address.
    pub(super) fn connect(&mut self, node: NodeId) {
        let is_expected = self.dial_on_demand(node);
        let asks_links = !self.is_sparse() && !is_expected;
        let is_unknown = self.book.addresses(&node).is_empty();
        if asks_links && is_unknown && self.is_meshed(&node) {
            self.lookups.want(node, Instant::now());
            self.upkeep_soon();
        }
    }

    /// Answers a peer's query, or takes in its answer to ours.
    pub(super) fn on_peer_exchange(&mut self, event: PeerExchangeEvent) {
        match event {
            PeerExchangeEvent::Request { by, wanted, reply } => {
                if self.may_link(&by) {
                    // The requester may have disconnected.
                    let _ = reply.send(self.addresses_for(&by, wanted.as_deref()));
                }
            }
            PeerExchangeEvent::Response { by, answer } => {
                self.queries.answered(&by);
                match answer {
                    Ok(hints) => self.add_hints(hints),
                    Err(QueryError::Stream(error)) => {
                        tracing::debug!(node = %by.short(), %error, "peer exchange failed");
                    }
                    Err(error) => self.on_protocol_violation(by, error.to_string()),
                }
            }
        }
    }

    fn is_missing_links(&self) -> bool {
        if self.overlay.is_active() {
            return false;
        }
        let linked = self.connections.iter().map(|(node, _)| node);
        self.direct_links() < self.links_target && !self.swarm.behaviour().gate.is_complete(linked)
    }

    /// The answer for `asker`. Linked nodes come first, since they are known to be up.
    fn addresses_for(&mut self, asker: &NodeId, wanted: Option<&[NodeId]>) -> Vec<NodeAddresses> {
        let candidates = match wanted {
            Some(wanted) => BTreeSet::from_iter(wanted.iter().copied()),
            None => {
                let sample = self.book.shareable_nodes(self.random.next()).take(4 * ANSWER_NODES_MAX);
                sample.copied().chain(self.connections.nodes()).collect()
            }
        };
        let (mut chosen, mut others): (Vec<_>, Vec<_>) = candidates
            .into_iter()
            .filter(|node| node != asker && self.is_dialable(node) && self.book.is_shareable(node))
            .partition(|node| self.connections.is_linked(node));
        keep_random(&mut chosen, ANSWER_NODES_MAX, &mut self.random);
        keep_random(&mut others, ANSWER_NODES_MAX - chosen.len(), &mut self.random);
        chosen.extend(others);
        chosen
            .into_iter()
            .map(|node| {
                let addresses = self.book.addresses_to_share(&node).into_iter();
                NodeAddresses { node, addresses: addresses.map(|address| address.to_vec()).collect() }
            })
            .collect()
    }

    /// Records the addresses that a peer has named, and dials the nodes that a call waits for.
    fn add_hints(&mut self, hints: Vec<NodeAddresses>) {
        let now = Instant::now();
        for NodeAddresses { node, addresses } in hints {
            if self.may_link(&node) {
                let addresses = addresses.into_iter().filter_map(|bytes| Multiaddr::try_from(bytes).ok());
                self.book.learn(node, addresses, AddressSource::Hint, now);
                if self.lookups.is_awaited(&node, now) {
                    self.dial_on_demand(node);
                }
            }
        }
        self.upkeep_soon();
    }
}

/// Keeps a random sample of at most `count` nodes.
fn keep_random(nodes: &mut Vec<NodeId>, count: usize, random: &mut Random) {
    for at in 0..count.min(nodes.len()) {
        let other = at + random.below(nodes.len() - at);
        nodes.swap(at, other);
    }
    nodes.truncate(count);
}

//! Peer exchange: linked peers share the addresses of admitted nodes.
//!
//! A fleet needs this to start: a node signs its beacon only after hearing from enough electors, whom it would
//! otherwise find by their beacons. A hint causes at most a dial, which verifies the key. Only configured and
//! self-reported addresses are shared, so a wrong hint does not spread.

use std::time::Instant;

use groundswell_protocol::identity::NodeId;
use libp2p::Multiaddr;

use super::super::address_book::Source;
use super::super::gate::Direction;
use super::super::peers::{self, AskError, Introduction, NODES_TOLD_MAX, Whereabouts};
use super::{Random, SwarmTask};

impl SwarmTask {
    /// Queries the peers that are due, and returns when the next one is.
    pub(super) fn ask_due(&mut self, now: Instant) -> Option<Instant> {
        let missing = self.is_missing_links();
        for node in self.asking.due(now, missing, self.random.next()) {
            self.counters.peers_asked.add_one();
            let control = self.swarm.behaviour().streams.new_control();
            let told = self.channels.to_introductions.clone();
            self.adopt(async move {
                let answer = peers::ask(node, control).await;
                // Fails only when the swarm task is shutting down.
                let _ = told.send(Introduction::Told { by: node, answer }).await;
            });
        }
        missing.then(|| self.asking.next())
    }

    pub(super) fn on_introduction(&mut self, introduction: Introduction) {
        match introduction {
            Introduction::Asked { by, reply } => {
                if self.may_link(&by) {
                    // The requester may have disconnected.
                    let _ = reply.send(self.known_to(&by));
                }
            }
            Introduction::Told { by, answer } => {
                self.asking.answered(&by);
                match answer {
                    Ok(told) => self.take_hints(told),
                    Err(AskError::Stream(error)) => {
                        tracing::debug!(node = %by.short(), %error, "peer exchange failed");
                    }
                    Err(error) => self.misbehaved(by, error.to_string()),
                }
            }
        }
    }

    fn is_missing_links(&self) -> bool {
        let linked = self.connections.iter().map(|(node, _)| node);
        self.connections.count() < self.target && !self.swarm.behaviour().gate.is_complete(linked)
    }

    /// The answer for `asker`. Linked nodes come first, since they are known to be up.
    fn known_to(&mut self, asker: &NodeId) -> Vec<Whereabouts> {
        let gate = &self.swarm.behaviour().gate;
        let (mut told, mut others): (Vec<_>, Vec<_>) = self
            .book
            .vouched()
            .filter(|node| *node != asker && gate.allows(node, Direction::Outbound))
            .copied()
            .partition(|node| self.connections.is_linked(node));
        choose(&mut told, NODES_TOLD_MAX, &mut self.random);
        choose(&mut others, NODES_TOLD_MAX - told.len(), &mut self.random);
        told.extend(others);
        told.into_iter()
            .map(|node| {
                let addresses = self.book.addresses_to_tell(&node).into_iter();
                Whereabouts { node, addresses: addresses.map(|address| address.to_vec()).collect() }
            })
            .collect()
    }

    fn take_hints(&mut self, told: Vec<Whereabouts>) {
        let now = Instant::now();
        for Whereabouts { node, addresses } in told {
            if self.may_link(&node) {
                let addresses = addresses.into_iter().filter_map(|bytes| Multiaddr::try_from(bytes).ok());
                self.book.learn(node, addresses, Source::Hint, now);
            }
        }
        self.upkeep_soon();
    }
}

/// Keeps a random sample of at most `count` nodes.
fn choose(nodes: &mut Vec<NodeId>, count: usize, random: &mut Random) {
    for at in 0..count.min(nodes.len()) {
        let other = at + random.below(nodes.len() - at);
        nodes.swap(at, other);
    }
    nodes.truncate(count);
}

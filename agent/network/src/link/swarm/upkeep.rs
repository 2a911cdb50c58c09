//! Periodic work of the swarm task: dials peers, expires queued frames, and closes dead or unneeded connections.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use groundswell_config::addresses::{node_of, peer_of};
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::identity::NodeId;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};

use super::super::gate::Direction;
use super::super::peer_cache::CACHED_NODES_MAX;
use super::super::pings::{PING_EVERY, PING_TIMEOUT};
use super::super::settings::over_tcp;
use super::super::topics::Audience;
use super::SwarmTask;

/// Dials in flight.
const DIALS_MAX: usize = 16;
const STARVED_DIALS_MAX: usize = 2;
/// A peer that has not subscribed by then is reconnected: its subscription was lost with a connection, and gossipsub
/// never resends it.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(8);
/// Idle time after which an on-demand link beyond the target is closed.
const ON_DEMAND_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Upkeep happens at least this often.
const UPKEEP_EVERY: Duration = Duration::from_secs(5);
/// Minimum time between upkeep runs.
const UPKEEP_PAUSE: Duration = Duration::from_millis(20);

impl SwarmTask {
    /// Does the work that is due and schedules the next run.
    pub(super) fn upkeep(&mut self) {
        let now = Instant::now();
        self.starvation.record_delay(now.saturating_duration_since(self.upkeep_at));
        let expired = self.outgoing.expire(now);
        (0..expired).for_each(|_| self.counters.frames_dropped.add_one());
        if self.unpublished.iter().any(|waiting| !waiting.is_empty()) {
            self.publish_waiting();
        }
        self.close_unanswered(now);
        self.close_duplicates(now);
        self.close_disallowed();
        let next_hub = if self.is_device {
            self.maintain_device_links(now)
        } else {
            self.close_idle_on_demand(now);
            None
        };
        self.relink_unsubscribed(now);
        self.save_peer_cache(now);
        self.run_diagnostics(now);
        let next_dial = self.dial_due(now);
        let next_relay = self.maintain_relays(now);
        let next_ask = self.send_due_queries(now);
        let next_surplus = self.duplicates.values().map(|(_, due)| *due).min();
        let parked = self.outgoing.any_parked().then_some(now + Duration::from_secs(1));
        let next_write = self.peer_cache.as_ref().and_then(|neighbours| neighbours.next_due(now));
        let next = [next_dial, next_hub, next_relay, next_ask, next_surplus, next_write, parked]
            .into_iter()
            .flatten()
            .min();
        self.upkeep_at =
            next.map_or(now + UPKEEP_EVERY, |next| next.clamp(now + UPKEEP_PAUSE, now + UPKEEP_EVERY));
    }

    pub(super) fn upkeep_soon(&mut self) {
        self.upkeep_at = self.upkeep_at.min(Instant::now() + UPKEEP_PAUSE);
    }

    /// Dials the nodes that are due, and returns when the next one is.
    fn dial_due(&mut self, now: Instant) -> Option<Instant> {
        let links = self.direct_links() + self.dialling.len();
        let most = if self.starvation.is_starved() { STARVED_DIALS_MAX } else { DIALS_MAX };
        let free = self.target.saturating_sub(links).min(most.saturating_sub(self.dialling.len()));
        let random = self.random.next();
        let gate = &self.swarm.behaviour().gate;
        let wanted = |node: &NodeId| {
            !self.connections.is_direct(node)
                && !self.dialling.contains(node)
                && self.is_meshed(node)
                && gate.allows(node, Direction::Outbound)
        };
        let (due, next) = self.book.due(now, free, random, wanted);
        for node in due {
            self.dial(node, now);
        }
        next.filter(|_| free > 0)
    }

    /// The core goes on sending to a member that has long been away, which must not undo the backoff.
    pub(super) fn dial_for_frame(&mut self, node: NodeId) -> bool {
        !self.book.is_long_absent(&node, Instant::now()) && self.dial_on_demand(node)
    }

    /// Dials a node for one exchange, even beyond the link target. Returns false if it cannot be dialled.
    pub(super) fn dial_on_demand(&mut self, node: NodeId) -> bool {
        if self.connections.is_linked(&node) {
            return true;
        }
        if !self.is_device && !self.is_meshed(&node) {
            return false;
        }
        // A large fleet asks for random members all the time, most of which no neighbour is linked with.
        let is_small = self.swarm.behaviour().gate.always_on(JURY_MAX).is_some();
        if is_small || !self.book.addresses(&node).is_empty() {
            self.relaying.want(self.own, node, Instant::now());
            self.upkeep_soon();
        }
        if self.dialling.contains(&node) {
            return true;
        }
        let allowed = self.swarm.behaviour().gate.allows(&node, Direction::Outbound);
        if !allowed || self.book.addresses(&node).is_empty() {
            return false;
        }
        if self.starvation.is_starved() && self.dialling.len() >= STARVED_DIALS_MAX {
            return false;
        }
        let now = Instant::now();
        if self.mesh_links() >= self.target {
            self.on_demand.insert(node);
        } else if self.book.defers_to(&node, now) {
            // The peer is about to dial, or we will shortly. Simultaneous dials would cost a second handshake and
            // repeated requests.
            return true;
        }
        self.dial(node, now);
        true
    }

    fn mesh_links(&self) -> usize {
        self.connections.iter().filter(|(node, _)| self.is_meshed(node)).count()
    }

    pub(super) fn dial(&mut self, node: NodeId, now: Instant) {
        let is_isolated = self.mesh_links() == 0 && !self.is_device;
        let random = self.random.next();
        self.book.record_dial(&node, now, is_isolated, random);

        let mut addresses = self.book.addresses_to_dial(&node, now);
        if !self.discovered.is_empty() {
            // The book prefers what a node once said of itself, but DHCP may have moved it since.
            let nearby = self
                .discovered
                .iter()
                .filter(|(found, address)| *found == node && !addresses.contains(address));
            addresses.extend(nearby.map(|(_, address)| address.clone()).take(2).collect::<Vec<_>>());
        }
        if self.is_device {
            addresses = Vec::from_iter(addresses.iter().filter_map(over_tcp).collect::<BTreeSet<_>>());
        }
        // Bridges have the same address on every host, so skip addresses that lead back to this node.
        addresses.retain(|address| !self.listening.contains(address));
        let opts =
            DialOpts::peer_id(peer_of(node)).condition(PeerCondition::Always).addresses(addresses).build();
        match self.swarm.dial(opts) {
            Ok(()) => {
                self.dialling.insert(node);
            }
            Err(error) => tracing::debug!(node = %node.short(), %error, "not dialled"),
        }
    }

    /// Closes connections to dead peers. libp2p would report a failed ping only after the next one.
    fn close_unanswered(&mut self, now: Instant) {
        if now.duration_since(std::mem::replace(&mut self.last_upkeep, now)) > UPKEEP_EVERY * 2 {
            self.connections.reset_ping_timers(now);
        }
        for connection in
            self.connections.unanswered(now, PING_EVERY + self.starvation.scale_timeout(PING_TIMEOUT))
        {
            self.counters.peers_unresponsive.add_one();
            self.swarm.close_connection(connection);
        }
    }

    /// Saves peer addresses, linked peers first.
    fn save_peer_cache(&mut self, now: Instant) {
        let Some(neighbours) = self.peer_cache.as_mut().filter(|neighbours| neighbours.is_due(now)) else {
            return;
        };
        let linked: Vec<NodeId> = self
            .connections
            .iter()
            .map(|(node, _)| *node)
            .filter(|node| {
                !self.swarm.behaviour().gate.is_guest(node)
                    && !self.swarm.behaviour().gate.devices.contains(node)
            })
            .collect();
        if linked.is_empty() {
            return;
        }
        let others = self.book.shareable_nodes().filter(|node| !linked.contains(node));
        let nodes = linked.iter().chain(others).take(CACHED_NODES_MAX);
        let entries: Vec<_> = nodes.map(|node| (*node, self.book.addresses(node))).collect();
        neighbours.save(&entries, now);
    }

    fn close_duplicates(&mut self, now: Instant) {
        let due: Vec<_> = self
            .duplicates
            .iter()
            .filter(|(_, (_, due))| *due <= now)
            .map(|(id, (node, _))| (*id, *node))
            .collect();
        for (id, node) in due {
            self.duplicates.remove(&id);
            // The other one may have ended by itself in the meantime.
            if self.connections.is_one_of_several(&node, id) {
                self.swarm.close_connection(id);
            }
        }
    }

    fn close_idle_on_demand(&mut self, now: Instant) {
        let in_use = self.usage.recent(ON_DEMAND_IDLE_TIMEOUT, now);
        if self.mesh_links() <= self.target || self.starvation.is_starved() {
            return;
        }
        let idle: Vec<_> = self
            .connections
            .iter()
            .filter(|(node, connections)| {
                (self.on_demand.contains(node) || !self.connections.is_direct(node) && !self.is_guest(node))
                    && connections
                        .iter()
                        .all(|connection| now.duration_since(connection.since) >= ON_DEMAND_IDLE_TIMEOUT)
                    && in_use.binary_search(node).is_err()
                    && self.outgoing.idle_for(node, now).is_none_or(|idle| idle >= ON_DEMAND_IDLE_TIMEOUT)
            })
            .map(|(node, _)| *node)
            .take(self.mesh_links() - self.target)
            .collect();
        for node in idle {
            self.disconnect(node);
        }
    }

    fn relink_unsubscribed(&mut self, now: Instant) {
        let topic = self.topics.of(Audience::Everybody).hash();
        let gossip = &self.swarm.behaviour().gossip;
        let subscribed: BTreeSet<_> = gossip
            .all_peers()
            .filter(|(_, topics)| topics.contains(&&topic))
            .filter_map(|(peer, _)| node_of(peer))
            .collect();
        let unsubscribed: Vec<_> = self
            .connections
            .iter()
            .filter(|(node, connections)| {
                !subscribed.contains(node)
                    && self.is_meshed(node)
                    && connections.iter().all(|connection| {
                        now.duration_since(connection.since)
                            >= self.starvation.scale_timeout(SUBSCRIBE_TIMEOUT)
                    })
            })
            .map(|(node, _)| *node)
            .collect();
        for node in unsubscribed {
            tracing::debug!(node = %node.short(), "the peer never subscribed: reconnecting");
            self.disconnect(node);
        }
    }
}

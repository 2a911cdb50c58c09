//! Periodic work of the swarm task: dials peers, expires queued frames, and closes dead or unneeded connections.
//!
//! A node keeps about `links_target` links. One that it opens beyond that for a frame or a call is *on demand*, and is
//! closed when idle. While the process is *starved* of CPU, it dials less and waits longer.
//!
//! While the overlay is active it chooses the links, and nothing here dials towards the target or closes idle links.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use groundswell_config::addresses::{node_of, peer_of};
use groundswell_protocol::bounds::DIRECT_FLEET_MAX;
use groundswell_protocol::identity::NodeId;
use libp2p::Multiaddr;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};

use super::super::address_book::AddressSource;
use super::super::gate::Direction;
use super::super::pings::{PING_EVERY, PING_TIMEOUT};
use super::super::settings::over_tcp;
use super::{LINGER, SwarmTask};

/// Dials in flight.
const DIALS_MAX: usize = 16;
const STARVED_DIALS_MAX: usize = 2;
/// A peer that has not subscribed by then is reconnected: its subscription was lost with a connection, and gossipsub
/// never resends it.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(8);
/// A peer that has not identified itself by then is reconnected too. libp2p repeats a failed request only after its whole
/// interval, and until then the peer would count as the oldest agent.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(20);
/// Idle time after which an on-demand link beyond the target is closed.
const ON_DEMAND_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How many of a node's addresses from mDNS are added to a dial.
const DISCOVERED_ADDRESSES_MAX: usize = 2;
/// How often frames that wait for a dial are checked for expiry.
const PARKED_CHECK_EVERY: Duration = Duration::from_secs(1);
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
        self.counters.frames_dropped.add(expired);
        if !self.unpublished.is_empty() {
            self.publish_waiting();
        }

        self.close_unanswered(now);
        self.close_duplicates(now);
        self.close_disallowed();
        self.close_drained();
        let next_hub = if self.is_device {
            self.maintain_device_links(now)
        } else {
            self.close_idle_on_demand(now);
            None
        };
        self.relink_unsubscribed(now);
        self.relink_unidentified(now);
        self.maintain_peer_cache(now);
        self.run_diagnostics(now);

        let next_dial = self.dial_due(now);
        let next_demand = self.pursue_demands(now);
        let next_relay = self.maintain_relays(now);
        let next_ask = self.send_due_queries(now);
        let next_duplicate = self.duplicates.values().map(|(_, due)| *due).min();
        let parked = self.outgoing.any_parked().then_some(now + PARKED_CHECK_EVERY);
        let next_write = self.peer_cache.as_ref().and_then(|cache| cache.next_due(now));
        let next =
            [next_dial, next_demand, next_hub, next_relay, next_ask, next_duplicate, next_write, parked]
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
        if self.overlay.is_active() {
            return None;
        }
        let links = self.direct_links() + self.dialling.len();
        let dials_max = if self.starvation.is_starved() { STARVED_DIALS_MAX } else { DIALS_MAX };
        let free = self.links_target.saturating_sub(links).min(dials_max.saturating_sub(self.dialling.len()));
        let random = self.random.next();
        let wanted = |node: &NodeId| {
            !self.connections.is_direct(node) && !self.dialling.contains(node) && self.is_dialable(node)
        };
        let (due, next) = self.book.due(now, free, random, wanted);
        for node in due {
            self.dial(node, now);
        }
        if free > 0 { next } else { None }
    }

    /// Dials a node for a frame, unless it has long been away: the core goes on sending to such a member, which must
    /// not undo the backoff. Returns false if no link is to be expected.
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
        if !self.is_sparse() {
            return self.dial_in_mesh(node);
        }
        self.demand_link(node)
    }

    /// Dials a node at its known addresses, and else through any neighbour. Returns false if it cannot be dialled.
    fn dial_in_mesh(&mut self, node: NodeId) -> bool {
        // A large fleet asks for random members all the time, most of which no neighbour is linked with.
        let is_small = self.swarm.behaviour().gate.always_on(DIRECT_FLEET_MAX).is_some();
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
        if self.mesh_links() >= self.links_target {
            self.on_demand.insert(node);
        } else if self.book.defers_to(&node, now) {
            // The peer is about to dial, or we will shortly. Simultaneous dials would cost a second handshake and
            // repeated requests.
            return true;
        }
        self.dial(node, now);
        true
    }

    pub(super) fn mesh_links(&self) -> usize {
        self.connections.iter().filter(|(node, _)| self.is_meshed(node)).count()
    }

    /// Dials a node now, and starts its backoff.
    pub(super) fn dial(&mut self, node: NodeId, now: Instant) {
        self.dial_with_hints(node, &[], now);
    }

    /// Like [`Self::dial`], also at addresses that another member has named. They may be newer than those in the book.
    pub(super) fn dial_with_hints(&mut self, node: NodeId, hints: &[String], now: Instant) {
        let hints: Vec<Multiaddr> = hints.iter().filter_map(|text| text.parse().ok()).collect();
        self.book.learn(node, hints.iter().cloned(), AddressSource::Hint, now);
        let is_isolated = self.mesh_links() == 0 && !self.is_device;
        let random = self.random.next();
        self.book.record_dial(&node, now, is_isolated, random);

        let addresses = self.choose_addresses(node, hints, now);
        let opts =
            DialOpts::peer_id(peer_of(node)).condition(PeerCondition::Always).addresses(addresses).build();
        match self.swarm.dial(opts) {
            Ok(()) => {
                self.dialling.insert(node);
            }
            Err(error) => tracing::debug!(node = %node.short(), %error, "not dialled"),
        }
    }

    /// Chooses the addresses for one dial, which counts towards their hosts' rate limits.
    fn choose_addresses(&mut self, node: NodeId, hints: Vec<Multiaddr>, now: Instant) -> Vec<Multiaddr> {
        let mut addresses = self.book.addresses_to_dial(&node, now);
        addresses.extend(self.book.hints_to_dial(&node, hints, now));

        // The book prefers what a node once said of itself, but DHCP may have moved it since.
        let nearby =
            self.discovered.iter().filter(|(found, address)| *found == node && !addresses.contains(address));
        let nearby: Vec<_> =
            nearby.map(|(_, address)| address.clone()).take(DISCOVERED_ADDRESSES_MAX).collect();
        addresses.extend(nearby);

        if self.is_device {
            let distinct: BTreeSet<_> = addresses.iter().filter_map(over_tcp).collect();
            addresses = Vec::from_iter(distinct);
        }
        // Bridges have the same address on every host, so skip addresses that lead back to this node.
        addresses.retain(|address| !self.listening.contains(address));
        addresses
    }

    /// Closes connections to dead peers. libp2p would report a failed ping only after the next one.
    fn close_unanswered(&mut self, now: Instant) {
        let was_paused = now.duration_since(self.last_upkeep) > UPKEEP_EVERY * 2;
        self.last_upkeep = now;
        if was_paused {
            self.connections.reset_ping_timers(now);
        }

        let timeout = PING_EVERY + self.starvation.scale_timeout(PING_TIMEOUT);
        for connection in self.connections.unanswered(now, timeout) {
            self.counters.peers_unresponsive.add_one();
            self.swarm.close_connection(connection);
        }
    }

    /// Closes the second connections whose time to linger is over.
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
            if !self.connections.is_one_of_several(&node, id) {
                continue;
            }
            // libp2p does not tell which connection has a stream, and a call such as `swell run` cannot be repeated.
            if self.usage.may_have_irreplaceable(&node, now) {
                self.duplicates.insert(id, (node, now + LINGER));
            } else {
                self.swarm.close_connection(id);
            }
        }
    }

    /// Closes idle links that are on demand or relayed, as far as there are more links than the target.
    fn close_idle_on_demand(&mut self, now: Instant) {
        let in_use = self.usage.prune_and_list(ON_DEMAND_IDLE_TIMEOUT, now);
        if self.overlay.is_active() || self.mesh_links() <= self.links_target || self.starvation.is_starved()
        {
            return;
        }
        let is_unneeded = |node: &NodeId| {
            let is_relayed_member = !self.connections.is_direct(node) && !self.is_guest(node);
            let is_temporary = self.on_demand.contains(node) || is_relayed_member;
            let is_old = self.connections.all_older_than(node, ON_DEMAND_IDLE_TIMEOUT, now);
            let has_streams = in_use.binary_search(node).is_ok();
            let has_frames =
                self.outgoing.idle_for(node, now).is_some_and(|idle| idle < ON_DEMAND_IDLE_TIMEOUT);
            is_temporary && is_old && !has_streams && !has_frames
        };
        let surplus = self.mesh_links() - self.links_target;
        let idle: Vec<_> = self.connections.nodes().filter(is_unneeded).take(surplus).collect();
        for node in idle {
            self.disconnect(node);
        }
    }

    /// Disconnects the peers that have not identified themselves within [`IDENTIFY_TIMEOUT`].
    fn relink_unidentified(&mut self, now: Instant) {
        let timeout = self.starvation.scale_timeout(IDENTIFY_TIMEOUT);
        let is_overdue = |node: &NodeId| {
            !self.identified.contains(node) && self.connections.all_older_than(node, timeout, now)
        };
        let unidentified: Vec<_> = self.connections.nodes().filter(is_overdue).collect();
        for node in unidentified {
            tracing::debug!(node = %node.short(), "the peer never identified itself: reconnecting");
            self.disconnect(node);
        }
    }

    /// Disconnects the peers that have not subscribed to gossip within [`SUBSCRIBE_TIMEOUT`].
    fn relink_unsubscribed(&mut self, now: Instant) {
        let topic = self.topics.own().hash();
        let gossip = &self.swarm.behaviour().gossip;
        let subscribed: BTreeSet<_> = gossip
            .all_peers()
            .filter(|(_, topics)| topics.contains(&&topic))
            .filter_map(|(peer, _)| node_of(peer))
            .collect();
        let timeout = self.starvation.scale_timeout(SUBSCRIBE_TIMEOUT);
        let is_overdue = |node: &NodeId| {
            !subscribed.contains(node)
                && self.is_meshed(node)
                && self.connections.all_older_than(node, timeout, now)
        };
        let unsubscribed: Vec<_> = self.connections.nodes().filter(is_overdue).collect();
        for node in unsubscribed {
            tracing::debug!(node = %node.short(), "the peer never subscribed: reconnecting");
            self.disconnect(node);
        }
    }
}

//! Links through a third member, between two that cannot dial each other (libp2p's circuit relay).
//!
//! A node holds a reservation with every direct peer that relays. So any common neighbour will do, and no node needs to
//! know whether it is behind NAT. Direct dials go on, and replace a relayed link when they succeed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_config::addresses::{node_of, peer_of};
use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::identity::NodeId;
use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::ConnectionId;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::{Multiaddr, PeerId, relay};

use super::super::dial_limits::stretched;
use super::super::usage::InUse;
use super::SwarmTask;

/// How long direct dials are tried before a relay is.
const DIRECT_FIRST: Duration = Duration::from_millis(2_500);
/// How much longer the node with the greater key waits, to avoid two circuits.
const HEAD_START: Duration = Duration::from_millis(700);
const NEXT_RELAY_AFTER: Duration = Duration::from_millis(250);
/// The pause grows to this once every relay was tried, since the node is probably down.
const PAUSE_MAX: Duration = Duration::from_secs(30);
const WANTED_FOR: Duration = Duration::from_secs(15);
const WANTED_MAX: usize = 256;
const DIALS_MAX: usize = 8;
const RESERVE_EVERY: Duration = Duration::from_secs(2);

/// The relays that this node can use, and the links that it wants through them.
#[derive(Default)]
pub(super) struct Relaying {
    /// Direct peers that relay.
    relays: BTreeMap<NodeId, Reservation>,
    wanted: BTreeMap<NodeId, WantedLink>,
    dials: BTreeMap<ConnectionId, NodeId>,
    /// Keeps open the link with the relay of each of this node's circuits.
    pub(super) own_circuits: BTreeMap<ConnectionId, InUse>,
    /// Keeps open the links with both ends of each circuit that this node carries.
    carried: Vec<([PeerId; 2], Vec<InUse>)>,
}

/// This node's registration with a relay, by which others can reach it there.
enum Reservation {
    Held(ListenerId),
    Due(Instant),
}

/// A member without a link.
struct WantedLink {
    /// When to give up, unless the link is wanted again.
    until: Instant,
    /// When to try the next relay.
    due: Instant,
    tries: usize,
}

impl Relaying {
    /// Records that a peer relays. A new relay resets the backoff of all wanted links.
    pub(super) fn add_relay(&mut self, node: NodeId, now: Instant) {
        if self.relays.contains_key(&node) {
            return;
        }
        self.relays.insert(node, Reservation::Due(now));
        for wanted in self.wanted.values_mut() {
            wanted.tries = 0;
            wanted.due = wanted.due.min(now + DIRECT_FIRST);
        }
    }

    pub(super) fn is_dialling(&self, node: &NodeId) -> bool {
        self.dials.values().any(|dialled| dialled == node)
    }

    /// Forgets a dial that has ended. Returns whether it was a dial through a relay.
    pub(super) fn end_dial(&mut self, connection: ConnectionId) -> bool {
        self.dials.remove(&connection).is_some()
    }

    pub(super) fn on_listener_closed(&mut self, listener: ListenerId, now: Instant) {
        for reservation in self.relays.values_mut() {
            if matches!(reservation, Reservation::Held(id) if *id == listener) {
                *reservation = Reservation::Due(now + RESERVE_EVERY);
            }
        }
    }

    /// Asks for a relayed link unless a direct one comes up soon.
    pub(super) fn want(&mut self, own: NodeId, node: NodeId, now: Instant) {
        let fits = self.wanted.len() < WANTED_MAX || self.wanted.contains_key(&node);
        if node == own || !fits {
            return;
        }
        let head_start = if own < node { Duration::ZERO } else { HEAD_START };
        let due = now + DIRECT_FIRST + head_start;
        let wanted = self.wanted.entry(node).or_insert(WantedLink { until: now, due, tries: 0 });
        wanted.until = now + WANTED_FOR;
    }
}

impl SwarmTask {
    /// Keeps up the reservations, and dials through relays where needed. Returns when the next dial is due.
    pub(super) fn maintain_relays(&mut self, now: Instant) -> Option<Instant> {
        self.reserve(now);
        self.update_wanted_links(now);
        self.dial_through_relays(now)
    }

    /// Wants a link with every member if the fleet is small enough for a full mesh, and drops the wishes that are over.
    fn update_wanted_links(&mut self, now: Instant) {
        if self.overlay.is_active() {
            return self.relaying.wanted.clear();
        }
        let gate = &self.swarm.behaviour().gate;
        if let Some(members) = gate.always_on(self.links_target + 1) {
            for member in members.filter(|member| !self.overlay.routes_to(member)) {
                self.relaying.want(self.own, *member, now);
            }
        }
        self.relaying.wanted.retain(|node, wanted| {
            now < wanted.until && gate.is_member(node) && !self.connections.is_linked(node)
        });
    }

    /// Dials each wanted node that is due through its next relay. Returns when the next dial is due.
    fn dial_through_relays(&mut self, now: Instant) -> Option<Instant> {
        let Relaying { relays, wanted, dials, .. } = &mut self.relaying;
        // On an overloaded machine direct dials are merely slow, and a circuit would add to the load.
        let is_overloaded = self.starvation.is_starved() && !self.dialling.is_empty();
        if relays.is_empty() || is_overloaded {
            return None;
        }
        for (node, wanted) in wanted.iter_mut().filter(|(_, wanted)| wanted.due <= now) {
            if dials.len() >= DIALS_MAX || dials.values().any(|dialled| dialled == node) {
                continue;
            }
            // Each pair begins with another relay, to spread the load.
            let first_relay = usize::from(node.0[0] ^ self.own.0[0]);
            let relay = relays.keys().nth((first_relay + wanted.tries) % relays.len())?;
            let options = circuit_dial(*relay, *node);
            let id = options.connection_id();
            if self.swarm.dial(options).is_ok() {
                dials.insert(id, *node);
            }
            wanted.tries += 1;
            let failures = u32::try_from(wanted.tries.saturating_sub(relays.len())).unwrap_or(u32::MAX);
            wanted.due = now + Backoff::new(NEXT_RELAY_AFTER, stretched(PAUSE_MAX, failures)).after(failures);
        }
        wanted.values().map(|wanted| wanted.due).filter(|due| *due > now).min()
    }

    /// Dials a node for one exchange through a certain relay.
    pub(super) fn dial_through(&mut self, relay: NodeId, node: NodeId) {
        let options = circuit_dial(relay, node);
        let id = options.connection_id();
        if self.swarm.dial(options).is_ok() {
            self.relaying.dials.insert(id, node);
            self.on_demand.insert(node);
        }
    }

    /// Counts the circuits that this node carries as streams on both of their links.
    pub(super) fn on_relay_event(&mut self, event: &relay::Event) {
        let carried = &mut self.relaying.carried;
        match *event {
            relay::Event::CircuitReqAccepted { src_peer_id, dst_peer_id, .. } => {
                let ends = [src_peer_id, dst_peer_id];
                carried.push((
                    ends,
                    ends.iter().filter_map(node_of).map(|node| self.usage.begin(node)).collect(),
                ));
            }
            relay::Event::CircuitClosed { src_peer_id, dst_peer_id, .. } => {
                if let Some(index) = carried.iter().position(|(ends, _)| *ends == [src_peer_id, dst_peer_id])
                {
                    carried.swap_remove(index);
                }
            }
            _ => {}
        }
    }

    /// Makes the reservations that are due, and forgets the relays without a direct link.
    fn reserve(&mut self, now: Instant) {
        // A listener closes with its connection. It must not be removed earlier: the library forgets the reservation
        // then, and panics if the relay's answer to it is still on its way.
        self.relaying.relays.retain(|relay, _| self.connections.is_direct(relay));
        for (relay, reservation) in &mut self.relaying.relays {
            if matches!(*reservation, Reservation::Due(due) if due <= now) {
                let listener = self.swarm.listen_on(circuit(*relay));
                *reservation = listener.map_or(Reservation::Due(now + RESERVE_EVERY), Reservation::Held);
            }
        }
    }
}

fn circuit_dial(relay: NodeId, node: NodeId) -> DialOpts {
    DialOpts::peer_id(peer_of(node))
        .condition(PeerCondition::Disconnected)
        .addresses(vec![circuit(relay)])
        .build()
}

/// Returns the address of a circuit through `relay`. The library wants an address of the relay in it, but uses the link
/// that exists, so that part is a placeholder which cannot be dialled.
fn circuit(relay: NodeId) -> Multiaddr {
    Multiaddr::from_iter([Protocol::Memory(0), Protocol::P2p(peer_of(relay)), Protocol::P2pCircuit])
}

pub(super) fn is_circuit(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::P2pCircuit)
}

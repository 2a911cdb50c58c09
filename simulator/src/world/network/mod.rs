//! The agent's network layer, in fleets that are too large for a full mesh: a frame travels only over a link.
//!
//! | file | purpose |
//! |---|---|
//! | `host` | what one running agent knows: links, dials and addresses |
//! | `dialling` | how a link begins, is refused, lingers and ends |
//! | `streams` | frames on one link |
//! | `routing`, `cipher` | drives the protocol's overlay |
//! | `direct` | how an agent chooses its links without the overlay |
//! | `costs` | what each machine spends |

mod cipher;
mod costs;
mod dialling;
mod direct;
mod host;
mod routing;
mod streams;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use groundswell_protocol::bounds::FULL_MESH_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::overlay::message::Channel;

use super::{SimEvent, World};
use crate::costs::Spending;
use crate::generator::Generator;
use crate::machine::message::Payload;
use crate::scenario::Scenario;
use crate::time::Moment;
use cipher::PostOffice;
use host::{Host, LinkId};
pub(super) use streams::Cargo;

/// The agent's default for `links_max`.
const LINKS_MAX: usize = 72;
/// From before the run, a machine remembers so many members on each side, and twice as many others.
const REMEMBERED: usize = 2;

#[derive(Debug)]
pub(super) enum NetworkEvent {
    /// The overlay's deadline may have come.
    Wake(Moment),
    /// A handshake ends, if the peer can be reached.
    Handshake {
        peer: u32,
        link: LinkId,
    },
    Frame {
        from: u32,
        link: LinkId,
        cargo: Cargo,
    },
    /// The peer has closed the link.
    Closed {
        peer: u32,
        link: LinkId,
    },
    /// A ping has had its time.
    PingDue {
        peer: u32,
        link: LinkId,
    },
    /// A liar lets go of a packet that it has held back.
    Release {
        to: u32,
        bytes: Vec<u8>,
    },
}

pub(super) struct Network {
    /// Empty if the fleet is taken to be fully linked.
    hosts: Vec<Host>,
    spent: Vec<Spending>,
    links_max: usize,
    /// The machine that every agent has as its `--peer`.
    configured_peer: u32,
    last_link: LinkId,
    /// What waits for a cut to end, by receiver and sender.
    stalled: BTreeMap<(u32, u32), Vec<NetworkEvent>>,
    /// See [`Self::alias`].
    uses_aliases: bool,
    /// The members of each census by their aliases, in the order of the effect buffer's.
    rings: Vec<Arc<[NodeId]>>,
    post_office: PostOffice,
    generator: Generator,
    /// When the fleet came to rest, and all bytes until then.
    rest: Option<(Moment, u64)>,
}

impl Network {
    pub(super) fn new(scenario: &Scenario, root: &Generator) -> Self {
        let spec = &scenario.links;
        let is_asked_for = spec.max.is_some() || spec.released_permille > 0 || spec.cold_start;
        let nodes = scenario.nodes as usize;
        let hosts = if nodes > FULL_MESH_MAX || is_asked_for { nodes } else { 0 };
        Self {
            hosts: (0..hosts).map(|_| Host::default()).collect(),
            spent: vec![Spending::default(); hosts],
            links_max: spec.max.map_or(LINKS_MAX, |most| most as usize),
            configured_peer: 0,
            last_link: 0,
            stalled: BTreeMap::new(),
            uses_aliases: scenario.groups.len() > 1,
            rings: Vec::new(),
            post_office: PostOffice::default(),
            generator: root.split("network", 0),
            rest: None,
        }
    }

    pub(super) fn is_modelled(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// Turns a key into its name in the overlay, and back. A scenario's group has consecutive keys and would fill one
    /// arc of the ring, which no real zone or class does.
    fn alias(&self, mut node: NodeId) -> NodeId {
        if self.uses_aliases {
            node.0.reverse();
        }
        node
    }
}

impl World {
    fn host(&self, node: u32) -> &Host {
        &self.network.hosts[node as usize]
    }

    fn host_mut(&mut self, node: u32) -> &mut Host {
        &mut self.network.hosts[node as usize]
    }

    fn is_awake(&self, node: u32) -> bool {
        self.machines[node as usize].is_on() && !self.faults.is_frozen(node)
    }

    pub(super) fn push_network(&mut self, at: Moment, node: u32, event: NetworkEvent) {
        self.push(at, node, SimEvent::Network { node, event: Box::new(event) });
    }

    /// Gives the machines the addresses that they have on their disks when the run begins.
    pub(super) fn begin_network(&mut self) {
        if !self.network.is_modelled() {
            return;
        }
        let mut ring: Vec<u32> = (0..self.scenario.nodes).collect();
        self.network.configured_peer =
            ring.iter().copied().find(|node| self.links.is_open(*node)).unwrap_or(0);
        if self.scenario.links.cold_start {
            return;
        }
        ring.sort_by_cached_key(|node| self.name_in_overlay(*node));
        for (place, node) in ring.iter().enumerate() {
            for steps in 1..=REMEMBERED {
                let near = ring[(place + steps) % ring.len()];
                let far = ring[self.network.generator.index(ring.len())];
                for peer in [near, far] {
                    self.learn_address(*node, peer);
                    self.learn_address(peer, *node);
                }
            }
        }
    }

    fn learn_address(&mut self, node: u32, peer: u32) {
        if node != peer {
            self.host_mut(node).book.learn(peer);
        }
    }

    pub(super) fn start_network(&mut self, node: u32) {
        if self.network.is_modelled() {
            self.learn_address(node, self.network.configured_peer);
            self.start_overlay(node);
        }
    }

    /// The machine has lost its power, and tells nobody.
    pub(super) fn stop_network(&mut self, node: u32) {
        if !self.network.is_modelled() {
            return;
        }
        let lost = std::mem::take(self.host_mut(node));
        for (peer, end) in lost.ends.iter() {
            self.gossip.link_down(node, *peer);
            self.network.stalled.remove(&(node, *peer));
            self.await_ping(*peer, node, end.link);
        }
        self.host_mut(node).book = lost.book.saved(lost.ends.keys().copied(), &mut self.network.generator);
    }

    /// Takes in what the core has just told its network layer.
    pub(super) fn inform_network(&mut self, node: u32) {
        while let Some(member) = self.effects.learnt.pop() {
            if let Some(peer) = self.fleet.index_of(member) {
                self.learn_address(node, peer);
            }
        }
        if let Some(census) = self.effects.admitted.take() {
            self.set_members(node, census);
        }
    }

    /// Sends bytes to any machine, in the way that the agent would.
    pub(super) fn send_by_network(&mut self, from: u32, to: u32, channel: Channel, frame: &Payload) {
        if self.host(from).ends.contains_key(&to) {
            self.note_use(from, to);
            return self.write_to_link(from, to, Cargo::Plain(channel, Payload::clone(frame)));
        }
        let target = self.name_in_overlay(to);
        if self.host(from).overlay.as_ref().is_some_and(|overlay| overlay.routes_to(&target)) {
            self.drive_overlay(from, |overlay, now| {
                overlay.send(now, target, channel, frame.bytes().to_vec());
            });
        } else {
            self.dial_for_frame(from, to, channel, frame);
        }
    }

    pub(super) fn handle_network_event(&mut self, node: u32, event: NetworkEvent) {
        match event {
            NetworkEvent::Wake(at) => self.wake_overlay(node, at),
            NetworkEvent::Handshake { peer, link } => self.finish_handshake(node, peer, link),
            NetworkEvent::Frame { from, link, cargo } => self.read_from_link(node, from, link, cargo),
            NetworkEvent::Closed { peer, link } => self.handle_closed(node, peer, link),
            NetworkEvent::PingDue { peer, link } => self.check_ping(node, peer, link),
            NetworkEvent::Release { to, bytes } => self.write_to_link(node, to, Cargo::Overlay(bytes)),
        }
    }

    /// Call once a second.
    pub(super) fn maintain_network(&mut self) {
        if !self.network.is_modelled() {
            return;
        }
        for node in 0..self.scenario.nodes {
            if self.is_awake(node) {
                self.maintain_direct_links(node);
            }
        }
        self.account_for_second();
    }
}

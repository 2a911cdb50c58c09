//! Lets any member reach any other over a few links, however large the fleet is.
//!
//! Members stand on a *ring*, in the order of their keys. Each keeps links with its nearest members on both sides, and
//! with a few ever farther ones. A *packet* goes to the neighbour that is nearest to its target, and arrives in a number
//! of hops that grows with the logarithm of the fleet's size.
//!
//! Two members without a link talk through a *tunnel*, which promises what a link does: a frame comes from its sender,
//! unread and unchanged, at most once, and soon or never. So a relay can delay but never assert, and the rules in
//! [`crate::node`] need not know which way a frame took.
//!
//! [`Overlay`] is a state machine beside the node. Its driver, the agent's link or the simulator, reports links and
//! messages, calls [`Overlay::wake`] at [`Overlay::deadline`], and performs [`Overlay::take_actions`] after each call.
//!
//! | file | purpose |
//! |---|---|
//! | `message` | what neighbours send each other |
//! | `ring` | positions, distances, and the bands in which far links end |
//! | `neighbours` | the links that exist: who wants each, and which to close |
//! | `linking` | the links that are missing: whom to look for and to dial |
//! | `reachability` | learning whether others can dial this machine |
//! | `searching` | finding the addresses of the members near a position |
//! | `forwarding` | the next hop, and another if that one is silent |
//! | `lag` | longer timeouts while everything is slow |
//! | `tunnels`, `replays` | frames between members without a link |

mod forwarding;
mod lag;
mod linking;
pub mod message;
mod neighbours;
mod reachability;
mod replays;
mod ring;
mod searching;
#[cfg(test)]
mod tests;
mod tunnels;

use std::sync::Arc;

use self::lag::Lag;
use self::linking::Linking;
use self::message::{Channel, Contact, Message};
use self::neighbours::Neighbour;
use self::reachability::Invitations;
use self::ring::Ring;
use self::searching::Lookups;
use self::tunnels::Tunnels;
use crate::bounds::{FULL_MESH_MAX, TUNNEL_FRAME_MAX};
use crate::identity::NodeId;
use crate::node::entropy::{Entropy, Generator};
use crate::small_map::{SmallMap, SmallSet};
use crate::time::Time;

/// Authenticated encryption between this machine and one other. What was sealed in one direction must not open in the
/// other.
pub trait Cipher: Send {
    /// Returns `None` if nothing can be sealed for that key.
    fn seal(&mut self, to: &NodeId, plain: &[u8]) -> Option<Vec<u8>>;
    /// Returns `None` unless `from` has sealed exactly this for this machine.
    fn open(&mut self, from: &NodeId, sealed: &[u8]) -> Option<Vec<u8>>;
}

/// Which end has dialled a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialled {
    ByMe,
    ByPeer,
    /// It runs through a third machine, and says nothing on who can be dialled.
    ThroughRelay,
}

/// What the driver is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send these bytes as a frame over the link with a neighbour.
    Transmit {
        to: NodeId,
        bytes: Vec<u8>,
    },
    /// These bytes have come from that member.
    Deliver {
        from: NodeId,
        channel: Channel,
        bytes: Vec<u8>,
    },
    /// Dial the member directly, at these addresses and those that the driver knows. The answer is
    /// [`Overlay::link_up`] or [`Overlay::dial_failed`], also if there is no address.
    Dial {
        node: NodeId,
        addresses: Vec<String>,
    },
    /// Dial some member without a link whose address the driver knows, such as a configured one.
    DialAny,
    /// Get a link with the member as for a call: by [`Overlay::look_up`] if need be, and through a relay.
    Connect(NodeId),
    /// Answers [`Overlay::look_up`]. `beside` has a link with the member, and could be its relay.
    Located {
        member: Contact,
        beside: Contact,
    },
    Close(NodeId),
    /// A member without a link runs this agent. It is reported with the first letter of each tunnel and each restart.
    Runs {
        node: NodeId,
        version: crate::version::AgentVersion,
    },
}

/// What has happened since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Packets that were passed on for others.
    pub relayed: u64,
    /// This machine's frames for which no tunnel opened in time, or no queue had room.
    pub frames_dropped: u64,
    /// Messages that were malformed, forged or replayed.
    pub refused: u64,
    /// Links that were closed to make room, although they were in use or their peer wanted them.
    pub links_evicted: u64,
}

/// One machine's part of the overlay.
pub struct Overlay {
    me: NodeId,
    /// The driver refuses links beyond this.
    links_max: usize,
    addresses: Vec<String>,
    /// A peer has dialled this machine, so others probably can.
    is_reachable: bool,
    invitations: Invitations,
    lag: Lag,
    ring: Ring,
    neighbours: SmallMap<NodeId, Neighbour>,
    /// No hop's deadline is earlier. It spares each packet a look at all neighbours.
    check_hops_at: Option<Time>,
    linking: Linking,
    lookups: Lookups,
    tunnels: Tunnels,
    /// In a full mesh, the members that have opened a tunnel, which shows that they allow themselves few links.
    short_of_links: SmallSet<NodeId>,
    cipher: Box<dyn Cipher>,
    generator: Generator,
    actions: Vec<Action>,
    counters: Counters,
}

impl Overlay {
    pub fn new(me: NodeId, links_max: usize, entropy: &Entropy, cipher: Box<dyn Cipher>) -> Self {
        Self {
            me,
            links_max,
            addresses: Vec::new(),
            is_reachable: false,
            invitations: Invitations::default(),
            lag: Lag::default(),
            ring: Ring::default(),
            neighbours: SmallMap::default(),
            check_hops_at: None,
            linking: Linking::default(),
            lookups: Lookups::default(),
            tunnels: Tunnels::new(Generator::new(entropy, "overlay run").draw()),
            short_of_links: SmallSet::default(),
            cipher,
            generator: Generator::new(entropy, "overlay"),
            actions: Vec::new(),
            counters: Counters::default(),
        }
    }

    /// Sets the members that are always on. They must be sorted.
    pub fn set_members(&mut self, now: Time, members: Arc<[NodeId]>) {
        self.ring = Ring::new(members, &self.me);
        for (node, neighbour) in self.neighbours.iter_mut() {
            neighbour.is_member = self.ring.contains(node);
        }
        let is_active = self.is_active();
        self.short_of_links.retain(|node| !is_active && self.ring.contains(node));
        self.restart_linking(now);
    }

    /// Sets where others can dial this machine.
    pub fn set_addresses(&mut self, now: Time, addresses: Vec<String>) {
        let addresses = crate::facts::valid_addresses(addresses);
        if addresses == self.addresses {
            return;
        }
        self.addresses = addresses;
        self.invitations = Invitations::default();
        self.greet_neighbours_again(now);
    }

    /// Whether the overlay chooses this machine's links. Otherwise the driver links with whomever it needs: the fleet is
    /// small enough for a full mesh.
    pub fn is_active(&self) -> bool {
        let members = self.ring.len();
        let fits_links = members <= self.links_max + 1;
        self.ring.has_me() && !(fits_links && members <= FULL_MESH_MAX)
    }

    /// Whether the driver is to hand frames for this member to [`Self::send`] while there is no link, and not dial it.
    pub fn routes_to(&self, node: &NodeId) -> bool {
        let has_tunnels = self.is_active() || self.short_of_links.contains(node);
        has_tunnels && self.ring.contains(node) && *node != self.me
    }

    /// Sends bytes to a member, over a link or through a tunnel. They may be lost. Above [`TUNNEL_FRAME_MAX`] they wait
    /// for a link.
    pub fn send(&mut self, now: Time, to: NodeId, channel: Channel, bytes: Vec<u8>) {
        if self.neighbours.contains_key(&to) {
            return self.send_over_link(now, to, channel, bytes);
        }
        if bytes.len() > TUNNEL_FRAME_MAX {
            self.actions.push(Action::Connect(to));
        }
        self.send_through_tunnel(now, to, channel, bytes);
    }

    fn send_over_link(&mut self, now: Time, to: NodeId, channel: Channel, bytes: Vec<u8>) {
        self.note_use(now, &to);
        if channel == Channel::Core {
            self.actions.push(Action::Transmit { to, bytes });
        } else {
            self.transmit(to, &Message::Direct { channel, bytes });
        }
    }

    /// Handles a neighbour's frame for which [`message::is_message`] holds. No bytes make it panic.
    pub fn receive(&mut self, now: Time, from: NodeId, bytes: &[u8]) {
        let Some(message) = Message::decode(bytes) else {
            self.counters.refused += 1;
            return;
        };
        if let Some(neighbour) = self.neighbours.get_mut(&from) {
            neighbour.hop.note_life(now);
        }
        match message {
            Message::Hello(hello) => self.handle_hello(now, from, hello),
            Message::Referral(contacts) => self.handle_referral(now, contacts),
            Message::Packet { number, received, packet } => {
                self.handle_receipt(now, &from, received);
                self.owe_receipt(now, &from, Some(number));
                self.route(now, packet);
            }
            Message::Receipt(received) => self.handle_receipt(now, &from, received),
            Message::Ping => self.owe_receipt(now, &from, None),
            Message::Direct { channel, bytes } => {
                self.note_use(now, &from);
                self.actions.push(Action::Deliver { from, channel, bytes });
            }
        }
        self.schedule_hop(&from);
    }

    /// Does what is due. It may be called at any time.
    pub fn wake(&mut self, now: Time) {
        self.check_hops(now);
        self.maintain_links_if_due(now);
        self.repeat_lookups(now);
        self.maintain_tunnels(now);
    }

    /// When to call [`Self::wake`]. Every other call may change it.
    pub fn deadline(&self) -> Option<Time> {
        let all =
            [self.check_hops_at, self.linking.deadline(), self.lookups.deadline(), self.tunnels.deadline()];
        all.into_iter().flatten().min()
    }

    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    pub fn counters(&self) -> Counters {
        self.counters
    }

    fn transmit(&mut self, to: NodeId, message: &Message) {
        self.actions.push(Action::Transmit { to, bytes: message.encode() });
    }

    fn draw(&mut self, count: usize) -> usize {
        usize::try_from(self.generator.below(count as u64)).unwrap_or(0)
    }
}

//! The gossip layer: a model of gossipsub 1.1 and 1.2 as the agent sets it up.
//!
//! Each machine links to about [`LINKS_TARGET`] peers, of which [`MESH`] form its mesh. An author sends to all its
//! links (flood publishing); others relay accepted messages to their mesh. At each heartbeat, meshes are repaired and
//! recent messages are announced to a few other peers, which request those they lack (IHAVE, IWANT). The receiver of a
//! large message immediately asks its mesh not to send it (IDONTWANT).
//!
//! Relaying waits for validation and skips peers whose copy arrived meanwhile. With thirty agents on one host this
//! saved a measured quarter of all copies; it saves none if links are slower than validation.
//!
//! Simplifications: heartbeats are simultaneous; announcements are simulated only where a message is missing, and
//! otherwise just counted as bytes; a message expires everywhere a minute after its last new receipt; peers are not
//! scored.

pub mod cache;
mod mesh;
#[cfg(test)]
mod tests;

use super::links::Links;
use crate::generator::{Generator, mix};
use crate::machine::message::Payload;
use crate::time::Moment;
use cache::{GossipMessage, MessageCache};

pub use mesh::MeshChange;

/// Links per machine. Smaller fleets are fully linked.
pub const LINKS_TARGET: usize = 24;

/// Mesh size as (low, target, high). A machine grafts below low and prunes at high, in both cases to the target.
pub const MESH: (usize, usize, usize) = (2, 3, 5);
/// Non-mesh peers that get announcements at each heartbeat, or a quarter of them if that is more.
pub const LAZY_PEERS: usize = 4;
/// How long a message is announced.
pub const ANNOUNCED_HEARTBEATS: u64 = 3;
/// How long a message can be requested.
pub const HISTORY_HEARTBEATS: u64 = 8;
pub const HEARTBEAT_MILLISECONDS: u64 = 1_000;
/// Minimum message size for IDONTWANT.
pub const IDONTWANT_BYTES: u64 = 512;
/// Size of a message id in an announcement, including framing.
pub const MESSAGE_ID_BYTES: u64 = 34;

pub struct Gossip {
    on: bool,
    /// Mean delay before a message is relayed.
    validation_micros: u64,
    /// Each machine's linked peers, sorted.
    linked: Vec<Vec<u32>>,
    /// Each machine's mesh peers, sorted.
    mesh: Vec<Vec<u32>>,
    messages: MessageCache,
    /// Determines which end dialled each link.
    dial_seed: u64,
    generator: Generator,
    lazy: Generator,
    dirty: mesh::DirtySet,
}

/// An announcement to a machine that lacks the message.
pub struct Announcement {
    pub from: u32,
    pub to: u32,
    pub flight: GossipMessage,
}

impl Gossip {
    /// Gossip among `nodes` machines without any links yet. When `on` is false it carries nothing.
    pub fn new(on: bool, nodes: usize, root: &Generator) -> Self {
        Self {
            on,
            validation_micros: 0,
            linked: vec![Vec::new(); nodes],
            mesh: vec![Vec::new(); nodes],
            messages: MessageCache::new(nodes),
            dial_seed: root.split("overlay", 2).draw(),
            generator: root.split("overlay", 0),
            lazy: root.split("overlay", 1),
            dirty: mesh::DirtySet::All,
        }
    }

    /// Sets the mean delay before a message is relayed.
    pub fn with_validation_delay(mut self, micros: u64) -> Self {
        self.validation_micros = micros;
        self.messages.note_times(micros > 0);
        self
    }

    /// The relay delay of this message at this machine: up to twice the mean.
    pub fn wait_micros(&self, node: u32, flight: &GossipMessage) -> u64 {
        match self.validation_micros {
            0 => 0,
            // Use a hash, so that enabling the delay shifts no random stream.
            average => mix(flight.message().id() ^ u64::from(node)) % (2 * average),
        }
    }

    pub fn is_on(&self) -> bool {
        self.on
    }

    /// A machine's links. They exist for sync even when gossip is off.
    pub fn linked(&self, node: u32) -> &[u32] {
        &self.linked[node as usize]
    }

    pub fn mesh(&self, node: u32) -> &[u32] {
        &self.mesh[node as usize]
    }

    /// Publishes a message, reusing its cache entry if it is a repeat.
    pub fn publish(&mut self, now: Moment, node: u32, message: &Payload) -> GossipMessage {
        let flight = self.messages.get_or_insert(now, message);
        flight.mark_received(now, node);
        flight
    }

    /// Returns whether the message is new to `node`.
    pub fn mark_received(&mut self, now: Moment, node: u32, flight: &GossipMessage) -> bool {
        flight.mark_received(now, node)
    }

    /// Clears a crashed machine's duplicate cache.
    pub fn forget(&mut self, node: u32) {
        self.messages.forget(node);
    }

    /// This heartbeat's announcements to machines that lack the message.
    pub fn announce(&mut self, now: Moment, alive: impl Fn(u32) -> bool) -> Vec<Announcement> {
        let mut announced = Vec::new();
        if !self.on {
            return announced;
        }
        for flight in self.messages.announced(now) {
            for to in flight.lacking() {
                if !alive(to) {
                    continue;
                }
                for from in &self.linked[to as usize] {
                    let beyond = self.linked[*from as usize].len() - self.mesh[*from as usize].len();
                    let fanout = LAZY_PEERS.max(beyond / 4);
                    let holds = flight.has(*from) && self.mesh[*from as usize].binary_search(&to).is_err();
                    if holds && alive(*from) && self.lazy.index(beyond.max(1)) < fanout {
                        announced.push(Announcement { from: *from, to, flight: flight.clone() });
                        break;
                    }
                }
            }
        }
        announced
    }

    /// Total announcement bytes for this heartbeat.
    pub fn announcing_bytes(&self, now: Moment, alive: u64) -> u64 {
        let messages = if self.on { self.messages.recent_count(now) } else { 0 };
        messages * MESSAGE_ID_BYTES * alive * LAZY_PEERS as u64
    }

    /// Drops messages with no recent new receipt.
    pub fn expire(&mut self, now: Moment) {
        self.messages.expire(now);
    }
}

/// Whether both machines are running and connected.
fn reaches(alive: &[bool], links: &Links, one: u32, other: u32) -> bool {
    alive[one as usize] && alive[other as usize] && links.connected(one, other)
}

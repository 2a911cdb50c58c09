//! What neighbours in the overlay send each other: the byte [`MARK`], then a [`Message`] in the codec's canonical form.
//!
//! Only a [`Letter`] is authenticated beyond one link. Everything else is a hint, which costs a dial or a detour if it
//! is wrong.

use wincode::{SchemaRead, SchemaWrite};

use crate::bounds::{CONTACTS_MAX, HOPS_MAX, TUNNEL_FRAME_MAX};
use crate::facts::are_valid_addresses;
use crate::identity::NodeId;
use crate::time::Time;
use crate::version::AgentVersion;
use crate::wire::codec;

/// The first byte of a message, where a node's frame has its version.
pub const MARK: u8 = 0x81;
/// Room for a letter's other fields and its seal.
const SEALED_MAX: usize = TUNNEL_FRAME_MAX + 256;

/// Whether a frame from a link is for the overlay, and not for the node.
pub fn is_message(frame: &[u8]) -> bool {
    frame.first() == Some(&MARK)
}

/// A place on the ring. A machine's is the first eight bytes of its key.
pub type Position = u64;

/// Which part of the agent some bytes are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum Channel {
    /// The node's frames.
    Core,
    /// Short calls between agents, and their answers.
    Calls,
    /// Signs of life.
    Watch,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Message {
    Hello(Hello),
    /// The sender is short of links, and names other members to dial.
    Referral(Vec<Contact>),
    Packet {
        /// Counts the packets on this link, from 1.
        number: u64,
        /// As in a receipt.
        received: u64,
        packet: Packet,
    },
    /// The highest number of a packet that has arrived on this link.
    Receipt(u64),
    /// Asks for a receipt.
    Ping,
    /// Bytes for the neighbour itself.
    Direct {
        channel: Channel,
        bytes: Vec<u8>,
    },
}

/// Sent on a new link, and whenever it would differ.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Hello {
    pub addresses: Vec<String>,
    pub is_reachable: bool,
    pub need: Need,
}

/// What a machine needs a link for. A link stays while either end needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum Need {
    None,
    /// It shortens routes, and many other members would do.
    Far,
    /// It holds the ring together.
    Near,
}

/// Where a member may be dialled.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Contact {
    pub node: NodeId,
    pub addresses: Vec<String>,
    /// Somebody has dialled it with success.
    pub is_reachable: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Packet {
    pub to: Position,
    /// The machines that it has passed, its sender first. It visits none of them again.
    pub trail: Vec<Position>,
    /// The rest of a way that has worked before, which it follows as far as that still exists.
    pub route: Vec<Position>,
    /// How many more hops may fail to bring it nearer. They lead around gaps, and are wasted on a dead target.
    pub strays: u8,
    /// How often it may still be sent another way because a hop was silent.
    pub resends: u8,
    /// An earlier packet was lost, so relays are to vary their choice.
    pub detours: bool,
    pub cargo: Cargo,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Cargo {
    /// A [`Letter`], sealed for the target.
    Sealed(Vec<u8>),
    /// Whoever is nearest to the packet's target is to answer with `Found`.
    Search,
    /// The machine that answers comes first, then its neighbours around the position.
    Found { position: Position, contacts: Vec<Contact> },
    /// A search for one member, which only it or a neighbour of it answers.
    Lookup,
    /// The sender asks to be dialled, to learn whether that is possible.
    Invitation(Contact),
    /// The target itself is to answer with `Found`, and to name neighbours that could be its relays.
    RelayLookup,
}

/// A reading of one machine's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Stamp {
    /// Random for each start.
    pub run: u64,
    pub at: Time,
}

/// What travels in a tunnel.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Letter {
    pub stamp: Stamp,
    /// The receiver's latest stamp, which proves that the letter was written after that. A greeting has none.
    pub echo: Option<Stamp>,
    /// Differs for each letter of the sender's run.
    pub serial: u64,
    pub agent: AgentVersion,
    /// The sender wants a new stamp.
    pub wants_answer: bool,
    pub body: Option<(Channel, Vec<u8>)>,
}

impl Message {
    pub fn encode(&self) -> Vec<u8> {
        [&[MARK], codec::encode(self).as_slice()].concat()
    }

    /// Returns `None` if the bytes are malformed, or a list is beyond its bound.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let encoded = bytes.strip_prefix(&[MARK])?;
        codec::decode(encoded).ok().filter(Self::is_bounded)
    }

    fn is_bounded(&self) -> bool {
        match self {
            Self::Hello(hello) => are_valid_addresses(&hello.addresses),
            Self::Referral(contacts) => are_bounded(contacts),
            Self::Packet { packet, .. } => packet.is_bounded(),
            Self::Receipt(_) | Self::Ping | Self::Direct { .. } => true,
        }
    }
}

impl Packet {
    /// Under overload every hop seems silent, and each resend doubles the packet.
    pub(super) const RESENDS: u8 = 2;

    fn is_bounded(&self) -> bool {
        let is_cargo_bounded = match &self.cargo {
            Cargo::Sealed(sealed) => sealed.len() <= SEALED_MAX,
            Cargo::Search | Cargo::Lookup | Cargo::RelayLookup => true,
            Cargo::Invitation(contact) => are_valid_addresses(&contact.addresses),
            Cargo::Found { contacts, .. } => are_bounded(contacts),
        };
        is_cargo_bounded
            && (1..=HOPS_MAX).contains(&self.trail.len())
            && self.route.len() <= HOPS_MAX
            && self.resends <= Self::RESENDS
    }
}

fn are_bounded(contacts: &[Contact]) -> bool {
    contacts.len() <= CONTACTS_MAX && contacts.iter().all(|contact| are_valid_addresses(&contact.addresses))
}

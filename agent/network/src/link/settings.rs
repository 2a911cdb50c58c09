//! The link's settings, limits and startup errors, and address parsing.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use groundswell_config::addresses::{AddressError, Transport, transport_of};
use groundswell_protocol::bounds::FULL_MESH_MAX;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

use super::dialer::Dialer;
use super::memory::is_in_memory;
use super::strangers::JoinHandler;

/// Largest gossiped frame, bytes. The core's frames are at most this long.
pub const GOSSIP_FRAME_BYTES_MAX: usize = 16 * 1024;
/// Largest direct frame, bytes: a census of a large fleet travels in one, with its envelope.
pub const DIRECT_FRAME_BYTES_MAX: usize = 4 * 1024 * 1024 + 64 * 1024;
/// Links that a node tries to keep up, unless the overlay chooses them.
pub const CONNECTIONS_TARGET: usize = FULL_MESH_MAX - 1;
/// Resident memory above which new connections are refused, bytes.
pub const MEMORY_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Addresses advertised for this node, and remembered for each other node.
pub const ADDRESSES_MAX: usize = 4;
/// Listen and bootstrap addresses in the settings.
pub const CONFIGURED_ADDRESSES_MAX: usize = 64;

/// Commands waiting for the link's task.
pub(super) const COMMANDS_MAX: usize = 4096;
/// Queued outgoing bytes over all peers.
pub(super) const OUTGOING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Queued outgoing bytes per peer, so that a stalled peer cannot exhaust the total.
pub(super) const OUTGOING_PEER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Frames waiting for one peer.
pub(super) const OUTGOING_PEER_FRAMES_MAX: usize = 4096;
/// Bytes of direct frames being received at one time, over all peers.
pub(super) const INCOMING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Events in the channel to the driver. Small, because one may hold a direct frame.
pub(super) const EVENTS_MAX: usize = 8;
/// Datagrams of one channel waiting to be picked up.
pub(super) const DATAGRAMS_MAX: usize = 512;
/// Incoming piece streams waiting to be picked up.
pub(super) const INCOMING_PIECES_MAX: usize = 64;
/// Gossip that waits for the first subscribed peer.
pub(super) const UNPUBLISHED_MAX: usize = 256;
/// How long gossip waits for a subscriber. Sync delivers anything older.
pub(super) const UNPUBLISHED_TIMEOUT: Duration = Duration::from_secs(60);
/// How long frames wait for a link that is being dialled.
pub(super) const PARKED_TIMEOUT: Duration = Duration::from_secs(5);

const _: () = assert!(OUTGOING_PEER_BYTES_MAX >= DIRECT_FRAME_BYTES_MAX, "a full frame fits a peer's queue");
const _: () = assert!(OUTGOING_BYTES_MAX >= OUTGOING_PEER_BYTES_MAX);
const _: () = assert!(INCOMING_BYTES_MAX >= DIRECT_FRAME_BYTES_MAX, "a full frame can be received");
const _: () = assert!(DIRECT_FRAME_BYTES_MAX <= u32::MAX as usize, "a length fits its prefix");

/// What a link is started with.
#[derive(Clone)]
pub struct LinkSettings {
    /// Seed of the node's ed25519 key: its network identity and its signing key are one.
    pub seed: [u8; 32],
    /// Name of the fleet, its id in hexadecimal; its first 16 characters are the gossip topic.
    pub fleet: String,
    /// Addresses to listen on: `/ip4|ip6/IP/udp/PORT/quic-v1` or `/ip4|ip6/IP/tcp/PORT`. Port 0 takes
    /// any free port. At most [`CONFIGURED_ADDRESSES_MAX`]; none: this node only dials.
    pub listen: Vec<Multiaddr>,
    /// Addresses to advertise instead of `listen`, for instance behind port forwarding.
    pub announce: Vec<Multiaddr>,
    /// Peers to start from; each must end in `/p2p/ID`. They may always be dialled. Their inbound connections are
    /// accepted until the first [`admit`](super::Link::admit), and after that only if they are members.
    pub bootstrap: Vec<Multiaddr>,
    /// File that caches peer addresses across restarts; without it discovery starts from `bootstrap` only.
    pub peer_cache: Option<PathBuf>,
    /// Keep about this many links. Fleets up to this size are fully meshed.
    pub connections_target: usize,
    /// Resident memory of the process above which new connections are refused, bytes.
    pub memory_bytes_max: usize,
    /// The most links at one time; `None` for a number that follows from the target.
    pub links_max: Option<u32>,
    /// Carry the links of peers that cannot reach each other.
    pub relay: bool,
    /// Find peers in the local network by mDNS, and be found.
    pub discover: bool,
    /// Answers join requests. Without one, no stranger is heard.
    pub join_handler: Option<Arc<dyn JoinHandler>>,
    pub dialer: Dialer,
    /// Whether this node is a device. It then has no gossip, no mesh and no relays, and dials only over TCP.
    pub is_device: bool,
}

impl LinkSettings {
    /// Settings with the defaults: nothing to listen on, nobody to dial, [`CONNECTIONS_TARGET`] links.
    pub fn new(seed: [u8; 32], fleet: impl Into<String>) -> Self {
        Self {
            seed,
            fleet: fleet.into(),
            listen: Vec::new(),
            announce: Vec::new(),
            bootstrap: Vec::new(),
            peer_cache: None,
            connections_target: CONNECTIONS_TARGET,
            memory_bytes_max: MEMORY_BYTES_MAX,
            links_max: None,
            relay: false,
            discover: false,
            join_handler: None,
            dialer: Dialer::default(),
            is_device: false,
        }
    }

    /// Whether it has a `/memory/N` address. It then uses no mDNS, and ignores the memory of the shared process.
    pub(super) fn is_in_memory(&self) -> bool {
        self.listen.iter().chain(&self.bootstrap).any(is_in_memory)
    }
}

/// Why a link cannot start. Nothing is left running and no port is held.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(
        "cannot listen on {address}: only /ip4 or /ip6 followed by /udp/PORT/quic-v1, /tcp/PORT, /tcp/PORT/ws or /tcp/PORT/tls/ws is supported"
    )]
    NotListenable { address: Multiaddr },
    /// Another process, perhaps another agent, has the port.
    #[error(
        "cannot listen on {address}: the port is in use; stop the other process or choose another port{}",
        usual_owners(address)
    )]
    AddressInUse { address: Multiaddr },
    /// The system refused the address for another reason.
    #[error("cannot listen on {address}: {source}")]
    Listen { address: Multiaddr, source: io::Error },
    #[error("{count} {what} addresses are configured; at most {CONFIGURED_ADDRESSES_MAX} are allowed")]
    TooManyAddresses {
        /// Listen, announce or bootstrap.
        what: &'static str,
        count: usize,
    },
    /// The system has no randomness, or the network stack cannot be set up.
    #[error("the network cannot be set up: {0}")]
    Setup(String),
}

/// Returns a sentence on the programs that use this port by default, to append to the advice for a port that is taken.
/// It is empty for most ports.
pub fn usual_owners(address: &Multiaddr) -> &'static str {
    match port_of(address) {
        Some(groundswell_release::joining::peer::DEFAULT_PORT) => {
            ". Docker Swarm and MetalLB use 7946 too: beside them, use `swell join --listen 7947`, or change \
             `listen` in agent.toml, and name that port in the addresses that others have of this machine"
        }
        _ => "",
    }
}

/// The IP address that an address begins with; none for a name.
pub(super) fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.into()),
        _ => None,
    }
}

pub(super) fn port_of(address: &Multiaddr) -> Option<u16> {
    address.iter().find_map(|part| match part {
        Protocol::Tcp(port) | Protocol::Udp(port) => Some(port),
        _ => None,
    })
}

/// The same host and port with TCP and QUIC swapped.
pub(crate) fn other_transport(address: &Multiaddr) -> Option<Multiaddr> {
    let transport = transport_of(address)?;
    let port = port_of(address)?;
    let host: Multiaddr = address.iter().take(1).collect();
    Some(match transport {
        Transport::Quic => host.with(Protocol::Tcp(port)),
        Transport::Tcp => host.with(Protocol::Udp(port)).with(Protocol::QuicV1),
        Transport::WebSocket | Transport::Memory => return None,
    })
}

/// Returns the address with TCP in the place of QUIC. TCP and WebSocket addresses stay as they are.
pub(crate) fn over_tcp(address: &Multiaddr) -> Option<Multiaddr> {
    match transport_of(address)? {
        Transport::Quic => other_transport(address),
        Transport::Tcp | Transport::WebSocket | Transport::Memory => Some(address.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_port_names_its_other_users_when_it_is_taken() {
        let said = |address: &str| LinkError::AddressInUse { address: address.parse().unwrap() }.to_string();
        assert!(said("/ip4/0.0.0.0/udp/7946/quic-v1").contains("Docker Swarm and MetalLB"));
        assert!(said("/ip4/0.0.0.0/tcp/7947").ends_with("choose another port"));
    }
}

//! The link's settings, limits and startup errors, and address parsing.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::identity::NodeId;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};

use super::identity::{node_of, peer_of};
use super::strangers::JoinHandler;

/// Largest gossiped frame, bytes. The core's frames are at most this long.
pub const GOSSIP_FRAME_BYTES_MAX: usize = 16 * 1024;
/// Largest direct frame, bytes: a census of a large fleet travels in one, with its envelope.
pub const DIRECT_FRAME_BYTES_MAX: usize = 4 * 1024 * 1024 + 64 * 1024;
/// Links that a node tries to keep up; smaller fleets are fully meshed.
pub const CONNECTIONS_TARGET: usize = 24;
/// Resident memory above which new connections are refused, bytes.
pub const MEMORY_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Addresses advertised for this node, and remembered for each other node.
pub const ADDRESSES_MAX: usize = 4;
/// Listen and bootstrap addresses in the settings.
pub const CONFIGURED_ADDRESSES_MAX: usize = 64;

/// Commands waiting for the link's task.
pub(super) const COMMANDS_MAX: usize = 1024;
/// Queued outgoing bytes over all peers.
pub(super) const OUTGOING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Queued outgoing bytes per peer, so that a stalled peer cannot exhaust the total.
pub(super) const OUTGOING_PEER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Frames waiting for one peer.
pub(super) const OUTGOING_PEER_FRAMES_MAX: usize = 256;
/// Bytes of direct frames being received at one time, over all peers.
pub(super) const INCOMING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Events in the channel to the driver. Small, because one may hold a direct frame.
pub(super) const EVENTS_MAX: usize = 8;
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
    /// Links beyond this are refused; `None` for a number that follows from the target.
    pub links_max: Option<u32>,
    /// Carry the links of peers that cannot reach each other.
    pub relay: bool,
    /// Find peers in the local network by mDNS, and be found.
    pub discover: bool,
    /// Without one, no stranger is heard.
    pub join_handler: Option<Arc<dyn JoinHandler>>,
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
        }
    }
}

/// Why a link cannot start. Nothing is left running and no port is held.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("\"{text}\" is not an address ({why}); {todo}")]
    NotAnAddress {
        text: String,
        why: String,
        /// What to write instead.
        todo: String,
    },
    #[error(
        "cannot listen on {address}: only /ip4 or /ip6 followed by /tcp/PORT or /udp/PORT/quic-v1 is supported"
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
    /// A bootstrap address without `/p2p/ID`.
    #[error(
        "the bootstrap address {address} has no peer id, so anybody could answer there: add /p2p/ and the `peer` \
         that `swell identity` prints on that machine"
    )]
    BootstrapWithoutKey { address: Multiaddr },
    #[error(
        "the bootstrap address {address} cannot be dialled: write /ip4, /ip6 or /dns4, then /udp/PORT/quic-v1 or \
         /tcp/PORT, then /p2p/ID"
    )]
    BootstrapNotDialable { address: Multiaddr },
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

/// To follow the advice for a port that is taken: who else has it by default.
pub fn usual_owners(address: &Multiaddr) -> &'static str {
    match port_of(address) {
        Some(groundswell_release::joining::peer::DEFAULT_PORT) => {
            ". Docker Swarm and MetalLB use 7946 too: beside them, use `swell join --listen 7947`, or change \
             `listen` in agent.toml, and name that port in the addresses that others have of this machine"
        }
        _ => "",
    }
}

/// Parses a configured address. `/p2p/` may be followed by a node id or a peer id.
pub fn parse_address(text: &str) -> Result<Multiaddr, LinkError> {
    let text = text.trim();
    let (prefix, node) = match text.rsplit_once("/p2p/") {
        Some((prefix, id)) => (prefix, id.trim_end_matches('/').parse::<NodeId>().ok()),
        None => (text, None),
    };
    if let (Some(node), Ok(address)) = (node, prefix.parse::<Multiaddr>()) {
        return Ok(address.with(Protocol::P2p(peer_of(node))));
    }
    text.parse().map_err(|why: libp2p::multiaddr::Error| LinkError::NotAnAddress {
        text: text.into(),
        why: why.to_string(),
        todo: suggest_address(text),
    })
}

/// The QUIC and the TCP address of a host and port.
pub fn peer_addresses(address: SocketAddr) -> [Multiaddr; 2] {
    let host = Multiaddr::from(address.ip());
    [
        host.clone().with(Protocol::Udp(address.port())).with(Protocol::QuicV1),
        host.with(Protocol::Tcp(address.port())),
    ]
}

/// Suggests a correction for text that does not parse.
fn suggest_address(text: &str) -> String {
    if let Some((address, peer)) = text.rsplit_once('/')
        && peer.parse::<PeerId>().is_ok()
        && address.parse::<Multiaddr>().is_ok()
    {
        return format!("the id of a peer goes after /p2p/: write {address}/p2p/{peer}");
    }
    let host_and_port =
        text.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (kind, host, port) = match host_and_port {
        Some((host, port)) => match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(IpAddr::V4(ip)) => ("ip4", ip.to_string(), port),
            Ok(IpAddr::V6(ip)) => ("ip6", ip.to_string(), port),
            Err(_) => ("dns4", host.to_owned(), port),
        },
        None => ("ip4", "0.0.0.0".to_owned(), 7946),
    };
    format!(
        "write for example /{kind}/{host}/udp/{port}/quic-v1, and in `bootstrap` /p2p/ after it, with the `peer` that \
         `swell identity` prints on that machine"
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transport {
    /// QUIC over UDP: preferred, one round trip less and no head-of-line blocking.
    Quic,
    /// TCP with noise and yamux: where UDP is blocked.
    Tcp,
}

/// The transport of a dialable address (host, then `tcp/PORT` or `udp/PORT/quic-v1`, nothing more);
/// `None` for any other.
pub(super) fn transport_of(address: &Multiaddr) -> Option<Transport> {
    let mut parts = address.iter();
    match parts.next()? {
        Protocol::Ip4(_) | Protocol::Ip6(_) | Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) => {}
        _ => return None,
    }
    let transport = match (parts.next()?, parts.next()) {
        (Protocol::Tcp(_), None) => Transport::Tcp,
        (Protocol::Udp(_), Some(Protocol::QuicV1)) => Transport::Quic,
        _ => return None,
    };
    parts.next().is_none().then_some(transport)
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
pub(super) fn other_transport(address: &Multiaddr) -> Option<Multiaddr> {
    let (transport, port) = (transport_of(address)?, port_of(address)?);
    let host: Multiaddr = address.iter().take(1).collect();
    Some(match transport {
        Transport::Quic => host.with(Protocol::Tcp(port)),
        Transport::Tcp => host.with(Protocol::Udp(port)).with(Protocol::QuicV1),
    })
}

/// Splits `ADDRESS/p2p/ID` into the node and the dialable address before it.
pub(super) fn split_bootstrap(address: &Multiaddr) -> Option<(NodeId, Multiaddr)> {
    let mut rest = address.clone();
    let Some(Protocol::P2p(peer)) = rest.pop() else { return None };
    transport_of(&rest)?;
    Some((node_of(&peer)?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_tcp_and_quic_addresses_are_dialable() {
        let transport = |text: &str| transport_of(&text.parse().unwrap());
        assert_eq!(transport("/ip4/127.0.0.1/udp/1/quic-v1"), Some(Transport::Quic));
        assert_eq!(transport("/dns4/example.org/tcp/1"), Some(Transport::Tcp));
        assert_eq!(transport("/ip6/::1/udp/1"), None);
        assert_eq!(transport("/memory/1"), None);
        assert_eq!(transport("/ip4/127.0.0.1/tcp/1/ws"), None);
        assert_eq!(transport("/ip4/127.0.0.1"), None);
    }

    #[test]
    fn a_bootstrap_address_must_name_its_key() {
        let peer = peer_of(groundswell_protocol::identity::PublicKey([3; 32]));
        let named: Multiaddr = format!("/ip4/10.0.0.1/tcp/1/p2p/{peer}").parse().unwrap();
        assert_eq!(split_bootstrap(&named).unwrap().0.0, [3; 32]);
        assert!(split_bootstrap(&"/ip4/10.0.0.1/tcp/1".parse().unwrap()).is_none());
    }

    #[test]
    fn invalid_address_error_suggests_a_correction() {
        let peer = peer_of(groundswell_protocol::identity::PublicKey([3; 32]));
        for (text, instead) in [
            ("localhost:7400".to_owned(), "/dns4/localhost/udp/7400/quic-v1".to_owned()),
            ("192.0.2.7:7400".to_owned(), "/ip4/192.0.2.7/udp/7400/quic-v1".to_owned()),
            ("[2001:db8::7]:7400".to_owned(), "/ip6/2001:db8::7/udp/7400/quic-v1".to_owned()),
            (format!("/ip4/192.0.2.7/tcp/1/{peer}"), format!("/ip4/192.0.2.7/tcp/1/p2p/{peer}")),
            ("nonsense".to_owned(), "/ip4/0.0.0.0/udp/7946/quic-v1".to_owned()),
        ] {
            let error = parse_address(&text).unwrap_err().to_string();
            assert!(error.contains(&text) && error.contains(&instead), "{error}");
        }
    }

    #[test]
    fn node_id_is_accepted_as_a_peer_id() {
        let node = groundswell_protocol::identity::PublicKey([3; 32]);
        let address = parse_address(&format!(" /ip4/192.0.2.7/tcp/1/p2p/{node}\n")).unwrap();
        assert_eq!(address.to_string(), format!("/ip4/192.0.2.7/tcp/1/p2p/{}", peer_of(node)));
        assert_eq!(split_bootstrap(&address).unwrap().0, node);
    }

    #[test]
    fn the_usual_port_names_its_other_users_when_it_is_taken() {
        let said = |address: &str| LinkError::AddressInUse { address: address.parse().unwrap() }.to_string();
        assert!(said("/ip4/0.0.0.0/udp/7946/quic-v1").contains("Docker Swarm and MetalLB"));
        assert!(said("/ip4/0.0.0.0/tcp/7947").ends_with("choose another port"));
    }
}

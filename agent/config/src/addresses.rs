//! The addresses of peers, as people write them.
//!
//! A libp2p peer id of an ed25519 key carries the key itself, so it converts to a node id without a table. Peer ids of
//! other key types, or hashed ones, name no node.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_release::joining::peer::parse_peer;
use multiaddr::Protocol;
pub use multiaddr::{Multiaddr, PeerId};

/// Why a configured address cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("\"{text}\" is not an address ({why}); {todo}")]
    NotAnAddress {
        text: String,
        why: String,
        /// What to write instead.
        todo: String,
    },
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
}

/// What precedes the key in a peer id: multihash code 0 (identity), 36 bytes of content; protobuf
/// field 1 (key type) = 1 (Ed25519), field 2 (key) of 32 bytes. From the libp2p peer id specification.
const PREFIX: [u8; 6] = [0x00, 0x24, 0x08, 0x01, 0x12, 0x20];

/// The peer id of a node.
pub fn peer_of(node: NodeId) -> PeerId {
    let mut bytes = [0; PREFIX.len() + 32];
    bytes[..PREFIX.len()].copy_from_slice(&PREFIX);
    bytes[PREFIX.len()..].copy_from_slice(&node.0);
    PeerId::from_bytes(&bytes).expect("BUG: an identity multihash of 36 bytes is a peer id")
}

/// The node that a peer id names, or `None` when its key is not an inline ed25519 key.
pub fn node_of(peer: &PeerId) -> Option<NodeId> {
    let bytes = peer.to_bytes();
    let key = bytes.strip_prefix(&PREFIX)?;
    Some(PublicKey(key.try_into().ok()?))
}

/// Parses a configured address. `/p2p/` may be followed by a node id or a peer id.
pub fn parse_address(text: &str) -> Result<Multiaddr, AddressError> {
    let text = text.trim();
    let (prefix, node) = match text.rsplit_once("/p2p/") {
        Some((prefix, id)) => (prefix, id.trim_end_matches('/').parse::<NodeId>().ok()),
        None => (text, None),
    };

    // A URL is turned into a multiaddr first.
    if prefix.contains("://")
        && let Some(address) = address_of_peer(prefix)
    {
        return parse_address(&format!("{address}{}", &text[prefix.len()..]));
    }
    if let (Some(node), Ok(address)) = (node, prefix.parse::<Multiaddr>()) {
        return Ok(address.with(Protocol::P2p(peer_of(node))));
    }
    text.parse().map_err(|why: multiaddr::Error| AddressError::NotAnAddress {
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

/// The TCP or WebSocket address of a peer as a join token names it.
pub fn address_of_peer(text: &str) -> Option<Multiaddr> {
    let text = parse_peer(text).ok()?;
    let (scheme, rest) = text.split_once("://").unwrap_or(("", &text));
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (host, port) = authority.rsplit_once(':')?;
    let host = host
        .trim_matches(['[', ']'])
        .parse::<IpAddr>()
        .map_or_else(|_| Protocol::Dns(host.into()), Protocol::from);
    let tcp = Multiaddr::empty().with(host).with(Protocol::Tcp(port.parse().ok()?));
    let socket = Protocol::Ws(if path.is_empty() { "/" } else { path }.into());
    Some(match scheme {
        "wss" => tcp.with(Protocol::Tls).with(socket),
        "ws" => tcp.with(socket),
        _ => tcp,
    })
}

/// The parts of a TCP or WebSocket address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamAddress {
    /// The host as it is written in a URL, so an IPv6 address has brackets.
    pub host: String,
    pub port: u16,
    pub has_tls: bool,
    /// The WebSocket's path, or `None` for plain TCP.
    pub path: Option<String>,
}

impl StreamAddress {
    /// Splits `address` into its parts. Returns `None` for other transports, such as QUIC.
    pub fn of(address: &Multiaddr) -> Option<Self> {
        let parts: Vec<_> = address.iter().collect();
        let [host, Protocol::Tcp(port), rest @ ..] = &parts[..] else { return None };
        let host = match host {
            Protocol::Ip4(ip) => ip.to_string(),
            Protocol::Ip6(ip) => format!("[{ip}]"),
            Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => name.to_string(),
            _ => return None,
        };
        let (has_tls, path) = match rest {
            [] => (false, None),
            [Protocol::Ws(path)] => (false, Some(path.to_string())),
            [Protocol::Tls, Protocol::Ws(path)] | [Protocol::Wss(path)] => (true, Some(path.to_string())),
            _ => return None,
        };
        Some(Self { host, port: *port, has_tls, path })
    }
}

impl std::fmt::Display for StreamAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, port, has_tls, path } = self;
        match path {
            Some(path) => write!(
                f,
                "{}://{host}:{port}{}",
                if *has_tls { "wss" } else { "ws" },
                path.trim_end_matches('/')
            ),
            None => write!(f, "{host}:{port}"),
        }
    }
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

/// How two peers connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transport {
    /// QUIC over UDP: preferred, one round trip less and no head-of-line blocking.
    Quic,
    /// TCP with noise and yamux: where UDP is blocked.
    Tcp,
    /// The same inside a WebSocket: where only HTTP passes.
    WebSocket,
    /// `/memory/N`: between agents in one process.
    Memory,
}

/// The transport of a dialable address (host, then `udp/PORT/quic-v1`, or `tcp/PORT` with or without a WebSocket);
/// `None` for any other.
pub fn transport_of(address: &Multiaddr) -> Option<Transport> {
    if let Some(stream) = StreamAddress::of(address) {
        return Some(if stream.path.is_some() { Transport::WebSocket } else { Transport::Tcp });
    }
    let mut parts = address.iter();
    match parts.next()? {
        Protocol::Memory(_) if parts.next().is_none() => return Some(Transport::Memory),
        Protocol::Ip4(_) | Protocol::Ip6(_) | Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) => {}
        _ => return None,
    }
    matches!((parts.next()?, parts.next()?, parts.next()), (Protocol::Udp(_), Protocol::QuicV1, None))
        .then_some(Transport::Quic)
}

/// Splits `ADDRESS/p2p/ID` into the node and the dialable address before it.
pub fn split_bootstrap(address: &Multiaddr) -> Option<(NodeId, Multiaddr)> {
    let mut rest = address.clone();
    let Some(Protocol::P2p(peer)) = rest.pop() else { return None };
    transport_of(&rest)?;
    Some((node_of(&peer)?, rest))
}

/// Applies [`split_bootstrap`] to each address, and explains the first that it cannot split.
pub fn parse_bootstrap(addresses: &[Multiaddr]) -> Result<BTreeSet<(NodeId, Multiaddr)>, AddressError> {
    addresses
        .iter()
        .map(|address| {
            split_bootstrap(address).ok_or_else(|| match address.iter().last() {
                Some(Protocol::P2p(_)) => AddressError::BootstrapNotDialable { address: address.clone() },
                _ => AddressError::BootstrapWithoutKey { address: address.clone() },
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_websocket() {
        for (text, meant) in [
            (" HTTPS://Fleet.Example/ ", "wss://fleet.example:443"),
            ("wss://fleet.example:8443/Swell", "wss://fleet.example:8443/Swell"),
            ("ws://[2001:db8::1]", "ws://[2001:db8::1]:80"),
        ] {
            assert_eq!(StreamAddress::of(&parse_address(text).unwrap()).unwrap().to_string(), meant);
        }
        let node = PublicKey([7; 32]);
        let named = parse_address(&format!("wss://fleet.example/swell/p2p/{node}")).unwrap();
        assert_eq!(
            split_bootstrap(&named),
            Some((node, address_of_peer("wss://fleet.example/swell").unwrap()))
        );
        assert!(parse_address("ftp://fleet.example").is_err());
    }

    #[test]
    fn only_tcp_quic_and_websocket_addresses_are_dialable() {
        let transport = |text: &str| transport_of(&text.parse().unwrap());
        assert_eq!(transport("/ip4/127.0.0.1/udp/1/quic-v1"), Some(Transport::Quic));
        assert_eq!(transport("/dns4/example.org/tcp/1"), Some(Transport::Tcp));
        assert_eq!(transport("/ip6/::1/udp/1"), None);
        assert_eq!(transport("/memory/1"), Some(Transport::Memory));
        assert_eq!(transport("/ip4/127.0.0.1/tcp/1/ws"), Some(Transport::WebSocket));
        assert_eq!(transport("/ip4/127.0.0.1/tcp/1/tls"), None);
        assert_eq!(transport("/ip4/127.0.0.1"), None);
    }

    #[test]
    fn a_bootstrap_address_must_name_its_key() {
        let peer = peer_of(PublicKey([3; 32]));
        let named: Multiaddr = format!("/ip4/10.0.0.1/tcp/1/p2p/{peer}").parse().unwrap();
        assert_eq!(split_bootstrap(&named).unwrap().0.0, [3; 32]);
        assert!(split_bootstrap(&"/ip4/10.0.0.1/tcp/1".parse().unwrap()).is_none());
    }

    #[test]
    fn invalid_address_error_suggests_a_correction() {
        let peer = peer_of(PublicKey([3; 32]));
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
        let node = PublicKey([3; 32]);
        let address = parse_address(&format!(" /ip4/192.0.2.7/tcp/1/p2p/{node}\n")).unwrap();
        assert_eq!(address.to_string(), format!("/ip4/192.0.2.7/tcp/1/p2p/{}", peer_of(node)));
        assert_eq!(split_bootstrap(&address).unwrap().0, node);
    }
}

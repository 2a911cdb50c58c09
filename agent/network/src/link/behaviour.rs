//! Configures the libp2p behaviours that run on each connection.
//!
//! The gate comes first, so a refused connection closes before any protocol is set up. The per-address handshake limit
//! and the connection limits follow.
//!
//! **Gossip is `Anonymous`**, because facts are already signed: author, sequence number and a second signature would
//! add 100 bytes and a redundant verification per hop. The message id is the BLAKE3 hash of the content, so the same
//! fact from two nodes is one message. Nothing is forwarded until the core has validated it.
//!
//! **Peer scoring is off.** It is meant for open networks. Here the census controls who connects, invalid facts are
//! traced to their signer, and the next census can remove it. Scoring would only penalise nodes that share an address,
//! as behind one router or on loopback.

#![allow(unreachable_code, reason = "libp2p's derive handles the events of behaviours that have none")]

use std::time::Duration;

use groundswell_protocol::version::AgentVersion;
use libp2p::connection_limits::ConnectionLimits;
use libp2p::identity::Keypair;
use libp2p::metrics::Registry;
use libp2p::swarm::NetworkBehaviour;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::{PeerId, connection_limits, gossipsub, identify, mdns, memory_connection_limits, relay};

use super::gate::Gate;
use super::handshake_limit::HandshakeLimit;
use super::pings::Pings;
use super::settings::{GOSSIP_FRAME_BYTES_MAX, LinkError, LinkSettings};
use super::topics::Topics;

/// How often peers identify themselves again. Listen addresses rarely change, and beacons carry them too.
const IDENTIFY_EVERY: Duration = Duration::from_secs(3600);
/// Mesh upkeep and lazy gossip; also how soon a message lost on all eager paths is asked for.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// Heartbeats for which a message stays cached, for IWANT requests and the core's validation.
const HISTORY: usize = 8;
const DUPLICATE_CACHE_TIME: Duration = Duration::from_secs(60);
/// Messages of at least this size trigger IDONTWANT, to avoid duplicates.
const IDONTWANT_BYTES_MIN: usize = 512;
/// Message ids per IHAVE or IWANT. Each takes 34 bytes.
const ANNOUNCED_MAX: usize = 400;
/// Largest gossipsub RPC accepted. Each message's own size is checked on receipt.
const RECEIVED_BYTES_MAX: usize = 256 * 1024;
const _: () =
    assert!(RECEIVED_BYTES_MAX > GOSSIP_FRAME_BYTES_MAX + 1024, "a full frame fits, with its envelope");
/// Messages waiting for one slow peer.
const QUEUE_PER_PEER_MAX: usize = 512;
/// Handshakes in progress, per direction. A check-in counts as one until it ends.
pub(super) const PENDING_MAX: u32 = 192;
/// How often a device sends mDNS queries. It is rare, since they go out on every interface, the metered one too. A new
/// neighbour makes itself known at once.
const DEVICE_DISCOVERY_EVERY: Duration = Duration::from_secs(3600);
/// One connection, plus a second until simultaneous dials are resolved.
const PER_NODE_MAX: u32 = 2;
/// Connections beyond the links wanted: peers that chose this node, and links for one exchange.
const SPARE_CONNECTIONS: u32 = 10;
/// How many links a relay carries for one peer. Each takes one of the connection's streams, and must leave some for the
/// relay's own traffic.
const CIRCUITS_PER_PEER_MAX: usize = 40;

/// Gossip on the fleet's topics only.
pub(super) type Gossip =
    gossipsub::Behaviour<gossipsub::IdentityTransform, gossipsub::WhitelistSubscriptionFilter>;

/// All behaviours. **The order matters: see above.**
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    pub(super) gate: Gate,
    handshakes: HandshakeLimit,
    pub(super) limits: connection_limits::Behaviour,
    memory: Toggle<memory_connection_limits::Behaviour>,
    pub(super) gossip: Gossip,
    pub(super) streams: libp2p_stream::Behaviour,
    identify: identify::Behaviour,
    ping: Pings,
    relay: Toggle<relay::Behaviour>,
    relayed: relay::client::Behaviour,
    mdns: Toggle<mdns::tokio::Behaviour>,
}

impl Behaviour {
    pub(super) fn new(
        keypair: &Keypair,
        gate: Gate,
        topics: &Topics,
        settings: &LinkSettings,
        relayed: relay::client::Behaviour,
        registry: &mut Registry,
    ) -> Result<Self, LinkError> {
        let own = keypair.public().to_peer_id();
        let has_address = !settings.listen.is_empty() || !settings.announce.is_empty();
        let is_relay = settings.relay && has_address && !settings.is_device;
        let relay = is_relay.then(|| relay_server(own, links_max(settings) as usize));
        let owns_process = !settings.is_in_memory();
        let memory = owns_process
            .then(|| memory_connection_limits::Behaviour::with_max_bytes(settings.memory_bytes_max));
        let mdns = if settings.discover && owns_process { discovery(own, settings.is_device) } else { None };
        Ok(Self {
            gate,
            relay: relay.into(),
            relayed,
            mdns: mdns.into(),
            handshakes: HandshakeLimit::default(),
            limits: connection_limits::Behaviour::new(limits(links_max(settings))),
            memory: memory.into(),
            gossip: gossip(topics, settings.is_device, registry)?,
            streams: libp2p_stream::Behaviour::new(),
            identify: identify::Behaviour::new(
                identify::Config::new(format!("{PROTOCOL}{}", topics.fleet()), keypair.public())
                    .with_agent_version(format!("{PROGRAM}{}", AgentVersion::OWN))
                    .with_interval(IDENTIFY_EVERY)
                    // Only what the swarm's task confirmed: the same addresses as in the beacon.
                    .with_hide_listen_addrs(true)
                    .with_cache_size(0),
            ),
            ping: Pings::new(),
        })
    }
}

/// Identify's protocol version, followed by the fleet name.
const PROTOCOL: &str = "/groundswell/1/";

/// The fleet named in a peer's identify protocol version.
pub(super) fn fleet_of(protocol: &str) -> Option<&str> {
    protocol
        .strip_prefix(PROTOCOL)
        .filter(|fleet| !fleet.is_empty() && fleet.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// Prefix of identify's agent version.
const PROGRAM: &str = "groundswell/";

/// Parses identify's agent version. Anything unrecognised counts as the oldest version.
pub(super) fn version_of(name: &str) -> AgentVersion {
    name.strip_prefix(PROGRAM).and_then(|version| version.parse().ok()).unwrap_or_default()
}

/// Returns the configured limit on connections, or one that follows from the target.
pub(super) fn links_max(settings: &LinkSettings) -> u32 {
    let target = u32::try_from(settings.connections_target).unwrap_or(u32::MAX);
    settings.links_max.unwrap_or(target.saturating_mul(2).saturating_add(SPARE_CONNECTIONS))
}

/// Configures the relay, with most limits lifted. The library's limits are meant for strangers and short circuits. Here
/// only admitted peers get this far.
fn relay_server(own: PeerId, links_max: usize) -> relay::Behaviour {
    let config = relay::Config {
        max_reservations: links_max.saturating_mul(2),
        max_circuits: links_max.saturating_mul(CIRCUITS_PER_PEER_MAX / 2),
        max_circuits_per_peer: CIRCUITS_PER_PEER_MAX,
        max_circuit_duration: Duration::from_secs(365 * 86_400),
        max_circuit_bytes: 0,
        reservation_rate_limiters: Vec::new(),
        circuit_src_rate_limiters: Vec::new(),
        ..relay::Config::default()
    };
    let mut server = relay::Behaviour::new(own, config);
    // Otherwise the status follows this node's addresses, and the library panics if it changes while a circuit is open.
    server.set_status(Some(relay::Status::Enable));
    server
}

/// Starts mDNS, or logs why it cannot.
fn discovery(own: PeerId, is_device: bool) -> Option<mdns::tokio::Behaviour> {
    let mut config = mdns::Config::default();
    if is_device {
        config.query_interval = DEVICE_DISCOVERY_EVERY;
        config.ttl = DEVICE_DISCOVERY_EVERY * 9 / 8;
    }
    mdns::tokio::Behaviour::new(config, own)
        .inspect_err(|error| tracing::warn!("Peers in the local network cannot be discovered: {error}."))
        .ok()
}

/// Bounds connections, with room for duplicates and for those that are closing. `swarm/room` keeps to `links_max`.
pub(super) fn limits(links_max: u32) -> ConnectionLimits {
    ConnectionLimits::default()
        .with_max_pending_incoming(Some(PENDING_MAX))
        .with_max_pending_outgoing(Some(PENDING_MAX))
        .with_max_established_per_peer(Some(PER_NODE_MAX))
        .with_max_established(Some(links_max.saturating_mul(PER_NODE_MAX).saturating_add(SPARE_CONNECTIONS)))
}

/// Configures gossipsub and, except on a device, subscribes to the fleet's topics.
fn gossip(topics: &Topics, is_device: bool, registry: &mut Registry) -> Result<Gossip, LinkError> {
    let config = gossipsub::ConfigBuilder::default()
        .validation_mode(gossipsub::ValidationMode::Anonymous)
        .validate_messages()
        .message_id_fn(|message| {
            gossipsub::MessageId::from(blake3::hash(&message.data).as_bytes().as_slice())
        })
        .max_transmit_size(RECEIVED_BYTES_MAX)
        .max_control_message_size(RECEIVED_BYTES_MAX)
        .max_control_messages_sent(ANNOUNCED_MAX)
        .heartbeat_initial_delay(Duration::from_millis(300))
        .heartbeat_interval(HEARTBEAT)
        .history_length(HISTORY)
        .history_gossip(3)
        // Half the usual six eager copies: every node forwards that many of each fact, and the origin floods all its
        // peers anyway. Lazy gossip and the core's sync fill the gaps.
        .mesh_outbound_min(1)
        .mesh_n_low(2)
        .mesh_n(3)
        .mesh_n_high(5)
        .gossip_lazy(4)
        .duplicate_cache_time(DUPLICATE_CACHE_TIME)
        .idontwant_message_size_threshold(IDONTWANT_BYTES_MIN)
        .connection_handler_queue_len(QUEUE_PER_PEER_MAX)
        .build()
        .map_err(|error| LinkError::Setup(error.to_string()))?;
    let only_topics = gossipsub::WhitelistSubscriptionFilter(
        topics.subscribed().iter().map(gossipsub::Topic::hash).collect(),
    );
    let mut gossip =
        Gossip::new_with_subscription_filter(gossipsub::MessageAuthenticity::Anonymous, config, only_topics)
            .map_err(|error| LinkError::Setup(error.into()))?
            .with_metrics(registry, gossipsub::MetricsConfig::default());
    if is_device {
        return Ok(gossip);
    }
    for topic in topics.subscribed() {
        gossip.subscribe(&topic).map_err(|error| LinkError::Setup(error.to_string()))?;
    }
    Ok(gossip)
}

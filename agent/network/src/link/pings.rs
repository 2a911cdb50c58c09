//! Pings on the connections that need them. QUIC notices a dead peer by itself, for a fifth of the bytes.

use std::task::{Context, Poll};
use std::time::Duration;

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
    ToSwarm,
};
use libp2p::{Multiaddr, PeerId, ping};

pub(super) const PING_EVERY: Duration = Duration::from_secs(20);
/// The swarm task closes a connection after `PING_EVERY` plus this without a reply.
pub(super) const PING_TIMEOUT: Duration = Duration::from_secs(8);
/// Pings over QUIC are rare, but not off. The library cannot answer pings without sending any, and a peer may send
/// one at any time.
const QUIC_PING_EVERY: Duration = Duration::from_secs(24 * 3600);

/// libp2p's ping behaviour, with an interval that depends on the transport. All events go through `usual`.
pub(super) struct Pings {
    usual: ping::Behaviour,
    over_quic: ping::Behaviour,
}

impl Pings {
    pub(super) fn new() -> Self {
        let every = |interval| {
            ping::Behaviour::new(ping::Config::new().with_interval(interval).with_timeout(PING_TIMEOUT))
        };
        Self { usual: every(PING_EVERY), over_quic: every(QUIC_PING_EVERY) }
    }

    /// Chooses the behaviour for a connection. A circuit is pinged even over QUIC, since it may be dead while the
    /// connection to its relay lives.
    fn behaviour_for(&mut self, address: &Multiaddr) -> &mut ping::Behaviour {
        let has = |protocol| address.iter().any(|part| part == protocol);
        if has(Protocol::QuicV1) && !has(Protocol::P2pCircuit) {
            &mut self.over_quic
        } else {
            &mut self.usual
        }
    }
}

impl NetworkBehaviour for Pings {
    type ConnectionHandler = THandler<ping::Behaviour>;
    type ToSwarm = ping::Event;

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.behaviour_for(local).handle_established_inbound_connection(id, peer, local, remote)
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.behaviour_for(address).handle_established_outbound_connection(id, peer, address, role, port)
    }

    fn on_swarm_event(&mut self, _: FromSwarm<'_>) {}

    fn on_connection_handler_event(&mut self, peer: PeerId, id: ConnectionId, event: THandlerOutEvent<Self>) {
        self.usual.on_connection_handler_event(peer, id, event);
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        self.usual.poll(context)
    }
}

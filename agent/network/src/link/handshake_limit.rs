//! Limits concurrent inbound handshakes per IP address, so that a stalling client cannot lock others out.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::task::{Context, Poll};

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
    ToSwarm, dummy,
};
use libp2p::{Multiaddr, PeerId};

use super::behaviour::PENDING_MAX;
use super::settings::ip_of;

/// Handshakes per address. A whole site may be behind one router; refused nodes retry.
const PER_ADDRESS_MAX: usize = PENDING_MAX as usize / 4;
/// An IPv6 /64 counts as one address, since its owner controls all of it.
const NETWORK_BITS: u32 = 64;

/// The source address of each handshake in progress.
#[derive(Debug, Default)]
pub(super) struct HandshakeLimit(BTreeMap<ConnectionId, IpAddr>);

#[derive(Debug, thiserror::Error)]
#[error("{PER_ADDRESS_MAX} handshakes from {0} are already in progress")]
struct TooManyHandshakes(IpAddr);

impl HandshakeLimit {
    fn admit(&mut self, connection: ConnectionId, from: &Multiaddr) -> Result<(), ConnectionDenied> {
        let Some(from) = ip_of(from).map(network_of) else { return Ok(()) };
        if self.0.values().filter(|other| **other == from).count() >= PER_ADDRESS_MAX {
            return Err(ConnectionDenied::new(TooManyHandshakes(from)));
        }
        self.0.insert(connection, from);
        Ok(())
    }
}

/// Returns what counts as one address for limits: an IPv4 address, or an IPv6 /64.
pub(super) fn network_of(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => {
            let network = ip.to_bits() >> NETWORK_BITS << NETWORK_BITS;
            Ipv6Addr::from_bits(network).into()
        }
        ip => ip,
    }
}

impl NetworkBehaviour for HandshakeLimit {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = !;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        _: &Multiaddr,
        from: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        self.admit(connection, from)
    }

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        let over = match event {
            FromSwarm::ConnectionEstablished(established) => established.connection_id,
            FromSwarm::ListenFailure(failure) => failure.connection_id,
            _ => return,
        };
        self.0.remove(&over);
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshakes_are_limited_per_address_and_per_ipv6_network() {
        let mut callers = HandshakeLimit::default();
        let mut number = 0;
        let mut call = |callers: &mut HandshakeLimit, from: String| {
            number += 1;
            callers.admit(ConnectionId::new_unchecked(number), &from.parse().expect("an address")).is_ok()
        };
        let strangers = |port: usize| format!("/ip6/2001:db8::{port:x}/udp/{port}/quic-v1");
        assert_eq!((1..100).filter(|port| call(&mut callers, strangers(*port))).count(), PER_ADDRESS_MAX);
        assert!(call(&mut callers, "/ip6/2001:db8:0:1::1/tcp/1".to_owned()));
        assert!(call(&mut callers, "/ip4/10.0.0.1/tcp/1".to_owned()));
        callers.0.retain(|id, _| *id != ConnectionId::new_unchecked(1));
        assert!(call(&mut callers, strangers(200)), "one place is free again");
    }
}

//! How a linked node is reached.

use groundswell_api::network::RouteKind;
use groundswell_config::addresses::node_of;
use libp2p::core::ConnectedPoint;
use libp2p::multiaddr::Protocol;

/// Returns the transport or the relay that a connection uses, judged by its address.
pub(super) fn kind_of(point: &ConnectedPoint) -> RouteKind {
    let (ConnectedPoint::Dialer { address, .. } | ConnectedPoint::Listener { local_addr: address, .. }) =
        point;
    let first_peer =
        address.iter().find_map(|part| if let Protocol::P2p(peer) = part { node_of(&peer) } else { None });
    // In a circuit's address, the first peer is the relay.
    if point.is_relayed()
        && let Some(via) = first_peer
    {
        RouteKind::Relay { via }
    } else if address.iter().any(|part| part == Protocol::QuicV1) {
        RouteKind::Quic
    } else if address.iter().any(|part| matches!(part, Protocol::Ws(_) | Protocol::Wss(_))) {
        RouteKind::Websocket
    } else {
        RouteKind::Tcp
    }
}

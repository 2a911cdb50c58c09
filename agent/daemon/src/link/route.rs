//! How a linked node is reached.

use std::fmt;

use groundswell_protocol::identity::NodeId;
use libp2p::core::ConnectedPoint;
use libp2p::multiaddr::Protocol;
use serde::{Deserialize, Serialize};

use super::identity::node_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub node: NodeId,
    #[serde(flatten)]
    pub kind: RouteKind,
    /// This node opened the connection.
    pub outbound: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "over", rename_all = "snake_case")]
pub enum RouteKind {
    Quic,
    Tcp,
    Relay { via: NodeId },
}

impl RouteKind {
    pub(super) fn of(point: &ConnectedPoint) -> Self {
        let (ConnectedPoint::Dialer { address, .. } | ConnectedPoint::Listener { local_addr: address, .. }) =
            point;
        let first_peer = address
            .iter()
            .find_map(|part| if let Protocol::P2p(peer) = part { node_of(&peer) } else { None });
        match first_peer {
            Some(via) if point.is_relayed() => Self::Relay { via },
            _ if address.iter().any(|part| part == Protocol::QuicV1) => Self::Quic,
            _ => Self::Tcp,
        }
    }

    pub fn is_relayed(self) -> bool {
        matches!(self, Self::Relay { .. })
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.outbound { "out" } else { "in" };
        match self.kind {
            RouteKind::Quic => write!(f, "quic {direction}"),
            RouteKind::Tcp => write!(f, "tcp {direction}"),
            RouteKind::Relay { via } => write!(f, "via {}", via.short()),
        }
    }
}

//! Admission control: which keys may connect.
//!
//! The gate is the first behaviour, so a refused connection closes before any protocol reads from it. [`Gate::allows`]
//! decides by key and direction only; the swarm task closes connections that are no longer allowed.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use groundswell_config::addresses::node_of;
use groundswell_protocol::identity::NodeId;
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
    ToSwarm, dummy,
};
use libp2p::{Multiaddr, PeerId};

use super::strangers::JoinHandler;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Inbound,
    Outbound,
}

/// The keys that may have a link.
pub(super) struct Gate {
    own: NodeId,
    bootstrap: BTreeSet<NodeId>,
    members: Option<Arc<BTreeSet<NodeId>>>,
    /// The nodes that have left the census since this agent started.
    retired: BTreeSet<NodeId>,
    /// Those of the members that are devices.
    pub(super) devices: Arc<BTreeSet<NodeId>>,
    pub(super) join_handler: Option<Arc<dyn JoinHandler>>,
}

impl Gate {
    /// Creates a gate that lets only bootstrap peers pass, until a census is known.
    pub(super) fn new(own: NodeId, bootstrap: BTreeSet<NodeId>) -> Self {
        Self {
            own,
            bootstrap,
            members: None,
            retired: BTreeSet::new(),
            devices: Arc::default(),
            join_handler: None,
        }
    }

    /// From now on, admits census members, and bootstrap peers on outbound connections.
    pub(super) fn admit(&mut self, members: Arc<BTreeSet<NodeId>>) {
        if let Some(earlier) = &self.members {
            self.retired.extend(earlier.difference(&members).copied());
        }
        self.retired.retain(|node| !members.contains(node));
        self.members = Some(members);
    }

    /// Whether a link to `node` may exist.
    pub(super) fn allows(&self, node: &NodeId, direction: Direction) -> bool {
        if *node == self.own {
            return false;
        }
        let is_bootstrap = self.bootstrap.contains(node);
        let Some(members) = &self.members else { return is_bootstrap };
        if members.contains(node) {
            return true;
        }
        match direction {
            Direction::Outbound => is_bootstrap,
            Direction::Inbound => self.is_guest(node),
        }
    }

    /// Returns whether the node is outside the census, but has shown a token that allows it a link.
    pub(super) fn is_guest(&self, node: &NodeId) -> bool {
        !self.is_member(node) && self.join_handler.as_ref().is_some_and(|handler| handler.is_guest(node))
    }

    pub(super) fn was_retired(&self, node: &NodeId) -> bool {
        self.retired.contains(node)
    }

    pub(super) fn has_census(&self) -> bool {
        self.members.is_some()
    }

    pub(super) fn is_member(&self, node: &NodeId) -> bool {
        self.members.as_ref().is_some_and(|members| members.contains(node))
    }

    /// Whether `linked` includes every other member but the devices, or before a census every bootstrap peer.
    pub(super) fn is_complete<'a>(&self, linked: impl Iterator<Item = &'a NodeId>) -> bool {
        let expected = self.members.as_deref().unwrap_or(&self.bootstrap);
        let others =
            expected.len().saturating_sub(self.devices.len() + usize::from(expected.contains(&self.own)));
        linked.filter(|node| expected.contains(node) && !self.devices.contains(node)).count() >= others
    }

    /// Returns the members that are not devices, or `None` if there are more than `limit` or no census is known.
    pub(super) fn always_on(&self, limit: usize) -> Option<impl Iterator<Item = &NodeId>> {
        let members = self
            .members
            .as_deref()
            .filter(|members| members.len() <= limit.saturating_add(self.devices.len()))?;
        Some(members.difference(&self.devices))
    }

    fn check(&self, peer: &PeerId, direction: Direction) -> Result<(), ConnectionDenied> {
        match node_of(peer) {
            Some(node) if self.allows(&node, direction) => Ok(()),
            node => Err(ConnectionDenied::new(NotAdmitted { node })),
        }
    }
}

/// The gate refused a peer.
#[derive(Debug)]
pub(super) struct NotAdmitted {
    /// `None` if the key is not ed25519.
    pub(super) node: Option<NodeId>,
}

impl fmt::Display for NotAdmitted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => {
                write!(f, "node {} is not in the member list and not a bootstrap peer", node.short())
            }
            None => f.write_str("the peer's key is not an ed25519 key"),
        }
    }
}

impl std::error::Error for NotAdmitted {}

impl NetworkBehaviour for Gate {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = !;

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.check(&peer, Direction::Inbound).map(|()| dummy::ConnectionHandler)
    }

    fn handle_pending_outbound_connection(
        &mut self,
        _: ConnectionId,
        peer: Option<PeerId>,
        _: &[Multiaddr],
        _: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        if let Some(peer) = peer {
            self.check(&peer, Direction::Outbound)?;
        }
        Ok(Vec::new())
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.check(&peer, Direction::Outbound).map(|()| dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, _: FromSwarm<'_>) {}

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    const OWN: NodeId = PublicKey([0; 32]);
    const BOOTSTRAP: NodeId = PublicKey([1; 32]);
    const MEMBER: NodeId = PublicKey([2; 32]);

    #[test]
    fn a_node_that_leaves_the_census_is_retired_until_it_returns() {
        let mut gate = Gate::new(OWN, BTreeSet::new());
        gate.admit(Arc::new(BTreeSet::from([OWN, MEMBER])));
        gate.admit(Arc::new(BTreeSet::from([OWN])));
        assert!(gate.was_retired(&MEMBER) && !gate.was_retired(&BOOTSTRAP));
        gate.admit(Arc::new(BTreeSet::from([OWN, MEMBER])));
        assert!(!gate.was_retired(&MEMBER));
    }

    #[test]
    fn before_a_census_only_bootstrap_peers_pass() {
        let gate = Gate::new(OWN, [BOOTSTRAP, OWN].into());
        assert!(gate.allows(&BOOTSTRAP, Direction::Inbound) && gate.allows(&BOOTSTRAP, Direction::Outbound));
        assert!(!gate.allows(&MEMBER, Direction::Inbound) && !gate.allows(&OWN, Direction::Outbound));
    }

    #[test]
    fn the_mesh_is_complete_when_every_other_member_is_linked() {
        let mut gate = Gate::new(OWN, [BOOTSTRAP].into());
        assert!(!gate.is_complete([].iter()) && gate.is_complete([BOOTSTRAP].iter()));
        gate.admit(Arc::new([MEMBER, OWN].into()));
        assert!(!gate.is_complete([BOOTSTRAP].iter()) && gate.is_complete([BOOTSTRAP, MEMBER].iter()));
    }

    #[test]
    fn with_a_census_members_pass_and_bootstrap_peers_only_outbound() {
        let mut gate = Gate::new(OWN, [BOOTSTRAP].into());
        gate.admit(Arc::new([MEMBER, OWN].into()));
        assert!(gate.allows(&MEMBER, Direction::Inbound) && gate.allows(&MEMBER, Direction::Outbound));
        assert!(gate.allows(&BOOTSTRAP, Direction::Outbound) && !gate.allows(&BOOTSTRAP, Direction::Inbound));
        assert!(!gate.allows(&OWN, Direction::Inbound));
    }
}

//! The other machines as a part sees them: who is a member, who has a link, and a way to call them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use groundswell_api::calls::{Answers, Call, Transport};
use groundswell_api::network::Route;
use groundswell_network::joining::Documents;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use crate::link_ends::LinkEnds;
use crate::tunnels::Tunnels;

/// Up to this many members, a part may talk to all of them all the time. All agents of a fleet must draw the same line.
pub(crate) const SMALL_FLEET_MAX: usize = 64;
/// How long reading or writing one message of a call may take.
pub(crate) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// What [`Peers`] runs on: the agent's links, or a network in memory.
pub(crate) trait Network: Transport {
    /// Opens the stream of a call in which both ends go on writing.
    fn open(&self, node: NodeId) -> BoxFuture<'_, io::Result<PieceStream>>;
    /// See [`Peers::irreplaceable`].
    fn irreplaceable(&self, _node: NodeId, stream: PieceStream) -> PieceStream {
        stream
    }
    /// Returns the nodes to which there is a link, sorted.
    fn linked(&self) -> Vec<NodeId>;
    /// See [`Peers::next_link`].
    fn next_link(&self, _node: NodeId) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
    fn routes(&self) -> Vec<Route>;
    /// Returns the multiaddresses at which this machine can be reached.
    fn own_addresses(&self) -> Vec<String>;
}

/// A handle to the rest of the fleet. It makes calls with the methods of `Caller`, also to this machine itself.
#[derive(Clone)]
pub(crate) struct Peers {
    own_node: NodeId,
    documents: Documents,
    network: Arc<dyn Network>,
    tunnels: Option<Tunnels>,
    pub(crate) link_ends: Arc<LinkEnds>,
    /// Whether this machine is a device. It may lack the inventory by which its census would say so.
    pub(crate) is_device: bool,
}

impl Peers {
    pub(crate) fn new(own_node: NodeId, documents: Documents, network: impl Network + 'static) -> Self {
        Self {
            own_node,
            documents,
            network: Arc::new(network),
            tunnels: None,
            link_ends: Arc::new(LinkEnds::new()),
            is_device: false,
        }
    }

    /// Lets calls to members without a link take tunnels, from this handle and from its later clones.
    pub(crate) fn use_tunnels(&mut self, tunnels: Tunnels) {
        self.tunnels = Some(tunnels);
    }

    pub(crate) fn own_node(&self) -> NodeId {
        self.own_node
    }

    /// Returns the newest census.
    pub(crate) fn census(&self) -> Option<Arc<Census>> {
        self.documents.borrow().as_ref()?.census().cloned()
    }

    pub(crate) fn is_member(&self, node: &NodeId) -> bool {
        self.census().is_some_and(|census| census.member(node).is_some())
    }

    /// Returns a committee's members by the newest census, or nobody if there is none.
    pub(crate) fn committee(&self, committee: Committee) -> Vec<NodeId> {
        self.census().map(|census| committee.members(&census)).unwrap_or_default()
    }

    /// Returns the nodes to which there is a link, sorted. They may include guests.
    pub(crate) fn linked(&self) -> Vec<NodeId> {
        self.network.linked()
    }

    pub(crate) fn linked_members(&self) -> Vec<NodeId> {
        self.linked().into_iter().filter(|node| self.is_member(node)).collect()
    }

    /// Returns a future that ends when `node` has a link other than the one that it may have now.
    pub(crate) fn next_link(&self, node: NodeId) -> BoxFuture<'static, ()> {
        self.network.next_link(node)
    }

    /// Whether the member has no link by design, so that the lack of one says nothing about it.
    pub(crate) fn has_tunnel_to(&self, node: &NodeId) -> bool {
        self.tunnels.as_ref().is_some_and(|tunnels| tunnels.lead_to(node))
    }

    /// Opens a stream in both directions. That takes a link, since a tunnel carries only one request.
    pub(crate) async fn open_stream(&self, node: NodeId) -> io::Result<PieceStream> {
        self.network.open(node).await
    }

    /// Keeps the stream's connection even if a better one to `node` comes up. This is for work that cannot be repeated.
    pub(crate) fn irreplaceable(&self, node: NodeId, stream: PieceStream) -> PieceStream {
        self.network.irreplaceable(node, stream)
    }

    pub(crate) fn routes(&self) -> Vec<Route> {
        self.network.routes()
    }

    pub(crate) fn own_addresses(&self) -> Vec<String> {
        self.network.own_addresses()
    }
}

impl Transport for Peers {
    fn deliver(&self, node: NodeId, message: Vec<u8>) -> BoxFuture<'_, io::Result<Answers>> {
        if let Some(tunnels) = &self.tunnels
            && tunnels.carries(&node, &message)
        {
            return Box::pin(tunnels.call(node, message));
        }
        self.network.deliver(node, message)
    }
}

/// Whether the call is part of an operator's order, which fails if the call is cut. Agents repeat their own calls.
pub(crate) fn is_irreplaceable(call: &Call) -> bool {
    matches!(call, Call::Challenge | Call::Permitted { .. } | Call::TarFrame { .. })
}

/// Writes a request or an answer to the stream of a call.
pub(crate) async fn write_message(stream: &mut PieceStream, message: &[u8]) -> io::Result<()> {
    let writing = async {
        stream.write_all(message).await?;
        stream.flush().await
    };
    timeout(MESSAGE_TIMEOUT, writing).await?
}

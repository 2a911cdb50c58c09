//! Peer-to-peer networking: gossip, direct frames and piece streams over libp2p.
//!
//! [`Link::start`] opens the listening sockets and runs a swarm in its own task. The driver gets a [`Link`] for
//! sending, a channel of [`LinkEvent`]s, and a channel of incoming piece streams.
//!
//! # Terms
//! - The *driver* is the user of this module: the daemon's event loop.
//! - Two nodes have a *link* while at least one connection between them is open.
//! - *Members* are the nodes in the census. A *guest* is not, but has a token that allows it a link. Any other key is a
//!   *stranger*.
//! - A *device* is a member that stays out of the mesh, and checks in with a *hub*, a member that is always on.
//!
//! # Modules
//! - Setup: `settings`, `start`, `transport`, `memory`, `dns`, `behaviour`, `topics`, `identity`, `listeners`.
//! - Dialling: `dialer` for proxies and WebSockets, `securing` for the handshake, `meter` for a device's bytes.
//! - Admission: `gate` refuses unknown keys before reading from them; `handshake_limit` bounds handshakes.
//!   `strangers` hears their join requests and `check_ins`, each one `exchange`.
//! - Discovery: `address_book`, `peer_cache` (on disk), `dial_limits`, `announcing` (our own addresses), `peers`,
//!   `query_schedule` and `lookups` (peer exchange).
//! - Data: `streams` opens substreams for `frames`, `pieces` and `peers`; `receive_budget` bounds memory.
//! - Large fleets: `shared_overlay` chooses the links and carries frames between them, sealed by `cipher`.
//! - Queues: `outgoing` to a peer, `unpublished` to a topic, `backlog` to the driver.
//! - Reporting: `notices`, `sustained` and `route` for the operator, `traffic` for metrics.
//! - `swarm` is the event loop that ties these together, using `connections`, `usage`, `starvation` and `random`.
//!
//! # Guarantees
//! - The interface uses node ids and byte frames. The only libp2p type in it is the address in the settings.
//! - The link and the driver never block each other. Every queue is bounded; overflow is dropped and counted in
//!   [`Traffic`].
//! - Delivery is best effort. Lost frames are not resent; the core's sync ensures that facts arrive.
//! - Input is untrusted. The link bounds its size and identifies the peer; the core validates it. No safety property
//!   depends on this module.

mod address_book;
mod announcing;
mod backlog;
mod behaviour;
mod check_ins;
mod cipher;
mod closing;
mod connections;
mod dial_limits;
mod dialer;
mod dns;
mod exchange;
mod frames;
mod gate;
mod handshake_limit;
mod identity;
mod listeners;
mod lookups;
mod memory;
mod meter;
mod notices;
mod outgoing;
mod peer_cache;
mod peers;
mod pieces;
mod pings;
mod query_schedule;
mod random;
mod receive_budget;
mod route;
mod securing;
mod settings;
mod shared_overlay;
mod start;
mod starvation;
mod strangers;
mod streams;
mod sustained;
mod swarm;
#[cfg(test)]
mod tests;
mod topics;
mod traffic;
mod transport;
mod unpublished;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::network::{Notice, Route};
use groundswell_protocol::bounds::TUNNEL_FRAME_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::version::AgentVersion;
use libp2p::metrics::Registry;
use libp2p::{Multiaddr, StreamProtocol};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

pub use check_ins::CheckIn;
pub(crate) use check_ins::{Reply, Visit};
pub use dialer::Dialer;
pub use groundswell_protocol::overlay::message::Channel;
pub use meter::Meter;
pub use pieces::{IncomingPieces, PieceStream};
pub use settings::{
    ADDRESSES_MAX, CONFIGURED_ADDRESSES_MAX, CONNECTIONS_TARGET, DIRECT_FRAME_BYTES_MAX,
    GOSSIP_FRAME_BYTES_MAX, LinkError, LinkSettings, MEMORY_BYTES_MAX, usual_owners,
};
pub(crate) use settings::{other_transport, over_tcp};
pub(crate) use strangers::REQUEST_BYTES_MAX;
pub use strangers::{JoinHandler, send_join_request};
pub use traffic::Traffic;

use outgoing::QueuedFrame;
use parking_lot::Mutex;
use shared_overlay::SharedOverlay;
use traffic::TrafficCounters;

/// How long [`Link::open_pieces`] waits for a link to a node that is known but not linked.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for the end of a connection to show in the list of links.
const RELINK_AFTER: Duration = Duration::from_millis(100);
/// How often a waiting call asks again for its link, which a full peer may have closed at once.
const RECONNECT_EVERY: Duration = Duration::from_secs(1);
const CALLS: StreamProtocol = StreamProtocol::new("/groundswell/calls/1");

/// The datagrams of one channel, each with its sender, who may be a guest.
pub type Datagrams = mpsc::Receiver<(NodeId, Vec<u8>)>;

/// Identifies a gossiped frame when reporting its validation result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipToken {
    /// BLAKE3 of the frame.
    message: [u8; 32],
    /// The peer that forwarded it.
    from: NodeId,
}

/// How a frame arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// `from` is only the forwarding peer. The frame is forwarded only if [`Link::report_validation`] accepts it within
    /// 8 s.
    Gossip(GossipToken),
    /// On the sender's own stream, or through its tunnel.
    Direct,
}

/// The core's validation result for a gossiped frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipValidation {
    /// Valid and new: forward it.
    Accept,
    /// Not useful: do not forward it.
    Ignore,
    /// Invalid: do not forward it. The sender is at fault.
    Reject,
}

/// An event for the driver.
#[derive(Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// The first connection to an admitted node is established.
    Up { node: NodeId },
    /// A node reported its agent version, over a link or through a tunnel.
    PeerVersion { node: NodeId, version: AgentVersion },
    /// The last connection to a node closed. Queued frames from it may still follow.
    Down { node: NodeId },
    /// A frame, not empty, of at most [`GOSSIP_FRAME_BYTES_MAX`] or [`DIRECT_FRAME_BYTES_MAX`] bytes.
    Frame {
        /// The admitted node whose connection or tunnel it came over.
        from: NodeId,
        via: Via,
        /// Unverified.
        bytes: Vec<u8>,
    },
    /// This node can be reached at one more address.
    Listening { address: String },
    /// A peer was refused, or violated the protocol.
    Refused {
        /// `None` if the key is not ed25519.
        peer: Option<NodeId>,
        /// The reason, for the log.
        why: String,
    },
}

/// A request from the driver to the swarm task.
enum LinkCommand {
    Send {
        to: NodeId,
        frame: QueuedFrame,
    },
    SendDatagram {
        to: NodeId,
        channel: Channel,
        frame: QueuedFrame,
    },
    Broadcast(QueuedFrame),
    ReportValidation(GossipToken, GossipValidation),
    LearnAddresses {
        node: NodeId,
        addresses: Vec<Multiaddr>,
    },
    /// The node has just answered there.
    PreferAddress(NodeId, Multiaddr),
    ListAddresses(Vec<NodeId>, oneshot::Sender<Vec<(NodeId, Vec<Multiaddr>)>>),
    /// Somebody else says that the node listens there.
    HintAddresses(NodeId, Vec<Multiaddr>),
    /// Dial this node now unless it is linked.
    Connect(NodeId),
    /// Reply at once, as a sign of life.
    Ping(oneshot::Sender<()>),
    Close,
}

/// The handle of a running link. Clones are cheap; when the last one is dropped the link closes.
#[derive(Clone)]
pub struct Link {
    shared: Arc<SharedLink>,
}

struct SharedLink {
    own: NodeId,
    commands: mpsc::Sender<LinkCommand>,
    members: watch::Sender<Option<Arc<BTreeSet<NodeId>>>>,
    linked: watch::Receiver<Arc<BTreeMap<NodeId, Route>>>,
    discovered: watch::Receiver<Vec<(NodeId, SocketAddr)>>,
    devices: watch::Sender<swarm::DeviceLinks>,
    check_ins: Mutex<Option<mpsc::Receiver<CheckIn>>>,
    datagrams: Mutex<BTreeMap<Channel, Datagrams>>,
    overlay: SharedOverlay,
    dialer: Dialer,
    addresses: watch::Receiver<Arc<Vec<String>>>,
    notices: watch::Receiver<Arc<Vec<Notice>>>,
    streams: libp2p_stream::Control,
    usage: usage::Usage,
    /// Holds one permit per byte of outgoing frames.
    send_budget: Arc<Semaphore>,
    counters: Arc<TrafficCounters>,
    registry: Registry,
}

impl Link {
    /// Opens the listening sockets and starts the link's task on the current tokio runtime. Returns when
    /// every listener has its address.
    ///
    /// # Errors
    /// A [`LinkError`] that names the address and what to do; nothing is left running.
    pub async fn start(
        settings: LinkSettings,
    ) -> Result<(Self, mpsc::Receiver<LinkEvent>, IncomingPieces), LinkError> {
        start::start(settings).await
    }

    /// The node whose seed the link was started with.
    pub fn own_node(&self) -> NodeId {
        self.shared.own
    }

    /// Sends a frame to one node without blocking: best effort, in order while the link lasts. An unlinked node with a
    /// known address is dialled, and the frame waits up to 5 s. A frame that is empty, too large or overflows a queue
    /// is dropped and counted in [`Traffic::frames_dropped`]. If [`Self::routes_to`] holds, it takes a tunnel instead.
    pub fn send(&self, to: NodeId, frame: Vec<u8>) {
        self.queue_direct(frame, DIRECT_FRAME_BYTES_MAX, |frame| LinkCommand::Send { to, frame });
    }

    /// Sends 1 to [`TUNNEL_FRAME_MAX`] bytes over a link or through a tunnel. They may be lost, and never reach an agent
    /// that knows no overlay.
    pub fn send_datagram(&self, to: NodeId, channel: Channel, bytes: Vec<u8>) {
        self.queue_direct(bytes, TUNNEL_FRAME_MAX, |frame| LinkCommand::SendDatagram { to, channel, frame });
    }

    fn queue_direct(
        &self,
        frame: Vec<u8>,
        bytes_max: usize,
        command: impl FnOnce(QueuedFrame) -> LinkCommand,
    ) {
        if frame.is_empty() || frame.len() > bytes_max {
            self.shared.counters.frames_dropped.add_one();
        } else if !self.try_queue(frame, bytes_max, command) {
            self.shared.counters.count_overflow();
        }
    }

    /// Returns a channel's datagrams. `None` if they were taken already, and for the core, whose frames are events.
    pub fn accept_datagrams(&self, channel: Channel) -> Option<Datagrams> {
        self.shared.datagrams.lock().remove(&channel)
    }

    /// Whether there is no link with the node now, and frames to it take a tunnel.
    pub fn routes_to(&self, node: &NodeId) -> bool {
        self.shared.overlay.routes_to(node) && !self.shared.linked.borrow().contains_key(node)
    }

    /// Whether the overlay chooses this node's links, so that most members have none with it.
    pub fn has_overlay(&self) -> bool {
        self.shared.overlay.is_active()
    }

    /// Gossips a frame to the fleet, holding it for up to a minute if no peer is subscribed. A frame that is empty,
    /// exceeds [`GOSSIP_FRAME_BYTES_MAX`] or overflows a queue is dropped and counted in [`Traffic::gossip_dropped`].
    /// Duplicates within a minute are suppressed.
    pub fn broadcast(&self, frame: Vec<u8>) {
        if !self.try_queue(frame, GOSSIP_FRAME_BYTES_MAX, LinkCommand::Broadcast) {
            self.shared.counters.gossip_dropped.add_one();
        }
    }

    /// Hands a frame to the swarm task. Returns false if it is empty or too large, or the budget or queue is full.
    fn try_queue(
        &self,
        frame: Vec<u8>,
        bytes_max: usize,
        command: impl FnOnce(QueuedFrame) -> LinkCommand,
    ) -> bool {
        if frame.is_empty() || frame.len() > bytes_max {
            return false;
        }
        let Some(frame) = QueuedFrame::new(frame, &self.shared.send_budget) else { return false };
        self.shared.commands.try_send(command(frame)).is_ok()
    }

    /// Reports the core's verdict on a gossiped frame. Only an accepted frame is forwarded.
    pub fn report_validation(&self, token: GossipToken, verdict: GossipValidation) {
        self.command(LinkCommand::ReportValidation(token, verdict));
    }

    /// Replaces the set of admitted nodes (the census members) and closes links to those removed. Until the first call
    /// only bootstrap peers are admitted.
    pub fn admit(&self, members: BTreeSet<NodeId>) {
        self.shared.members.send_replace(Some(Arc::new(members)));
    }

    /// Names the members that are devices. They are never dialled or meshed with, and their links have a limit of their
    /// own.
    pub fn set_devices(&self, devices: BTreeSet<NodeId>) {
        self.shared.devices.send_modify(|links| links.devices = Arc::new(devices));
    }

    /// Tells a device which hub to stay linked with. Other links that it opened end soon, unless it is fetching.
    pub fn keep_links(&self, hub: Option<NodeId>, is_fetching: bool) {
        self.shared.devices.send_if_modified(|links| {
            let before = (links.hub, links.is_fetching);
            links.hub = hub;
            links.is_fetching = is_fetching;
            before != (hub, is_fetching)
        });
    }

    /// Returns the channel of devices' check-ins, or `None` if it was taken already.
    pub fn accept_check_ins(&self) -> Option<mpsc::Receiver<CheckIn>> {
        self.shared.check_ins.lock().take()
    }

    pub(crate) fn dialer(&self) -> &Dialer {
        &self.shared.dialer
    }

    /// Returns those of the nodes whose addresses are known, in their order, or none if the link is too busy to answer.
    pub(crate) async fn addresses_of(&self, nodes: Vec<NodeId>) -> Vec<(NodeId, Vec<Multiaddr>)> {
        let (answer, answered) = oneshot::channel();
        self.command(LinkCommand::ListAddresses(nodes, answer));
        answered.await.unwrap_or_default()
    }

    /// Records that the node has just answered at `address`, which is then dialled first.
    pub(crate) fn prefer_address(&self, node: NodeId, address: Multiaddr) {
        self.command(LinkCommand::PreferAddress(node, address));
    }

    /// Records where somebody else says that a node listens. It never replaces what the node itself has said.
    pub(crate) fn hint_addresses(&self, node: NodeId, addresses: &[String]) {
        let addresses = addresses.iter().take(ADDRESSES_MAX).filter_map(|text| text.parse().ok()).collect();
        self.command(LinkCommand::HintAddresses(node, addresses));
    }

    /// Sets a node's addresses from its signed beacon, replacing learned ones. Keeps at most [`ADDRESSES_MAX`] usable
    /// addresses.
    pub fn learn_addresses(&self, node: NodeId, addresses: &[String]) {
        let addresses: Vec<_> =
            addresses.iter().take(2 * ADDRESSES_MAX).filter_map(|text| text.parse().ok()).collect();
        if !addresses.is_empty() {
            self.command(LinkCommand::LearnAddresses { node, addresses });
        }
    }

    /// Opens a stream for pieces to one node, dialling it when it is not linked. Links are asked for an unknown address.
    ///
    /// # Errors
    /// `NotConnected` if there is no link within 5 s, `ConnectionRefused` if the peer is at its stream limit,
    /// `TimedOut` or `ConnectionReset` if it went away.
    pub async fn open_pieces(&self, to: NodeId) -> io::Result<PieceStream> {
        self.open(to, pieces::PROTOCOL).await
    }

    /// Like [`Self::open_pieces`], for a call.
    pub async fn open_call(&self, to: NodeId) -> io::Result<PieceStream> {
        self.open(to, CALLS).await
    }

    /// Keeps every connection with `node` while this stream is open, even one that a better one has replaced. Both ends
    /// must do so.
    pub fn irreplaceable<S>(&self, node: NodeId, stream: S) -> PieceStream<S> {
        PieceStream::irreplaceable(stream, self.shared.usage.begin(node))
    }

    /// The streams that peers open for calls. `None` if they were taken already.
    pub fn accept_calls(&self) -> Option<IncomingPieces> {
        let (sender, incoming) = mpsc::channel(settings::INCOMING_PIECES_MAX);
        tokio::spawn(pieces::accept(
            self.shared.streams.clone().accept(CALLS).ok()?,
            self.shared.usage.clone(),
            sender,
        ));
        Some(incoming)
    }

    async fn open(&self, to: NodeId, protocol: StreamProtocol) -> io::Result<PieceStream> {
        let in_use = self.shared.usage.begin(to);
        let deadline = tokio::time::Instant::now() + CONNECT_TIMEOUT;
        let mut streams = self.shared.streams.clone();
        loop {
            self.until_linked(to, deadline).await?;
            match streams::open(&mut streams, to, protocol.clone()).await {
                // Two nodes that dial each other close one of their connections, and a peer that restarts closes its
                // only one. Nothing was sent yet, so the next connection can be tried.
                Err(error) if streams::has_link_ended(&error) && tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(RELINK_AFTER).await;
                }
                outcome => return outcome.map(|stream| PieceStream::new(stream, in_use)),
            }
        }
    }

    /// Has the node dialled if necessary, and waits for the link.
    async fn until_linked(&self, to: NodeId, deadline: tokio::time::Instant) -> io::Result<()> {
        let mut linked = self.shared.linked.clone();
        if linked.borrow_and_update().contains_key(&to) {
            return Ok(());
        }
        let patience = if self.has_overlay() { RECONNECT_EVERY } else { CONNECT_TIMEOUT };
        while tokio::time::Instant::now() < deadline {
            self.command(LinkCommand::Connect(to));
            let until = deadline.min(tokio::time::Instant::now() + patience);
            match tokio::time::timeout_at(until, linked.wait_for(|linked| linked.contains_key(&to))).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(_)) => break,
                Err(_) => {}
            }
        }
        let why = format!("no link to node {} within {} s", to.short(), CONNECT_TIMEOUT.as_secs());
        Err(io::Error::new(io::ErrorKind::NotConnected, why))
    }

    /// The linked nodes, in key order.
    pub fn connected(&self) -> Vec<NodeId> {
        self.shared.linked.borrow().keys().copied().collect()
    }

    /// Waits until no node is linked, or the link has ended.
    pub async fn until_unlinked(&self) {
        let mut linked = self.shared.linked.clone();
        let _ = linked.wait_for(|linked| linked.is_empty()).await;
    }

    /// Returns a future that ends when `node` has a link other than the one that it may have now.
    pub fn next_link(&self, node: NodeId) -> impl Future<Output = ()> + Send + use<> {
        let mut linked = self.shared.linked.clone();
        let was_linked = linked.borrow().contains_key(&node);
        async move {
            if was_linked {
                let _ = linked.wait_for(|linked| !linked.contains_key(&node)).await;
            }
            let is_linked = linked.wait_for(|linked| linked.contains_key(&node)).await.is_ok();
            // Once the network has ended, no link is new.
            if !is_linked || linked.has_changed().is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// How each linked node is reached.
    pub fn routes(&self) -> Vec<Route> {
        self.shared.linked.borrow().values().copied().collect()
    }

    /// Where programs in the local network listen that may be agents, of any fleet.
    pub fn discovered(&self) -> Vec<(NodeId, SocketAddr)> {
        self.shared.discovered.borrow().clone()
    }

    /// Where this node can be found, for its beacon: at most [`ADDRESSES_MAX`], loopback addresses only
    /// when there are no others.
    pub fn own_addresses(&self) -> Vec<String> {
        self.shared.addresses.borrow().to_vec()
    }

    /// What is wrong with the network now, and what to do about it.
    pub fn notices(&self) -> Vec<Notice> {
        self.shared.notices.borrow().to_vec()
    }

    /// Counters since the link started.
    pub fn traffic(&self) -> Traffic {
        self.shared.counters.snapshot(&self.shared.registry, self.shared.overlay.counters())
    }

    /// Asks the link's task for a sign of life. `false` if its queue is full, or it has ended.
    pub async fn is_answering(&self) -> bool {
        let (answer, answered) = oneshot::channel();
        self.command(LinkCommand::Ping(answer));
        answered.await.is_ok()
    }

    /// Returns when the link's task has ended, for whatever reason.
    pub async fn until_ended(&self) {
        self.shared.commands.closed().await;
    }

    /// Ends all links. Without this, peers over QUIC would notice the end of the process only by its silence.
    pub async fn close(&self) {
        self.command(LinkCommand::Close);
        let _ = tokio::time::timeout(Duration::from_secs(1), self.shared.commands.closed()).await;
    }

    fn command(&self, command: LinkCommand) {
        if self.shared.commands.try_send(command).is_err() {
            self.shared.counters.commands_dropped.add_one();
        }
    }
}

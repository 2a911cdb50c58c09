//! The agent's connections to its peers: their settings, what is known of them, and the transport for calls.

use std::collections::BTreeSet;
use std::io;

use futures::future::BoxFuture;
use groundswell_api::calls::{Answers, Transport, message};
use groundswell_api::network::{Notice, NoticeKind, Route};
use groundswell_config::Config;
use groundswell_http::proxy::{self, Proxy};
use groundswell_network::link::{
    CheckIn, Dialer, IncomingPieces, Link, LinkError, LinkEvent, LinkSettings, Meter,
};
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::bounds::HOLDERS_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{Input, Node};
use groundswell_protocol::trust::policy::FleetId;
use tokio::sync::mpsc;

use crate::membership::Membership;
use crate::node::LocalNode;
use crate::peers::{Network, Peers, is_irreplaceable, write_message};

/// A guest needs few links, and members have only so many.
const GUEST_LINKS: usize = 4;
/// The buffer of a call from this agent to itself.
const LOCAL_CALL_BUFFER_BYTES: usize = 256 * 1024;

/// The link, and what the event loop remembers about it.
pub(crate) struct Links {
    pub(crate) link: Link,
    pub(crate) peers: Peers,
    /// Why `HTTPS_PROXY` is not used.
    pub(crate) proxy_notice: Option<Notice>,
    /// A sync has completed since the start.
    has_synced: bool,
    /// This machine's addresses, as last told to the core.
    addresses: Vec<String>,
}

/// What arrives over the links.
pub(crate) struct LinkInboxes {
    pub(crate) events: mpsc::Receiver<LinkEvent>,
    pub(crate) check_ins: mpsc::Receiver<CheckIn>,
    pub(crate) pieces: IncomingPieces,
    /// The calls that this agent makes to itself.
    pub(crate) local_calls: mpsc::UnboundedReceiver<PieceStream>,
}

impl Links {
    /// Begins to listen and to dial. A device passes a `meter`, which counts its traffic.
    pub(crate) async fn start(
        config: &Config,
        membership: &Membership,
        fleet: FleetId,
        meter: Option<Meter>,
    ) -> Result<(Self, LinkInboxes), LinkError> {
        let (proxy, proxy_notice) = find_proxy(membership);
        let settings =
            LinkSettings { dialer: Dialer::new(proxy, meter), ..link_settings(config, membership, fleet) };
        let (link, events, pieces) = Link::start(settings).await?;
        let check_ins = link.accept_check_ins().expect("BUG: the link is new");

        let (to_self, local_calls) = mpsc::unbounded_channel();
        let mut peers =
            Peers::new(link.own_node(), membership.documents(), LinkNetwork { link: link.clone(), to_self });
        peers.is_device = membership.is_device;
        let links = Self { link, peers, proxy_notice, has_synced: false, addresses: Vec::new() };
        Ok((links, LinkInboxes { events, check_ins, pieces, local_calls }))
    }

    pub(crate) fn note_sync(&mut self) {
        self.has_synced = true;
    }

    /// Returns the input for the core if this machine's addresses have changed.
    pub(crate) fn update_addresses(&mut self) -> Option<Input<'static>> {
        let addresses = self.link.own_addresses();
        if addresses == self.addresses {
            return None;
        }
        self.addresses.clone_from(&addresses);
        Some(Input::Addresses(addresses))
    }

    /// Tells the link which members are devices.
    pub(crate) fn update_devices(&self, node: &Node) {
        self.link.set_devices(node.devices().iter().copied().collect());
    }

    /// Returns whether this agent could learn of a stop, and as a member also vote.
    pub(crate) fn is_connected(&self, node: &LocalNode) -> bool {
        if let Some(check_ins) = node.check_in_status(node.now()) {
            // The core ends a trial that has no check-in, unless it came from a file.
            return check_ins.answered_ms_ago.is_some() || !node.imported().is_empty();
        }
        let own = self.peers.own_node();
        let is_only_elector = self.peers.census().is_some_and(|census| census.electors().eq([own]));
        let hears_members = self.has_synced && !self.peers.linked_members().is_empty();
        (is_only_elector || hears_members) && (node.can_vote() || !self.peers.is_member(&own))
    }

    /// Returns whom to ask for files when the core has named nobody. That includes hubs, since a device has few links
    /// or none.
    pub(crate) fn usual_holders(&self, node: &LocalNode) -> Vec<NodeId> {
        let mut holders = BTreeSet::from_iter(self.link.connected());
        if let Some(check_ins) = node.check_in_status(node.now()) {
            holders.extend(check_ins.hubs);
        }
        Vec::from_iter(holders)
    }

    /// Adds the linked members to the `holders` that the core has named.
    pub(crate) fn add_linked_holders(&self, holders: &mut Vec<NodeId>) {
        for node in self.link.connected() {
            if !holders.contains(&node) {
                holders.push(node);
            }
        }
        holders.retain(|node| self.peers.is_member(node));
        holders.truncate(HOLDERS_MAX);
    }
}

fn link_settings(config: &Config, membership: &Membership, fleet: FleetId) -> LinkSettings {
    let mut settings = LinkSettings::new(membership.identity.seed(), fleet.0.to_string());
    settings.listen.clone_from(&config.listen);
    settings.announce.clone_from(&config.announce);
    settings.bootstrap.clone_from(&config.bootstrap);
    settings.peer_cache = Some(config.data.join("neighbours"));
    settings.discover = config.discover;
    settings.relay = config.relay;
    settings.links_max = Some(config.links_max);
    settings.is_device = membership.is_device;
    settings.join_handler = Some(membership.hearing.clone());
    if membership.guest_record().is_some() && !membership.is_enrolled() {
        settings.connections_target = GUEST_LINKS;
        settings.relay = false;
    }
    settings
}

/// Returns the proxy to dial through, or a notice if it cannot be used. That must not keep the agent from starting,
/// since the proxy may be meant for other programs.
fn find_proxy(membership: &Membership) -> (Option<Proxy>, Option<Notice>) {
    let named = proxy::of_environment().or_else(|| membership.join_record()?.proxy.clone());
    match named.map(|(url, exceptions)| Proxy::new(&url, &exceptions)).transpose() {
        Ok(proxy) => (proxy, None),
        Err(why) => {
            let what = format!("HTTPS_PROXY is not used, since {why}");
            tracing::warn!("{what}.");
            let todo = "set it to http://USER:PASSWORD@HOST:PORT, and start the agent again".to_owned();
            (None, Some(Notice { kind: NoticeKind::Proxy, node: None, what, todo }))
        }
    }
}

/// Carries calls over the link, and those to this agent itself through a pipe.
struct LinkNetwork {
    link: Link,
    to_self: mpsc::UnboundedSender<PieceStream>,
}

impl LinkNetwork {
    async fn open_stream(&self, node: NodeId) -> io::Result<PieceStream> {
        if node == self.link.own_node() {
            let (near, far) = tokio::io::duplex(LOCAL_CALL_BUFFER_BYTES);
            // If nobody answers calls any more, writing to `near` fails.
            let _ = self.to_self.send(Box::new(far));
            return Ok(Box::new(near));
        }
        Ok(Box::new(self.link.open_call(node).await?))
    }
}

impl Transport for LinkNetwork {
    fn deliver(&self, node: NodeId, message: Vec<u8>) -> BoxFuture<'_, io::Result<Answers>> {
        Box::pin(async move {
            let mut stream = self.open_stream(node).await?;
            if message::peek(&message).is_some_and(|call| is_irreplaceable(&call)) {
                stream = self.irreplaceable(node, stream);
            }
            write_message(&mut stream, &message).await?;
            Ok(Box::new(stream) as Answers)
        })
    }
}

impl Network for LinkNetwork {
    fn open(&self, node: NodeId) -> BoxFuture<'_, io::Result<PieceStream>> {
        Box::pin(self.open_stream(node))
    }

    fn irreplaceable(&self, node: NodeId, stream: PieceStream) -> PieceStream {
        Box::new(self.link.irreplaceable(node, stream))
    }

    fn linked(&self) -> Vec<NodeId> {
        self.link.connected()
    }

    fn next_link(&self, node: NodeId) -> BoxFuture<'static, ()> {
        Box::pin(self.link.next_link(node))
    }

    fn routes(&self) -> Vec<Route> {
        self.link.routes()
    }

    fn own_addresses(&self) -> Vec<String> {
        self.link.own_addresses()
    }
}

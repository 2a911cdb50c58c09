//! The task that owns the libp2p swarm: executes driver commands, reports events and maintains links.
//!
//! It waits only in the select loop of [`SwarmTask::run`]. The decisions are made by the IO-free tables in sibling
//! modules.
//!
//! This file has the state, the loop, and the handling of commands and connections. Each submodule adds the methods for
//! one subject. [`super`] explains the terms: link, guest, device.

mod devices;
mod diagnostics;
mod discovery;
mod gossip;
mod overlay;
mod peer_exchange;
mod reaching;
mod relaying;
mod remembering;
mod room;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use groundswell_api::network::{Notice, NoticeKind, Route, RouteKind};
use groundswell_config::addresses::{node_of, peer_of};
use groundswell_protocol::identity::NodeId;
use libp2p::core::ConnectedPoint;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::{ConnectionId, Swarm, SwarmEvent};
use libp2p::{Multiaddr, PeerId, gossipsub, identify, ping, relay};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

pub(super) use self::devices::DeviceLinks;
use self::gossip::Attempt;
use self::overlay::OverlayState;
use self::reaching::Reaching;
use self::relaying::{Relaying, is_circuit};
use super::address_book::{AddressBook, AddressSource};
use super::announcing::{self, ObservedAddresses};
use super::backlog::Backlog;
use super::behaviour::{self, Behaviour, BehaviourEvent};
use super::connections::{CloseOutcome, Connection, Connections, OpenOutcome};
use super::frames::{self, Inbound};
use super::gate::Direction;
use super::listeners::Listeners;
use super::lookups::Lookups;
use super::meter::Meter;
use super::notices::Notices;
use super::outgoing::{QueuedFrame, SendQueues};
use super::peer_cache::PeerCache;
use super::peers::PeerExchangeEvent;
use super::query_schedule::QuerySchedule;
use super::random::Random;
use super::settings::{ADDRESSES_MAX, ip_of};
use super::shared_overlay::SharedOverlay;
use super::starvation::Starvation;
use super::sustained::Sustained;
use super::topics::Topics;
use super::traffic::TrafficCounters;
use super::unpublished::Unpublished;
use super::usage::Usage;
use super::{Channel, LinkCommand, LinkEvent};
use crate::link::route::kind_of;

/// A link that lasts this long counts as stable; a shorter one was probably refused by the peer.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// How long a duplicate connection stays open, so that in-flight data arrives.
const LINGER: Duration = Duration::from_secs(2);
/// How long shutdown waits for the last packets, which nothing acknowledges. It is less than a peer waits before it
/// dials again.
const CLOSE_TIME: Duration = Duration::from_millis(120);
/// A census that arrives this soon is the one that the agent started with.
const STARTUP_TIME: Duration = Duration::from_secs(1);

/// The ends of the channels that the task holds.
pub(super) struct Channels {
    pub(super) commands: mpsc::Receiver<LinkCommand>,
    pub(super) admitted: watch::Receiver<Option<Arc<BTreeSet<NodeId>>>>,
    pub(super) device_links: watch::Receiver<DeviceLinks>,
    pub(super) inbound: mpsc::Receiver<Inbound>,
    pub(super) exchange_events: mpsc::Receiver<PeerExchangeEvent>,
    /// For the tasks that query peers.
    pub(super) exchange_sender: mpsc::Sender<PeerExchangeEvent>,
    pub(super) events: mpsc::Sender<LinkEvent>,
    pub(super) linked: watch::Sender<Arc<BTreeMap<NodeId, Route>>>,
    pub(super) discovered: watch::Sender<Vec<(NodeId, SocketAddr)>>,
    pub(super) addresses: watch::Sender<Arc<Vec<String>>>,
    pub(super) notices: watch::Sender<Arc<Vec<Notice>>>,
    /// The inbox of each channel but the core's.
    pub(super) datagrams: BTreeMap<Channel, mpsc::Sender<(NodeId, Vec<u8>)>>,
    pub(super) send_budget: Arc<Semaphore>,
}

/// The swarm, and all state of this node's links.
pub(super) struct SwarmTask {
    swarm: Swarm<Behaviour>,
    own: NodeId,
    fleet: String,
    topics: Topics,
    /// How many direct links this node tries to keep.
    links_target: usize,
    links_max: u32,
    is_device: bool,
    meter: Option<Meter>,
    random: Random,
    counters: Arc<TrafficCounters>,
    channels: Channels,
    book: AddressBook,
    connections: Connections,
    usage: Usage,
    queries: QuerySchedule,
    lookups: Lookups,
    dialling: BTreeSet<NodeId>,
    relaying: Relaying,
    overlay: SharedOverlay,
    overlaid: OverlayState,
    reaching: Reaching,
    /// The linked nodes that have said which agent they run.
    identified: BTreeSet<NodeId>,
    /// Links that the overlay has given up, and that stay for their streams.
    draining: BTreeSet<NodeId>,
    /// When each node lost its link to make room for another, if that was lately.
    evicted: BTreeMap<NodeId, Instant>,
    /// The nodes that mDNS has found, whether members or not.
    discovered: BTreeSet<(NodeId, Multiaddr)>,
    /// Nodes that this node dialled for one exchange, not to be meshed with.
    on_demand: BTreeSet<NodeId>,
    /// Second connections to a node, and when to close each.
    duplicates: BTreeMap<ConnectionId, (NodeId, Instant)>,
    /// Consecutive links that each peer closed immediately.
    rejections: BTreeMap<NodeId, u32>,
    notices: Notices,
    refusals: Sustained,
    overflows: Sustained,
    peer_cache: Option<PeerCache>,
    outgoing: SendQueues,
    /// The gossip that waits for a subscriber, in the order of `Audience::ALL`.
    unpublished: Unpublished,
    backlog: Backlog,
    listeners: Listeners,
    listening: BTreeSet<Multiaddr>,
    observed: ObservedAddresses,
    /// The configured addresses to advertise instead of `listening`.
    announced: Vec<String>,
    helpers: JoinSet<()>,
    upkeep_at: Instant,
    last_upkeep: Instant,
    started: Instant,
    starvation: Starvation,
    diagnostics_due: Instant,
    /// When the newest census arrived, unless the agent started with it.
    census_changed_at: Option<Instant>,
}

/// What `start` prepares for a [`SwarmTask`].
pub(super) struct SwarmTaskSetup {
    pub(super) swarm: Swarm<Behaviour>,
    pub(super) own: NodeId,
    /// The shortened fleet id used in topics and identify.
    pub(super) fleet: String,
    pub(super) topics: Topics,
    pub(super) links_target: usize,
    pub(super) links_max: u32,
    pub(super) is_device: bool,
    pub(super) meter: Option<Meter>,
    pub(super) book: AddressBook,
    pub(super) usage: Usage,
    pub(super) overlay: SharedOverlay,
    pub(super) peer_cache: Option<PeerCache>,
    pub(super) listeners: Listeners,
    pub(super) random: Random,
    pub(super) counters: Arc<TrafficCounters>,
    pub(super) channels: Channels,
}

impl SwarmTask {
    pub(super) fn new(setup: SwarmTaskSetup) -> Self {
        let SwarmTaskSetup {
            swarm,
            own,
            fleet,
            topics,
            links_target,
            book,
            peer_cache,
            listeners,
            random,
            links_max,
            is_device,
            meter,
            usage,
            counters,
            channels,
            overlay,
        } = setup;
        let now = Instant::now();
        Self {
            swarm,
            own,
            fleet,
            topics,
            links_target,
            links_max,
            is_device,
            meter,
            random,
            counters,
            book,
            connections: Connections::new(own),
            usage,
            queries: QuerySchedule::new(now),
            lookups: Lookups::default(),
            dialling: BTreeSet::new(),
            relaying: Relaying::default(),
            overlay,
            overlaid: OverlayState::default(),
            reaching: Reaching::default(),
            identified: BTreeSet::new(),
            draining: BTreeSet::new(),
            evicted: BTreeMap::new(),
            refusals: Sustained::default(),
            overflows: Sustained::default(),
            discovered: BTreeSet::new(),
            on_demand: BTreeSet::new(),
            duplicates: BTreeMap::new(),
            rejections: BTreeMap::new(),
            notices: Notices::new(channels.notices.clone()),
            peer_cache,
            outgoing: SendQueues::default(),
            unpublished: Unpublished::default(),
            backlog: Backlog::default(),
            listeners,
            listening: BTreeSet::new(),
            observed: ObservedAddresses::default(),
            announced: Vec::new(),
            helpers: JoinSet::new(),
            upkeep_at: now,
            last_upkeep: now,
            starvation: Starvation::default(),
            diagnostics_due: now,
            census_changed_at: None,
            started: now,
            channels,
        }
    }

    /// Advertises these addresses; if empty, the listen addresses.
    pub(super) fn set_announced(&mut self, addresses: &[Multiaddr]) {
        self.announced = addresses.iter().take(ADDRESSES_MAX).map(ToString::to_string).collect();
        self.publish_addresses();
    }

    /// Runs a task that ends with this one.
    pub(super) fn spawn_helper(&mut self, helper: impl Future<Output = ()> + Send + 'static) {
        self.helpers.spawn(helper);
    }

    /// Runs until the driver drops the link or its events.
    pub(super) async fn run(mut self) {
        let events = self.channels.events.clone();
        loop {
            self.perform_actions();
            let overlay_at = self.overlay_deadline();
            let overlay_due = tokio::time::sleep_until(overlay_at.unwrap_or(self.upkeep_at).into());
            let upkeep = tokio::time::sleep_until(self.upkeep_at.into());
            tokio::select! {
                event = self.swarm.select_next_some() => self.on_swarm_event(event),
                command = self.channels.commands.recv() => match command {
                    Some(LinkCommand::Close) => return self.close().await,
                    None => return,
                    Some(command) => self.on_command(command),
                },
                Some(inbound) = self.channels.inbound.recv(), if self.reads_frames() => self.take_inbound(inbound),
                Some(event) = self.channels.exchange_events.recv() => self.on_peer_exchange(event),
                Ok(()) = self.channels.admitted.changed() => self.on_admitted(),
                Ok(()) = self.channels.device_links.changed() => self.on_device_links(),
                permit = events.reserve(), if !self.backlog.is_empty() => match permit {
                    Ok(permit) => if let Some(event) = self.backlog.pop() { permit.send(event) },
                    Err(_) => return,
                },
                Some(_) = self.helpers.join_next() => {}
                () = upkeep => self.upkeep(),
                () = overlay_due, if overlay_at.is_some() => self.wake_overlay(),
            }
        }
    }

    /// Closes every connection in order, and those that peers open meanwhile.
    async fn close(&mut self) {
        let closing = async {
            loop {
                for peer in self.swarm.connected_peers().copied().collect::<Vec<_>>() {
                    let _ = self.swarm.disconnect_peer_id(peer);
                }
                self.swarm.select_next_some().await;
            }
        };
        let _ = tokio::time::timeout(CLOSE_TIME, closing).await;
    }

    fn on_command(&mut self, command: LinkCommand) {
        // Members arrive on a separate channel. Apply them first to preserve the driver's order.
        if self.channels.admitted.has_changed().unwrap_or(false) {
            self.on_admitted();
        }
        match command {
            LinkCommand::Send { to, frame } => self.send(to, frame),
            LinkCommand::SendDatagram { to, channel, frame } => {
                self.send_datagram(to, channel, frame.into_frame());
            }
            LinkCommand::Broadcast(frame) => {
                let frame = frame.into_frame();
                if !self.publish(&frame, Attempt::First) {
                    let dropped = self.unpublished.push(frame, Instant::now());
                    self.counters.gossip_dropped.add(dropped);
                }
            }
            LinkCommand::ReportValidation(token, verdict) => self.report_validation(token, verdict),
            LinkCommand::LearnAddresses { node, addresses } => {
                self.book.learn(node, addresses.into_iter(), AddressSource::Beacon, Instant::now());
                if !self.overlay.is_active() {
                    self.upkeep_soon();
                }
            }
            LinkCommand::HintAddresses(node, addresses) => {
                self.book.learn(node, addresses.into_iter(), AddressSource::Hint, Instant::now());
                self.upkeep_soon();
            }
            LinkCommand::PreferAddress(node, address) => {
                self.book.add_cached(node, [address].into_iter(), Instant::now());
            }
            LinkCommand::ListAddresses(nodes, answer) => {
                let all = nodes.into_iter().map(|node| (node, self.book.addresses(&node)));
                let _ = answer.send(all.filter(|(_, addresses)| !addresses.is_empty()).collect());
            }
            LinkCommand::Ping(answer) => {
                let _ = answer.send(());
            }
            // `run` handles it.
            LinkCommand::Close => {}
            LinkCommand::Connect(node) => self.connect(node),
        }
    }

    /// Sends a direct frame over a link, through a tunnel, or after a dial.
    fn send(&mut self, to: NodeId, frame: QueuedFrame) {
        if self.connections.is_linked(&to) {
            self.note_use(&to);
            self.queue(to, frame);
        } else if self.overlay.routes_to(&to) {
            self.overlay.tell(|overlay, now| overlay.send(now, to, Channel::Core, frame.into_frame()));
        } else if self.dialling.contains(&to) || self.dial_for_frame(to) {
            self.queue(to, frame);
        } else {
            self.counters.frames_dropped.add_one();
        }
    }

    /// Queues a frame for a link that is up or expected.
    fn queue(&mut self, to: NodeId, frame: QueuedFrame) {
        let fits = self.outgoing.push(to, frame, Instant::now());
        match (fits, self.connections.is_linked(&to)) {
            (true, true) => self.start_writer(to),
            (true, false) => self.upkeep_soon(),
            (false, true) => self.counters.count_overflow(),
            (false, false) => self.counters.frames_dropped.add_one(),
        }
    }

    /// Starts the task that writes a node's queued frames, unless it runs already.
    fn start_writer(&mut self, to: NodeId) {
        if let Some(queue) = self.outgoing.unpark(&to) {
            let control = self.swarm.behaviour().streams.new_control();
            self.spawn_helper(frames::write_frames(to, control, queue, Arc::clone(&self.counters)));
        }
    }

    /// Handles a reader's message, and those that wait behind it.
    fn take_inbound(&mut self, first: Inbound) {
        self.on_inbound(first);
        for _ in 0..self.channels.inbound.len() {
            if !self.reads_frames() {
                return;
            }
            let Ok(next) = self.channels.inbound.try_recv() else { return };
            self.on_inbound(next);
        }
    }

    fn on_inbound(&mut self, inbound: Inbound) {
        match inbound {
            Inbound::Frame { from, bytes } => {
                // A link that has just been closed may have left a frame behind.
                if self.may_link(&from) {
                    self.on_frame(from, bytes);
                }
            }
            Inbound::Misbehaved { node, why } => self.on_protocol_violation(node, why),
        }
    }

    fn on_protocol_violation(&mut self, node: NodeId, why: String) {
        self.counters.peers_misbehaved.add_one();
        self.report_refused(Some(node), why);
        self.disconnect(node);
    }

    /// Applies a new census: drops the nodes that have left it, and tries the others again.
    fn on_admitted(&mut self) {
        let Some(members) = self.channels.admitted.borrow_and_update().clone() else { return };
        self.swarm.behaviour_mut().gate.admit(members);
        // The overlay needs the devices that belong to this census.
        self.on_device_links();
        self.census_changed_at = (self.started.elapsed() > STARTUP_TIME).then(Instant::now);
        let gate = &self.swarm.behaviour().gate;
        self.book.retain_admitted(|node| gate.allows(node, Direction::Outbound));
        self.close_disallowed();
        self.learn_discovered();
        self.book.retry_all(Instant::now());
        self.queries.restart(Instant::now());
        self.upkeep_soon();
    }

    /// Closes the connections that the gate no longer allows. A member may have been retired, and a guest's token may
    /// have expired.
    fn close_disallowed(&mut self) {
        for (node, connections) in self.connections.iter() {
            for connection in connections {
                if !self.swarm.behaviour().gate.allows(node, connection.direction) {
                    self.swarm.close_connection(connection.id);
                }
            }
        }
    }

    pub(super) fn on_swarm_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour_event(event),
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                self.on_connected(&peer_id, connection_id, &endpoint);
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, endpoint, cause, .. } => {
                if let Some(cause) = &cause {
                    tracing::debug!(peer = %peer_id, %cause, "connection ended");
                }
                // No cause means that this node closed it.
                self.on_closed(&peer_id, connection_id, endpoint.is_dialer() && cause.is_some());
            }
            SwarmEvent::OutgoingConnectionError { connection_id, error, .. }
                if self.relaying.end_dial(connection_id) =>
            {
                tracing::debug!(%error, "no link through a relay");
                self.upkeep_soon();
            }
            SwarmEvent::NewListenAddr { address, .. } | SwarmEvent::ExpiredListenAddr { address, .. }
                if is_circuit(&address) => {}
            SwarmEvent::ExternalAddrConfirmed { address } if is_circuit(&address) => {
                self.swarm.remove_external_address(&address);
            }
            SwarmEvent::ListenerClosed { listener_id, addresses, .. } if addresses.iter().all(is_circuit) => {
                self.relaying.on_listener_closed(listener_id, Instant::now());
            }
            SwarmEvent::OutgoingConnectionError { peer_id, error, .. } => {
                self.on_dial_failed(peer_id, &error);
            }
            SwarmEvent::IncomingConnectionError { error, send_back_addr, .. } => {
                self.on_inbound_failed(&error, &send_back_addr);
            }
            SwarmEvent::NewListenAddr { address, .. } => self.add_listen_address(&address),
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                self.listening.remove(&address);
                self.publish_addresses();
            }
            SwarmEvent::ListenerClosed { addresses, reason, .. } => {
                tracing::warn!(?addresses, ?reason, "a listener closed: peers cannot reach this node there");
                for address in addresses {
                    self.listening.remove(&address);
                }
                self.publish_addresses();
            }
            _ => {}
        }
    }

    fn on_behaviour_event(&mut self, event: BehaviourEvent) {
        match event {
            BehaviourEvent::Gossip(gossipsub::Event::Message { propagation_source, message_id, message }) => {
                self.on_gossip(&propagation_source, &message_id, message.data);
            }
            BehaviourEvent::Gossip(gossipsub::Event::Subscribed { .. }) => self.publish_waiting(),
            BehaviourEvent::Identify(identify::Event::Received { connection_id, peer_id, info }) => {
                if let Some(node) = node_of(&peer_id) {
                    self.on_identified(node, connection_id, info);
                }
            }
            BehaviourEvent::Mdns(event) => self.on_discovery(&event),
            BehaviourEvent::Relay(event) => self.on_relay_event(&event),
            BehaviourEvent::Ping(ping::Event { connection, result: Ok(_), peer }) => {
                if let Some(node) = node_of(&peer) {
                    self.connections.record_pong(&node, connection, Instant::now());
                }
            }
            _ => {}
        }
    }

    /// Handles a peer's version, fleet and addresses, and the address it observes for this node.
    fn on_identified(&mut self, node: NodeId, connection: ConnectionId, info: identify::Info) {
        let version = behaviour::version_of(&info.agent_version);
        if self.connections.is_linked(&node) {
            self.identified.insert(node);
        }
        if self.is_guest(&node) {
            return;
        }
        if info.protocols.contains(&relay::HOP_PROTOCOL_NAME)
            && self.is_meshed(&node)
            && self.connections.is_direct(&node)
        {
            self.relaying.add_relay(node, Instant::now());
            self.upkeep_soon();
        }
        self.report(LinkEvent::PeerVersion { node, version });
        self.check_peer_fleet(node, behaviour::fleet_of(&info.protocol_version));
        if !self.is_meshed(&node) {
            return;
        }
        self.book.learn(node, info.listen_addrs.into_iter(), AddressSource::SelfReported, Instant::now());
        if let Some(ip) = self.connections.inbound_ip(&node, connection) {
            self.book.record_inbound(&node, ip);
        }

        let Some(observed_ip) = ip_of(&info.observed_addr) else { return };
        let is_local = self.listening.iter().any(|address| ip_of(address) == Some(observed_ip));
        if is_local && self.observed.add(observed_ip) {
            self.publish_addresses();
        }
    }

    /// Records a new connection, and reports the link if it is the node's first.
    fn on_connected(&mut self, peer: &PeerId, id: ConnectionId, endpoint: &ConnectedPoint) {
        let Some(node) = node_of(peer) else { return };
        let direction = if endpoint.is_dialer() { Direction::Outbound } else { Direction::Inbound };
        let now = Instant::now();
        let kind = kind_of(endpoint);
        let ip = if kind.is_relayed() { None } else { ip_of(endpoint.get_remote_address()) };
        if kind.is_relayed() {
            self.relaying.end_dial(id);
        } else if direction == Direction::Outbound {
            self.dialling.remove(&node);
            self.book.record_success(&node, endpoint.get_remote_address().clone());
        }
        tracing::debug!(node = %node.short(), ?direction, address = %endpoint.get_remote_address(), "connected");

        let connection = Connection { id, kind, direction, since: now, last_pong: now, ip };
        // An order that has waited for a restart is sent as soon as one end has dialled, while the other's dial may
        // still be repeating its first packet. Taking that for another restart would cut the order.
        let has_order = self.usage.may_have_irreplaceable(&node, now);
        self.connections.expect_crossing_dials(self.is_sparse() || has_order);
        let outcome = self.connections.opened(node, connection);
        if let RouteKind::Relay { via } = kind {
            self.relaying.own_circuits.insert(id, self.usage.begin(via));
        }
        if outcome == OpenOutcome::NewLink && !self.make_room_for_new_link(node, now) {
            return self.refuse(node, id);
        }
        self.tell_overlay_of_link(node);
        match outcome {
            // The core only answers a guest: it neither syncs with one nor fetches from it.
            OpenOutcome::NewLink if self.is_guest(&node) => self.publish_linked(),
            OpenOutcome::NewLink if !self.is_meshed(&node) && self.has_too_many_devices() => {
                self.disconnect(node);
            }
            OpenOutcome::NewLink => {
                self.report(LinkEvent::Up { node });
                self.notices.clear(NoticeKind::Silent, Some(node));
                self.publish_linked();
                self.start_writer(node);
                if self.is_meshed(&node) {
                    self.queries.linked(node, now);
                }
                if self.is_meshed(&node) && !self.overlay.routes_to(&node) {
                    self.book.record_return(&node, now);
                }
            }
            OpenOutcome::Duplicate(duplicate) => {
                self.duplicates.insert(duplicate, (node, now + LINGER));
                self.publish_linked();
            }
            // While starved, simultaneous dials look like a restart. After a real one the old connection times out.
            OpenOutcome::Restarted if self.starvation.is_starved() => {}
            OpenOutcome::Restarted => {
                tracing::debug!(node = %node.short(), "the peer restarted: reconnecting");
                self.disconnect(node);
            }
        }
        self.upkeep_soon();
    }

    /// Closes a new link for which there is no room, before anybody has heard of it.
    fn refuse(&mut self, node: NodeId, id: ConnectionId) {
        self.counters.links_refused.add_one();
        self.counters.links_beyond_max.add_one();
        self.connections.remove(&node);
        self.on_demand.remove(&node);
        self.swarm.close_connection(id);
        self.overlay.tell(|overlay, now| overlay.dial_failed(now, node));
    }

    /// Records the end of a connection, and reports the link as down if it was the node's last.
    fn on_closed(&mut self, peer: &PeerId, id: ConnectionId, closed_by_dialled_peer: bool) {
        let Some(node) = node_of(peer) else { return };
        self.duplicates.remove(&id);
        self.relaying.own_circuits.remove(&id);
        let now = Instant::now();
        if let CloseOutcome::Last(lasted) = self.connections.closed(node, id, now) {
            // A peer that has identified itself has let this node in, and may just not need the link.
            let has_served = self.is_sparse() && self.identified.contains(&node);
            // A member of a small fleet that uses tunnels is short of links, so dials to it must get rarer.
            let is_short_of_links = !self.overlay.is_active() && self.overlay.routes_to(&node);
            if is_short_of_links {
                self.rejections.remove(&node);
            } else if lasted >= STABLE_AFTER || has_served {
                self.rejections.remove(&node);
                self.book.record_link_lost(&node, now, self.random.next());
            } else if closed_by_dialled_peer && !self.is_device {
                self.on_rejected_by(node);
            }
            self.on_link_ended(node);
        }
        self.publish_linked();
        self.upkeep_soon();
    }

    fn on_link_ended(&mut self, node: NodeId) {
        self.outgoing.remove(&node);
        self.on_demand.remove(&node);
        self.draining.remove(&node);
        self.identified.remove(&node);
        self.queries.unlinked(&node);
        self.overlay.tell(|overlay, now| overlay.link_down(now, node));
        self.report(LinkEvent::Down { node });
    }

    fn add_listen_address(&mut self, address: &Multiaddr) {
        let unqualified: Multiaddr =
            address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect();
        self.report(LinkEvent::Listening { address: unqualified.to_string() });
        self.listening.insert(unqualified);
        self.publish_addresses();
    }

    fn disconnect(&mut self, node: NodeId) {
        // An error only means that it is already disconnected.
        let _ = self.swarm.disconnect_peer_id(peer_of(node));
    }

    fn may_link(&self, node: &NodeId) -> bool {
        let gate = &self.swarm.behaviour().gate;
        gate.allows(node, Direction::Outbound) || gate.is_guest(node)
    }

    fn is_dialable(&self, node: &NodeId) -> bool {
        self.is_meshed(node) && self.swarm.behaviour().gate.allows(node, Direction::Outbound)
    }

    fn is_guest(&self, node: &NodeId) -> bool {
        self.swarm.behaviour().gate.is_guest(node)
    }

    /// The links that count towards the target. Guests and relayed links must not keep a node from finding others.
    fn direct_links(&self) -> usize {
        self.connections
            .iter()
            .filter(|(node, _)| {
                self.connections.is_direct(node) && !self.is_guest(node) && self.is_meshed(node)
            })
            .count()
    }

    fn report_refused(&mut self, peer: Option<NodeId>, why: String) {
        tracing::debug!(peer = peer.map(|node| node.short()), why, "refused a peer");
        self.report(LinkEvent::Refused { peer, why });
    }

    /// Queues an event. Only `Listening` and `Refused` can be dropped here, and refusals are counted anyway.
    fn report(&mut self, event: LinkEvent) {
        let _ = self.backlog.push(event);
    }

    /// Tells the handles and the join handler which nodes are linked now.
    fn publish_linked(&self) {
        let mut linked = BTreeMap::new();
        for (&node, connections) in self.connections.iter() {
            // A direct connection goes before a relayed one.
            if let Some(best) = connections.iter().min_by_key(|connection| connection.kind.is_relayed()) {
                let outbound = best.direction == Direction::Outbound;
                linked.insert(node, Route { node, kind: best.kind, outbound, ip: best.ip });
            }
        }
        if let Some(handler) = &self.swarm.behaviour().gate.join_handler {
            handler.set_linked_guests(&linked.keys().copied().filter(|node| self.is_guest(node)).collect());
        }
        self.channels.linked.send_replace(Arc::new(linked));
    }

    /// Publishes this node's addresses to the driver (for the beacon) and to peers (through identify).
    fn publish_addresses(&mut self) {
        let addresses = if self.announced.is_empty() {
            announcing::advertised_addresses(&self.listening, &self.observed)
        } else {
            self.announced.clone()
        };
        let advertised: BTreeSet<Multiaddr> = addresses.iter().filter_map(|text| text.parse().ok()).collect();
        let before: Vec<_> = self.swarm.external_addresses().cloned().collect();
        for gone in before.iter().filter(|address| !advertised.contains(address)) {
            self.swarm.remove_external_address(gone);
        }
        for new in advertised.into_iter().filter(|address| !before.contains(address)) {
            self.swarm.add_external_address(new);
        }
        self.overlay.tell(|overlay, now| overlay.set_addresses(now, addresses.clone()));
        self.channels.addresses.send_replace(Arc::new(addresses));
    }
}

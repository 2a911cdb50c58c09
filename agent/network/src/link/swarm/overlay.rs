//! Drives the [overlay](groundswell_protocol::overlay): reports members, links and messages, and performs its actions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::bounds::FULL_MESH_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::overlay::message::{Channel, Message, is_message};
use groundswell_protocol::overlay::{Action, Dialled, Overlay};

use super::super::gate::Direction;
use super::super::outgoing::QueuedFrame;
use super::super::{LinkEvent, Via};
use super::SwarmTask;

/// How long an overlay that has become active waits. The driver may be about to say that most members are devices.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// A stream that has ended within this time still counts as a use of its link.
const STREAM_COUNTS_FOR: Duration = Duration::from_secs(3);
/// No member is dialled at random while so many dials are in flight.
const BLIND_DIALS_MAX: usize = 8;

/// What the swarm task remembers for the overlay.
#[derive(Default)]
pub(super) struct OverlayState {
    /// The members that are always on.
    pub(super) members: Arc<[NodeId]>,
    settled_at: Option<Instant>,
}

// What the overlay is told.
impl SwarmTask {
    /// Whether most members are unlinked by design: the overlay is active, or this is a guest of a fleet of that size.
    pub(super) fn is_sparse(&self) -> bool {
        let is_outside = !self.swarm.behaviour().gate.is_member(&self.own);
        self.overlay.is_active() || is_outside && self.overlaid.members.len() > FULL_MESH_MAX
    }

    /// Call when the census or the devices have changed.
    pub(super) fn update_overlay_members(&mut self) {
        if self.is_device {
            return;
        }
        let Some(members) = self.swarm.behaviour().gate.always_on(usize::MAX) else { return };
        let members: Arc<[NodeId]> = members.copied().collect();
        if members == self.overlaid.members {
            return;
        }
        self.overlaid.members = Arc::clone(&members);
        let was_active = self.overlay.is_active();
        self.overlay.tell(|overlay, now| overlay.set_members(now, members));
        for node in Vec::from_iter(self.connections.nodes()) {
            self.tell_overlay_of_link(node);
        }
        if !was_active && self.overlay.is_active() {
            self.overlaid.settled_at = Some(Instant::now() + SETTLE_TIME);
        }
    }

    /// Reports all that is known of a link.
    pub(super) fn tell_overlay_of_link(&mut self, node: NodeId) {
        self.draining.remove(&node);
        if !self.is_meshed(&node) {
            return self.overlay.tell(|overlay, now| overlay.link_down(now, node));
        }
        let mut ways = Vec::new();
        for connection in self.connections.of(&node) {
            ways.push(match connection.direction {
                _ if connection.kind.is_relayed() => Dialled::ThroughRelay,
                Direction::Inbound => Dialled::ByPeer,
                Direction::Outbound => Dialled::ByMe,
            });
        }
        // The overlay keeps the last, so the one that proves most about the peer goes last.
        for dialled in [Dialled::ThroughRelay, Dialled::ByPeer, Dialled::ByMe] {
            if ways.contains(&dialled) {
                self.overlay.tell(|overlay, now| overlay.link_up(now, node, dialled));
            }
        }
    }

    /// Passes a direct frame to the overlay or to the driver.
    pub(super) fn on_frame(&mut self, from: NodeId, bytes: Vec<u8>) {
        if !is_message(&bytes) {
            self.note_use(&from);
            return self.deliver(from, Channel::Core, bytes);
        }
        self.overlay.tell(|overlay, now| overlay.receive(now, from, &bytes));
    }

    /// Whether to take frames from the peers' streams. A slow driver holds them up, unless packets for others may be
    /// among them. Then its own frames are dropped instead.
    pub(super) fn reads_frames(&self) -> bool {
        self.backlog.accepts_direct() || self.overlay.is_active() || self.overlay.counters().relayed > 0
    }

    pub(super) fn note_use(&self, node: &NodeId) {
        self.overlay.tell(|overlay, now| overlay.note_use(now, node));
    }

    pub(super) fn send_datagram(&mut self, to: NodeId, channel: Channel, bytes: Vec<u8>) {
        let is_linked = self.connections.is_linked(&to);
        if !is_linked && self.overlay.routes_to(&to) {
            self.overlay.tell(|overlay, now| overlay.send(now, to, channel, bytes));
        } else if is_linked || self.dial_for_frame(to) {
            self.note_use(&to);
            self.transmit(to, Message::Direct { channel, bytes }.encode());
        } else {
            self.counters.frames_dropped.add_one();
        }
    }

    pub(super) fn overlay_deadline(&self) -> Option<Instant> {
        let deadline = self.overlay.deadline()?;
        Some(self.overlaid.settled_at.map_or(deadline, |settled| deadline.max(settled)))
    }

    pub(super) fn wake_overlay(&mut self) {
        // Links are closed only here, so this is when the overlay must know of streams.
        let now = Instant::now();
        for node in self.connections.nodes() {
            if self.usage.was_used_within(&node, STREAM_COUNTS_FOR, now) {
                self.note_use(&node);
            }
        }
        self.overlay.tell(Overlay::wake);
    }
}

// What the overlay asks for.
impl SwarmTask {
    /// Performs the overlay's actions, and those that they lead to.
    pub(super) fn perform_actions(&mut self) {
        loop {
            let actions = self.overlay.take_actions();
            if actions.is_empty() {
                return;
            }
            for action in actions {
                self.perform(action);
            }
        }
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Transmit { to, bytes } => self.transmit(to, bytes),
            Action::Deliver { from, channel, bytes } => self.deliver(from, channel, bytes),
            Action::Dial { node, addresses } => self.dial_for_overlay(node, &addresses),
            Action::DialAny => self.dial_any(),
            Action::Connect(node) => self.connect(node),
            Action::Located { member, beside } => self.on_located(member, beside),
            Action::Close(node) => self.close_after_streams(node),
            Action::Runs { node, version } => self.report(LinkEvent::PeerVersion { node, version }),
        }
    }

    fn transmit(&mut self, to: NodeId, bytes: Vec<u8>) {
        match QueuedFrame::new(bytes, &self.channels.send_budget) {
            Some(frame) => self.queue(to, frame),
            None => self.counters.count_overflow(),
        }
    }

    fn deliver(&mut self, from: NodeId, channel: Channel, bytes: Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        let fits = match self.channels.datagrams.get(&channel) {
            Some(inbox) => inbox.try_send((from, bytes)).is_ok(),
            None => self.backlog.push(LinkEvent::Frame { from, via: Via::Direct, bytes }),
        };
        if !fits {
            self.counters.count_overflow();
        }
    }

    /// The overlay gets its answer here, or when the dial ends.
    fn dial_for_overlay(&mut self, node: NodeId, addresses: &[String]) {
        if self.is_dialable(&node) && self.connections.is_direct(&node) {
            return self.tell_overlay_of_link(node);
        }
        if self.is_dialable(&node) && !self.dialling.contains(&node) {
            self.dial_with_hints(node, addresses, Instant::now());
        }
        if !self.dialling.contains(&node) {
            self.overlay.tell(|overlay, now| overlay.dial_failed(now, node));
        }
    }

    fn dial_any(&mut self) {
        if self.dialling.len() >= BLIND_DIALS_MAX {
            return;
        }
        let now = Instant::now();
        let start = self.random.next();
        // Separate rings have the bootstrap peers in common, but not all machines should turn to them at once.
        let prefers_bootstrap = self.random.below(4) == 0;
        let is_wanted = |node: &NodeId| {
            self.is_dialable(node) && !self.connections.is_linked(node) && !self.dialling.contains(node)
        };
        let mut chosen = self.book.due(now, 1, start, is_wanted).0.pop();
        if prefers_bootstrap {
            chosen = self.book.due_bootstrap_peers(now).find(is_wanted).or(chosen);
        }
        if let Some(node) = chosen {
            self.dial(node, now);
        }
    }
}

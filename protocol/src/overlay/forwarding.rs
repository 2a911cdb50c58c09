//! Passes a packet to its next hop, and to another if that one gives no receipt.
//!
//! A link outlives a machine that has lost its power by half a minute. Receipts keep routes from leading into it for
//! that long.

use std::collections::VecDeque;

use super::message::{Cargo, Message, Packet, Position};
use super::neighbours::Neighbour;
use super::ring::{distance, position};
use super::{Action, Overlay};
use crate::bounds::HOPS_MAX;
use crate::identity::NodeId;
use crate::time::{Span, Time};

/// How long a receipt waits for a packet that could carry it.
const RECEIPT_DELAY: Span = Span::milliseconds(700);
/// A neighbour that gives no receipt for this long is avoided until it is heard again.
const RECEIPT_TIMEOUT: Span = Span::seconds(2);
const PING_EVERY: Span = Span::seconds(5);
/// Packets that are kept for one neighbour until its receipt.
const UNCONFIRMED_MAX: usize = 32;
/// On a detour, one hop in so many goes to the second best neighbour.
const DETOUR_ODDS: usize = 3;
const STRAYS_PER_LOSS: u8 = 4;

impl Packet {
    pub(super) fn new(to: Position, cargo: Cargo) -> Self {
        Self {
            to,
            trail: Vec::new(),
            route: Vec::new(),
            strays: 2,
            resends: Self::RESENDS,
            detours: false,
            cargo,
        }
    }

    /// After each loss, a packet takes other ways and may stray farther.
    pub(super) fn after_losses(self, losses: u8) -> Self {
        Self { detours: losses > 0, strays: self.strays + STRAYS_PER_LOSS * losses, ..self }
    }

    /// The relays for an answer, in its order.
    pub(super) fn way_back(&self) -> Vec<Position> {
        self.trail.iter().skip(1).rev().copied().collect()
    }
}

#[derive(Debug)]
struct Unconfirmed {
    number: u64,
    overdue_at: Time,
    /// As it was before this machine passed it on.
    packet: Packet,
}

/// The packets and receipts on one link.
#[derive(Debug, Default)]
pub(super) struct Hop {
    sent: u64,
    received: u64,
    receipt_at: Option<Time>,
    unconfirmed: VecDeque<Unconfirmed>,
    /// The packet whose round trip is being measured, and when it was sent.
    timed: Option<(u64, Time)>,
    heard_at: Time,
    /// Set while the neighbour is silent.
    ping_at: Option<Time>,
}

impl Hop {
    pub(super) fn note_life(&mut self, now: Time) {
        self.heard_at = now;
        self.ping_at = None;
    }

    fn is_silent(&self) -> bool {
        self.ping_at.is_some()
    }

    /// A neighbour that is heard is only slow, and a second copy would make everything slower.
    fn overdue_at(&self) -> Option<Time> {
        self.unconfirmed.front().map(|oldest| oldest.overdue_at.max(self.heard_at + RECEIPT_TIMEOUT))
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        [self.receipt_at, self.overdue_at(), self.ping_at].into_iter().flatten().min()
    }

    /// Keeps the packet that was sent last.
    fn await_receipt(&mut self, packet: Packet, overdue_at: Time) {
        if self.is_silent() || self.unconfirmed.len() >= UNCONFIRMED_MAX {
            return;
        }
        if self.unconfirmed.is_empty() {
            // Often there is only one, and entries are large.
            self.unconfirmed.reserve_exact(1);
        }
        self.unconfirmed.push_back(Unconfirmed { number: self.sent, overdue_at, packet });
    }

    pub(super) fn take_unconfirmed(&mut self) -> Vec<Packet> {
        std::mem::take(&mut self.unconfirmed).into_iter().map(|unconfirmed| unconfirmed.packet).collect()
    }
}

impl Overlay {
    pub(super) fn has_relay(&self) -> bool {
        self.neighbours.values().any(|neighbour| neighbour.is_member)
    }

    /// Takes in a packet that is for this machine, and passes on any other.
    pub(super) fn route(&mut self, now: Time, mut packet: Packet) {
        let is_own = packet.trail.is_empty();
        if !is_own && self.ends_here(&packet) {
            return self.unload(now, packet);
        }
        if packet.trail.len() >= HOPS_MAX {
            return;
        }
        let Some(next) = self.follow_route(&mut packet).or_else(|| self.choose_hop(&mut packet)) else {
            return;
        };
        let Some(Neighbour { hop, .. }) = self.neighbours.get_mut(&next) else { return };
        hop.sent += 1;
        hop.timed.get_or_insert((hop.sent, now));
        hop.receipt_at = None;
        packet.trail.reserve_exact(1);
        packet.trail.push(position(&self.me));
        let message = Message::Packet { number: hop.sent, received: hop.received, packet };
        self.actions.push(Action::Transmit { to: next, bytes: message.encode() });
        // Taking the packet back spares each hop a copy.
        if let Message::Packet { mut packet, .. } = message {
            packet.trail.pop();
            hop.await_receipt(packet, now + RECEIPT_TIMEOUT + self.lag.of_link().times(2));
        }
        self.counters.relayed += u64::from(!is_own);
        self.schedule_hop(&next);
    }

    /// Call after anything that may have brought a hop's deadline forward.
    pub(super) fn schedule_hop(&mut self, node: &NodeId) {
        let Some(at) = self.neighbours.get(node).and_then(|neighbour| neighbour.hop.deadline()) else {
            return;
        };
        self.check_hops_at = Some(self.check_hops_at.map_or(at, |planned| planned.min(at)));
    }

    fn ends_here(&self, packet: &Packet) -> bool {
        let own_distance = distance(position(&self.me), packet.to);
        if !matches!(packet.cargo, Cargo::Search | Cargo::Lookup) {
            return own_distance == 0;
        }
        let distance_of = |node: &NodeId| distance(position(node), packet.to);
        // Members of a full mesh have not told each other their addresses.
        let knows_target = self
            .unvisited(packet)
            .any(|(node, _)| distance_of(node) == 0 && self.contact_of(*node).is_some());
        if packet.cargo == Cargo::Lookup {
            return knows_target || own_distance == 0;
        }
        let knows_nearer = self.unvisited(packet).any(|(node, neighbour)| {
            neighbour.is_reachable() && !neighbour.hop.is_silent() && distance_of(node) < own_distance
        });
        knows_target || !knows_nearer
    }

    fn unload(&mut self, now: Time, packet: Packet) {
        match packet.cargo {
            Cargo::Search | Cargo::Lookup => self.answer_search(now, &packet),
            Cargo::RelayLookup => self.name_relays(now, &packet),
            Cargo::Invitation(contact) => self.handle_invitation(now, contact),
            Cargo::Sealed(ref sealed) => self.handle_sealed(now, &packet, sealed),
            Cargo::Found { position, contacts } => self.handle_found(now, position, contacts),
        }
    }

    fn unvisited(&self, packet: &Packet) -> impl Iterator<Item = (&NodeId, &Neighbour)> {
        let is_new = |node| !packet.trail.contains(&position(node));
        self.neighbours.iter().filter(move |(node, neighbour)| neighbour.is_member && is_new(node))
    }

    /// Returns the target if that is a neighbour, or else the last neighbour on the packet's route.
    fn follow_route(&self, packet: &mut Packet) -> Option<NodeId> {
        let target = self.neighbours.iter().find(|(node, _)| position(node) == packet.to);
        if let Some((node, neighbour)) = target
            && !packet.trail.contains(&packet.to)
            && !neighbour.hop.is_silent()
        {
            packet.route.clear();
            return Some(*node);
        }
        if packet.route.is_empty() {
            return None;
        }
        let place_on_route = |node: &NodeId| packet.route.iter().position(|stop| *stop == position(node));
        let heard = self.unvisited(packet).filter(|(_, neighbour)| !neighbour.hop.is_silent());
        let (place, node) = heard.filter_map(|(node, _)| Some((place_on_route(node)?, *node))).max()?;
        packet.route.drain(..=place);
        Some(node)
    }

    /// Returns the neighbour that is nearest to the target, unless the packet has strayed too often.
    fn choose_hop(&mut self, packet: &mut Packet) -> Option<NodeId> {
        packet.route.clear();
        let rank = |(node, neighbour): (&NodeId, &Neighbour)| {
            (neighbour.hop.is_silent(), !neighbour.is_reachable(), distance(position(node), packet.to), *node)
        };
        let (_, _, remaining, node) = if packet.detours {
            let mut ranked: Vec<_> = self.unvisited(packet).map(rank).collect();
            ranked.sort_unstable();
            let sound =
                ranked.iter().filter(|(is_silent, is_unreachable, ..)| !is_silent && !is_unreachable).count();
            *ranked.get(self.draw_detour(packet, sound))?
        } else {
            self.unvisited(packet).map(rank).min()?
        };
        // The sender does not count, since a detour leads away from it on purpose.
        if let Some(relays) = packet.trail.get(1..) {
            let own = position(&self.me);
            let was_nearer = relays.iter().chain([&own]).any(|stop| distance(*stop, packet.to) < remaining);
            packet.strays = packet.strays.checked_sub(was_nearer.into())?;
        }
        Some(node)
    }

    /// Returns a place among the neighbours, of which the best `sound` are heard and reachable.
    fn draw_detour(&mut self, packet: &Packet, sound: usize) -> usize {
        if packet.trail.is_empty() {
            return self.draw(sound);
        }
        usize::from(sound > 1 && packet.cargo != Cargo::Search && self.draw(DETOUR_ODDS) == 0)
    }

    pub(super) fn owe_receipt(&mut self, now: Time, to: &NodeId, number: Option<u64>) {
        if let Some(Neighbour { hop, .. }) = self.neighbours.get_mut(to) {
            hop.received = number.unwrap_or(hop.received);
            hop.receipt_at.get_or_insert(now + RECEIPT_DELAY);
        }
    }

    pub(super) fn handle_receipt(&mut self, now: Time, from: &NodeId, received: u64) {
        let Some(Neighbour { hop, .. }) = self.neighbours.get_mut(from) else { return };
        if let Some((_, sent_at)) = hop.timed.take_if(|(number, _)| *number <= received) {
            self.lag.note_round_trip(now.since(sent_at + RECEIPT_DELAY));
        }
        hop.unconfirmed.retain(|unconfirmed| unconfirmed.number > received);
        if hop.unconfirmed.is_empty() {
            // Most links are idle most of the time, and need no buffer.
            hop.unconfirmed = VecDeque::new();
        }
    }

    /// Sends the receipts that are due, and gives up on the neighbours whose own are overdue.
    pub(super) fn check_hops(&mut self, now: Time) {
        if self.check_hops_at.is_none_or(|at| now < at) {
            return;
        }
        let mut messages = Vec::new();
        let mut lost = Vec::new();
        for (node, Neighbour { hop, .. }) in self.neighbours.iter_mut() {
            if hop.receipt_at.take_if(|at| *at <= now).is_some() {
                messages.push((*node, Message::Receipt(hop.received)));
            }
            if hop.overdue_at().or(hop.ping_at).is_some_and(|at| at <= now) {
                lost.extend(hop.take_unconfirmed());
                hop.ping_at = Some(now + PING_EVERY);
                messages.push((*node, Message::Ping));
            }
        }
        self.check_hops_at = self.neighbours.values().filter_map(|neighbour| neighbour.hop.deadline()).min();
        for (node, message) in messages {
            self.transmit(node, &message);
        }
        self.resend(now, lost);
    }

    pub(super) fn resend(&mut self, now: Time, packets: Vec<Packet>) {
        for packet in packets {
            if let Some(resends) = packet.resends.checked_sub(1) {
                self.route(now, Packet { resends, ..packet });
            }
        }
    }
}

//! Frames on one link. They arrive intact, once and in order, or the link ends.

use groundswell_protocol::overlay::message::Channel;

use super::host::LinkId;
use super::{NetworkEvent, World};
use crate::machine::message::Payload;
use crate::report::kinds::EventKind;
use crate::time::Moment;

#[derive(Debug)]
pub(in crate::world) enum Cargo {
    /// For the peer itself.
    Plain(Channel, Payload),
    Overlay(Vec<u8>),
}

impl Cargo {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Plain(_, frame) => frame.bytes(),
            Self::Overlay(bytes) => bytes,
        }
    }
}

impl World {
    pub(in crate::world) fn write_to_link(&mut self, from: u32, to: u32, cargo: Cargo) {
        let Some(at) = self.arrival_over_link(from, to, cargo.bytes().len() as u64) else { return };
        let Some(end) = self.host_mut(from).ends.get_mut(&to) else { return };
        let at = at.max(end.drained_at);
        end.drained_at = at;
        let link = end.link;
        self.count_frame(cargo.bytes());
        self.push_network(at, to, NetworkEvent::Frame { from, link, cargo });
    }

    /// Sends so many bytes. Returns `None` without a link, or if the sender's queue is full.
    pub(in crate::world) fn arrival_over_link(&mut self, from: u32, to: u32, bytes: u64) -> Option<Moment> {
        let micros = match self.host(from).ends.get(&to)?.relay {
            Some(relay) => self.cross(from, relay, bytes)? + self.cross(relay, to, bytes)?,
            None => self.cross(from, to, bytes)?,
        };
        Some(self.now.after_micros(micros))
    }

    /// Returns the microseconds that one hop takes.
    fn cross(&mut self, from: u32, to: u32, bytes: u64) -> Option<u64> {
        let on_wire = self.charge_frame(from, bytes);
        let busy = self.host(from).busy_until.0.saturating_sub(self.now.0);
        Some(busy + self.links.stream_micros(self.now, from, to, on_wire)?)
    }

    /// Whether the machine would take a frame from this peer.
    pub(in crate::world) fn listens_to(&self, node: u32, peer: u32) -> bool {
        !self.network.is_modelled() || self.host(node).ends.contains_key(&peer)
    }

    pub(super) fn read_from_link(&mut self, node: u32, from: u32, link: LinkId, cargo: Cargo) {
        let Some(end) = self.host(node).end(from, link) else {
            return self.counters.kinds.count(EventKind::Lost);
        };
        if !self.has_path(from, node, end.relay) {
            let stalled = self.network.stalled.entry((node, from)).or_default();
            stalled.push(NetworkEvent::Frame { from, link, cargo });
            return self.counters.kinds.count(EventKind::Lost);
        }
        match cargo {
            Cargo::Plain(channel, frame) => {
                self.note_use(node, from);
                self.hand_over(node, from, channel, &frame);
            }
            Cargo::Overlay(bytes) => {
                self.counters.kinds.count(EventKind::Overlay);
                let name = self.name_in_overlay(from);
                self.drive_overlay(node, |overlay, now| overlay.receive(now, name, &bytes));
            }
        }
    }

    /// Passes bytes that have reached their machine to the part of the agent that they are for.
    pub(super) fn hand_over(&mut self, node: u32, from: u32, channel: Channel, frame: &Payload) {
        if channel == Channel::Core {
            self.receive(node, from, frame);
        } else {
            self.receive_call(node, frame);
        }
    }

    /// A stream of pieces keeps its link open at both ends.
    pub(in crate::world) fn keep_link(&mut self, node: u32, peer: u32) {
        self.note_use(node, peer);
        self.note_use(peer, node);
    }

    pub(super) fn note_use(&mut self, node: u32, peer: u32) {
        let name = self.name_in_overlay(peer);
        let time = self.machines[node as usize].core_time(self.now);
        let host = &mut self.network.hosts[node as usize];
        let Some(end) = host.ends.get_mut(&peer) else { return };
        end.used_at = self.now;
        if let Some(overlay) = &mut host.overlay {
            overlay.note_use(time, &name);
        }
        let Some(relay) = end.relay else { return };
        if self.host(node).has_direct_link(relay) && self.host(relay).has_direct_link(node) {
            self.note_use(node, relay);
            self.note_use(relay, node);
        }
    }
}

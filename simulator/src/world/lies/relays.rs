//! Liars in a fleet with an overlay: they drop, hold back or repeat the packets of others, and repeat old news.

use groundswell_protocol::bounds::LETTER_AGE_MAX;
use groundswell_protocol::overlay::message::Message;
use groundswell_protocol::wire::frame::Frame;

use super::super::World;
use super::super::network::NetworkEvent;
use crate::machine::message::Payload;
use crate::scenario::Lie;

/// Some packets then come in time, and some too late.
const HELD_MILLISECONDS_MAX: u64 = LETTER_AGE_MAX.0 * 3 / 2;
/// The share that is repeated. Several liars on one way would otherwise double a packet again and again.
const REPEATED_PERMILLE: u32 = 250;

impl World {
    /// Returns what the machine sends in the place of its overlay's message.
    pub(in crate::world) fn mishandle_packet(&mut self, node: u32, to: u32, bytes: Vec<u8>) -> Vec<u8> {
        let Some(&lie) = self.liar_state.relays.get(&node) else { return bytes };
        let Some(Message::Packet { received, packet, .. }) = Message::decode(&bytes) else { return bytes };
        let is_own = packet.trail.len() == 1;
        if is_own {
            return bytes;
        }
        if lie == Lie::Delays || lie == Lie::Replays && self.liar_state.rng.chance(REPEATED_PERMILLE) {
            let at = self.now.after_milliseconds(self.liar_state.rng.below(HELD_MILLISECONDS_MAX));
            self.push_network(at, node, NetworkEvent::Release { to, bytes: bytes.clone() });
        }
        if lie == Lie::Replays {
            return bytes;
        }
        // Without receipts, its neighbours would avoid it.
        Message::Receipt(received).encode()
    }

    /// A replaying juror sends its previous answer ahead of each new one.
    pub(in crate::world) fn repeat_news(&mut self, node: u32, to: u32, frame: &Payload) {
        let replays = self.liar_state.captured.contains_key(&node);
        if !replays || !matches!(Frame::decode(frame.bytes()), Ok(Frame::News(_))) {
            return;
        }
        if let Some(earlier) = self.liar_state.news.insert(node, Payload::clone(frame)) {
            self.inject_frame(node, to, &earlier);
        }
    }
}

//! Schedules the arrival of frames, and delivers corrupted ones.

use groundswell_protocol::facts::Fact;
use groundswell_protocol::node::{Input, InputVerdict, Via};
use groundswell_protocol::overlay::message::Channel;
use groundswell_protocol::wire::frame::Frame;

use super::gossip::cache::GossipMessage;
use super::links::Arrival;
use super::{SimEvent, World};
use crate::checkers::Property;
use crate::machine::message::{Message, Payload};

impl World {
    /// Transmits a frame with an extra delay of `delay_micros`. For gossip, `gossip` gives the hop count and message.
    pub(super) fn transmit(
        &mut self,
        from: u32,
        to: u32,
        frame: &Payload,
        gossip: Option<(u8, &GossipMessage)>,
        delay_micros: u64,
    ) {
        if !self.passes_eclipse(from, to, frame) {
            return;
        }
        let arrivals = if !self.network.is_modelled() {
            self.links.transmit(self.now, from, to, frame.length())
        } else if gossip.is_some() {
            [self.arrival_over_link(from, to, frame.length()).map(|at| Arrival { at, damage: None }), None]
        } else {
            return self.send_by_network(from, to, Channel::Core, frame);
        };
        for arrival in arrivals.into_iter().flatten() {
            let what = match (arrival.damage, gossip) {
                (Some((byte, bit)), _) => {
                    let mut bytes = frame.bytes().to_vec();
                    bytes[byte] ^= bit;
                    SimEvent::Damaged { to, from, frame: Message::new(bytes), gossip: gossip.is_some() }
                }
                (None, Some((_, flight))) if flight.has(to) => {
                    // The recipient would discard it, so skip the queue.
                    self.counters.duplicates += 1;
                    continue;
                }
                (None, Some((hops, flight))) => SimEvent::Gossip { to, from, hops, flight: flight.clone() },
                (None, None) => SimEvent::Direct { to, from, frame: frame.clone() },
            };
            self.push(arrival.at.after_micros(delay_micros), from, what);
        }
    }

    /// Whether all signatures in a gossip frame are valid. Corruption can undo a forger's flipped bit.
    fn is_signed(&self, frame: &Payload) -> bool {
        let Ok(Frame::Gossip(signed)) = Frame::decode(frame.bytes()) else { return false };
        let fact = Fact::read(self.fleet.id, signed);
        fact.is_ok_and(|fact| fact.signed.signatures.iter().all(|one| fact.is_signed(one)))
    }

    /// Delivers a corrupted frame and checks that the core accepts no invalid fact from it.
    pub(super) fn arrive_damaged(&mut self, to: u32, from: u32, frame: &Payload, gossip: bool) {
        if !self.links.passes(from, to) || !self.machines[to as usize].is_on() {
            return;
        }
        // These are not signed. They rely on the link, whose encryption drops what is damaged.
        if self.replicas.are_used() && matches!(Frame::decode(frame.bytes()), Ok(Frame::Placement(_))) {
            return;
        }
        self.fingerprint.mix(frame.id() ^ u64::from(from));
        let peer = self.fleet.nodes[from as usize];
        let via = if gossip { Via::Gossip } else { Via::Direct };
        let read = self.translate_version(to, frame);
        let frame = read.as_ref().unwrap_or(frame);
        self.checkers.on_receive(to, peer, frame);
        self.reader.set_current_frame(frame);
        let verdict = self.deliver(to, Input::Received { from: peer, via, frame: frame.bytes() });
        if verdict == Some(InputVerdict::Accepted) && !self.is_signed(frame) {
            let what = format!("accepts a damaged fact that machine {from} sent");
            self.checkers.record_violation(self.now, Property::S1, Some(to), what);
        }
    }
}

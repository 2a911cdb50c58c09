//! What a relay between two members cannot do to them.

use super::Dice;
use crate::bounds::{LETTER_AGE_MAX, MESSAGE_MAX, TUNNEL_FRAME_MAX};
use crate::identity::NodeId;
use crate::overlay::message::{Cargo, Channel, Contact, Hello, Letter, Message, Need, Packet};
use crate::overlay::replays::{Novelty, REMEMBERED_MAX, Replays};
use crate::overlay::ring::position;
use crate::overlay::{Action, Dialled, Overlay};
use crate::time::{Span, Time};
use crate::version::AgentVersion;

const SENDER: usize = 0;
const RECEIVER: usize = 1;
const RELAY: usize = 2;

struct Pair {
    members: Vec<NodeId>,
    ends: [Overlay; 2],
    delivered: Vec<Vec<u8>>,
    now: Time,
    dice: Dice,
}

impl Pair {
    fn new() -> Self {
        let mut dice = Dice::new(1);
        let mut members: Vec<_> = (0..100).map(|_| dice.node()).collect();
        members.sort_unstable();
        let ends = [SENDER, RECEIVER].map(|end| dice.overlay(members[end], 72));
        let mut pair = Self { members, ends, delivered: Vec::new(), now: Time(0), dice };
        pair.restart(SENDER);
        pair.restart(RECEIVER);
        pair
    }

    fn restart(&mut self, end: usize) {
        self.now = self.now + Span::seconds(1);
        let mut overlay = self.dice.overlay(self.members[end], 72);
        overlay.set_members(self.now, self.members.as_slice().into());
        overlay.link_up(self.now, self.members[RELAY], Dialled::ByMe);
        self.ends[end] = overlay;
    }

    /// Returns the packet that this end has sent last.
    fn collect(&mut self, end: usize) -> Option<Packet> {
        let mut last = None;
        for action in self.ends[end].take_actions() {
            match action {
                Action::Deliver { bytes, .. } => self.delivered.push(bytes),
                Action::Transmit { bytes, .. } => {
                    if let Some(Message::Packet { packet, .. }) = Message::decode(&bytes) {
                        last = Some(packet);
                    }
                }
                _ => {}
            }
        }
        last
    }

    fn pass(&mut self, end: usize, mut packet: Packet) -> Option<Packet> {
        packet.trail.push(position(&self.members[RELAY]));
        let message = Message::Packet { number: 1, received: u64::MAX, packet };
        self.ends[end].receive(self.now, self.members[RELAY], &message.encode());
        self.collect(end)
    }

    fn send(&mut self, text: &[u8]) -> Option<Packet> {
        self.ends[SENDER].send(self.now, self.members[RECEIVER], Channel::Core, text.to_vec());
        self.collect(SENDER)
    }

    /// Opens the tunnel, and holds back the letter with the text.
    fn first_letter(&mut self, text: &[u8]) -> Packet {
        let greeting = self.send(text).unwrap();
        let answer = self.pass(RECEIVER, greeting).unwrap();
        self.pass(SENDER, answer).unwrap()
    }
}

#[test]
fn a_letter_is_delivered_once() {
    let mut pair = Pair::new();
    let letter = pair.first_letter(b"once");
    for _ in 0..100 {
        pair.pass(RECEIVER, letter.clone());
        pair.now = pair.now + Span::seconds(1);
        pair.ends[RECEIVER].wake(pair.now);
    }
    assert_eq!(pair.delivered, [b"once"]);
}

#[test]
fn a_letter_that_was_held_back_is_refused() {
    let mut pair = Pair::new();
    let letter = pair.first_letter(b"late");
    pair.now = pair.now + LETTER_AGE_MAX + Span(1);
    pair.pass(RECEIVER, letter);
    assert!(pair.delivered.is_empty());
}

#[test]
fn a_letter_cannot_be_reflected_or_given_another_sender() {
    let mut pair = Pair::new();
    let letter = pair.first_letter(b"mine");
    pair.pass(SENDER, Packet { to: letter.trail[0], trail: vec![letter.to], ..letter.clone() });
    pair.pass(RECEIVER, Packet { trail: vec![position(&pair.members[7])], ..letter });
    assert!(pair.delivered.is_empty());
    assert!(pair.ends.iter().all(|end| end.counters().refused == 1));
}

#[test]
fn a_changed_letter_is_refused() {
    let mut pair = Pair::new();
    let letter = pair.first_letter(b"true");
    let Cargo::Sealed(sealed) = &letter.cargo else { panic!("not a letter") };
    for index in 0..sealed.len() {
        let mut changed = sealed.clone();
        changed[index] ^= 1;
        pair.pass(RECEIVER, Packet { cargo: Cargo::Sealed(changed), ..letter.clone() });
    }
    assert!(pair.delivered.is_empty());
}

#[test]
fn a_restart_of_the_receiver_voids_letters_and_the_tunnel_recovers() {
    let mut pair = Pair::new();
    let old = pair.first_letter(b"old");
    pair.restart(RECEIVER);
    let answer = pair.pass(RECEIVER, old).unwrap();
    pair.pass(SENDER, answer);
    let new = pair.send(b"new").unwrap();
    pair.pass(RECEIVER, new);
    assert_eq!(pair.delivered, [b"new"]);
}

#[test]
fn no_letter_of_a_senders_earlier_run_follows_one_of_a_later_run() {
    let mut pair = Pair::new();
    let old = pair.first_letter(b"old");
    pair.restart(SENDER);
    let new = pair.first_letter(b"new");
    pair.pass(RECEIVER, new);
    pair.pass(RECEIVER, old);
    assert_eq!(pair.delivered, [b"new"]);
}

#[test]
fn a_letter_that_is_forgotten_for_lack_of_room_stays_refused() {
    let mut replays = Replays::new(1);
    let now = Time(5);
    let stamp = replays.stamp(now);
    let agent = AgentVersion::OWN;
    let letter = |serial| Letter { stamp, echo: Some(stamp), serial, agent, wants_answer: false, body: None };
    for serial in 0..REMEMBERED_MAX as u64 {
        assert_eq!(replays.admit(now, 7, &letter(serial)), Novelty::New);
    }
    assert_eq!(replays.admit(now, 7, &letter(0)), Novelty::Undated);
}

#[test]
fn waiting_frames_and_lookups_are_bounded_and_expire() {
    let Pair { members, ends: [mut overlay, _], now, mut dice, .. } = Pair::new();
    let room = 2 * MESSAGE_MAX / TUNNEL_FRAME_MAX;
    for (number, to) in members[RELAY + 1..].iter().cycle().take(room + 10).enumerate() {
        let mut frame = number.to_le_bytes().to_vec();
        frame.resize(TUNNEL_FRAME_MAX, 0);
        if number == 0 {
            // A repeat takes no room.
            overlay.send(now, *to, Channel::Core, frame.clone());
        }
        overlay.send(now, *to, Channel::Core, frame);
    }
    assert_eq!(overlay.counters().frames_dropped, 10);
    overlay.take_actions();
    for _ in 0..1000 {
        overlay.look_up(now, dice.node());
    }
    assert_eq!(overlay.take_actions().len(), 256);
    for seconds in 0..60 {
        overlay.wake(now + Span::seconds(seconds));
    }
    assert_eq!(overlay.counters().frames_dropped, room as u64 + 10);
    assert_eq!(overlay.tunnels.deadline(), None);
    assert_eq!(overlay.lookups.deadline(), None);
}

#[test]
fn no_bytes_cause_a_panic() {
    let mut pair = Pair::new();
    let letter = pair.first_letter(b"text");
    let addresses = vec!["/memory/1".to_owned()];
    let contacts = vec![Contact { node: pair.members[3], addresses: addresses.clone(), is_reachable: true }];
    let carrying =
        |cargo| Message::Packet { number: 1, received: 0, packet: Packet { cargo, ..letter.clone() } };
    let samples = [
        carrying(letter.cargo.clone()),
        carrying(Cargo::Search),
        carrying(Cargo::Lookup),
        carrying(Cargo::RelayLookup),
        carrying(Cargo::Invitation(contacts[0].clone())),
        carrying(Cargo::Found { position: letter.to, contacts: contacts.clone() }),
        Message::Referral(contacts),
        Message::Hello(Hello { addresses, is_reachable: true, need: Need::Far }),
        Message::Receipt(u64::MAX),
        Message::Ping,
    ];
    for sample in samples.iter().cycle().take(20_000) {
        let mut bytes = sample.encode();
        for _ in 0..1 << pair.dice.below(6) {
            let index = pair.dice.below(bytes.len());
            bytes[index] = pair.dice.byte();
        }
        bytes.truncate(pair.dice.below(8 * bytes.len()));
        pair.now = pair.now + Span(10);
        let overlay = &mut pair.ends[RECEIVER];
        overlay.receive(pair.now, pair.members[pair.dice.below(4)], &bytes);
        overlay.wake(pair.now);
        overlay.take_actions();
        assert!(overlay.deadline().is_none_or(|at| at > pair.now));
    }
}

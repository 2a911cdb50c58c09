//! Frames between two members without a link, as sealed letters.
//!
//! A tunnel opens with a greeting, whose answer brings the stamp that later letters must [echo](super::replays). Each
//! end sends along the way by which the other's last letter came. When answers stop, it greets again on other ways.

use std::collections::{BTreeMap, BTreeSet};

use super::message::{Cargo, Channel, Letter, Packet, Position, Stamp};
use super::replays::{Novelty, Replays};
use super::ring::position;
use super::{Action, Overlay};
use crate::bounds::{LETTER_AGE_MAX, LINKS_ON_DEMAND_MAX, MESSAGE_MAX, TUNNEL_FRAME_MAX};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::version::AgentVersion;
use crate::wire::codec;

/// How long a peer's stamp is used. The rest of a letter's age limit is for the way.
const STAMP_USED_FOR: Span = Span(LETTER_AGE_MAX.0 * 2 / 3);
/// After this long without a letter, the next one asks for an answer. It is more than a heartbeat's period.
const ASK_AFTER: Span = Span::seconds(6);
const ANSWER_TIMEOUT: Span = Span::seconds(3);
/// The pause after a greeting. It doubles, at most `GREETING_DOUBLINGS` times.
const GREETING_PAUSE: Span = Span::seconds(1);
const GREETING_DOUBLINGS: u8 = 3;
/// After so many greetings a link is tried, in case the ring is broken or the peer does not know it.
const GREETINGS_BEFORE_LINK: u8 = 2;
/// How long a frame waits for its tunnel.
const WAIT_MAX: Span = Span::seconds(6);
const WAITING_FRAMES_MAX: usize = 64;
/// Bytes that wait, over all tunnels.
const WAITING_BYTES_MAX: usize = 2 * MESSAGE_MAX;
/// A tunnel that carries so many frames within `BUSY_WITHIN` gets a link, which spares the relays.
const BUSY_FRAMES: u32 = 8;
const BUSY_WITHIN: Span = Span::seconds(5);
/// Links that tunnels may ask for between two sweeps.
const CONNECTS_MAX: usize = 4;
const SWEEP_EVERY: Span = Span::seconds(10);

#[derive(Debug)]
struct Waiting {
    since: Time,
    channel: Channel,
    bytes: Vec<u8>,
}

#[derive(Debug, Default)]
struct Tunnel {
    /// The peer's latest stamp, unless it has stopped answering.
    stamp: Option<Stamp>,
    heard_at: Time,
    /// The latest time of this machine that the peer has echoed, and the run in which it did.
    latest_echo: Option<(Time, u64)>,
    route: Vec<Position>,
    /// Until when an answer is awaited.
    answer_by: Option<Time>,
    /// Greetings since the last answer.
    greetings: u8,
    /// Until when it is greeted again.
    wanted_until: Time,
    waiting: Vec<Waiting>,
    /// The frames that were sent since `counted_from`.
    frames: u32,
    counted_from: Time,
    has_tried_link: bool,
}

impl Tunnel {
    /// Returns false for a letter from before the peer's restart. A later run has seen later stamps.
    fn admit_run(&mut self, letter: &Letter) -> bool {
        let Some(echo) = letter.echo else { return false };
        if let Some((latest, run)) = self.latest_echo
            && echo.at < latest
        {
            return run == letter.stamp.run;
        }
        self.latest_echo = Some((echo.at, letter.stamp.run));
        true
    }

    fn is_open(&self, now: Time) -> bool {
        self.stamp.is_some() && now < self.heard_at + STAMP_USED_FOR
    }
}

/// At most one for each member.
#[derive(Debug)]
pub(super) struct Tunnels {
    all: BTreeMap<NodeId, Tunnel>,
    /// Each tunnel's `answer_by`.
    awaited: BTreeSet<(Time, NodeId)>,
    replays: Replays,
    serial: u64,
    waiting_bytes: usize,
    connects: usize,
    sweep_at: Option<Time>,
}

impl Tunnels {
    pub(super) fn new(run: u64) -> Self {
        Self {
            all: BTreeMap::new(),
            awaited: BTreeSet::new(),
            replays: Replays::new(run),
            serial: 0,
            waiting_bytes: 0,
            connects: 0,
            sweep_at: None,
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.awaited.first().map(|(at, _)| *at).into_iter().chain(self.sweep_at).min()
    }

    fn entry(&mut self, now: Time, peer: NodeId) -> &mut Tunnel {
        self.sweep_at.get_or_insert(now + SWEEP_EVERY);
        self.all.entry(peer).or_default()
    }

    fn await_answer(&mut self, peer: NodeId, until: Option<Time>) {
        let Some(tunnel) = self.all.get_mut(&peer) else { return };
        if let Some(before) = std::mem::replace(&mut tunnel.answer_by, until) {
            self.awaited.remove(&(before, peer));
        }
        self.awaited.extend(until.map(|until| (until, peer)));
    }

    fn letter(&mut self, now: Time, echo: Option<Stamp>) -> Letter {
        self.serial += 1;
        let stamp = self.replays.stamp(now);
        Letter { stamp, echo, serial: self.serial, agent: AgentVersion::OWN, wants_answer: false, body: None }
    }
}

impl Overlay {
    pub(super) fn send_through_tunnel(&mut self, now: Time, to: NodeId, channel: Channel, bytes: Vec<u8>) {
        let is_full =
            self.tunnels.all.get(&to).is_some_and(|tunnel| tunnel.waiting.len() >= WAITING_FRAMES_MAX)
                || self.tunnels.waiting_bytes + bytes.len() > WAITING_BYTES_MAX;
        if is_full || to == self.me || !self.ring.contains(&to) {
            self.counters.frames_dropped += 1;
            return;
        }
        let waiting = &mut self.tunnels.entry(now, to).waiting;
        // Senders repeat what is not answered. One copy is enough once the tunnel opens.
        if let Some(same) = waiting.last_mut().filter(|last| last.channel == channel && last.bytes == bytes) {
            same.since = now;
        } else {
            let size = bytes.len();
            waiting.push(Waiting { since: now, channel, bytes });
            self.tunnels.waiting_bytes += size;
        }
        self.open_tunnel(now, to);
        self.flush_tunnel(now, to);
    }

    /// Greets the peer, unless the tunnel is open or opening.
    fn open_tunnel(&mut self, now: Time, peer: NodeId) {
        let tunnel = self.tunnels.entry(now, peer);
        tunnel.wanted_until = now + WAIT_MAX;
        if !tunnel.is_open(now) && tunnel.answer_by.is_none() {
            self.greet(now, peer);
        }
    }

    fn greet(&mut self, now: Time, peer: NodeId) {
        let tunnel = self.tunnels.entry(now, peer);
        let failures = tunnel.greetings.min(GREETING_DOUBLINGS);
        tunnel.greetings = tunnel.greetings.saturating_add(1);
        let route = std::mem::take(&mut tunnel.route);
        self.tunnels
            .await_answer(peer, Some(now + GREETING_PAUSE.times(1 << failures) + self.lag.of_route()));
        let letter = Letter { wants_answer: true, ..self.tunnels.letter(now, None) };
        if let Some(packet) = self.seal(&peer, &letter, route) {
            self.route(now, packet.after_losses(failures));
        }
        if failures >= GREETINGS_BEFORE_LINK {
            self.ask_for_link(now, peer);
        }
    }

    /// Sends the waiting frames that can go now, and drops those that have waited too long. Returns how many went.
    pub(super) fn flush_tunnel(&mut self, now: Time, peer: NodeId) -> usize {
        let Some(tunnel) = self.tunnels.all.get_mut(&peer) else { return 0 };
        let is_open = tunnel.is_open(now);
        let is_linked = self.neighbours.contains_key(&peer);
        if is_linked {
            tunnel.has_tried_link = false;
        }
        let lag = self.lag.of_route();
        let is_expired = |frame: &Waiting| now >= frame.since + WAIT_MAX + lag;
        let can_go = |frame: &Waiting| is_linked || is_open && frame.bytes.len() <= TUNNEL_FRAME_MAX;
        let count = tunnel.waiting.iter().take_while(|frame| is_expired(frame) || can_go(frame)).count();
        let rest = tunnel.waiting.split_off(count);
        let mut sent = 0;
        for frame in std::mem::replace(&mut tunnel.waiting, rest) {
            self.tunnels.waiting_bytes -= frame.bytes.len();
            if is_expired(&frame) {
                self.counters.frames_dropped += 1;
                continue;
            }
            sent += 1;
            if is_linked {
                self.send_over_link(now, peer, frame.channel, frame.bytes);
            } else {
                self.write(now, peer, Some((frame.channel, frame.bytes)));
                self.count_frame(now, peer);
            }
        }
        sent
    }

    /// Sends a letter through an open tunnel.
    fn write(&mut self, now: Time, peer: NodeId, body: Option<(Channel, Vec<u8>)>) {
        let tunnel = self.tunnels.entry(now, peer);
        let wants_answer = now >= tunnel.heard_at + ASK_AFTER && tunnel.answer_by.is_none();
        let echo = tunnel.stamp;
        let route = tunnel.route.clone();
        if wants_answer {
            self.tunnels.await_answer(peer, Some(now + ANSWER_TIMEOUT + self.lag.of_route()));
        }
        let letter = Letter { wants_answer, body, ..self.tunnels.letter(now, echo) };
        if let Some(packet) = self.seal(&peer, &letter, route) {
            self.route(now, packet);
        }
    }

    fn seal(&mut self, peer: &NodeId, letter: &Letter, route: Vec<Position>) -> Option<Packet> {
        let sealed = self.cipher.seal(peer, &codec::encode(letter))?;
        Some(Packet { route, ..Packet::new(position(peer), Cargo::Sealed(sealed)) })
    }

    fn count_frame(&mut self, now: Time, peer: NodeId) {
        let tunnel = self.tunnels.entry(now, peer);
        if now >= tunnel.counted_from + BUSY_WITHIN {
            tunnel.counted_from = now;
            tunnel.frames = 0;
        }
        tunnel.frames = tunnel.frames.saturating_add(1);
        // A single burst is over before the link is up.
        let is_steady = now >= tunnel.counted_from + GREETING_PAUSE;
        if tunnel.frames >= BUSY_FRAMES && is_steady {
            self.ask_for_link(now, peer);
        }
    }

    fn ask_for_link(&mut self, now: Time, peer: NodeId) {
        let has_room = self.tunnels.connects < CONNECTS_MAX
            && self.spare_links() < LINKS_ON_DEMAND_MAX
            && self.neighbours.len() < self.link_budget();
        let tunnel = self.tunnels.entry(now, peer);
        if has_room && !tunnel.has_tried_link {
            tunnel.has_tried_link = true;
            self.tunnels.connects += 1;
            self.actions.push(Action::Connect(peer));
        }
    }

    pub(super) fn handle_sealed(&mut self, now: Time, packet: &Packet, sealed: &[u8]) {
        let Some((from, letter)) = self.unseal(packet, sealed) else {
            self.counters.refused += 1;
            return;
        };
        match self.tunnels.replays.admit(now, position(&from), &letter) {
            Novelty::New => self.handle_letter(now, from, letter, packet.way_back()),
            Novelty::Repeated => self.counters.refused += 1,
            // Answering changes nothing here, so a replayed greeting is harmless.
            Novelty::Undated if letter.wants_answer || letter.body.is_some() => {
                let answer = self.tunnels.letter(now, Some(letter.stamp));
                if let Some(packet) = self.seal(&from, &answer, packet.way_back()) {
                    self.route(now, packet);
                }
            }
            Novelty::Undated => {}
        }
    }

    fn unseal(&mut self, packet: &Packet, sealed: &[u8]) -> Option<(NodeId, Letter)> {
        let from = self.ring.member_at(*packet.trail.first()?).filter(|from| *from != self.me)?;
        let plain = self.cipher.open(&from, sealed)?;
        Some((from, codec::decode(&plain).ok()?))
    }

    fn handle_letter(&mut self, now: Time, from: NodeId, letter: Letter, way_back: Vec<Position>) {
        let tunnel = self.tunnels.entry(now, from);
        let is_first = tunnel.latest_echo.is_none_or(|(_, run)| run != letter.stamp.run);
        if !tunnel.admit_run(&letter) {
            self.counters.refused += 1;
            return;
        }
        let has_greeted = std::mem::take(&mut tunnel.greetings) > 0;
        if tunnel.stamp.is_none_or(|held| held.run != letter.stamp.run || held.at <= letter.stamp.at) {
            tunnel.stamp = Some(letter.stamp);
            tunnel.heard_at = now;
            tunnel.route = way_back;
        }
        self.tunnels.await_answer(from, None);
        let answers_greeting = has_greeted && letter.body.is_none();
        if answers_greeting && let Some(echo) = letter.echo {
            self.lag.note_greeting(now.since(echo.at));
        }
        if !self.is_active() {
            self.short_of_links.insert(from);
        }
        if is_first {
            self.actions.push(Action::Runs { node: from, version: letter.agent });
        }
        let sent = self.flush_tunnel(now, from);
        // The peer could not trust the greeting, and has yet to learn who is there.
        if sent == 0 && (letter.wants_answer || has_greeted) {
            self.write(now, from, None);
        }
        if let Some((channel, bytes)) = letter.body {
            self.actions.push(Action::Deliver { from, channel, bytes });
        }
    }

    pub(super) fn maintain_tunnels(&mut self, now: Time) {
        while let Some(&(at, peer)) = self.tunnels.awaited.first()
            && at <= now
        {
            self.tunnels.awaited.pop_first();
            self.handle_silence(now, peer);
        }
        if self.tunnels.sweep_at.take_if(|at| *at <= now).is_some() {
            self.sweep_tunnels(now);
        }
    }

    fn handle_silence(&mut self, now: Time, peer: NodeId) {
        let tunnel = self.tunnels.entry(now, peer);
        tunnel.answer_by = None;
        tunnel.stamp = None;
        tunnel.route.clear();
        if now < tunnel.wanted_until && !self.neighbours.contains_key(&peer) {
            self.greet(now, peer);
        }
        self.flush_tunnel(now, peer);
    }

    fn sweep_tunnels(&mut self, now: Time) {
        let blocked = self.tunnels.all.iter().filter(|(_, tunnel)| !tunnel.waiting.is_empty());
        for peer in blocked.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            self.flush_tunnel(now, peer);
        }
        let tunnels = &mut self.tunnels;
        tunnels.all.retain(|_, tunnel| now < tunnel.heard_at.max(tunnel.wanted_until) + LETTER_AGE_MAX);
        tunnels.replays.forget_old(now);
        tunnels.connects = 0;
        tunnels.sweep_at = (!tunnels.all.is_empty()).then_some(now + SWEEP_EVERY);
    }
}

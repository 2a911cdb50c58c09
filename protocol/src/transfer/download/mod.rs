//! State machine that downloads one blob from many peers, rarest piece first, and verifies each piece.
//!
//! [`Download::handle`] turns an [`Event`] into [`Action`]s, and [`Download::next_deadline`] says when to wake it. It
//! completes as long as every piece has a responsive holder: silent peers are retried for ever with backoff, and after
//! a failed referral the holder is asked again with the list of peers tried.
//!
//! A peer that serves a corrupt piece or hash is reported and banned. The driver does the I/O and decides when to give
//! up.

mod arrival;
mod door;
mod late;
#[cfg(test)]
mod model;
mod nearness;
mod pages;
mod peer;
mod reach;
mod site;
#[cfg(test)]
mod slow;
#[cfg(test)]
mod swarm;
#[cfg(test)]
mod weather;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::groups::{Begun, Parts};
use super::intake::Intake;
use super::locality::Locality;
use super::outline::{Outline, piece_count, piece_range};
use super::pieces::PieceSet;
use super::round_trip::Usual;
use super::turns::Turns;
use super::wire::{Answer, Ask};
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::time::{Span, Time};
use arrival::Group;
pub use door::{Action, Event};
pub use late::ENDGAME_PIECES_MAX;
use pages::OutlineFetch;
use peer::{Peer, Standing};
use reach::Whom;

pub const PEERS_MAX: usize = 64;
/// Limit on peers learned from other peers, so they cannot crowd out the caller's. Every peer must be told of every new
/// piece: in a fleet of hundreds that is 5 % of all traffic with 48, and 4 % with 16, at the same speed.
pub const REFERRED_MAX: usize = 16;
/// Referred peers allowed however many the caller named.
const REFERRED_MIN: usize = 4;
/// The limit on referred peers shrinks to keep the total near this.
const ENOUGH_PEERS: usize = 28;
/// Requests in flight per peer: 512 KiB, which fills 10 MB/s at a round trip of 50 ms.
pub const REQUESTS_PER_PEER: usize = 8;
/// A holder with this many pending referrals is asked for no new pieces.
pub const REFUSALS_MAX: usize = 512;
/// Candidates examined per choice. The start is random, so large blobs are sampled.
const CANDIDATES_MAX: usize = 1024;
const BANNED_MAX: usize = 64;
/// Longest backoff from a busy peer.
pub(super) const BUSY_PAUSE: Span = Span::milliseconds(500);
/// Retry interval for a peer without the blob. It can be long because peers announce new pieces.
const ABSENT_PAUSE: Span = Span::seconds(15);
/// Poll interval while referrals or requests are pending.
const TICK: Span = Span::milliseconds(200);

const _: () = assert!(CANDIDATES_MAX > REFUSALS_MAX, "one free candidate is always seen");
const _: () = assert!(REFERRED_MAX < PEERS_MAX);

pub struct Download {
    me: NodeId,
    blob: Digest,
    bytes: u64,
    outline: Option<Arc<Outline>>,
    outline_fetches: Vec<OutlineFetch>,
    held: PieceSet,
    /// Groups of incomplete pieces.
    parts: Parts,
    /// Pieces held or requested.
    taken: PieceSet,
    asked_of: BTreeMap<u32, Vec<NodeId>>,
    availability: Vec<u16>,
    usual: Usual,
    /// In order of arrival.
    came: Vec<u32>,
    /// Earliest time of the next progress report to seeders.
    tell_at: Time,
    /// Over all peers.
    nearest: Option<Span>,
    peers: BTreeMap<NodeId, Peer>,
    banned: VecDeque<NodeId>,
    random: u64,
    requests_max: usize,
    locality: Locality,
    /// Limits requests to peers outside the site.
    intake: Intake,
    /// Requests in flight to peers outside the site. Membership is fixed for the whole download.
    under_way_outside: usize,
    turns: Turns,
    /// How many peers of the site have each piece.
    inside: Vec<u16>,
    /// Cached wake-up time. It may be early but is never late.
    deadline: Option<Time>,
    complete: bool,
}

impl Download {
    /// Starts or resumes a download, given the pieces already `held`. `entropy` breaks ties, so nodes that start
    /// together request different pieces.
    pub fn new(
        me: NodeId,
        blob: Digest,
        bytes: u64,
        held: PieceSet,
        outline: Option<Arc<Outline>>,
        entropy: u64,
    ) -> Self {
        let pieces = piece_count(bytes);
        let single = Outline::single(blob, bytes).map(Arc::new);
        Self {
            me,
            blob,
            bytes,
            outline: outline.or(single),
            outline_fetches: Vec::new(),
            taken: held.clone(),
            held,
            parts: Parts::default(),
            asked_of: BTreeMap::new(),
            availability: vec![0; pieces as usize],
            usual: Usual::default(),
            came: Vec::new(),
            tell_at: Time(0),
            nearest: None,
            peers: BTreeMap::new(),
            banned: VecDeque::new(),
            random: entropy,
            requests_max: PEERS_MAX * REQUESTS_PER_PEER,
            locality: Locality::default(),
            intake: Intake::default(),
            under_way_outside: 0,
            turns: Turns::default(),
            inside: Vec::new(),
            deadline: None,
            complete: false,
        }
    }

    /// Limits the pieces in flight from all peers (at least 1). Otherwise a rate-limited node would mistake its own
    /// slowness for its peers'.
    pub fn with_requests_max(mut self, requests: usize) -> Self {
        self.requests_max = requests.max(1);
        self
    }

    pub fn blob(&self) -> Digest {
        self.blob
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn held(&self) -> &PieceSet {
        &self.held
    }

    /// `None` until fetched and verified.
    pub fn outline(&self) -> Option<&Arc<Outline>> {
        self.outline.as_ref()
    }

    pub fn held_bytes(&self) -> u64 {
        let last = self.held.pieces() - 1;
        let missing_of_last = match piece_range(self.bytes, last) {
            Some((_, length)) if self.held.contains(last) => {
                u64::from(super::outline::PIECE_BYTES) - u64::from(length)
            }
            _ => 0,
        };
        u64::from(self.held.held()) * u64::from(super::outline::PIECE_BYTES) - missing_of_last
    }

    /// Counts responsive peers that have at least one piece.
    pub fn ready_peers(&self) -> usize {
        self.peers.values().filter(|peer| peer.standing == Standing::Ready && peer.pieces.held() > 0).count()
    }

    pub fn knows_to_have(&self, peer: &NodeId, piece: u32) -> bool {
        self.peers.get(peer).is_some_and(|peer| peer.pieces.contains(piece))
    }

    /// The peers that currently respond.
    pub fn known_peers(&self) -> Vec<NodeId> {
        let ready = self.peers.iter().filter(|(_, peer)| peer.standing == Standing::Ready);
        ready.map(|(id, _)| *id).collect()
    }

    /// Handles an event and appends the resulting actions to `out`.
    pub fn handle(&mut self, now: Time, event: Event, out: &mut Vec<Action>) {
        if self.complete {
            return;
        }
        if self.is_only_news(now, &event) {
            if let Event::Answered { peer: id, answer: Answer::News { gained, begun, .. } } = event {
                self.told(now, id, &gained, &begun);
                self.say_of_turns(out);
                self.peers.get_mut(&id).into_iter().for_each(|peer| peer.heard(now));
            }
            return;
        }
        self.make_up_for_own_sleep(now);
        let whom = self.concerned(&event);
        let (in_part, came) = (self.is_only_a_group(now, &event), self.came.len());
        match event {
            Event::Found { peer, hinted } => {
                let ask_at = if hinted { now } else { self.named_are_asked_at(now) };
                self.found(peer, hinted, ask_at);
            }
            Event::Answered { peer, answer } => self.answered(now, peer, answer, out),
            Event::Alive { peer } => {
                if let Some(peer) = self.peers.get_mut(&peer) {
                    peer.heard(now);
                }
                return;
            }
            Event::Said { peer, ask } => self.said(now, peer, &ask),
            Event::Lost { peer } => {
                self.turns.lost(now, peer);
                self.failed(now, peer);
            }
            Event::Wake => {}
        }
        if in_part.is_some_and(|id| self.came.len() == came && self.peers.contains_key(&id)) {
            return;
        }
        self.tell_what_came(now, out);
        if self.held.is_full() {
            self.finish(out);
            return;
        }
        self.mind_the_clock(now, out);
        self.turns.expire(now);
        let whom = if self.take_back(now, out) { Whom::All } else { whom };
        self.ask_outline(now, out);
        self.ask_pieces(now, whom, out);
        self.give_unused_back(now);
        self.say_of_turns(out);
        self.deadline = self.reckon_deadline(now);
    }

    /// When to call with [`Event::Wake`] at the latest; none when complete or without peers.
    pub fn next_deadline(&self) -> Option<Time> {
        self.deadline.filter(|_| !self.complete)
    }

    fn reckon_deadline(&self, now: Time) -> Option<Time> {
        let mut is_watching = !self.asked_of.is_empty()
            || !self.outline_fetches.is_empty()
            || !self.locality.is_alone() && !self.taken.is_full();
        let (mut tick, mut next) = (now + TICK, None);
        for (id, peer) in &self.peers {
            let rests_until = peer.rests_until();
            is_watching |= rests_until > now || !peer.refusals.is_empty();
            if rests_until > now {
                tick = tick.min(rests_until);
            }
            let told_at = self.is_to_be_told(peer).then_some(self.tell_at);
            let silence = peer.silence(self.usual_pause(id));
            next = [next, peer.deadline(), silence, told_at].into_iter().flatten().min();
        }
        next.into_iter().chain(is_watching.then_some(tick)).min()
    }

    /// Adds a possible holder, to be contacted at `ask_at` unless it already was.
    fn found(&mut self, id: NodeId, hinted: bool, ask_at: Time) {
        if id == self.me || self.banned.contains(&id) {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.hinted |= hinted;
            if !hinted {
                // It asks for the blob, or was named by others.
                self.turns.begins(&id);
            }
            if matches!(peer.standing, Standing::Away(until) if until > ask_at && peer.failures == 0) {
                peer.standing = Standing::Away(ask_at);
            }
            return;
        }
        let referred = self.peers.values().filter(|peer| !peer.hinted).count();
        let full = self.peers.len() >= PEERS_MAX || !hinted && referred >= self.referred_max();
        if full && !self.make_place(hinted) {
            return;
        }
        self.peers.insert(id, Peer::new(hinted, piece_count(self.bytes), ask_at));
    }

    /// The more peers the caller named, the fewer referred ones are needed.
    fn referred_max(&self) -> usize {
        let hinted = self.peers.values().filter(|peer| peer.hinted).count();
        ENOUGH_PEERS.saturating_sub(hinted).clamp(REFERRED_MIN, REFERRED_MAX)
    }

    /// Evicts the peer with the most failures. A hinted peer is evicted only for another hinted one.
    fn make_place(&mut self, for_hinted: bool) -> bool {
        let away = self.peers.iter().filter(|(_, peer)| {
            matches!(peer.standing, Standing::Away(_)) && peer.failures > 0 && (for_hinted || !peer.hinted)
        });
        let worst = away.max_by_key(|(_, peer)| (!peer.hinted, peer.failures)).map(|(id, _)| *id);
        worst.is_some_and(|id| self.peers.remove(&id).is_some())
    }

    fn answered(&mut self, now: Time, id: NodeId, answer: Answer, out: &mut Vec<Action>) {
        let answer = match answer {
            Answer::Piece { piece, data, .. } => return self.piece_came(now, id, piece, data, out),
            Answer::Group { piece, group, values, data, .. } => {
                return self.group_came(now, id, Group { piece, group, values, data }, out);
            }
            other => other,
        };
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if matches!(peer.standing, Standing::Away(_)) {
            return;
        }
        let since = peer.since(&answer);
        if let Some(since) = since {
            self.note_round_trip(now, id, since);
        }
        let Some(peer) = self.peers.get_mut(&id) else { return };
        match answer {
            Answer::Have(have) => match have.pieces().filter(|_| have.bytes == self.bytes) {
                Some(pieces) => {
                    peer.standing = Standing::Ready;
                    self.turns.begins(&id);
                    if pieces.is_full() {
                        peer.whole = true;
                        self.turns.pass_over(&id);
                    }
                    self.set_pieces(now, id, pieces);
                    let ask_at = self.named_are_asked_at(now);
                    have.peers.iter().for_each(|other| self.found(*other, false, ask_at));
                }
                None => self.absent(now, id),
            },
            Answer::NotHere { .. } => self.absent(now, id),
            Answer::Outline { page, values, .. } => self.page_came(now, id, page, values, out),
            Answer::Refer { piece, peers, .. } => self.referred(now, id, piece, peers),
            Answer::Busy { piece, .. } => {
                if peer.busy_until <= now {
                    peer.busy_until = now + peer.busy_pause();
                }
                self.release(now, id, piece);
            }
            Answer::News { gained, begun, .. } => self.told(now, id, &gained, &begun),
            Answer::NoMore { piece, .. } => self.no_more(now, id, piece),
            Answer::Piece { .. } | Answer::Group { .. } => {}
        }
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.heard(now);
        }
    }

    fn referred(&mut self, now: Time, id: NodeId, piece: u32, peers: Vec<NodeId>) {
        let me = self.me;
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| peer.asked.contains_key(&piece)) else {
            return;
        };
        let others = peers.into_iter().filter(|other| *other != me && *other != id);
        let (banned, others): (Vec<NodeId>, Vec<NodeId>) =
            others.partition(|other| self.banned.contains(other));
        let refusal = peer.refusals.entry(piece).or_default();
        let is_news = refusal.rule_out(banned);
        if !refusal.refer(now, others.clone()) && !is_news {
            peer.busy_until = now + BUSY_PAUSE;
        }
        self.release(now, id, piece);
        others.into_iter().for_each(|other| self.found(other, false, now));
    }

    fn told(&mut self, now: Time, id: NodeId, gained: &[u32], begun: &[Begun]) {
        begun.iter().for_each(|piece| self.begun(id, *piece));
        gained.iter().for_each(|piece| self.gained(now, id, *piece));
    }

    fn gained(&mut self, now: Time, id: NodeId, piece: u32) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if matches!(peer.standing, Standing::Absent(_)) {
            peer.standing = Standing::Ready;
        }
        peer.begun.remove(&piece);
        if peer.pieces.insert(piece) {
            self.availability[piece as usize] += 1;
            if self.locality.is_near(&id) {
                self.inside[piece as usize] += 1;
                self.turns.is_inside(now, piece);
            }
        }
    }

    fn absent(&mut self, now: Time, id: NodeId) {
        self.turns.is_absent(&id);
        self.let_go(now, id);
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.standing = Standing::Absent(now + ABSENT_PAUSE);
        }
    }

    /// Releases the requests to a lost or silent peer and schedules a retry.
    fn failed(&mut self, now: Time, id: NodeId) {
        self.let_go(now, id);
        let random = self.next_random();
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.standing = Standing::Away(now + peer.retry_pause(random));
            peer.failures = peer.failures.saturating_add(1);
            peer.silent = false;
            peer.note_owed(now);
        }
    }

    fn ban(&mut self, now: Time, id: NodeId, out: &mut Vec<Action>) {
        self.let_go(now, id);
        self.turns.pass_over(&id);
        self.turns.lost(now, id);
        self.peers.remove(&id);
        self.banned.push_back(id);
        if self.banned.len() > BANNED_MAX {
            self.banned.pop_front();
        }
        out.push(Action::Send { peer: id, ask: Ask::Forget { blob: self.blob } });
        out.push(Action::Corrupt { peer: id });
    }

    /// Releases all requests to a peer and forgets which pieces it has.
    fn let_go(&mut self, now: Time, id: NodeId) {
        self.outline_fetches.retain(|fetch| fetch.peer != id);
        self.set_pieces(now, id, PieceSet::none(piece_count(self.bytes)));
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.pages = 0;
            peer.refusals.clear();
        }
    }

    /// Replaces a peer's piece set and releases requests for pieces it lacks.
    fn set_pieces(&mut self, now: Time, id: NodeId, pieces: PieceSet) {
        let is_near = self.locality.is_near(&id);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let before = std::mem::replace(&mut peer.pieces, pieces);
        peer.begun.clear();
        for piece in before.without(&peer.pieces) {
            self.availability[piece as usize] -= 1;
            if is_near {
                self.inside[piece as usize] -= 1;
            }
        }
        for piece in peer.pieces.without(&before) {
            self.availability[piece as usize] += 1;
            if is_near {
                self.inside[piece as usize] += 1;
                self.turns.is_inside(now, piece);
            }
        }
        let lost: Vec<u32> =
            peer.asked.keys().copied().filter(|piece| !peer.pieces.contains(*piece)).collect();
        lost.into_iter().for_each(|piece| self.release(now, id, piece));
    }

    /// Ends a request and returns its lease, so that a missing piece can be requested again.
    fn release(&mut self, now: Time, id: NodeId, piece: u32) {
        if !self.locality.is_near(&id) {
            self.turns.give_back(now, piece);
        }
        self.is_asked_no_more(&id, piece);
        if let Some(asked) = self.asked_of.get_mut(&piece) {
            asked.retain(|other| *other != id);
            if asked.is_empty() {
                self.asked_of.remove(&piece);
                if !self.held.contains(piece) {
                    self.taken.remove(piece);
                }
            }
        }
    }

    /// Removes a request from the peer's own bookkeeping only.
    fn is_asked_no_more(&mut self, id: &NodeId, piece: u32) {
        let was_asked = self.peers.get_mut(id).is_some_and(|peer| peer.asked.remove(&piece).is_some());
        if was_asked && self.is_outside(id) {
            self.under_way_outside -= 1;
        }
    }

    fn finish(&mut self, out: &mut Vec<Action>) {
        self.complete = true;
        for (id, peer) in &self.peers {
            if !matches!(peer.standing, Standing::Away(_)) {
                out.push(Action::Send { peer: *id, ask: Ask::Forget { blob: self.blob } });
            }
        }
        out.push(Action::Complete);
    }

    fn pick(&mut self, among: &[NodeId]) -> Option<NodeId> {
        if among.is_empty() {
            return None;
        }
        let at = self.below(among.len() as u64);
        among.get(at).copied()
    }

    fn below(&mut self, bound: u64) -> usize {
        usize::try_from(self.next_random() % bound.max(1)).unwrap_or(0)
    }

    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.random)
    }
}

/// The finalizer of SplitMix64: spreads one number over all 64 bits.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

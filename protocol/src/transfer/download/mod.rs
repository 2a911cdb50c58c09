//! State machine that downloads one blob from many peers, rarest piece first, and verifies each piece.
//!
//! [`Download::handle`] turns a [`DownloadEvent`] into [`Action`]s, and [`Download::next_deadline`] says when to wake it. It
//! completes as long as every piece has a responsive holder: silent peers are retried for ever with backoff, and after
//! a failed referral the holder is asked again with the list of peers tried.
//!
//! A peer that serves a corrupt piece or hash is reported and banned. The driver does the I/O and decides when to give
//! up.

mod arrival;
mod events;
mod feeders;
mod hash_pages;
#[cfg(test)]
mod jitter;
#[cfg(test)]
mod model;
mod peer;
mod proximity;
mod selection;
mod site;
#[cfg(test)]
mod slow_peer_tests;
#[cfg(test)]
mod swarm_tests;
mod timeouts;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::groups::{PartialPiece, PieceBuffers};
use super::leases::Leases;
use super::locality::Locality;
use super::piece_hashes::{PieceHashes, piece_count, piece_range};
use super::pieces::PieceSet;
use super::receive_window::ReceiveWindow;
use super::round_trip::TimingsByLocality;
use super::wire::{Answer, Ask};
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::time::{Span, Time};
use arrival::ReceivedGroup;
pub use events::{Action, DownloadEvent};
use feeders::Feeding;
use hash_pages::HashFetch;
use peer::{Peer, PeerState};
use selection::AffectedPeers;
pub use timeouts::ENDGAME_PIECES_MAX;

pub const PEERS_MAX: usize = 64;
/// Limit on peers learned from other peers, so they cannot crowd out the caller's. Every peer must be told of every new
/// piece: in a fleet of hundreds that is 5 % of all traffic with 48, and 4 % with 16, at the same speed.
pub const REFERRED_MAX: usize = 16;
/// Referred peers allowed however many the caller named.
const REFERRED_MIN: usize = 4;
/// The limit on referred peers shrinks to keep the total near this.
const PEERS_TARGET: usize = 28;
/// Requests in flight per peer: 512 KiB, which fills 10 MB/s at a round trip of 50 ms.
pub const REQUESTS_PER_PEER: usize = 8;
/// A holder with this many pending referrals is asked for no new pieces.
pub const REFERRALS_MAX: usize = 512;
/// Candidates examined per choice. The start is random, so large blobs are sampled.
const CANDIDATES_MAX: usize = 1024;
const BANNED_MAX: usize = 64;
/// Longest backoff from a busy peer.
pub(super) const BUSY_PAUSE: Span = Span::milliseconds(500);
/// Retry interval for a peer without the blob. It can be long because peers announce new pieces.
const ABSENT_PAUSE: Span = Span::seconds(15);
/// Poll interval while referrals or requests are pending.
const TICK: Span = Span::milliseconds(200);

const _: () = assert!(CANDIDATES_MAX > REFERRALS_MAX, "one free candidate is always seen");
const _: () = assert!(REFERRED_MAX < PEERS_MAX);

pub struct Download {
    me: NodeId,
    blob: Digest,
    bytes: u64,
    hashes: Option<Arc<PieceHashes>>,
    hash_fetches: Vec<HashFetch>,
    held: PieceSet,
    /// Groups of incomplete pieces.
    buffers: PieceBuffers,
    /// Pieces held or requested.
    claimed: PieceSet,
    requested_from: BTreeMap<u32, Vec<NodeId>>,
    availability: Vec<u16>,
    timings: TimingsByLocality,
    /// In order of arrival.
    received: Vec<u32>,
    /// Earliest time of the next progress report to seeders.
    report_at: Time,
    /// Over all peers.
    min_round_trip: Option<Span>,
    peers: BTreeMap<NodeId, Peer>,
    banned: VecDeque<NodeId>,
    random: u64,
    requests_max: usize,
    locality: Locality,
    /// Limits requests to peers outside the site.
    window: ReceiveWindow,
    /// Requests in flight to peers outside the site. Membership is fixed for the whole download.
    in_flight_outside: usize,
    leases: Leases,
    feeding: Option<Feeding>,
    /// How many peers of the site have each piece.
    site_availability: Vec<u16>,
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
        hashes: Option<Arc<PieceHashes>>,
        entropy: u64,
    ) -> Self {
        let pieces = piece_count(bytes);
        let single = PieceHashes::single(blob, bytes).map(Arc::new);
        Self {
            me,
            blob,
            bytes,
            hashes: hashes.or(single),
            hash_fetches: Vec::new(),
            claimed: held.clone(),
            held,
            buffers: PieceBuffers::default(),
            requested_from: BTreeMap::new(),
            availability: vec![0; pieces as usize],
            timings: TimingsByLocality::default(),
            received: Vec::new(),
            report_at: Time(0),
            min_round_trip: None,
            peers: BTreeMap::new(),
            banned: VecDeque::new(),
            random: entropy,
            requests_max: PEERS_MAX * REQUESTS_PER_PEER,
            locality: Locality::default(),
            window: ReceiveWindow::default(),
            in_flight_outside: 0,
            leases: Leases::default(),
            feeding: None,
            site_availability: Vec::new(),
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
    pub fn piece_hashes(&self) -> Option<&Arc<PieceHashes>> {
        self.hashes.as_ref()
    }

    pub fn held_bytes(&self) -> u64 {
        let last = self.held.pieces() - 1;
        let missing_of_last = match piece_range(self.bytes, last) {
            Some((_, length)) if self.held.contains(last) => {
                u64::from(super::piece_hashes::PIECE_BYTES) - u64::from(length)
            }
            _ => 0,
        };
        u64::from(self.held.held()) * u64::from(super::piece_hashes::PIECE_BYTES) - missing_of_last
    }

    /// Counts responsive peers that have at least one piece.
    pub fn ready_peers(&self) -> usize {
        self.peers.values().filter(|peer| peer.state == PeerState::Ready && peer.pieces.held() > 0).count()
    }

    /// The peers that have said that they have nothing of it. Empty while any has a piece, or may yet answer.
    pub fn deniers(&self) -> Vec<NodeId> {
        let may_have = |peer: &Peer| match peer.state {
            PeerState::Asked | PeerState::Backoff(_) => peer.failures == 0,
            PeerState::Ready => peer.pieces.held() > 0 || !peer.partial_offers.is_empty(),
            PeerState::Absent(_) => false,
        };
        if self.peers.values().any(may_have) {
            return Vec::new();
        }
        let has_answered = |peer: &Peer| matches!(peer.state, PeerState::Ready | PeerState::Absent(_));
        self.peers.iter().filter(|(_, peer)| has_answered(peer)).map(|(id, _)| *id).collect()
    }

    pub fn peer_has_piece(&self, peer: &NodeId, piece: u32) -> bool {
        self.peers.get(peer).is_some_and(|peer| peer.pieces.contains(piece))
    }

    /// The peers that currently respond.
    pub fn known_peers(&self) -> Vec<NodeId> {
        let ready = self.peers.iter().filter(|(_, peer)| peer.state == PeerState::Ready);
        ready.map(|(id, _)| *id).collect()
    }

    /// Stops asking those of the `unwanted` peers that have failed or lack the blob. Each retry may cost a dial.
    /// Members of the site stay, since they may only have begun later.
    pub fn drop_useless_peers(&mut self, unwanted: impl Fn(&NodeId) -> bool) {
        self.peers.retain(|id, peer| {
            // In these states it has neither pieces nor requests.
            let has_failed = matches!(peer.state, PeerState::Backoff(_)) && peer.failures > 0;
            let is_useless = has_failed || matches!(peer.state, PeerState::Absent(_));
            self.locality.is_member(id) || !(is_useless && unwanted(id))
        });
    }

    /// Handles an event and appends the resulting actions to `out`.
    pub fn handle(&mut self, now: Time, event: DownloadEvent, out: &mut Vec<Action>) {
        if self.complete {
            return;
        }
        if self.is_only_news(now, &event) {
            if let DownloadEvent::Answered { peer: id, answer: Answer::News { gained, partial, .. } } = event
            {
                self.on_news(now, id, &gained, &partial);
                self.flush_lease_messages(out);
                self.peers.get_mut(&id).into_iter().for_each(|peer| peer.mark_alive(now));
            }
            return;
        }
        self.extend_deadlines_after_stall(now);
        let affected = self.affected_peers(&event);
        let group_sender = self.fast_path_group_sender(now, &event);
        let received_before = self.received.len();
        match event {
            DownloadEvent::PeerFound { peer, hinted } => {
                let ask_at = if hinted { now } else { self.contact_time(now) };
                self.add_peer(peer, hinted, ask_at);
            }
            DownloadEvent::Answered { peer, answer } => self.on_answer(now, peer, answer, out),
            DownloadEvent::Alive { peer } => {
                if let Some(peer) = self.peers.get_mut(&peer) {
                    peer.mark_alive(now);
                }
                return;
            }
            DownloadEvent::LeaseMessage { peer, ask } => self.on_lease_message(now, peer, &ask),
            DownloadEvent::Lost { peer } => {
                self.leases.on_disconnect(now, peer);
                self.mark_failed(now, peer);
            }
            DownloadEvent::Wake => {}
        }
        if group_sender
            .is_some_and(|id| self.received.len() == received_before && self.peers.contains_key(&id))
        {
            return;
        }
        self.report_received(now, out);
        if self.held.is_full() {
            self.finish(out);
            return;
        }
        self.handle_peer_timeouts(now, out);
        self.leases.expire(now);
        let affected = if self.cancel_late_requests(now, out) { AffectedPeers::All } else { affected };
        self.request_hashes(now, out);
        self.request_pieces(now, affected, out);
        self.release_unusable_leases(now);
        self.flush_lease_messages(out);
        self.deadline = self.compute_deadline(now);
    }

    /// When to call with [`DownloadEvent::Wake`] at the latest; none when complete or without peers.
    pub fn next_deadline(&self) -> Option<Time> {
        self.deadline.filter(|_| !self.complete)
    }

    fn compute_deadline(&self, now: Time) -> Option<Time> {
        let mut is_watching = !self.requested_from.is_empty()
            || !self.hash_fetches.is_empty()
            || !self.locality.is_alone() && !self.claimed.is_full();
        let mut tick = now + TICK;
        let mut next = None;
        for (id, peer) in &self.peers {
            let rests_until = peer.backoff_until();
            is_watching |= rests_until > now || !peer.referrals.is_empty();
            if rests_until > now {
                tick = tick.min(rests_until);
            }
            let report_at = self.needs_report(peer).then_some(self.report_at);
            let silence = peer.silent_at(self.expected_gap(id));
            next = [next, peer.deadline(), silence, report_at].into_iter().flatten().min();
        }
        next.into_iter().chain(is_watching.then_some(tick)).min()
    }

    /// Adds a possible holder, to be contacted at `ask_at` unless it already was.
    fn add_peer(&mut self, id: NodeId, hinted: bool, ask_at: Time) {
        if id == self.me || self.banned.contains(&id) {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.hinted |= hinted;
            if !hinted {
                // It asks for the blob, or was named by others.
                self.leases.restore_coordinator(&id);
            }
            if matches!(peer.state, PeerState::Backoff(until) if until > ask_at && peer.failures == 0) {
                peer.state = PeerState::Backoff(ask_at);
            }
            return;
        }
        let referred = self.peers.values().filter(|peer| !peer.hinted).count();
        let full = self.peers.len() >= PEERS_MAX || !hinted && referred >= self.referred_max();
        if full && !self.evict_peer(hinted) {
            return;
        }
        self.peers.insert(id, Peer::new(hinted, piece_count(self.bytes), ask_at));
    }

    /// The more peers the caller named, the fewer referred ones are needed.
    fn referred_max(&self) -> usize {
        let hinted = self.peers.values().filter(|peer| peer.hinted).count();
        PEERS_TARGET.saturating_sub(hinted).clamp(REFERRED_MIN, REFERRED_MAX)
    }

    /// Evicts the peer with the most failures. A hinted peer is evicted only for another hinted one.
    fn evict_peer(&mut self, for_hinted: bool) -> bool {
        let away = self.peers.iter().filter(|(_, peer)| {
            matches!(peer.state, PeerState::Backoff(_)) && peer.failures > 0 && (for_hinted || !peer.hinted)
        });
        let worst = away.max_by_key(|(_, peer)| (!peer.hinted, peer.failures)).map(|(id, _)| *id);
        worst.is_some_and(|id| self.peers.remove(&id).is_some())
    }

    fn on_answer(&mut self, now: Time, id: NodeId, answer: Answer, out: &mut Vec<Action>) {
        let answer = match answer {
            Answer::Piece { piece, data, .. } => return self.on_piece(now, id, piece, data, out),
            Answer::Group { piece, group, values, data, .. } => {
                return self.on_group(now, id, ReceivedGroup { piece, group, values, data }, out);
            }
            other => other,
        };
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if matches!(peer.state, PeerState::Backoff(_)) {
            return;
        }
        let since = peer.requested_at(&answer);
        if let Some(since) = since {
            self.note_round_trip(now, id, since);
        }
        let Some(peer) = self.peers.get_mut(&id) else { return };
        match answer {
            Answer::Have(have) => match have.pieces().filter(|_| have.bytes == self.bytes) {
                Some(pieces) => {
                    // Whoever announces its whole set gets its pieces from a publisher, and not from the swarm.
                    peer.is_seeder |= peer.state != PeerState::Asked && pieces.held() > peer.pieces.held();
                    peer.state = PeerState::Ready;
                    self.leases.restore_coordinator(&id);
                    if pieces.is_full() {
                        peer.is_seeder = true;
                        self.leases.remove_coordinator(&id);
                    }
                    self.set_pieces(now, id, pieces);
                    let ask_at = self.contact_time(now);
                    have.peers.iter().for_each(|other| self.add_peer(*other, false, ask_at));
                }
                None => self.mark_absent(now, id),
            },
            Answer::NotHere { .. } => self.mark_absent(now, id),
            Answer::Hashes { page, values, .. } => self.on_hash_page(now, id, page, values, out),
            Answer::Refer { piece, peers, .. } => self.on_referral(now, id, piece, peers),
            Answer::Busy { piece, .. } => {
                if peer.busy_until <= now {
                    peer.busy_until = now + peer.busy_pause();
                }
                self.release(now, id, piece);
            }
            Answer::News { gained, partial, .. } => self.on_news(now, id, &gained, &partial),
            Answer::NoMore { piece, .. } => self.on_no_more(now, id, piece),
            Answer::Piece { .. } | Answer::Group { .. } => {}
        }
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.mark_alive(now);
        }
    }

    fn on_referral(&mut self, now: Time, id: NodeId, piece: u32, peers: Vec<NodeId>) {
        let me = self.me;
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| peer.requests.contains_key(&piece)) else {
            return;
        };
        let others = peers.into_iter().filter(|other| *other != me && *other != id);
        let (banned, others): (Vec<NodeId>, Vec<NodeId>) =
            others.partition(|other| self.banned.contains(other));
        let referral = peer.referrals.entry(piece).or_default();
        let is_new = referral.rule_out(banned);
        if !referral.refer(now, others.clone()) && !is_new {
            peer.busy_until = now + BUSY_PAUSE;
        }
        self.release(now, id, piece);
        others.into_iter().for_each(|other| self.add_peer(other, false, now));
    }

    fn on_news(&mut self, now: Time, id: NodeId, gained: &[u32], partial: &[PartialPiece]) {
        partial.iter().for_each(|piece| self.on_partial_offer(id, *piece));
        gained.iter().for_each(|piece| self.on_peer_gained(now, id, *piece));
    }

    fn on_peer_gained(&mut self, now: Time, id: NodeId, piece: u32) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if matches!(peer.state, PeerState::Absent(_)) {
            peer.state = PeerState::Ready;
        }
        peer.partial_offers.remove(&piece);
        if peer.pieces.insert(piece) {
            self.availability[piece as usize] += 1;
            if self.locality.is_member(&id) {
                self.site_availability[piece as usize] += 1;
                self.leases.on_piece_in_site(now, piece);
            }
        }
    }

    fn mark_absent(&mut self, now: Time, id: NodeId) {
        self.leases.suspend_coordinator(&id);
        self.reset_peer(now, id);
        let pause = self.absent_pause(now, &id);
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.state = PeerState::Absent(now + pause);
        }
    }

    /// Releases the requests to a lost or silent peer and schedules a retry.
    fn mark_failed(&mut self, now: Time, id: NodeId) {
        self.reset_peer(now, id);
        let random = self.next_random();
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.state = PeerState::Backoff(now + peer.retry_pause(random));
            peer.failures = peer.failures.saturating_add(1);
            peer.silent = false;
            peer.update_timers(now);
        }
    }

    fn ban(&mut self, now: Time, id: NodeId, out: &mut Vec<Action>) {
        self.reset_peer(now, id);
        self.leases.remove_coordinator(&id);
        self.leases.on_disconnect(now, id);
        self.peers.remove(&id);
        self.banned.push_back(id);
        if self.banned.len() > BANNED_MAX {
            self.banned.pop_front();
        }
        out.push(Action::Send { peer: id, ask: Ask::Forget { blob: self.blob } });
        out.push(Action::Corrupt { peer: id });
    }

    /// Releases all requests to a peer and forgets which pieces it has.
    fn reset_peer(&mut self, now: Time, id: NodeId) {
        self.hash_fetches.retain(|fetch| fetch.peer != id);
        self.set_pieces(now, id, PieceSet::none(piece_count(self.bytes)));
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.pages = 0;
            peer.referrals.clear();
        }
    }

    /// Replaces a peer's piece set and releases requests for pieces it lacks.
    fn set_pieces(&mut self, now: Time, id: NodeId, pieces: PieceSet) {
        let is_near = self.locality.is_member(&id);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let before = std::mem::replace(&mut peer.pieces, pieces);
        peer.partial_offers.clear();
        for piece in before.without(&peer.pieces) {
            self.availability[piece as usize] -= 1;
            if is_near {
                self.site_availability[piece as usize] -= 1;
            }
        }
        for piece in peer.pieces.without(&before) {
            self.availability[piece as usize] += 1;
            if is_near {
                self.site_availability[piece as usize] += 1;
                self.leases.on_piece_in_site(now, piece);
            }
        }
        let lost: Vec<u32> =
            peer.requests.keys().copied().filter(|piece| !peer.pieces.contains(*piece)).collect();
        lost.into_iter().for_each(|piece| self.release(now, id, piece));
    }

    /// Ends a request and returns its lease, so that a missing piece can be requested again.
    fn release(&mut self, now: Time, id: NodeId, piece: u32) {
        if !self.locality.is_member(&id) {
            self.leases.release(now, piece);
        }
        self.remove_peer_request(&id, piece);
        if let Some(asked) = self.requested_from.get_mut(&piece) {
            asked.retain(|other| *other != id);
            if asked.is_empty() {
                self.requested_from.remove(&piece);
                if !self.held.contains(piece) {
                    self.claimed.remove(piece);
                }
            }
        }
    }

    /// Removes a request from the peer's own bookkeeping only.
    fn remove_peer_request(&mut self, id: &NodeId, piece: u32) {
        let was_asked = self.peers.get_mut(id).is_some_and(|peer| peer.requests.remove(&piece).is_some());
        if was_asked && self.is_outside(id) {
            self.in_flight_outside -= 1;
        }
    }

    fn finish(&mut self, out: &mut Vec<Action>) {
        self.complete = true;
        for (id, peer) in &self.peers {
            if !matches!(peer.state, PeerState::Backoff(_)) {
                out.push(Action::Send { peer: *id, ask: Ask::Forget { blob: self.blob } });
            }
        }
        out.push(Action::Complete);
    }

    fn pick(&mut self, among: &[NodeId]) -> Option<NodeId> {
        if among.is_empty() {
            return None;
        }
        let at = self.random_below(among.len() as u64);
        among.get(at).copied()
    }

    fn random_below(&mut self, bound: u64) -> usize {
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

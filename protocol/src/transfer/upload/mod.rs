//! Upload scheduling: decides which requests to serve or refer, and in which order to send.
//!
//! Once a piece is granted to enough peers, later requesters are referred to them, so the origin sends about one copy
//! however many ask at once. A requester that returns with the peers it tried is served, so referrals cannot starve it.
//! Queued requests are served round-robin by peer, under an optional cap.
//!
//! [`Upload::request`] decides and [`Upload::next`] schedules. The driver reads, verifies and sends the bytes.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::allowance::Allowance;
use super::egress::{Egress, Purse};
use super::flight::Flight;
use super::groups::Share;
use super::spread::{Haste, Spread};
use super::wire::PEERS_NAMED_MAX;
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::time::{Span, Time};

/// Copies of a piece that an origin sends before it refers. One, because the publisher pays for each.
pub const COPIES_FROM_ORIGIN: usize = 1;

/// Blobs up to this size go directly to all requesters while the uplink keeps up. A referral's delay costs more than
/// the copy.
pub const SMALL_BYTES_MAX: u64 = 256 * 1024;

/// Copies that a busy relay sends before it refers. With a fan-out of three, 11 receivers are three hops away.
pub const COPIES_FROM_RELAY: usize = 3;

/// How long a grant is remembered: longer than a whole fleet takes to start staging a release.
pub const GRANT_MEMORY: Span = Span::seconds(600);

/// Pieces whose receivers are remembered, at most; the oldest are forgotten and may be copied again.
pub const GRANTS_MAX: usize = 16_384;

/// Queued requests per peer, in full pieces. An honest peer stays below this.
pub const WAITING_PER_PEER_MAX: usize = 32;

/// Peers with requests, at most.
pub const ASKERS_MAX: usize = 256;

/// Pieces handed to the driver and not yet sent, for one peer.
pub const SENDING_PER_PEER_MAX: usize = 2;

/// Pieces handed to the driver and not yet sent, for all peers: 2 MiB of memory.
pub const SENDING_MAX: usize = 32;

/// The [`weight`] of a full piece.
pub const PIECE_WEIGHT: usize = 8;

/// What a piece of a blob of this size counts against limits on work in progress. Up to eight small blobs count as one
/// piece, so they share round trips and packets.
pub fn weight(blob_bytes: u64) -> usize {
    let eighths = blob_bytes.div_ceil(u64::from(super::PIECE_BYTES) / PIECE_WEIGHT as u64);
    usize::try_from(eighths).unwrap_or(PIECE_WEIGHT).clamp(1, PIECE_WEIGHT)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It had the complete blob without fetching it in this run: a publisher, or a node that updated long ago.
    Origin,
    /// It fetches the blob now or did so in this run.
    Relay,
}

/// Blob digest and piece index.
pub type PieceName = (Digest, u32);

#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    pub piece: PieceName,
    pub of: u64,
    pub share: Share,
    /// The share's length, as counted against the cap.
    pub bytes: u32,
    /// Referred peers that did not deliver.
    pub tried: &'a [NodeId],
    /// The requester accepts no more referrals.
    pub insist: bool,
    pub standing: Standing,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Granted. The piece is sent in its turn.
    Wait,
    /// Peers that have the piece or soon will: 1 to [`PEERS_NAMED_MAX`].
    Refer(Vec<NodeId>),
    /// Retry later.
    Busy,
}

/// The next piece to read and send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Serve {
    pub peer: NodeId,
    pub piece: PieceName,
    pub share: Share,
    /// Send one message per group, so that the receiver can relay the first before the last arrives.
    pub apart: bool,
}

#[derive(Clone, Copy)]
struct Granted {
    piece: PieceName,
    share: Share,
    bytes: u32,
    weight: usize,
}

fn total_weight<'a>(requests: impl IntoIterator<Item = &'a Granted>) -> usize {
    requests.into_iter().map(|granted| granted.weight).sum()
}

#[derive(Default)]
struct Asker {
    waiting: VecDeque<Granted>,
    sending: Vec<Granted>,
}

impl Asker {
    fn has(&self, piece: PieceName) -> bool {
        self.sending.iter().chain(&self.waiting).any(|other| other.piece == piece)
    }
}

/// The serving side of all blobs.
pub struct Upload {
    pub egress: Egress,
    /// A relay refers site members only to each other, or they would look outside for a piece that is already inside.
    site: BTreeSet<NodeId>,
    allowance: Option<Allowance>,
    askers: BTreeMap<NodeId, Asker>,
    /// Peers with queued requests.
    turns: VecDeque<NodeId>,
    /// Total weight of the pieces being sent.
    sending: usize,
    spread: Spread,
    flight: Flight,
    /// When slow start allows the next send without an acknowledgement.
    waits: Option<Time>,
    grants: BTreeMap<PieceName, Vec<NodeId>>,
    grant_order: VecDeque<(Time, PieceName)>,
}

impl Upload {
    /// With a cap on payload bytes, or none.
    pub fn new(allowance: Option<Allowance>) -> Self {
        Self {
            egress: Egress::default(),
            site: BTreeSet::new(),
            allowance,
            askers: BTreeMap::new(),
            turns: VecDeque::new(),
            sending: 0,
            spread: Spread::default(),
            flight: Flight::default(),
            waits: None,
            grants: BTreeMap::new(),
            grant_order: VecDeque::new(),
        }
    }

    pub fn set_site(&mut self, site: &[NodeId]) {
        self.site = site.iter().copied().collect();
    }

    /// `None` removes the cap.
    pub fn set_rate(&mut self, now: Time, bytes_per_second: Option<u64>) {
        match (&mut self.allowance, bytes_per_second) {
            (Some(allowance), Some(rate)) => allowance.set_rate(now, rate),
            (allowance, rate) => *allowance = rate.map(|rate| Allowance::new(rate, now)),
        }
    }

    /// Decides on a request for a piece that we hold.
    pub fn request(&mut self, now: Time, peer: NodeId, wanted: Wanted<'_>) -> Verdict {
        self.forget_old_grants(now);
        if self.askers.get(&peer).is_some_and(|asker| asker.has(wanted.piece)) {
            return Verdict::Wait;
        }
        let spent = self.egress.judge(wanted.piece, wanted.bytes) == Purse::Spent;
        let has_room = self.allowance.as_mut().is_none_or(|cap| cap.is_open(now));
        let is_small = wanted.of <= SMALL_BYTES_MAX && has_room && !spent;
        let is_origin = wanted.standing == Standing::Origin;
        let is_backlogged = is_origin && self.flight.is_backlogged(now);
        let is_small = is_small && is_origin && !is_backlogged;
        let haste = if is_small { self.spread.haste(now, wanted.piece) } else { Haste::None };
        if haste == Haste::Soon && !wanted.insist {
            return Verdict::Busy;
        }
        // A relay with spare capacity serves at once: the peers it would refer to are just as busy.
        let is_relay = wanted.standing == Standing::Relay;
        let gives = is_relay && !spent && self.flight.has_room(now, self.waiting());
        if !wanted.share.completes && !gives {
            // More groups are on their way. The request can be served in full or referred then.
            return Verdict::Busy;
        }
        if haste != Haste::Now
            && !gives
            && let Some(peers) = self.referral(peer, &wanted, spent)
        {
            if spent {
                self.egress.referred(&wanted.piece.0);
            }
            return Verdict::Refer(peers);
        }
        if spent
            && (self.is_on_its_way(peer, wanted.piece) || !self.egress.is_stranded(now, wanted.piece, peer))
        {
            return Verdict::Busy;
        }
        // A second copy would only queue up behind the first ones.
        if is_backlogged && self.grants.contains_key(&wanted.piece) {
            return Verdict::Busy;
        }
        if is_origin && haste != Haste::Now && !wanted.insist && !self.spread.may_have(now, peer) {
            return Verdict::Busy;
        }
        if !self.askers.contains_key(&peer) && self.askers.len() >= ASKERS_MAX {
            return Verdict::Busy;
        }
        let asker = self.askers.entry(peer).or_default();
        if total_weight(&asker.waiting) >= WAITING_PER_PEER_MAX * PIECE_WEIGHT {
            return Verdict::Busy;
        }
        if asker.waiting.is_empty() {
            self.turns.push_back(peer);
        }
        let Wanted { piece, share, bytes, .. } = wanted;
        asker.waiting.push_back(Granted { piece, share, bytes, weight: weight(wanted.of) });
        self.egress.charge(wanted.piece, wanted.bytes);
        self.grant(now, peer, wanted.piece);
        if haste == Haste::Now {
            self.flight.hurries(wanted.piece.0);
            self.spread.given_in_haste(now, peer, wanted.piece);
        } else if is_origin {
            self.spread.given(now, peer, wanted.piece);
        }
        Verdict::Wait
    }

    /// The next piece to send, if the cap and windows allow one. The driver must report each with [`Upload::sent`].
    pub fn next(&mut self, now: Time) -> Option<Serve> {
        self.waits = None;
        if self.is_full() || !self.allowance.as_mut().is_none_or(|cap| cap.is_open(now)) {
            return None;
        }
        let (flight, mut waits) = (&self.flight, None::<Time>);
        let turn = self.turns.iter().position(|peer| {
            let Some(first) = self.free_asker(peer).and_then(|asker| asker.waiting.front()) else {
                return false;
            };
            let until = flight.waits(now, first.piece.0);
            waits = waits.into_iter().chain(until).min();
            until.is_none()
        });
        self.waits = waits.filter(|_| turn.is_none());
        let turn = turn?;
        let peer = self.turns.remove(turn)?;
        let asker = self.askers.get_mut(&peer)?;
        let granted = asker.waiting.pop_front()?;
        let Granted { piece, share, .. } = granted;
        asker.sending.push(granted);
        if !asker.waiting.is_empty() {
            self.turns.push_back(peer);
        }
        self.sending += granted.weight;
        if let Some(cap) = &mut self.allowance {
            cap.spend(now, u64::from(granted.bytes));
        }
        let apart = !share.completes || share.groups.count() > 1 && self.flight.is_slow();
        if share.completes {
            // Only completed pieces are acknowledged.
            self.flight.left(now, peer, piece);
        }
        Some(Serve { peer, piece, share, apart })
    }

    fn is_full(&self) -> bool {
        self.sending >= SENDING_MAX * PIECE_WEIGHT
    }

    /// The peer's requests, if another piece may be sent to it.
    fn free_asker(&self, peer: &NodeId) -> Option<&Asker> {
        self.askers
            .get(peer)
            .filter(|asker| total_weight(&asker.sending) < SENDING_PER_PEER_MAX * PIECE_WEIGHT)
    }

    /// Reports the end of a send. Unless `delivered`, the grant is revoked so that nobody is referred to that peer.
    pub fn sent(&mut self, serve: Serve, delivered: bool) {
        let Some(asker) = self.askers.get_mut(&serve.peer) else { return };
        let Some(at) = asker.sending.iter().position(|granted| granted.piece == serve.piece) else {
            return;
        };
        let Granted { bytes, weight, .. } = asker.sending.swap_remove(at);
        self.sending -= weight;
        if asker.sending.is_empty() && asker.waiting.is_empty() {
            self.askers.remove(&serve.peer);
        }
        if delivered {
            self.egress.received(&serve.piece.0, serve.peer);
        } else {
            self.flight.forget(serve.peer, |piece| piece == serve.piece);
            self.revoke(serve.peer, serve.piece, bytes, false);
        }
    }

    /// The peer reports pieces that it received from any source.
    pub fn has(&mut self, now: Time, peer: NodeId, blob: Digest, pieces: &[u32]) {
        for piece in pieces {
            self.spread.has(now, peer, (blob, *piece));
            self.flight.came(now, peer, (blob, *piece));
        }
    }

    /// Drops the request if it is still queued.
    pub fn cancel(&mut self, peer: NodeId, piece: PieceName) {
        self.drop_waiting(peer, |waiting| waiting == piece);
    }

    /// The peer no longer needs anything of `blob`.
    pub fn forget(&mut self, peer: NodeId, blob: Digest) {
        self.drop_waiting(peer, |(waiting, _)| waiting == blob);
        self.flight.forget(peer, |(left, _)| left == blob);
    }

    /// Revokes the peer's undelivered grants.
    pub fn lost(&mut self, peer: NodeId) {
        self.drop_waiting(peer, |_| true);
        if let Some(asker) = self.askers.remove(&peer) {
            self.sending -= total_weight(&asker.sending);
            for Granted { piece, bytes, .. } in asker.sending {
                self.revoke(peer, piece, bytes, true);
            }
        }
        self.egress.lost(peer);
        self.spread.lost(peer);
        self.flight.forget(peer, |_| true);
    }

    /// When to call [`Upload::next`] again. `None` if time alone will not unblock anything.
    pub fn next_deadline(&self) -> Option<Time> {
        if self.is_full() || !self.turns.iter().any(|peer| self.free_asker(peer).is_some()) {
            return None;
        }
        self.allowance.iter().map(Allowance::opens_at).chain(self.waits).max()
    }

    /// Counts the queued requests of all peers.
    pub fn waiting(&self) -> usize {
        self.askers.values().map(|asker| asker.waiting.len()).sum()
    }

    /// Untried peers that were granted the piece. `None` means serve it: the requester insists, already has a grant, or
    /// too few copies were sent. With a spent budget it must have tried everyone.
    fn referral(&self, peer: NodeId, wanted: &Wanted<'_>, spent: bool) -> Option<Vec<NodeId>> {
        if spent {
            return self.referral_for_all(peer, wanted);
        }
        let granted = self.grants.get(&wanted.piece)?;
        let copies = match wanted.standing {
            Standing::Origin => COPIES_FROM_ORIGIN,
            Standing::Relay => COPIES_FROM_RELAY,
        };
        let inside = wanted.standing == Standing::Relay && self.site.contains(&peer);
        let counts = |other: &&NodeId| !inside || self.site.contains(*other);
        let enough = granted.iter().filter(counts).count() >= copies;
        if wanted.insist || !enough || granted.contains(&peer) {
            return None;
        }
        let newest_first = granted.iter().rev().filter(counts).filter(|other| !wanted.tried.contains(other));
        let peers: Vec<NodeId> = newest_first.copied().take(PEERS_NAMED_MAX).collect();
        (!peers.is_empty()).then_some(peers)
    }

    /// Untried peers that were granted the piece or, if none is remembered, that received any of its blob.
    fn referral_for_all(&self, peer: NodeId, wanted: &Wanted<'_>) -> Option<Vec<NodeId>> {
        let granted = self.grants.get(&wanted.piece).into_iter().flatten().rev().copied();
        let mut peers: Vec<NodeId> = granted.filter(|granted| *granted != peer).collect();
        if peers.is_empty() {
            peers = self.egress.receivers(&wanted.piece.0, peer).collect();
        }
        peers.retain(|other| !wanted.tried.contains(other));
        peers.truncate(PEERS_NAMED_MAX);
        (!wanted.insist && !peers.is_empty()).then_some(peers)
    }

    /// Whether the piece is queued or being sent to another peer, which could then relay it.
    fn is_on_its_way(&self, peer: NodeId, piece: PieceName) -> bool {
        let others = self.grants.get(&piece).into_iter().flatten().filter(|other| **other != peer);
        others.filter_map(|other| self.askers.get(other)).any(|asker| asker.has(piece))
    }

    fn grant(&mut self, now: Time, peer: NodeId, piece: PieceName) {
        let granted = self.grants.entry(piece).or_default();
        if granted.is_empty() {
            self.grant_order.push_back((now, piece));
        }
        granted.retain(|other| *other != peer);
        granted.push(peer);
        if granted.len() > PEERS_NAMED_MAX {
            granted.remove(0);
        }
        while self.grant_order.len() > GRANTS_MAX {
            self.forget_oldest_grant();
        }
    }

    /// `maybe_sent` says that part of the piece may have gone out.
    fn revoke(&mut self, peer: NodeId, piece: PieceName, bytes: u32, unknown: bool) {
        self.spread.forget(piece);
        if let Some(granted) = self.grants.get_mut(&piece) {
            granted.retain(|other| *other != peer);
            if granted.is_empty() {
                // Also remove it from `grant_order`, or repeated grants and revocations would fill that queue.
                self.grants.remove(&piece);
                self.grant_order.retain(|(_, other)| *other != piece);
            }
        }
        self.egress.refund(piece, bytes, unknown, self.grants.contains_key(&piece));
    }

    fn forget_old_grants(&mut self, now: Time) {
        while self.grant_order.front().is_some_and(|(at, _)| now.since(*at) > GRANT_MEMORY) {
            self.forget_oldest_grant();
        }
    }

    fn forget_oldest_grant(&mut self) {
        if let Some((_, piece)) = self.grant_order.pop_front() {
            self.grants.remove(&piece);
            self.spread.forget(piece);
        }
    }

    fn drop_waiting(&mut self, peer: NodeId, unwanted: impl Fn(PieceName) -> bool) {
        let Some(asker) = self.askers.get_mut(&peer) else { return };
        let (dropped, kept) = asker.waiting.drain(..).partition(|granted| unwanted(granted.piece));
        asker.waiting = kept;
        let dropped: VecDeque<Granted> = dropped;
        if asker.waiting.is_empty() {
            self.turns.retain(|turn| *turn != peer);
            if asker.sending.is_empty() {
                self.askers.remove(&peer);
            }
        }
        for Granted { piece, bytes, .. } in dropped {
            self.revoke(peer, piece, bytes, false);
        }
    }
}

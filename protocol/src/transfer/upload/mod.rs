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

use super::egress::{BudgetState, Egress};
use super::first_copies::{DirectSend, FirstCopies};
use super::groups::Share;
use super::in_flight::InFlight;
use super::token_bucket::TokenBucket;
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
pub const GRANT_TTL: Span = Span::seconds(600);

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
pub enum HolderRole {
    /// It had the complete blob without fetching it in this run: a publisher, or a node that updated long ago.
    Origin,
    /// It fetches the blob now or did so in this run.
    Relay,
}

/// Blob digest and piece index.
pub type PieceId = (Digest, u32);

#[derive(Clone, Copy, Debug)]
pub struct PieceRequest<'a> {
    pub piece: PieceId,
    pub blob_bytes: u64,
    pub share: Share,
    /// The share's length, as counted against the cap.
    pub bytes: u32,
    /// Referred peers that did not deliver.
    pub tried: &'a [NodeId],
    /// The requester accepts no more referrals.
    pub insist: bool,
    pub role: HolderRole,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UploadDecision {
    /// Granted. The piece is sent in its turn.
    Queued,
    /// Peers that have the piece or soon will: 1 to [`PEERS_NAMED_MAX`].
    Refer(Vec<NodeId>),
    /// Retry later.
    Busy,
}

/// The next piece to read and send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Serve {
    pub peer: NodeId,
    pub piece: PieceId,
    pub share: Share,
    /// Send one message per group, so that the receiver can relay the first before the last arrives.
    pub as_groups: bool,
}

#[derive(Clone, Copy)]
struct GrantedRequest {
    piece: PieceId,
    share: Share,
    bytes: u32,
    weight: usize,
}

fn total_weight<'a>(requests: impl IntoIterator<Item = &'a GrantedRequest>) -> usize {
    requests.into_iter().map(|granted| granted.weight).sum()
}

#[derive(Default)]
struct Asker {
    waiting: VecDeque<GrantedRequest>,
    sending: Vec<GrantedRequest>,
}

impl Asker {
    fn has(&self, piece: PieceId) -> bool {
        self.sending.iter().chain(&self.waiting).any(|other| other.piece == piece)
    }
}

/// The serving side of all blobs.
pub struct Upload {
    pub egress: Egress,
    /// A relay refers site members only to each other, or they would look outside for a piece that is already inside.
    site: BTreeSet<NodeId>,
    bucket: Option<TokenBucket>,
    askers: BTreeMap<NodeId, Asker>,
    /// Peers with queued requests.
    round_robin: VecDeque<NodeId>,
    /// Total weight of the pieces being sent.
    sending: usize,
    first_copies: FirstCopies,
    in_flight: InFlight,
    /// When slow start allows the next send without an acknowledgement.
    blocked_until: Option<Time>,
    grants: BTreeMap<PieceId, Vec<NodeId>>,
    grant_order: VecDeque<(Time, PieceId)>,
}

impl Upload {
    /// With a cap on payload bytes, or none.
    pub fn new(bucket: Option<TokenBucket>) -> Self {
        Self {
            egress: Egress::default(),
            site: BTreeSet::new(),
            bucket,
            askers: BTreeMap::new(),
            round_robin: VecDeque::new(),
            sending: 0,
            first_copies: FirstCopies::default(),
            in_flight: InFlight::default(),
            blocked_until: None,
            grants: BTreeMap::new(),
            grant_order: VecDeque::new(),
        }
    }

    pub fn set_site(&mut self, site: &[NodeId]) {
        self.site = site.iter().copied().collect();
    }

    /// `None` removes the cap.
    pub fn set_rate(&mut self, now: Time, bytes_per_second: Option<u64>) {
        match (&mut self.bucket, bytes_per_second) {
            (Some(bucket), Some(rate)) => bucket.set_rate(now, rate),
            (bucket, rate) => *bucket = rate.map(|rate| TokenBucket::new(rate, now)),
        }
    }

    /// Decides on a request for a piece that we hold.
    pub fn request(&mut self, now: Time, peer: NodeId, wanted: PieceRequest<'_>) -> UploadDecision {
        self.forget_old_grants(now);
        if self.askers.get(&peer).is_some_and(|asker| asker.has(wanted.piece)) {
            return UploadDecision::Queued;
        }
        let spent = self.egress.budget_state(wanted.piece, wanted.bytes) == BudgetState::Spent;
        let has_capacity = self.bucket.as_mut().is_none_or(|cap| cap.is_open(now));
        let is_small = wanted.blob_bytes <= SMALL_BYTES_MAX && has_capacity && !spent;
        let is_origin = wanted.role == HolderRole::Origin;
        let is_backlogged = is_origin && self.in_flight.is_backlogged(now);
        let is_small = is_small && is_origin && !is_backlogged;
        let direct =
            if is_small { self.first_copies.check_direct_send(now, wanted.piece) } else { DirectSend::None };
        if direct == DirectSend::Soon && !wanted.insist {
            return UploadDecision::Busy;
        }
        // A relay with spare capacity serves at once: the peers it would refer to are just as busy.
        let is_relay = wanted.role == HolderRole::Relay;
        let relays_now = is_relay && !spent && self.in_flight.has_capacity(now, self.waiting());
        if !wanted.share.completes && !relays_now {
            // More groups are on their way. The request can be served in full or referred then.
            return UploadDecision::Busy;
        }
        if direct != DirectSend::Now
            && !relays_now
            && let Some(peers) = self.referral(peer, &wanted, spent)
        {
            if spent {
                self.egress.count_referral(&wanted.piece.0);
            }
            return UploadDecision::Refer(peers);
        }
        if spent
            && (self.is_pending_for_other(peer, wanted.piece)
                || !self.egress.is_stranded(now, wanted.piece, peer))
        {
            return UploadDecision::Busy;
        }
        // A second copy would only queue up behind the first ones.
        if is_backlogged && self.grants.contains_key(&wanted.piece) {
            return UploadDecision::Busy;
        }
        if is_origin && direct != DirectSend::Now && !wanted.insist && !self.first_copies.may_grant(now, peer)
        {
            return UploadDecision::Busy;
        }
        if !self.askers.contains_key(&peer) && self.askers.len() >= ASKERS_MAX {
            return UploadDecision::Busy;
        }
        let asker = self.askers.entry(peer).or_default();
        if total_weight(&asker.waiting) >= WAITING_PER_PEER_MAX * PIECE_WEIGHT {
            return UploadDecision::Busy;
        }
        if asker.waiting.is_empty() {
            self.round_robin.push_back(peer);
        }
        let PieceRequest { piece, share, bytes, .. } = wanted;
        asker.waiting.push_back(GrantedRequest { piece, share, bytes, weight: weight(wanted.blob_bytes) });
        self.egress.charge(wanted.piece, wanted.bytes);
        self.grant(now, peer, wanted.piece);
        if direct == DirectSend::Now {
            self.in_flight.skip_slow_start(wanted.piece.0);
            self.first_copies.record_direct_send(now, peer, wanted.piece);
        } else if is_origin {
            self.first_copies.record_grant(now, peer, wanted.piece);
        }
        UploadDecision::Queued
    }

    /// The next piece to send, if the cap and windows allow one. The driver must report each with [`Upload::sent`].
    pub fn next(&mut self, now: Time) -> Option<Serve> {
        self.blocked_until = None;
        if self.is_full() || !self.bucket.as_mut().is_none_or(|cap| cap.is_open(now)) {
            return None;
        }
        let flight = &self.in_flight;
        let mut waits = None::<Time>;
        let turn = self.round_robin.iter().position(|peer| {
            let Some(first) = self.free_asker(peer).and_then(|asker| asker.waiting.front()) else {
                return false;
            };
            let until = flight.blocked_until(now, first.piece.0);
            waits = waits.into_iter().chain(until).min();
            until.is_none()
        });
        self.blocked_until = waits.filter(|_| turn.is_none());
        let turn = turn?;
        let peer = self.round_robin.remove(turn)?;
        let asker = self.askers.get_mut(&peer)?;
        let granted = asker.waiting.pop_front()?;
        let GrantedRequest { piece, share, .. } = granted;
        asker.sending.push(granted);
        if !asker.waiting.is_empty() {
            self.round_robin.push_back(peer);
        }
        self.sending += granted.weight;
        if let Some(cap) = &mut self.bucket {
            cap.spend(now, u64::from(granted.bytes));
        }
        let apart = !share.completes || share.groups.count() > 1 && self.in_flight.is_slow();
        if share.completes {
            // Only completed pieces are acknowledged.
            self.in_flight.on_sent(now, peer, piece);
        }
        Some(Serve { peer, piece, share, as_groups: apart })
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
        let GrantedRequest { bytes, weight, .. } = asker.sending.swap_remove(at);
        self.sending -= weight;
        if asker.sending.is_empty() && asker.waiting.is_empty() {
            self.askers.remove(&serve.peer);
        }
        if delivered {
            self.egress.add_receiver(&serve.piece.0, serve.peer);
        } else {
            self.in_flight.forget(serve.peer, |piece| piece == serve.piece);
            self.revoke(serve.peer, serve.piece, bytes, false);
        }
    }

    /// The peer reports pieces that it received from any source.
    pub fn on_report(&mut self, now: Time, peer: NodeId, blob: Digest, pieces: &[u32]) {
        for piece in pieces {
            self.first_copies.on_report(now, peer, (blob, *piece));
            self.in_flight.on_ack(now, peer, (blob, *piece));
        }
    }

    /// Drops the request if it is still queued.
    pub fn cancel(&mut self, peer: NodeId, piece: PieceId) {
        self.drop_waiting(peer, |waiting| waiting == piece);
    }

    /// The peer no longer needs anything of `blob`.
    pub fn forget(&mut self, peer: NodeId, blob: Digest) {
        self.drop_waiting(peer, |(waiting, _)| waiting == blob);
        self.in_flight.forget(peer, |(left, _)| left == blob);
    }

    /// Revokes the peer's undelivered grants.
    pub fn on_disconnect(&mut self, peer: NodeId) {
        self.drop_waiting(peer, |_| true);
        if let Some(asker) = self.askers.remove(&peer) {
            self.sending -= total_weight(&asker.sending);
            for GrantedRequest { piece, bytes, .. } in asker.sending {
                self.revoke(peer, piece, bytes, true);
            }
        }
        self.egress.on_disconnect(peer);
        self.first_copies.on_disconnect(peer);
        self.in_flight.forget(peer, |_| true);
    }

    /// When to call [`Upload::next`] again. `None` if time alone will not unblock anything.
    pub fn next_deadline(&self) -> Option<Time> {
        if self.is_full() || !self.round_robin.iter().any(|peer| self.free_asker(peer).is_some()) {
            return None;
        }
        self.bucket.iter().map(TokenBucket::opens_at).chain(self.blocked_until).max()
    }

    /// Counts the queued requests of all peers.
    pub fn waiting(&self) -> usize {
        self.askers.values().map(|asker| asker.waiting.len()).sum()
    }

    /// Untried peers that were granted the piece. `None` means serve it: the requester insists, already has a grant, or
    /// too few copies were sent. With a spent budget it must have tried everyone.
    fn referral(&self, peer: NodeId, wanted: &PieceRequest<'_>, spent: bool) -> Option<Vec<NodeId>> {
        if spent {
            return self.referral_over_budget(peer, wanted);
        }
        let granted = self.grants.get(&wanted.piece)?;
        let copies = match wanted.role {
            HolderRole::Origin => COPIES_FROM_ORIGIN,
            HolderRole::Relay => COPIES_FROM_RELAY,
        };
        let inside = wanted.role == HolderRole::Relay && self.site.contains(&peer);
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
    fn referral_over_budget(&self, peer: NodeId, wanted: &PieceRequest<'_>) -> Option<Vec<NodeId>> {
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
    fn is_pending_for_other(&self, peer: NodeId, piece: PieceId) -> bool {
        let others = self.grants.get(&piece).into_iter().flatten().filter(|other| **other != peer);
        others.filter_map(|other| self.askers.get(other)).any(|asker| asker.has(piece))
    }

    fn grant(&mut self, now: Time, peer: NodeId, piece: PieceId) {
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
    fn revoke(&mut self, peer: NodeId, piece: PieceId, bytes: u32, maybe_sent: bool) {
        self.first_copies.forget(piece);
        if let Some(granted) = self.grants.get_mut(&piece) {
            granted.retain(|other| *other != peer);
            if granted.is_empty() {
                // Also remove it from `grant_order`, or repeated grants and revocations would fill that queue.
                self.grants.remove(&piece);
                self.grant_order.retain(|(_, other)| *other != piece);
            }
        }
        self.egress.refund(piece, bytes, maybe_sent, self.grants.contains_key(&piece));
    }

    fn forget_old_grants(&mut self, now: Time) {
        while self.grant_order.front().is_some_and(|(at, _)| now.since(*at) > GRANT_TTL) {
            self.forget_oldest_grant();
        }
    }

    fn forget_oldest_grant(&mut self) {
        if let Some((_, piece)) = self.grant_order.pop_front() {
            self.grants.remove(&piece);
            self.first_copies.forget(piece);
        }
    }

    fn drop_waiting(&mut self, peer: NodeId, unwanted: impl Fn(PieceId) -> bool) {
        let Some(asker) = self.askers.get_mut(&peer) else { return };
        let (dropped, kept) = asker.waiting.drain(..).partition(|granted| unwanted(granted.piece));
        asker.waiting = kept;
        let dropped: VecDeque<GrantedRequest> = dropped;
        if asker.waiting.is_empty() {
            self.round_robin.retain(|turn| *turn != peer);
            if asker.sending.is_empty() {
                self.askers.remove(&peer);
            }
        }
        for GrantedRequest { piece, bytes, .. } in dropped {
            self.revoke(peer, piece, bytes, false);
        }
    }
}

//! Per-peer state of a download: its pieces, requests in flight, timing, backoff and referrals.

use std::collections::BTreeMap;

use super::{BUSY_PAUSE, REQUESTS_PER_PEER};
use crate::backoff::Backoff;
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::transfer::groups::GroupSet;
use crate::transfer::pieces::PieceSet;
use crate::transfer::round_trip::RoundTrip;
use crate::transfer::wire::{Answer, PEERS_NAMED_MAX};

/// Used until the peer's speed is known.
const INITIAL_TIMEOUT: Span = Span::seconds(10);
/// A busy machine may stall for a second.
const TIMEOUT_MIN: Span = Span::seconds(2);
/// Half the time for which a silent stream is kept open.
const TIMEOUT_MAX: Span = Span::seconds(60);
/// The pauses after failures.
const RETRY: Backoff<Span> = Backoff::new(Span::milliseconds(250), Span::seconds(15));
/// Longest wait on a referral, even if the referred peers respond.
const REFERRAL_CEILING: Span = Span::seconds(60);
/// Minimum silence before a peer's requests are moved to others.
const SILENCE_FLOOR: Span = Span::milliseconds(250);
/// Backoff after a peer is first late. It is short because any machine may stall once.
const FIRST_LAG_BACKOFF: Span = Span::seconds(1);
/// Doubled for each repeat, giving 4 s to 32 s.
const LAG_BACKOFF_BASE: Span = Span::seconds(2);
/// Requests in flight before the first answer. Kept small because other peers may deliver sooner.
const FIRST_WINDOW: usize = 2;
/// The pauses after busy answers.
const BUSY: Backoff<Span> = Backoff::new(Span::milliseconds(10), BUSY_PAUSE);
/// Shorter gaps between pieces cannot be measured in milliseconds, so such peers get the full window.
const MEASURABLE_GAP_MIN: Span = Span::milliseconds(4);
/// Silence threshold until timings are known.
const FIRST_SILENCE: Span = Span::seconds(5);

/// Partial pieces remembered per peer.
pub(super) const PARTIAL_OFFERS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerState {
    /// Asked what it has; no answer yet.
    Asked,
    /// Answered: may be asked for pieces.
    Ready,
    /// Has nothing of the blob; asked again at that time.
    Absent(Time),
    /// Failed or silent; asked again at that time.
    Backoff(Time),
}

/// The groups of a piece that a peer advertised.
#[derive(Clone, Copy)]
pub(super) struct Offer {
    pub(super) groups: GroupSet,
    /// Advertised since our last request for the piece.
    pub(super) is_new: bool,
}

pub(super) struct Peer {
    /// Named by the caller, not by another peer.
    pub(super) hinted: bool,
    pub(super) state: PeerState,
    pub(super) pieces: PieceSet,
    /// At most [`PARTIAL_OFFERS_MAX`].
    pub(super) partial_offers: BTreeMap<u32, Offer>,
    /// Requests in flight, with their send times.
    pub(super) requests: BTreeMap<u32, Time>,
    /// Hash pages in flight.
    pub(super) pages: usize,
    pub(super) referrals: BTreeMap<u32, Referral>,
    pub(super) busy_until: Time,
    /// Busy answers since its last piece.
    pub(super) busy_count: u32,
    /// It has the complete blob, or is being given it by a publisher. So it gets our progress reports.
    pub(super) is_seeder: bool,
    /// How many of our received pieces were reported to it.
    pub(super) reported: usize,
    /// Start of the wait for its next piece: the previous arrival, or the request.
    pub(super) waiting_since: Option<Time>,
    fastest_request: Option<Span>,
    /// Time between consecutive pieces.
    gap: RoundTrip,
    /// End of the backoff for being late.
    lags_until: Time,
    /// Times it was late since its last piece.
    lag_count: u32,
    /// Unusually quiet while an answer is outstanding, so its requests may be moved.
    pub(super) silent: bool,
    /// When it was last asked what it has.
    pub(super) asked_at: Time,
    pub(super) min_round_trip: Option<Span>,
    /// Start of the current silence, while an answer is outstanding.
    unanswered_since: Option<Time>,
    pub(super) last_seen: Time,
    /// Failures since its last piece.
    pub(super) failures: u32,
    round_trip: RoundTrip,
}

impl Peer {
    pub(super) fn new(hinted: bool, pieces: u32, now: Time) -> Self {
        Self {
            hinted,
            state: PeerState::Backoff(now),
            pieces: PieceSet::none(pieces),
            partial_offers: BTreeMap::new(),
            requests: BTreeMap::new(),
            pages: 0,
            referrals: BTreeMap::new(),
            busy_until: Time(0),
            busy_count: 0,
            is_seeder: false,
            reported: 0,
            waiting_since: None,
            fastest_request: None,
            gap: RoundTrip::default(),
            lags_until: Time(0),
            lag_count: 0,
            silent: false,
            asked_at: now,
            min_round_trip: None,
            unanswered_since: None,
            last_seen: now,
            failures: 0,
            round_trip: RoundTrip::default(),
        }
    }

    /// Silence after which the peer counts as failed.
    pub(super) fn timeout(&self) -> Span {
        let timeout = self.round_trip.estimate().unwrap_or(INITIAL_TIMEOUT).max(TIMEOUT_MIN);
        Backoff::new(timeout, TIMEOUT_MAX).after(self.failures.min(5))
    }

    /// In the endgame, how long a request may take before a second peer is asked.
    pub(super) fn hedge_delay(&self) -> Span {
        self.round_trip.mean().times(2).max(Span::seconds(1)).min(TIMEOUT_MAX)
    }

    /// Counts a busy answer and returns the backoff.
    pub(super) fn busy_pause(&mut self) -> Span {
        let pause = BUSY.after(self.busy_count);
        self.busy_count += 1;
        pause
    }

    /// Backoff before the next attempt, with up to 25 % jitter so that peers do not retry together.
    pub(super) fn retry_pause(&self, random: u64) -> Span {
        let pause = RETRY.after(self.failures);
        Span(pause.0 + random % (pause.0 / 4 + 1))
    }

    /// Returns the time since the request and since the previous piece. `None` if `piece` was not requested.
    pub(super) fn record_arrival(&mut self, now: Time, piece: u32) -> Option<(Span, Span)> {
        let took = now.since(*self.requests.get(&piece)?);
        let pause = now.since(self.waiting_since.unwrap_or(now));
        self.waiting_since = Some(now);
        self.round_trip.sample(took);
        self.gap.sample(pause);
        self.fastest_request = Some(self.fastest_request.map_or(took, |soonest| soonest.min(took)));
        self.lag_count = 0;
        Some((took, pause))
    }

    /// Backs off from a late peer and shrinks its window.
    pub(super) fn mark_lagging(&mut self, now: Time) {
        self.lags_until = now
            + if self.lag_count == 0 {
                FIRST_LAG_BACKOFF
            } else {
                LAG_BACKOFF_BASE.times(1 << self.lag_count.min(4))
            };
        self.lag_count += 1;
    }

    /// Whether it is silent, or was late or failed since its last piece.
    pub(super) fn is_lagging(&self) -> bool {
        self.silent || self.lag_count > 0 || self.failures > 0
    }

    /// Requests allowed in flight: twice the bandwidth-delay product, so the peer never idles. More would only queue
    /// there when another peer might serve them.
    fn window(&self) -> usize {
        if self.lag_count > 0 || self.failures > 0 {
            return 1;
        }
        let Some(soonest) = self.fastest_request else { return FIRST_WINDOW };
        let between = self.gap.mean().0;
        if between < MEASURABLE_GAP_MIN.0 {
            return REQUESTS_PER_PEER;
        }
        let ahead = soonest.0.max(1).div_ceil(between).saturating_mul(2);
        usize::try_from(ahead).unwrap_or(usize::MAX).min(REQUESTS_PER_PEER)
    }

    pub(super) fn backoff_until(&self) -> Time {
        self.busy_until.max(self.lags_until)
    }

    /// Whether one more piece may be requested.
    pub(super) fn has_capacity(&self, now: Time) -> bool {
        self.has_capacity_after(now, 0)
    }

    /// Like `has_capacity`, with `reserved` requests about to be sent.
    pub(super) fn has_capacity_after(&self, now: Time, reserved: usize) -> bool {
        self.may_be_asked(now) && self.requests.len() + reserved < self.window()
    }

    /// Whether it is responsive and not in backoff.
    pub(super) fn may_be_asked(&self, now: Time) -> bool {
        self.state == PeerState::Ready && !self.silent && now >= self.backoff_until()
    }

    /// When the peer will count as silent, if an answer is outstanding. Uses its own gap between pieces, or else
    /// `usual`, that of other peers.
    pub(super) fn silent_at(&self, usual: Option<Span>) -> Option<Time> {
        let threshold = self.gap.reliable_estimate().or(usual).unwrap_or(FIRST_SILENCE).max(SILENCE_FLOOR);
        self.unanswered_since
            .filter(|_| self.state == PeerState::Ready && !self.silent)
            .map(|since| since + threshold)
    }

    /// Whether it is marked silent and has not answered for at least `least`.
    pub(super) fn is_silent_for(&self, now: Time, least: Span) -> bool {
        self.silent && self.unanswered_since.is_some_and(|since| since + least <= now)
    }

    /// Discounts the time for which this node was stalled.
    pub(super) fn extend_deadlines(&mut self, now: Time, stall: Span) {
        let later = |since: Time| (since + stall).min(now);
        self.unanswered_since = self.unanswered_since.map(later);
        self.waiting_since = self.waiting_since.map(later);
    }

    /// When the matching request was sent, if `answer` is usable as a round-trip sample.
    pub(super) fn requested_at(&self, answer: &Answer) -> Option<Time> {
        match answer {
            Answer::Have(_) | Answer::NotHere { .. } => {
                (self.state == PeerState::Asked).then_some(self.asked_at)
            }
            Answer::Refer { piece, .. } | Answer::Busy { piece, .. } => self.requests.get(piece).copied(),
            Answer::Hashes { .. }
            | Answer::Piece { .. }
            | Answer::Group { .. }
            | Answer::NoMore { .. }
            | Answer::News { .. } => None,
        }
    }

    pub(super) fn mark_alive(&mut self, now: Time) {
        self.silent = false;
        self.last_seen = now;
        self.unanswered_since = None;
        self.update_timers(now);
    }

    /// Call after every request or answer.
    pub(super) fn update_timers(&mut self, now: Time) {
        let asked = !self.requests.is_empty() || self.pages > 0;
        let owed = self.state == PeerState::Asked || asked || self.silent;
        self.unanswered_since = owed.then(|| self.unanswered_since.unwrap_or(now));
        self.waiting_since = (!self.requests.is_empty()).then(|| self.waiting_since.unwrap_or(now));
    }

    /// Whether it may still receive a piece that `holder` granted it before `since`. A failed peer counts for `limit`
    /// after it was last seen.
    fn may_still_receive(&self, now: Time, since: Time, holder: &Self, limit: Span) -> bool {
        match self.state {
            PeerState::Backoff(_) => self.failures == 0,
            PeerState::Absent(_) => false,
            PeerState::Asked if self.failures > 0 => now < self.last_seen + limit,
            PeerState::Ready if self.is_lagging() => false,
            PeerState::Asked | PeerState::Ready => {
                now < since.max(self.last_seen) + self.timeout().max(holder.timeout())
            }
        }
    }

    /// When the peer times out or is due for a retry.
    pub(super) fn deadline(&self) -> Option<Time> {
        match self.state {
            PeerState::Absent(until) | PeerState::Backoff(until) => Some(until),
            PeerState::Asked | PeerState::Ready => self.unanswered_since.map(|since| since + self.timeout()),
        }
    }
}

/// State of a request that a holder referred to other peers.
#[derive(Default)]
pub(super) struct Referral {
    /// Peers to wait for. Empty while the holder is asked again.
    pub(super) referred: Vec<NodeId>,
    /// Peers that did not deliver.
    pub(super) tried: Vec<NodeId>,
    pub(super) since: Time,
}

impl Referral {
    /// Records a referral. Returns false if all its peers were already tried.
    pub(super) fn refer(&mut self, now: Time, peers: Vec<NodeId>) -> bool {
        self.referred = peers.into_iter().filter(|peer| !self.tried.contains(peer)).collect();
        self.since = now;
        !self.referred.is_empty()
    }

    /// Marks `peers` as tried. Returns whether any was new.
    pub(super) fn rule_out(&mut self, peers: Vec<NodeId>) -> bool {
        let before = self.tried.len();
        for peer in peers {
            if !self.tried.contains(&peer) {
                self.tried.push(peer);
            }
        }
        self.tried.len() > before
    }

    /// Marks the awaited peers as tried.
    pub(super) fn give_up(&mut self) {
        self.tried.append(&mut self.referred);
        let surplus = self.tried.len().saturating_sub(PEERS_NAMED_MAX);
        self.tried.drain(..surplus);
    }

    /// Whether `tried` fills a request, so that we must insist.
    pub(super) fn is_exhausted(&self) -> bool {
        self.tried.len() >= PEERS_NAMED_MAX
    }

    /// Whether a referred peer may still get the piece from `holder`, which may be as slow for it as for us. `late` is
    /// the request timeout.
    pub(super) fn is_pending(
        &self,
        now: Time,
        holder: &Peer,
        peers: &BTreeMap<NodeId, Peer>,
        late: Option<Span>,
    ) -> bool {
        let limit = late.map_or(REFERRAL_CEILING, |late| late.times(2).min(REFERRAL_CEILING));
        now < self.since + limit
            && self.referred.iter().any(|referred| match peers.get(referred) {
                Some(peer) => peer.may_still_receive(now, self.since, holder, limit),
                // It did not fit in the peer table, but our peers will get the piece from it.
                None => now < self.since + holder.timeout(),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::PublicKey;

    #[test]
    fn window_stays_open_at_any_response_time() {
        for (took, between) in [(0, 0), (0, 100), (1, 16), (50, 7), (5_000, 5_000), (60_000, 1)] {
            let mut peer = Peer::new(true, 64, Time(0));
            peer.state = PeerState::Ready;
            for round in 1..10 {
                let now = Time(round * 100_000);
                peer.requests.insert(0, now - Span(took));
                peer.waiting_since = Some(now - Span(between));
                peer.record_arrival(now, 0);
                peer.requests.clear();
                assert!(peer.has_capacity(now), "{took} ms, {between} ms");
                assert!((2..=REQUESTS_PER_PEER).contains(&peer.window()));
            }
        }
    }

    #[test]
    fn referral_waits_for_a_new_peer_but_not_for_a_failed_silent_one() {
        let now = Time(5000);
        let holder = Peer::new(true, 64, Time(0));
        let other = PublicKey([1; 32]);
        let mut referral = Referral::default();
        referral.refer(now, vec![other]);
        let stands = |failures| {
            let mut peer = Peer::new(false, 64, Time(0));
            peer.state = PeerState::Asked;
            peer.failures = failures;
            referral.is_pending(now, &holder, &BTreeMap::from([(other, peer)]), Some(Span::seconds(2)))
        };
        assert!(stands(0) && !stands(1));
    }
}

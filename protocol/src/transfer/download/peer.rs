//! Per-peer state of a download: its pieces, requests in flight, timing, backoff and referrals.

use std::collections::BTreeMap;

use super::{BUSY_PAUSE, REQUESTS_PER_PEER};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::transfer::groups::GroupSet;
use crate::transfer::pieces::PieceSet;
use crate::transfer::round_trip::RoundTrip;
use crate::transfer::wire::{Answer, PEERS_NAMED_MAX};

/// Used until the peer's speed is known.
const FIRST_PATIENCE: Span = Span::seconds(10);
/// A busy machine may stall for a second.
const PATIENCE_FLOOR: Span = Span::seconds(2);
/// Half the time for which a silent stream is kept open.
const PATIENCE_CEILING: Span = Span::seconds(60);
/// Initial backoff after a failure. It doubles with each one.
const RETRY_FLOOR: Span = Span::milliseconds(250);
const RETRY_CEILING: Span = Span::seconds(15);
/// Longest wait on a referral, even if the referred peers respond.
const REFERRAL_CEILING: Span = Span::seconds(60);
/// Minimum silence before a peer's requests are moved to others.
const SILENCE_FLOOR: Span = Span::milliseconds(250);
/// Backoff after a peer is first late. It is short because any machine may stall once.
const FIRST_LAG: Span = Span::seconds(1);
/// Doubled for each repeat, giving 4 s to 32 s.
const LAG: Span = Span::seconds(2);
/// Requests in flight before the first answer. Kept small because other peers may deliver sooner.
const FIRST_WINDOW: usize = 2;
/// Initial backoff from a busy peer. It doubles up to [`BUSY_PAUSE`].
const FIRST_BUSY_PAUSE: Span = Span::milliseconds(10);
/// Shorter gaps between pieces cannot be measured in milliseconds, so such peers get the full window.
const BETWEEN_SURE: Span = Span::milliseconds(4);
/// Silence threshold until timings are known.
const FIRST_SILENCE: Span = Span::seconds(5);

/// Partial pieces remembered per peer.
pub(super) const BEGUN_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// Asked what it has; no answer yet.
    Asked,
    /// Answered: may be asked for pieces.
    Ready,
    /// Has nothing of the blob; asked again at that time.
    Absent(Time),
    /// Failed or silent; asked again at that time.
    Away(Time),
}

/// The groups of a piece that a peer advertised.
#[derive(Clone, Copy)]
pub(super) struct Offer {
    pub(super) here: GroupSet,
    /// Advertised since our last request for the piece.
    pub(super) is_news: bool,
}

pub(super) struct Peer {
    /// Named by the caller, not by another peer.
    pub(super) hinted: bool,
    pub(super) standing: Standing,
    pub(super) pieces: PieceSet,
    /// At most [`PARTIAL_OFFERS_MAX`].
    pub(super) begun: BTreeMap<u32, Offer>,
    /// Requests in flight, with their send times.
    pub(super) asked: BTreeMap<u32, Time>,
    /// Hash pages in flight.
    pub(super) pages: usize,
    pub(super) refusals: BTreeMap<u32, Refusal>,
    pub(super) busy_until: Time,
    /// Busy answers since its last piece.
    pub(super) busies: u32,
    /// It advertised the complete blob, so it gets our progress reports.
    pub(super) whole: bool,
    /// How many of our received pieces were reported to it.
    pub(super) told: usize,
    /// Start of the wait for its next piece: the previous arrival, or the request.
    pub(super) next_since: Option<Time>,
    soonest: Option<Span>,
    /// Time between consecutive pieces.
    between: RoundTrip,
    /// End of the backoff for being late.
    lags_until: Time,
    /// Times it was late since its last piece.
    lags: u32,
    /// Unusually quiet while an answer is outstanding, so its requests may be moved.
    pub(super) silent: bool,
    /// When it was last asked what it has.
    pub(super) asked_at: Time,
    pub(super) least: Option<Span>,
    /// Start of the current silence, while an answer is outstanding.
    owed_since: Option<Time>,
    pub(super) heard: Time,
    /// Failures since its last piece.
    pub(super) failures: u32,
    round_trip: RoundTrip,
}

impl Peer {
    pub(super) fn new(hinted: bool, pieces: u32, now: Time) -> Self {
        Self {
            hinted,
            standing: Standing::Away(now),
            pieces: PieceSet::none(pieces),
            begun: BTreeMap::new(),
            asked: BTreeMap::new(),
            pages: 0,
            refusals: BTreeMap::new(),
            busy_until: Time(0),
            busies: 0,
            whole: false,
            told: 0,
            next_since: None,
            soonest: None,
            between: RoundTrip::default(),
            lags_until: Time(0),
            lags: 0,
            silent: false,
            asked_at: now,
            least: None,
            owed_since: None,
            heard: now,
            failures: 0,
            round_trip: RoundTrip::default(),
        }
    }

    /// Silence after which the peer counts as failed.
    pub(super) fn patience(&self) -> Span {
        let patience = self.round_trip.estimate().unwrap_or(FIRST_PATIENCE).max(PATIENCE_FLOOR);
        patience.times(1 << self.failures.min(5)).min(PATIENCE_CEILING)
    }

    /// In the endgame, how long a request may take before a second peer is asked.
    pub(super) fn hedge(&self) -> Span {
        self.round_trip.mean().times(2).max(Span::seconds(1)).min(PATIENCE_CEILING)
    }

    /// Counts a busy answer and returns the backoff.
    pub(super) fn busy_pause(&mut self) -> Span {
        let pause = FIRST_BUSY_PAUSE.times(1 << self.busies.min(10)).min(BUSY_PAUSE);
        self.busies += 1;
        pause
    }

    /// Backoff before the next attempt, with up to 25 % jitter so that peers do not retry together.
    pub(super) fn retry_pause(&self, random: u64) -> Span {
        let pause = RETRY_FLOOR.times(1 << self.failures.min(10)).min(RETRY_CEILING);
        Span(pause.0 + random % (pause.0 / 4 + 1))
    }

    /// Returns the time since the request and since the previous piece. `None` if `piece` was not requested.
    pub(super) fn measured(&mut self, now: Time, piece: u32) -> Option<(Span, Span)> {
        let took = now.since(*self.asked.get(&piece)?);
        let pause = now.since(self.next_since.unwrap_or(now));
        self.next_since = Some(now);
        self.round_trip.sample(took);
        self.between.sample(pause);
        self.soonest = Some(self.soonest.map_or(took, |soonest| soonest.min(took)));
        self.lags = 0;
        Some((took, pause))
    }

    /// Backs off from a late peer and shrinks its window.
    pub(super) fn lags(&mut self, now: Time) {
        self.lags_until = now + if self.lags == 0 { FIRST_LAG } else { LAG.times(1 << self.lags.min(4)) };
        self.lags += 1;
    }

    /// Whether it is silent, or was late or failed since its last piece.
    pub(super) fn is_lagging(&self) -> bool {
        self.silent || self.lags > 0 || self.failures > 0
    }

    /// Requests allowed in flight: twice the bandwidth-delay product, so the peer never idles. More would only queue
    /// there when another peer might serve them.
    fn window(&self) -> usize {
        if self.lags > 0 || self.failures > 0 {
            return 1;
        }
        let Some(soonest) = self.soonest else { return FIRST_WINDOW };
        let between = self.between.mean().0;
        if between < BETWEEN_SURE.0 {
            return REQUESTS_PER_PEER;
        }
        let ahead = soonest.0.max(1).div_ceil(between).saturating_mul(2);
        usize::try_from(ahead).unwrap_or(usize::MAX).min(REQUESTS_PER_PEER)
    }

    pub(super) fn rests_until(&self) -> Time {
        self.busy_until.max(self.lags_until)
    }

    /// Whether one more piece may be requested.
    pub(super) fn has_room(&self, now: Time) -> bool {
        self.has_room_beside(now, 0)
    }

    /// Like `has_capacity`, with `reserved` requests about to be sent.
    pub(super) fn has_room_beside(&self, now: Time, kept: usize) -> bool {
        self.may_be_asked(now) && self.asked.len() + kept < self.window()
    }

    /// Whether it is responsive and not in backoff.
    pub(super) fn may_be_asked(&self, now: Time) -> bool {
        self.standing == Standing::Ready && !self.silent && now >= self.rests_until()
    }

    /// When the peer will count as silent, if an answer is outstanding. Uses its own gap between pieces, or else
    /// `usual`, that of other peers.
    pub(super) fn silence(&self, usual: Option<Span>) -> Option<Time> {
        let habit = self.between.settled().or(usual).unwrap_or(FIRST_SILENCE).max(SILENCE_FLOOR);
        self.owed_since
            .filter(|_| self.standing == Standing::Ready && !self.silent)
            .map(|since| since + habit)
    }

    /// Whether it is marked silent and has not answered for at least `least`.
    pub(super) fn is_silent_for(&self, now: Time, least: Span) -> bool {
        self.silent && self.owed_since.is_some_and(|since| since + least <= now)
    }

    /// Discounts the time for which this node was stalled.
    pub(super) fn excuse(&mut self, now: Time, slept: Span) {
        let later = |since: Time| (since + slept).min(now);
        self.owed_since = self.owed_since.map(later);
        self.next_since = self.next_since.map(later);
    }

    /// When the matching request was sent, if `answer` is usable as a round-trip sample.
    pub(super) fn since(&self, answer: &Answer) -> Option<Time> {
        match answer {
            Answer::Have(_) | Answer::NotHere { .. } => {
                (self.standing == Standing::Asked).then_some(self.asked_at)
            }
            Answer::Refer { piece, .. } | Answer::Busy { piece, .. } => self.asked.get(piece).copied(),
            Answer::Outline { .. }
            | Answer::Piece { .. }
            | Answer::Group { .. }
            | Answer::NoMore { .. }
            | Answer::News { .. } => None,
        }
    }

    pub(super) fn heard(&mut self, now: Time) {
        self.silent = false;
        self.heard = now;
        self.owed_since = None;
        self.note_owed(now);
    }

    /// Call after every request or answer.
    pub(super) fn note_owed(&mut self, now: Time) {
        let asked = !self.asked.is_empty() || self.pages > 0;
        let owed = self.standing == Standing::Asked || asked || self.silent;
        self.owed_since = owed.then(|| self.owed_since.unwrap_or(now));
        self.next_since = (!self.asked.is_empty()).then(|| self.next_since.unwrap_or(now));
    }

    /// Whether it may still receive a piece that `holder` granted it before `since`. A failed peer counts for `limit`
    /// after it was last seen.
    fn may_come_by(&self, now: Time, since: Time, holder: &Self, limit: Span) -> bool {
        match self.standing {
            Standing::Away(_) => self.failures == 0,
            Standing::Absent(_) => false,
            Standing::Asked if self.failures > 0 => now < self.heard + limit,
            Standing::Ready if self.is_lagging() => false,
            Standing::Asked | Standing::Ready => {
                now < since.max(self.heard) + self.patience().max(holder.patience())
            }
        }
    }

    /// When the peer times out or is due for a retry.
    pub(super) fn deadline(&self) -> Option<Time> {
        match self.standing {
            Standing::Absent(until) | Standing::Away(until) => Some(until),
            Standing::Asked | Standing::Ready => self.owed_since.map(|since| since + self.patience()),
        }
    }
}

/// State of a request that a holder referred to other peers.
#[derive(Default)]
pub(super) struct Refusal {
    /// Peers to wait for. Empty while the holder is asked again.
    pub(super) referred: Vec<NodeId>,
    /// Peers that did not deliver.
    pub(super) tried: Vec<NodeId>,
    pub(super) since: Time,
}

impl Refusal {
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
    pub(super) fn stands(
        &self,
        now: Time,
        holder: &Peer,
        peers: &BTreeMap<NodeId, Peer>,
        late: Option<Span>,
    ) -> bool {
        let limit = late.map_or(REFERRAL_CEILING, |late| late.times(2).min(REFERRAL_CEILING));
        now < self.since + limit
            && self.referred.iter().any(|referred| match peers.get(referred) {
                Some(peer) => peer.may_come_by(now, self.since, holder, limit),
                // It did not fit in the peer table, but our peers will get the piece from it.
                None => now < self.since + holder.patience(),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::PublicKey;

    #[test]
    fn whoever_answers_however_quickly_or_slowly_may_be_asked_for_more() {
        for (took, between) in [(0, 0), (0, 100), (1, 16), (50, 7), (5_000, 5_000), (60_000, 1)] {
            let mut peer = Peer::new(true, 64, Time(0));
            peer.standing = Standing::Ready;
            for round in 1..10 {
                let now = Time(round * 100_000);
                peer.asked.insert(0, now - Span(took));
                peer.next_since = Some(now - Span(between));
                peer.measured(now, 0);
                peer.asked.clear();
                assert!(peer.has_room(now), "{took} ms, {between} ms");
                assert!((2..=REQUESTS_PER_PEER).contains(&peer.window()));
            }
        }
    }

    #[test]
    fn a_piece_is_waited_for_from_who_is_asked_first_and_not_from_who_failed_and_is_not_heard_of() {
        let (now, holder, other) = (Time(5000), Peer::new(true, 64, Time(0)), PublicKey([1; 32]));
        let mut refusal = Refusal::default();
        refusal.refer(now, vec![other]);
        let stands = |failures| {
            let mut peer = Peer::new(false, 64, Time(0));
            (peer.standing, peer.failures) = (Standing::Asked, failures);
            refusal.stands(now, &holder, &BTreeMap::from([(other, peer)]), Some(Span::seconds(2)))
        };
        assert!(stands(0) && !stands(1));
    }
}

//! Tracks sent but unacknowledged pieces to estimate whether the uplink has spare capacity.
//!
//! Streams buffer writes, so only a receiver's acknowledgement shows that a piece has left. A receiver that sends none
//! just makes this node look busier for a short time.

use std::collections::{BTreeMap, VecDeque};

use super::upload::PieceId;
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::time::{Span, Time};

/// The send window is the number of pieces acknowledged within this period.
const WINDOW_PERIOD: Span = Span::milliseconds(250);
/// The window on a slow or unmeasured uplink.
const WINDOW_MIN: usize = 8;
const WINDOW_MAX: usize = 64;
/// An unacknowledged piece stops counting as in flight after this.
const ACK_TIMEOUT: Span = Span::seconds(2);

/// A blob's initial window, which grows by two per acknowledgement. Sending all first pieces at once would delay them
/// all, and nobody can relay until one arrives.
const SLOW_START_WINDOW: usize = 8;
/// Acknowledgements after which slow start ends.
const SLOW_START_ACKS: usize = 64;
/// Blobs whose acknowledgements are counted.
const BLOBS_MAX: usize = 256;

/// Above this delivery time, pieces are sent as groups so that receivers can relay them early.
const SLOW_DELIVERY: Span = Span::milliseconds(50);
/// A new sample has weight 1/`WEIGHT` in the moving average.
const WEIGHT: u64 = 8;

/// A piece of this age is assumed to be queued. An older one may never be acknowledged.
const QUEUED: std::ops::Range<Span> = Span::milliseconds(400)..Span::seconds(20);
/// How long several deliveries within [`WINDOW_PERIOD`] prove that the uplink is not the bottleneck.
const FAST_UPLINK_TTL: Span = Span::seconds(60);

/// Limit on tracked pieces, larger than any window.
const TRACKED_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct InFlight {
    pieces: BTreeMap<(NodeId, PieceId), Time>,
    /// Times of the latest acknowledgements, at most [`WINDOW_MAX`].
    acks: VecDeque<Time>,
    /// Saturates at [`SLOW_START_ACKS`].
    acks_by_blob: BTreeMap<Digest, usize>,
    /// Moving average in units of 1/[`WEIGHT`] ms. `None` before the first acknowledgement.
    delivery_time: Option<u64>,
    /// Times of the latest fast deliveries, at most [`WINDOW_MIN`].
    fast_acks: VecDeque<Time>,
}

impl InFlight {
    pub(super) fn on_sent(&mut self, now: Time, peer: NodeId, piece: PieceId) {
        if self.pieces.len() >= TRACKED_MAX {
            self.pieces.retain(|_, left| now.since(*left) < ACK_TIMEOUT);
        }
        if self.pieces.len() < TRACKED_MAX {
            self.pieces.insert((peer, piece), now);
        }
    }

    pub(super) fn on_ack(&mut self, now: Time, peer: NodeId, piece: PieceId) {
        if let Some(left) = self.pieces.remove(&(peer, piece)) {
            let took = now.since(left).0;
            self.delivery_time =
                Some(self.delivery_time.map_or(took * WEIGHT, |takes| takes - takes.div_ceil(WEIGHT) + took));
            if took <= WINDOW_PERIOD.0 {
                self.fast_acks.push_front(now);
                self.fast_acks.truncate(WINDOW_MIN);
            }
            self.count_acks(piece.0, 1);
            self.acks.push_back(now);
            if self.acks.len() > WINDOW_MAX {
                self.acks.pop_front();
            }
        }
    }

    fn count_acks(&mut self, blob: Digest, pieces: usize) {
        if self.acks_by_blob.len() >= BLOBS_MAX && !self.acks_by_blob.contains_key(&blob) {
            self.acks_by_blob.pop_first();
        }
        let acks = self.acks_by_blob.entry(blob).or_default();
        *acks = (*acks + pieces).min(SLOW_START_ACKS);
    }

    pub(super) fn skip_slow_start(&mut self, blob: Digest) {
        self.count_acks(blob, SLOW_START_ACKS);
    }

    /// When slow start allows the next piece of `blob` without an acknowledgement. `None` if it does now.
    pub(super) fn blocked_until(&self, now: Time, blob: Digest) -> Option<Time> {
        let acks = self.acks_by_blob.get(&blob).copied().unwrap_or(0);
        if acks >= SLOW_START_ACKS {
            return None;
        }
        let of_it = self.pieces.iter().filter(|((_, (other, _)), _)| *other == blob);
        let until = of_it.map(|(_, left)| *left + ACK_TIMEOUT).filter(|until| *until > now);
        let in_flight: Vec<Time> = until.collect();
        in_flight.iter().min().copied().filter(|_| in_flight.len() >= SLOW_START_WINDOW + 2 * acks)
    }

    /// Whether pieces are queueing on this node's uplink, rather than at some receiver.
    pub(super) fn is_backlogged(&self, now: Time) -> bool {
        let is_wide = self.fast_acks.get(WINDOW_MIN - 1).is_some_and(|at| now.since(*at) < FAST_UPLINK_TTL);
        !is_wide && self.pieces.values().any(|left| QUEUED.contains(&now.since(*left)))
    }

    pub(super) fn is_slow(&self) -> bool {
        self.delivery_time.is_some_and(|takes| takes / WEIGHT > SLOW_DELIVERY.0)
    }

    /// Stops tracking the matching pieces sent to `peer`.
    pub(super) fn forget(&mut self, peer: NodeId, pieces: impl Fn(PieceId) -> bool) {
        self.pieces.retain(|(other, piece), _| *other != peer || !pieces(*piece));
    }

    /// Whether the window fits another piece on top of `waiting` queued ones.
    pub(super) fn has_capacity(&mut self, now: Time, waiting: usize) -> bool {
        while self.acks.front().is_some_and(|at| now.since(*at) > WINDOW_PERIOD) {
            self.acks.pop_front();
        }
        let window = self.acks.len().max(WINDOW_MIN);
        if self.pieces.len() + waiting >= window {
            self.pieces.retain(|_, left| now.since(*left) < ACK_TIMEOUT);
        }
        self.pieces.len() + waiting < window
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::PublicKey;

    fn peer(number: u8) -> NodeId {
        PublicKey([number; 32])
    }

    fn piece(number: u32) -> PieceId {
        (Digest([7; 32]), number)
    }

    /// The window when one piece is acknowledged every `interval_ms`.
    fn window(interval_ms: u64) -> u32 {
        let mut flight = InFlight::default();
        for number in 0..100 {
            flight.on_sent(Time(u64::from(number) * interval_ms), peer(1), piece(number));
            flight.on_ack(Time(u64::from(number) * interval_ms), peer(1), piece(number));
        }
        let now = Time(100 * interval_ms);
        let left = (0..1000).take_while(|number| {
            let has_capacity = flight.has_capacity(now, 0);
            flight.on_sent(now, peer(2), piece(*number));
            has_capacity
        });
        u32::try_from(left.count()).unwrap_or(u32::MAX)
    }

    #[test]
    fn window_grows_with_uplink_speed_within_bounds() {
        assert_eq!([1000, 16, 1].map(window), [8, 15, 64]);
    }

    #[test]
    fn uplink_is_slow_while_deliveries_take_long() {
        let mut flight = InFlight::default();
        let mut copies = |took| {
            for number in 0..40 {
                let left = Time(u64::from(number) * 10_000);
                flight.on_sent(left, peer(1), piece(number));
                flight.on_ack(left + Span(took), peer(1), piece(number));
            }
            flight.is_slow()
        };
        assert!(!InFlight::default().is_slow());
        assert_eq!([20, 400, 0, 49, 60].map(&mut copies), [false, true, false, false, true]);
    }

    #[test]
    fn window_counts_queued_pieces_but_not_forgotten_or_expired_ones() {
        let mut flight = InFlight::default();
        assert!(flight.has_capacity(Time(0), 7) && !flight.has_capacity(Time(0), 8));
        (0..8).for_each(|number| flight.on_sent(Time(0), peer(1), piece(number)));
        assert!(!flight.has_capacity(Time(1), 0));
        flight.forget(peer(1), |gone| gone == piece(3));
        assert!(flight.has_capacity(Time(1), 0) && !flight.has_capacity(Time(1), 1));
        assert!(flight.has_capacity(Time(0) + ACK_TIMEOUT, 7));
        (0..5000).for_each(|number| flight.on_sent(Time(0), peer(1), piece(number)));
        assert_eq!(flight.pieces.len(), TRACKED_MAX);
        flight.on_sent(Time(0) + ACK_TIMEOUT, peer(1), piece(0));
        assert_eq!(flight.pieces.len(), 1);
    }

    #[test]
    fn slow_start_window_grows_with_each_acknowledgement() {
        let mut flight = InFlight::default();
        let blob = piece(0).0;
        let mut next = 0;
        let mut fill = |flight: &mut InFlight, now| {
            let before = next;
            while next < 1000 && flight.blocked_until(now, blob).is_none() {
                flight.on_sent(now, peer(1), piece(next));
                next += 1;
            }
            next - before
        };
        assert_eq!(fill(&mut flight, Time(0)), 8);
        assert_eq!(flight.blocked_until(Time(0), blob), Some(Time(0) + ACK_TIMEOUT));
        assert_eq!(flight.blocked_until(Time(0), Digest([8; 32])), None, "another blob");
        flight.on_ack(Time(1), peer(1), piece(0));
        assert_eq!(fill(&mut flight, Time(1)), 3);
        assert_eq!(fill(&mut flight, Time(0) + ACK_TIMEOUT), 7, "unacknowledged pieces expire");
        (1..64).for_each(|number| {
            flight.on_sent(Time(9), peer(1), piece(number));
            flight.on_ack(Time(9), peer(1), piece(number));
        });
        assert!(fill(&mut flight, Time(9)) > 900);
        for number in 0..=255 {
            flight.skip_slow_start(Digest([number; 32]));
        }
        assert!(
            flight.acks_by_blob.len() <= BLOBS_MAX
                && flight.blocked_until(Time(9), Digest([200; 32])).is_none()
        );
    }
}

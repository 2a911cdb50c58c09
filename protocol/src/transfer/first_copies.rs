//! Tracks whether receivers relay the first copy of each piece.
//!
//! An origin sends each piece once and relies on its receiver to relay it. Progress reports show which pieces have
//! reached others. A receiver that does not relay gets few first copies, since everyone would wait for them.
//!
//! Reports are not verified. A false one can only change who gets a piece first.

use std::collections::{BTreeMap, VecDeque};

use super::upload::PieceId;
use crate::identity::{NodeId, PublicKey};
use crate::time::{Span, Time};

/// First copies that a receiver may hold before it is known to relay any.
const UNRELAYED_MIN: usize = 4;
/// With fewer first copies in flight to others, nobody is refused, to keep the uplink busy.
const IN_FLIGHT_MIN: usize = 4;
/// An unacknowledged copy stops counting as in flight after this.
const ACK_TIMEOUT: Span = Span::seconds(2);
/// Each piece relayed within this period earns another first copy.
const CREDIT_PERIOD: Span = Span::seconds(1);

/// Initial window for copies of small blobs, which are sent directly to every requester.
const DIRECT_WINDOW_MIN: usize = 16;
const DIRECT_WINDOW_MAX: usize = 256;
/// A delivery this fast grows the window. One that takes over twice as long resets it.
const FAST_DELIVERY: Span = Span::milliseconds(30);
/// For this long after a direct send, requesters are told to retry instead of being referred.
const RETRY_PERIOD: Span = Span::milliseconds(15);

/// Whether another copy of a small blob may be sent directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DirectSend {
    Now,
    /// The window may open shortly.
    Soon,
    /// A referral is faster.
    None,
}

/// A first copy that nobody but its receiver is known to have.
struct FirstCopy {
    to: NodeId,
    /// Distinguishes it from an earlier copy of the piece.
    number: u64,
    /// Acknowledged or timed out.
    arrived: bool,
}

#[derive(Default)]
struct Receiver {
    unrelayed: usize,
    in_flight: usize,
    /// When its copies recently reached other peers.
    relayed_at: VecDeque<Time>,
}

#[derive(Default)]
pub(super) struct FirstCopies {
    copies: BTreeMap<PieceId, FirstCopy>,
    receivers: BTreeMap<NodeId, Receiver>,
    in_flight: VecDeque<(Time, PieceId, u64)>,
    in_flight_count: usize,
    last_number: u64,
    /// Direct copies in flight with their send times, at most [`DIRECT_WINDOW_MAX`].
    direct: BTreeMap<(PieceId, NodeId), Time>,
    /// Added to [`DIRECT_WINDOW_MIN`].
    window_growth: usize,
}

impl FirstCopies {
    /// Records a first copy, replacing any earlier one of the piece.
    pub(super) fn record_grant(&mut self, now: Time, peer: NodeId, piece: PieceId) {
        self.expire(now);
        self.forget(piece);
        self.last_number += 1;
        self.copies.insert(piece, FirstCopy { to: peer, number: self.last_number, arrived: false });
        let receiver = self.receivers.entry(peer).or_default();
        receiver.unrelayed += 1;
        receiver.in_flight += 1;
        self.in_flight_count += 1;
        self.in_flight.push_back((now, piece, self.last_number));
    }

    /// `peer` reports that it has `piece`.
    pub(super) fn on_report(&mut self, now: Time, peer: NodeId, piece: PieceId) {
        if let Some(at) = self.direct.remove(&(piece, peer)) {
            let took = now.since(at);
            if took <= FAST_DELIVERY {
                self.window_growth = (self.window_growth + 1).min(DIRECT_WINDOW_MAX - DIRECT_WINDOW_MIN);
            } else if took > FAST_DELIVERY.times(2) {
                self.window_growth = 0;
            }
        }
        let Some(copy) = self.copies.get_mut(&piece) else { return };
        if copy.to == peer {
            return self.mark_arrived(piece);
        }
        let to = copy.to;
        self.forget(piece);
        if let Some(receiver) = self.receivers.get_mut(&to) {
            receiver.relayed_at.push_back(now);
        }
    }

    /// Decides by the window alone, however many peers already have the piece.
    pub(super) fn check_direct_send(&mut self, now: Time, piece: PieceId) -> DirectSend {
        self.direct.retain(|_, at| now.since(*at) <= ACK_TIMEOUT);
        if self.direct.len() < DIRECT_WINDOW_MIN + self.window_growth {
            return DirectSend::Now;
        }
        let copies = self.direct.range((piece, PublicKey([0; 32]))..=(piece, PublicKey([255; 32])));
        let newest = copies.map(|(_, at)| *at).max();
        if newest.is_some_and(|at| now.since(at) < RETRY_PERIOD) {
            DirectSend::Soon
        } else {
            DirectSend::None
        }
    }

    pub(super) fn record_direct_send(&mut self, now: Time, peer: NodeId, piece: PieceId) {
        self.direct.insert((piece, peer), now);
    }

    /// Whether `peer` may get another first copy.
    pub(super) fn may_grant(&mut self, now: Time, peer: NodeId) -> bool {
        self.expire(now);
        let Some(receiver) = self.receivers.get_mut(&peer) else { return true };
        while receiver.relayed_at.front().is_some_and(|at| now.since(*at) > CREDIT_PERIOD) {
            receiver.relayed_at.pop_front();
        }
        let others = self.in_flight_count - receiver.in_flight;
        receiver.unrelayed < UNRELAYED_MIN + receiver.relayed_at.len() || others < IN_FLIGHT_MIN
    }

    fn expire(&mut self, now: Time) {
        while let Some((at, piece, number)) = self.in_flight.front().copied()
            && (now.since(at) > ACK_TIMEOUT || self.copies.get(&piece).is_none_or(|copy| copy.arrived))
        {
            self.in_flight.pop_front();
            if self.copies.get(&piece).is_some_and(|copy| copy.number == number) {
                self.mark_arrived(piece);
            }
        }
    }

    pub(super) fn forget(&mut self, piece: PieceId) {
        self.mark_arrived(piece);
        if let Some(copy) = self.copies.remove(&piece)
            && let Some(receiver) = self.receivers.get_mut(&copy.to)
        {
            receiver.unrelayed -= 1;
        }
    }

    pub(super) fn on_disconnect(&mut self, peer: NodeId) {
        let of_peer = self.copies.iter().filter(|(_, copy)| copy.to == peer);
        let pieces: Vec<PieceId> = of_peer.map(|(piece, _)| *piece).collect();
        pieces.into_iter().for_each(|piece| self.forget(piece));
        self.receivers.remove(&peer);
        self.direct.retain(|(_, to), _| *to != peer);
    }

    fn mark_arrived(&mut self, piece: PieceId) {
        let Some(copy) = self.copies.get_mut(&piece).filter(|copy| !copy.arrived) else { return };
        copy.arrived = true;
        self.in_flight_count -= 1;
        if let Some(receiver) = self.receivers.get_mut(&copy.to) {
            receiver.in_flight -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;

    const BLOB: Digest = Digest([7; 32]);

    fn peer(number: u8) -> NodeId {
        PublicKey([number; 32])
    }

    /// How 100 first copies are split among `peers` that ask in turn. Peer 1 never relays.
    fn given(peers: u8) -> Vec<usize> {
        let mut copies = FirstCopies::default();
        let mut counts = vec![0; usize::from(peers) + 1];
        let mut piece = 0;
        for round in 0..1000 {
            for number in (1..=peers).filter(|_| piece < 100).collect::<Vec<_>>() {
                let now = Time(round * 10);
                if piece < 100 && copies.may_grant(now, peer(number)) {
                    copies.record_grant(now, peer(number), (BLOB, piece));
                    counts[usize::from(number)] += 1;
                    if number > 1 {
                        (1..=peers)
                            .for_each(|other| copies.on_report(now + Span(5), peer(other), (BLOB, piece)));
                    }
                    piece += 1;
                }
            }
        }
        counts
    }

    #[test]
    fn a_peer_that_never_relays_gets_few_first_copies_under_contention() {
        let mut copies = FirstCopies::default();
        for piece in 0..8 {
            copies.record_grant(Time(0), peer(2), (BLOB, piece));
        }
        let granted = (100..200).take_while(|piece| {
            let may = copies.may_grant(Time(1), peer(1));
            copies.record_grant(Time(1), peer(1), (BLOB, *piece));
            may
        });
        assert_eq!(granted.count(), UNRELAYED_MIN);
        (0..8).for_each(|piece| copies.on_report(Time(2), peer(1), (BLOB, piece)));
        assert!(copies.may_grant(Time(2), peer(2)), "its copies were relayed");
    }

    #[test]
    fn grants_everything_when_nothing_is_in_flight_to_others() {
        assert_eq!(given(1), [0, 100]);
        assert_eq!(given(3).iter().sum::<usize>(), 100);
        let mut copies = FirstCopies::default();
        copies.record_grant(Time(0), peer(2), (BLOB, 0));
        for piece in 1..50 {
            assert!(copies.may_grant(Time(3000), peer(1)), "what went to 2 has come, or never will");
            copies.record_grant(Time(3000), peer(1), (BLOB, piece));
        }
    }

    #[test]
    fn forgets_disconnected_peers() {
        let mut copies = FirstCopies::default();
        (0..9).for_each(|piece| copies.record_grant(Time(0), peer(1), (BLOB, piece)));
        copies.on_disconnect(peer(1));
        assert!(copies.copies.is_empty() && copies.receivers.is_empty() && copies.in_flight_count == 0);
        assert!(copies.may_grant(Time(1), peer(1)));
        assert!(copies.in_flight.is_empty());
    }
}

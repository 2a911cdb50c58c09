//! Tracks whether receivers relay the first copy of each piece.
//!
//! An origin sends each piece once and relies on its receiver to relay it. Progress reports show which pieces have
//! reached others. A receiver that does not relay gets few first copies, since everyone would wait for them.
//!
//! Reports are not verified. A false one can only change who gets a piece first.

use std::collections::{BTreeMap, VecDeque};

use super::upload::PieceName;
use crate::identity::{NodeId, PublicKey};
use crate::time::{Span, Time};

/// First copies that a receiver may hold before it is known to relay any.
const UNSPREAD_MIN: usize = 4;
/// With fewer first copies in flight to others, nobody is refused, to keep the uplink busy.
const UNDER_WAY_MIN: usize = 4;
/// An unacknowledged copy stops counting as in flight after this.
const UNDER_WAY_MAX: Span = Span::seconds(2);
/// Each piece relayed within this period earns another first copy.
const MEMORY: Span = Span::seconds(1);

/// Initial window for copies of small blobs, which are sent directly to every requester.
const LINE_MIN: usize = 16;
const LINE_MAX: usize = 256;
/// A delivery this fast grows the window. One that takes over twice as long resets it.
const LINE_QUICK: Span = Span::milliseconds(30);
/// For this long after a direct send, requesters are told to retry instead of being referred.
const SOON: Span = Span::milliseconds(15);

/// Whether another copy of a small blob may be sent directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Haste {
    Now,
    /// The window may open shortly.
    Soon,
    /// A referral is faster.
    None,
}

/// A first copy that nobody but its receiver is known to have.
struct Copy {
    to: NodeId,
    /// Distinguishes it from an earlier copy of the piece.
    number: u64,
    /// Acknowledged or timed out.
    came: bool,
}

#[derive(Default)]
struct Receiver {
    unspread: usize,
    under_way: usize,
    /// When its copies recently reached other peers.
    spread: VecDeque<Time>,
}

#[derive(Default)]
pub(super) struct Spread {
    copies: BTreeMap<PieceName, Copy>,
    receivers: BTreeMap<NodeId, Receiver>,
    under_way: VecDeque<(Time, PieceName, u64)>,
    under_way_count: usize,
    numbers: u64,
    /// Direct copies in flight with their send times, at most [`DIRECT_WINDOW_MAX`].
    hasty: BTreeMap<(PieceName, NodeId), Time>,
    /// Added to [`DIRECT_WINDOW_MIN`].
    line: usize,
}

impl Spread {
    /// Records a first copy, replacing any earlier one of the piece.
    pub(super) fn given(&mut self, now: Time, peer: NodeId, piece: PieceName) {
        self.expire(now);
        self.forget(piece);
        self.numbers += 1;
        self.copies.insert(piece, Copy { to: peer, number: self.numbers, came: false });
        let receiver = self.receivers.entry(peer).or_default();
        receiver.unspread += 1;
        receiver.under_way += 1;
        self.under_way_count += 1;
        self.under_way.push_back((now, piece, self.numbers));
    }

    /// `peer` reports that it has `piece`.
    pub(super) fn has(&mut self, now: Time, peer: NodeId, piece: PieceName) {
        if let Some(at) = self.hasty.remove(&(piece, peer)) {
            let took = now.since(at);
            if took <= LINE_QUICK {
                self.line = (self.line + 1).min(LINE_MAX - LINE_MIN);
            } else if took > LINE_QUICK.times(2) {
                self.line = 0;
            }
        }
        let Some(copy) = self.copies.get_mut(&piece) else { return };
        if copy.to == peer {
            return self.came(piece);
        }
        let to = copy.to;
        self.forget(piece);
        if let Some(receiver) = self.receivers.get_mut(&to) {
            receiver.spread.push_back(now);
        }
    }

    /// Decides by the window alone, however many peers already have the piece.
    pub(super) fn haste(&mut self, now: Time, piece: PieceName) -> Haste {
        self.hasty.retain(|_, at| now.since(*at) <= UNDER_WAY_MAX);
        if self.hasty.len() < LINE_MIN + self.line {
            return Haste::Now;
        }
        let copies = self.hasty.range((piece, PublicKey([0; 32]))..=(piece, PublicKey([255; 32])));
        let newest = copies.map(|(_, at)| *at).max();
        if newest.is_some_and(|at| now.since(at) < SOON) { Haste::Soon } else { Haste::None }
    }

    pub(super) fn given_in_haste(&mut self, now: Time, peer: NodeId, piece: PieceName) {
        self.hasty.insert((piece, peer), now);
    }

    /// Whether `peer` may get another first copy.
    pub(super) fn may_have(&mut self, now: Time, peer: NodeId) -> bool {
        self.expire(now);
        let Some(receiver) = self.receivers.get_mut(&peer) else { return true };
        while receiver.spread.front().is_some_and(|at| now.since(*at) > MEMORY) {
            receiver.spread.pop_front();
        }
        let others = self.under_way_count - receiver.under_way;
        receiver.unspread < UNSPREAD_MIN + receiver.spread.len() || others < UNDER_WAY_MIN
    }

    fn expire(&mut self, now: Time) {
        while let Some((at, piece, number)) = self.under_way.front().copied()
            && (now.since(at) > UNDER_WAY_MAX || self.copies.get(&piece).is_none_or(|copy| copy.came))
        {
            self.under_way.pop_front();
            if self.copies.get(&piece).is_some_and(|copy| copy.number == number) {
                self.came(piece);
            }
        }
    }

    pub(super) fn forget(&mut self, piece: PieceName) {
        self.came(piece);
        if let Some(copy) = self.copies.remove(&piece)
            && let Some(receiver) = self.receivers.get_mut(&copy.to)
        {
            receiver.unspread -= 1;
        }
    }

    pub(super) fn lost(&mut self, peer: NodeId) {
        let of_peer = self.copies.iter().filter(|(_, copy)| copy.to == peer);
        let pieces: Vec<PieceName> = of_peer.map(|(piece, _)| *piece).collect();
        pieces.into_iter().for_each(|piece| self.forget(piece));
        self.receivers.remove(&peer);
        self.hasty.retain(|(_, to), _| *to != peer);
    }

    fn came(&mut self, piece: PieceName) {
        let Some(copy) = self.copies.get_mut(&piece).filter(|copy| !copy.came) else { return };
        copy.came = true;
        self.under_way_count -= 1;
        if let Some(receiver) = self.receivers.get_mut(&copy.to) {
            receiver.under_way -= 1;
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
        let mut spread = Spread::default();
        let mut counts = vec![0; usize::from(peers) + 1];
        let mut piece = 0;
        for round in 0..1000 {
            for number in (1..=peers).filter(|_| piece < 100).collect::<Vec<_>>() {
                let now = Time(round * 10);
                if piece < 100 && spread.may_have(now, peer(number)) {
                    spread.given(now, peer(number), (BLOB, piece));
                    counts[usize::from(number)] += 1;
                    if number > 1 {
                        (1..=peers).for_each(|other| spread.has(now + Span(5), peer(other), (BLOB, piece)));
                    }
                    piece += 1;
                }
            }
        }
        counts
    }

    #[test]
    fn who_passes_nothing_on_gets_few_first_copies_while_others_want_some() {
        let mut spread = Spread::default();
        for piece in 0..8 {
            spread.given(Time(0), peer(2), (BLOB, piece));
        }
        let granted = (100..200).take_while(|piece| {
            let may = spread.may_have(Time(1), peer(1));
            spread.given(Time(1), peer(1), (BLOB, *piece));
            may
        });
        assert_eq!(granted.count(), UNSPREAD_MIN);
        (0..8).for_each(|piece| spread.has(Time(2), peer(1), (BLOB, piece)));
        assert!(spread.may_have(Time(2), peer(2)), "its copies were relayed");
    }

    #[test]
    fn all_is_given_when_nothing_is_on_its_way_to_others() {
        assert_eq!(given(1), [0, 100]);
        assert_eq!(given(3).iter().sum::<usize>(), 100);
        let mut spread = Spread::default();
        spread.given(Time(0), peer(2), (BLOB, 0));
        for piece in 1..50 {
            assert!(spread.may_have(Time(3000), peer(1)), "what went to 2 has come, or never will");
            spread.given(Time(3000), peer(1), (BLOB, piece));
        }
    }

    #[test]
    fn nothing_is_remembered_of_peers_that_are_gone() {
        let mut spread = Spread::default();
        (0..9).for_each(|piece| spread.given(Time(0), peer(1), (BLOB, piece)));
        spread.lost(peer(1));
        assert!(spread.copies.is_empty() && spread.receivers.is_empty() && spread.under_way_count == 0);
        assert!(spread.may_have(Time(1), peer(1)));
        assert!(spread.under_way.is_empty());
    }
}

//! Prefers the nearer of two holders, by minimum observed round trip, which filters out queueing delay.
//!
//! This is only a preference: a download never waits for a near peer that has no capacity. It has no effect when all
//! peers are about equally far.

use super::Download;
use super::peer::Peer;
use crate::identity::NodeId;
use crate::time::{Span, Time};

/// A far peer's round trip exceeds the nearest one's by this factor, and by [`FAR_MARGIN`].
const FAR_FACTOR: u64 = 4;

/// Keeps all LAN peers near, whatever the ratio of their round trips.
const FAR_MARGIN: Span = Span::milliseconds(5);

impl Download {
    /// Records an answer to a request sent at `since`.
    pub(super) fn note_round_trip(&mut self, now: Time, id: NodeId, since: Time) {
        let took = now.since(since);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.min_round_trip = Some(peer.min_round_trip.map_or(took, |least| least.min(took)));
        self.min_round_trip = Some(self.min_round_trip.map_or(took, |nearest| nearest.min(took)));
    }

    pub(super) fn is_far(&self, id: &NodeId) -> bool {
        self.peers.get(id).is_some_and(|peer| self.has_high_latency(peer))
    }

    fn has_high_latency(&self, peer: &Peer) -> bool {
        match (self.min_round_trip, peer.min_round_trip) {
            (Some(nearest), Some(least)) => {
                least > nearest.times(FAR_FACTOR) && least.0 > nearest.0 + FAR_MARGIN.0
            }
            _ => false,
        }
    }

    /// The peers to prefer over `id`; empty if `id` is near.
    ///
    /// Lagging peers are excluded, or near the end each would be skipped for the other. An outside peer is never
    /// preferred over a site member, since no lease is granted for a piece that is already in the site.
    pub(super) fn nearer_than(&self, now: Time, id: &NodeId) -> Vec<&Peer> {
        if !self.is_far(id) {
            return Vec::new();
        }
        let may_be_asked = |other: &NodeId| self.is_outside(id) || !self.is_outside(other);
        let is_healthy = |peer: &&Peer| peer.has_capacity(now) && !peer.is_lagging();
        let is_near = |peer: &&Peer| peer.min_round_trip.is_some() && !self.has_high_latency(peer);
        let others = self.peers.iter().filter(|(other, _)| may_be_asked(other)).map(|(_, peer)| peer);
        others.filter(is_healthy).filter(is_near).collect()
    }
}

impl Peer {
    /// Whether the peer has `piece` and has not referred us elsewhere for it.
    pub(super) fn offers(&self, piece: u32) -> bool {
        self.pieces.contains(piece) && !self.referrals.contains_key(&piece)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::{Action, Download, DownloadEvent};
    use super::*;
    use crate::identity::PublicKey;
    use crate::transfer::piece_hashes::PIECE_BYTES;
    use crate::transfer::wire::{Answer, Ask, Have};
    use crate::transfer::{PieceHashes, PieceSet};

    const HOLDERS: [NodeId; 2] = [PublicKey([1; 32]), PublicKey([2; 32])];

    /// A download whose two holders answered with these delays, and the hash page it is waiting for.
    fn held_by_two(pieces: u32, milliseconds: [u64; 2]) -> (Download, DownloadEvent) {
        let content = vec![3; pieces as usize * PIECE_BYTES as usize];
        let hashes = Arc::new(PieceHashes::of(&content).unwrap());
        let blob = hashes.blob();
        let bytes = hashes.bytes();
        let none = PieceSet::none(pieces);
        let mut download = Download::new(PublicKey([0; 32]), blob, bytes, none, None, 1);
        let mut out = Vec::new();
        for peer in HOLDERS {
            download.handle(Time(0), DownloadEvent::PeerFound { peer, hinted: true }, &mut out);
        }
        let have = Have::new(blob, bytes, &PieceSet::all(pieces), Vec::new());
        for (peer, at) in HOLDERS.into_iter().zip(milliseconds) {
            download.handle(
                Time(at),
                DownloadEvent::Answered { peer, answer: Answer::Have(have.clone()) },
                &mut out,
            );
        }
        let first = out.iter().find_map(|action| match action {
            Action::Send { peer, ask: Ask::Hashes { .. } } => Some(*peer),
            _ => None,
        });
        let page = Answer::hash_page(&hashes, 0);
        (download, DownloadEvent::Answered { peer: first.unwrap(), answer: page })
    }

    /// Counts requests per holder.
    fn requests(out: &[Action]) -> [usize; 2] {
        HOLDERS.map(|holder| {
            let is_request = |action: &&Action| matches!(action, Action::Send { peer, ask: Ask::Request { .. } } if *peer == holder);
            out.iter().filter(is_request).count()
        })
    }

    /// Initial requests to each of two holders with these round trips, given an ample receive window.
    fn asked(pieces: u32, milliseconds: [u64; 2]) -> [usize; 2] {
        let (mut download, page) = held_by_two(pieces, milliseconds);
        (0..8).for_each(|_| download.window.record_arrival(Time(500)));
        let mut out = Vec::new();
        download.handle(Time(500), page, &mut out);
        requests(&out)
    }

    #[test]
    fn asks_a_far_peer_when_the_near_one_lags() {
        let (mut download, page) = held_by_two(2, [1, 100]);
        download.peers.get_mut(&HOLDERS[0]).unwrap().mark_lagging(Time(400));
        let mut out = Vec::new();
        // Its backoff has expired by then.
        download.handle(Time(5_000), page, &mut out);
        assert_eq!(requests(&out), [0, 2]);
    }

    #[test]
    fn prefers_a_far_site_member_to_a_near_outside_peer() {
        let (download, page) = held_by_two(2, [1, 100]);
        let mut download = download.with_site(Time(400), &[PublicKey([0; 32]), HOLDERS[1]]);
        download.site_availability.fill(1);
        let mut out = Vec::new();
        download.handle(Time(500), page, &mut out);
        assert_eq!(requests(&out), [0, 2]);
    }

    #[test]
    fn asks_a_lagging_peer_when_the_healthy_one_refers() {
        let (mut download, page) = held_by_two(2, [1, 1]);
        download.peers.get_mut(&HOLDERS[0]).unwrap().mark_lagging(Time(400));
        let well = download.peers.get_mut(&HOLDERS[1]).unwrap();
        for piece in 0..2 {
            well.referrals.entry(piece).or_default().refer(Time(1_900), vec![PublicKey([3; 32])]);
        }
        let mut out = Vec::new();
        download.handle(Time(2_000), page, &mut out);
        assert_eq!(requests(&out), [1, 0]);
    }

    #[test]
    fn asks_a_lagging_peer_when_the_healthy_one_is_in_a_long_backoff() {
        let (mut download, page) = held_by_two(3, [1, 1]);
        download.peers.get_mut(&HOLDERS[0]).unwrap().mark_lagging(Time(400));
        let rests = download.peers.get_mut(&HOLDERS[1]).unwrap();
        (0..2).for_each(|_| rests.mark_lagging(Time(400)));
        rests.requests.insert(0, Time(400));
        rests.record_arrival(Time(450), 0);
        rests.requests.clear();
        assert!(!rests.is_lagging() && rests.backoff_until() > Time(3_000));
        let mut out = Vec::new();
        download.handle(Time(2_000), page, &mut out);
        assert_eq!(requests(&out), [1, 0], "a lagging one is asked for little");
    }

    #[test]
    fn asks_the_far_holder_only_when_the_near_one_is_full() {
        assert_eq!(asked(2, [1, 100]), [2, 0]);
        assert_eq!(asked(2, [100, 1]), [0, 2]);
        assert_eq!(asked(3, [1, 100]), [2, 1]);
    }

    #[test]
    fn asks_both_holders_when_their_latency_is_similar() {
        for milliseconds in [[1, 5], [20, 70], [0, 0]] {
            let [one, other] = asked(4, milliseconds);
            assert_eq!((one, other), (2, 2), "{milliseconds:?}");
        }
    }
}

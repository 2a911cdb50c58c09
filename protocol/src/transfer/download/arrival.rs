//! Verifies, stores and acknowledges incoming pieces and groups.

use std::sync::Arc;

use super::events::Action;
use super::peer::{Offer, PARTIAL_OFFERS_MAX};
use super::{Download, PeerState};
use crate::identity::NodeId;
use crate::time::Time;
use crate::transfer::groups::{GroupOutcome, GroupSet, PartialPiece};
use crate::transfer::news::News;
use crate::transfer::upload::Serve;
use crate::transfer::wire::{Answer, Ask};

/// A partial piece is advertised only while at most this many peers have all of it.
const RARE_HOLDERS_MAX: u16 = 1;

/// A received group, not yet verified.
pub(super) struct ReceivedGroup {
    pub(super) piece: u32,
    pub(super) group: u8,
    pub(super) values: Vec<[u8; 32]>,
    pub(super) data: Arc<[u8]>,
}

impl Download {
    /// The groups held of an incomplete piece.
    pub fn held_groups(&self, piece: u32) -> GroupSet {
        self.buffers.held_groups(piece)
    }

    /// Rare partial pieces to advertise to a new subscriber.
    pub fn rare_partial_pieces(&self) -> News {
        self.buffers
            .pieces()
            .map(|piece| PartialPiece { piece, here: self.buffers.held_groups(piece) })
            .filter(|partial| !partial.here.is_empty() && self.is_rare(partial.piece))
            .collect()
    }

    /// The answers to a granted request for a partial piece. `None` if its groups are no longer buffered.
    pub fn relay_groups(&self, serve: &Serve) -> Option<Vec<Answer>> {
        let part = self.buffers.get(serve.piece.1)?;
        let is_here = serve.share.groups.without(self.buffers.held_groups(serve.piece.1)).is_empty();
        is_here.then(|| part.answers(serve))
    }

    pub(super) fn on_piece(
        &mut self,
        now: Time,
        id: NodeId,
        piece: u32,
        data: Vec<u8>,
        out: &mut Vec<Action>,
    ) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let wasted = Action::Wasted { peer: id, bytes: data.len() as u64 };
        let asked = peer.requests.contains_key(&piece);
        let Some(hashes) = &self.hashes else { return out.push(wasted) };
        if self.held.contains(piece) && !asked {
            // Acknowledge duplicates too: the sender counts pieces in flight.
            out.push(Action::Send { peer: id, ask: Ask::Received { blob: self.blob, pieces: vec![piece] } });
            return out.push(wasted);
        }
        if !hashes.verify(piece, &data) {
            out.push(wasted);
            return self.ban(now, id, out);
        }
        let known = self.buffers.remove(piece);
        if known > 0 {
            out.push(Action::Wasted { peer: id, bytes: known });
        }
        self.keep_piece(now, id, piece, data, out);
    }

    /// Accepts a complete, verified piece whose last bytes came from `id`.
    fn keep_piece(&mut self, now: Time, id: NodeId, piece: u32, data: Vec<u8>, out: &mut Vec<Action>) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        out.push(Action::Send { peer: id, ask: Ask::Received { blob: self.blob, pieces: vec![piece] } });
        let took = peer.record_arrival(now, piece);
        peer.failures = 0;
        peer.busy_count = 0;
        if let Some((took, pause)) = took {
            let timings = self.timings.of_mut(self.is_outside(&id));
            timings.request.sample(took);
            timings.gap.sample(pause);
        }
        if self.is_outside(&id) {
            self.window.record_arrival(now);
        }
        self.leases.on_piece_received(now, piece);
        self.release(now, id, piece);
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.mark_alive(now);
        }
        if !self.held.insert(piece) {
            return out.push(Action::Wasted { peer: id, bytes: data.len() as u64 });
        }
        self.locality.record_progress(now);
        self.received.push(piece);
        self.claimed.insert(piece);
        for other in self.requested_from.remove(&piece).unwrap_or_default() {
            self.remove_peer_request(&other, piece);
            if let Some(peer) = self.peers.get_mut(&other) {
                peer.update_timers(now);
            }
            out.push(Action::Send { peer: other, ask: Ask::Cancel { blob: self.blob, piece } });
        }
        for peer in self.peers.values_mut() {
            peer.referrals.remove(&piece);
            peer.partial_offers.remove(&piece);
        }
        out.push(Action::StorePiece { peer: id, piece, data });
    }

    /// Groups of one piece may arrive from two peers. The first copy of each is kept.
    pub(super) fn on_group(&mut self, now: Time, id: NodeId, received: ReceivedGroup, out: &mut Vec<Action>) {
        let ReceivedGroup { piece, group, values, data } = received;
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.mark_alive(now);
        let wasted = Action::Wasted { peer: id, bytes: data.len() as u64 };
        let Some(hashes) = self.hashes.clone().filter(|_| !self.held.contains(piece)) else {
            return out.push(wasted);
        };
        let asked_of = &self.requested_from;
        let is_wanted = |piece| asked_of.contains_key(&piece);
        if !values.is_empty() && !self.buffers.insert_values(&hashes, piece, values, is_wanted) {
            out.push(wasted);
            return self.ban(now, id, out);
        }
        match self.buffers.insert_group(piece, group, data) {
            GroupOutcome::Corrupt => {
                out.push(wasted);
                return self.ban(now, id, out);
            }
            GroupOutcome::Duplicate | GroupOutcome::Unverifiable => return out.push(wasted),
            GroupOutcome::New => {}
        }
        match self.buffers.take_complete(piece) {
            Some(data) => self.keep_piece(now, id, piece, data, out),
            None if self.is_rare(piece) => {
                out.push(Action::AdvertisePartial(PartialPiece {
                    piece,
                    here: self.buffers.held_groups(piece),
                }));
            }
            None => {}
        }
    }

    /// Whether few peers have the complete piece or, in a site, no member does.
    fn is_rare(&self, piece: u32) -> bool {
        let (holders, most) = if self.locality.is_alone() {
            (&self.availability, RARE_HOLDERS_MAX)
        } else {
            (&self.site_availability, 0)
        };
        holders.get(piece as usize).is_some_and(|holders| *holders <= most)
    }

    /// Records the groups that a peer advertises.
    pub(super) fn on_partial_offer(&mut self, id: NodeId, begun: PartialPiece) {
        let PartialPiece { piece, here } = begun;
        if piece >= self.held.pieces() || self.held.contains(piece) {
            return;
        }
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| !peer.pieces.contains(piece)) else { return };
        if matches!(peer.state, PeerState::Absent(_)) {
            peer.state = PeerState::Ready;
        }
        if peer.partial_offers.len() < PARTIAL_OFFERS_MAX || peer.partial_offers.contains_key(&piece) {
            peer.partial_offers.insert(piece, Offer { groups: here, is_new: true });
        }
    }

    /// The peer has sent all the groups it currently has of `piece`.
    pub(super) fn on_no_more(&mut self, now: Time, id: NodeId, piece: u32) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if !peer.requests.contains_key(&piece) {
            return;
        }
        if peer.partial_offers.get(&piece).is_some_and(|offer| !offer.is_new) {
            peer.partial_offers.remove(&piece);
        }
        if peer.pieces.contains(piece) && peer.busy_until <= now {
            // It advertised the complete piece, so back off before asking again.
            peer.busy_until = now + peer.busy_pause();
        }
        peer.waiting_since = Some(now);
        self.release(now, id, piece);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::model::id;
    use super::super::{Download, DownloadEvent};
    use super::*;
    use crate::transfer::groups::{GROUP_BYTES, group_values};
    use crate::transfer::piece_hashes::PIECE_BYTES;
    use crate::transfer::wire::Have;
    use crate::transfer::{PieceHashes, PieceSet};

    /// A download of two pieces from two peers that have neither.
    struct Fixture {
        content: Vec<u8>,
        download: Download,
        out: Vec<Action>,
    }

    impl Fixture {
        fn new() -> Self {
            let content: Vec<u8> = (0..2 * PIECE_BYTES).map(|at| u8::try_from(at % 251).unwrap()).collect();
            let hashes = Arc::new(PieceHashes::of(&content).unwrap());
            let blob = hashes.blob();
            let bytes = hashes.bytes();
            let download = Download::new(id(0), blob, bytes, PieceSet::none(2), Some(hashes), 1);
            let mut fixture = Self { content, download, out: Vec::new() };
            for peer in [1, 2] {
                fixture.download.handle(
                    Time(0),
                    DownloadEvent::PeerFound { peer: id(peer), hinted: true },
                    &mut fixture.out,
                );
                fixture.deliver(peer, Answer::Have(Have::new(blob, bytes, &PieceSet::none(2), Vec::new())));
            }
            fixture.out.clear();
            fixture
        }

        fn deliver(&mut self, peer: usize, answer: Answer) {
            self.download.handle(Time(1), DownloadEvent::Answered { peer: id(peer), answer }, &mut self.out);
        }

        /// The peer advertises the first `groups` groups of the second piece.
        fn offer(&mut self, peer: usize, groups: u8) {
            let here = (0..groups).fold(GroupSet::NONE, GroupSet::with);
            let partial = vec![PartialPiece { piece: 1, here }];
            self.deliver(peer, Answer::News { blob: self.download.blob(), gained: Vec::new(), partial });
        }

        fn no_more(&mut self, peer: usize) {
            self.deliver(peer, Answer::NoMore { blob: self.download.blob(), piece: 1 });
        }

        fn group(&mut self, peer: usize, group: u8) {
            let piece = &self.content[PIECE_BYTES as usize..];
            let values = group_values(u64::from(PIECE_BYTES), piece);
            let data = piece.chunks(GROUP_BYTES as usize).nth(usize::from(group)).unwrap();
            let data = data.into();
            self.deliver(peer, Answer::Group { blob: self.download.blob(), piece: 1, group, values, data });
        }

        /// Requests for the second piece since the last call: the peer, and the groups already held.
        fn take_requests(&mut self) -> Vec<(NodeId, GroupSet)> {
            let asked = self.out.drain(..).filter_map(|action| match action {
                Action::Send { peer, ask: Ask::Request { piece: 1, here, .. } } => Some((peer, here)),
                _ => None,
            });
            asked.collect()
        }
    }

    #[test]
    fn requests_a_partial_piece_again_only_when_new_groups_are_offered() {
        let mut fixture = Fixture::new();
        fixture.offer(1, 1);
        assert_eq!(fixture.take_requests(), [(id(1), GroupSet::NONE)]);
        fixture.offer(2, 2);
        assert_eq!(fixture.take_requests(), [], "one is asked");
        fixture.group(1, 0);
        let first = GroupSet::NONE.with(0);
        let partial = Action::AdvertisePartial(PartialPiece { piece: 1, here: first });
        assert!(fixture.out.contains(&partial), "others may have it from here");
        assert_eq!(fixture.download.held_groups(1), first);
        fixture.no_more(1);
        assert_eq!(fixture.take_requests(), [(id(2), first)], "peer 1 offered nothing new");
        fixture.no_more(2);
        assert_eq!(fixture.take_requests(), []);
        fixture.offer(1, 1);
        assert_eq!(fixture.take_requests(), [], "that is here");
        fixture.offer(1, 2);
        assert_eq!(fixture.take_requests(), [(id(1), first)]);
        fixture.offer(1, 3);
        fixture.no_more(1);
        assert_eq!(fixture.take_requests(), [(id(1), first)], "it had more when it had answered");
        (1..4).for_each(|group| fixture.group(1, group));
        assert!(fixture.out.iter().any(|action| matches!(action, Action::StorePiece { piece: 1, .. })));
        assert_eq!(fixture.download.held_groups(1), GroupSet::NONE);
    }

    #[test]
    fn duplicate_groups_are_wasted_and_a_corrupt_group_bans_its_sender() {
        let mut fixture = Fixture::new();
        fixture.offer(1, 3);
        fixture.group(1, 2);
        fixture.group(2, 2);
        assert!(fixture.out.contains(&Action::Wasted { peer: id(2), bytes: u64::from(GROUP_BYTES) }));
        fixture.content[PIECE_BYTES as usize + 3 * GROUP_BYTES as usize] ^= 1;
        fixture.group(2, 3);
        assert!(fixture.out.contains(&Action::Corrupt { peer: id(2) }));
        assert_eq!(fixture.download.held_groups(1), GroupSet::NONE.with(2), "verified groups are kept");
    }
}

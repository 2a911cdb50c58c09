//! Site rules of a download: fetching from outside needs a lease (see [`Leases`]) and an open receive window.

use super::peer::Peer;
use super::{Action, Download};
use crate::identity::NodeId;
use crate::time::Time;
use crate::transfer::leases::Leases;
use crate::transfer::locality::Locality;
use crate::transfer::piece_hashes::piece_count;
use crate::transfer::wire::Ask;

/// After this many site timeouts without a piece, a node downloads without leases.
const LEASE_BYPASS_TIMEOUTS: u64 = 5;
/// Higher before the first piece, which takes long on a slow link.
const INITIAL_LEASE_BYPASS_TIMEOUTS: u64 = 15;

/// Pieces allowed in flight from outside, on top of the number that arrived recently.
const WINDOW_HEADROOM: usize = 4;

impl Download {
    /// Coordinates with the members of `site` so that each piece enters it once.
    pub fn with_site(mut self, now: Time, site: &[NodeId]) -> Self {
        self.locality = Locality::new(self.me, site, self.blob, piece_count(self.bytes));
        self.locality.record_progress(now);
        if !self.locality.is_alone() {
            let others = site.iter().copied().filter(|node| *node != self.me);
            self.leases = Leases::new(self.me, others, self.blob);
            self.site_availability = self.availability.clone();
        }
        self
    }

    /// Up to `most` site members to contact first, starting with the coordinators.
    pub fn initial_site_peers(&self, most: usize) -> Vec<NodeId> {
        let mut named: Vec<NodeId> = self.leases.coordinators().filter(|node| *node != self.me).collect();
        named.truncate(most);
        for node in self.locality.initial_peers(self.me, most) {
            if named.len() < most && !named.contains(&node) {
                named.push(node);
            }
        }
        named
    }

    /// Whether `id` is in another site or in none.
    pub fn is_outside(&self, id: &NodeId) -> bool {
        !self.locality.is_member(id)
    }

    /// Site members are exempt from the receive window.
    pub(super) fn window_allows(&self, now: Time, id: &NodeId) -> bool {
        !self.is_outside(id) || self.window_is_open(now)
    }

    /// Whether another piece may be requested from outside.
    pub(super) fn window_is_open(&self, now: Time) -> bool {
        self.in_flight_outside < self.window.size(now, WINDOW_HEADROOM)
    }

    pub(super) fn flush_lease_messages(&mut self, out: &mut Vec<Action>) {
        let messages = self.leases.outbox.drain(..);
        out.extend(messages.map(|(peer, ask)| Action::Send { peer, ask }));
    }

    /// Whether downloading from `id` requires a lease. A starved node is exempt, unless it relies on feeders.
    pub(super) fn needs_lease(&self, now: Time, id: &NodeId) -> bool {
        if self.relies_on_feeders(now) {
            return self.is_outside(id);
        }
        let free_after =
            if self.received.is_empty() { INITIAL_LEASE_BYPASS_TIMEOUTS } else { LEASE_BYPASS_TIMEOUTS };
        !self.locality.is_alone() && self.is_outside(id) && !self.locality.is_starved(now, free_after)
    }

    /// A lease may be requested if no member has `piece`, or if members fail to deliver it.
    pub(super) fn may_request_lease(&self, now: Time, piece: u32) -> bool {
        let near = self.site_availability.get(piece as usize).copied().unwrap_or(0);
        // Ignore a seeder that referred us, since it also refers to other sites. Also ignore peers that failed and
        // have delivered nothing since.
        let refuses = |peer: &Peer| peer.is_seeder && peer.referrals.contains_key(&piece);
        let is_unreliable = |peer: &Peer| peer.pieces.contains(piece) && (peer.failures > 0 || refuses(peer));
        let claims = || {
            self.peers.iter().filter(|(id, peer)| is_unreliable(peer) && self.locality.is_member(id)).count()
        };
        let is_inside = near > 0 && usize::from(near) > claims();
        self.leases.may_request(now, piece) && (!is_inside || self.locality.is_starved(now, 1))
    }

    /// Requests a lease for a piece that the outside peer `id` has. Returns whether there was such a piece.
    pub(super) fn request_lease(&mut self, now: Time, id: NodeId, out: &mut Vec<Action>) -> bool {
        if !self.needs_lease(now, &id) || self.relies_on_feeders(now) {
            return false;
        }
        let Some(piece) = self.choose_piece(now, id, true) else { return false };
        if self.leases.request(now, piece, id) {
            self.request(now, id, piece, out);
        }
        true
    }

    /// Returns leases for pieces that no known outside peer will serve now.
    pub(super) fn release_unusable_leases(&mut self, now: Time) {
        for piece in self.leases.unused() {
            let mut outside = self.peers.iter().filter(|(id, _)| self.is_outside(id));
            if !outside.any(|(id, peer)| peer.may_be_asked(now) && self.will_serve(now, id, peer, piece)) {
                self.leases.release(now, piece);
            }
        }
    }

    pub(super) fn on_lease_message(&mut self, now: Time, peer: NodeId, ask: &Ask) {
        if !self.locality.is_member(&peer) || self.banned.contains(&peer) {
            return;
        }
        self.leases.restore_coordinator(&peer);
        match *ask {
            Ask::RequestLease { blob, piece } if piece < self.held.pieces() => {
                let answer = match self.resolve_lease_request(now, peer, piece) {
                    Some(who) => Ask::LeaseHolder { blob, piece, who },
                    None => Ask::LeaseQueued { blob, piece },
                };
                self.leases.outbox.push((peer, answer));
            }
            Ask::LeaseQueued { piece, .. } => self.leases.on_queued(now, peer, piece),
            Ask::LeaseHolder { piece, who, .. }
                if !self.held.contains(piece) && piece < self.held.pieces() =>
            {
                // A piece leased to a banned peer must be fetched again.
                let who = if self.banned.contains(&who) { self.me } else { who };
                self.leases.on_holder(now, peer, piece, who);
            }
            Ask::Cancel { piece, .. } => self.leases.on_release(now, peer, piece),
            _ => {}
        }
    }

    /// The member that has `piece` or its lease, granting it to `peer` if possible. `None` if `peer` must wait.
    fn resolve_lease_request(&mut self, now: Time, peer: NodeId, piece: u32) -> Option<NodeId> {
        if self.held.contains(piece) {
            return Some(self.me);
        }
        let is_inside = self.site_availability.get(piece as usize).is_some_and(|near| *near > 0);
        let mut near = self.peers.iter().filter(|(id, _)| is_inside && self.locality.is_member(id));
        let has = near
            .find(|(id, other)| {
                **id != peer && !other.is_seeder && other.failures == 0 && other.pieces.contains(piece)
            })
            .map(|(id, _)| *id);
        has.or_else(|| self.leases.on_request(now, peer, piece))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::DownloadEvent;
    use super::*;
    use crate::digest::Digest;
    use crate::identity::PublicKey;
    use crate::transfer::piece_hashes::PIECE_BYTES;
    use crate::transfer::wire::{Answer, Have};
    use crate::transfer::{PieceHashes, PieceSet};

    #[test]
    fn a_skipped_coordinator_is_restored_when_it_responds() {
        let me = PublicKey([1; 32]);
        let blob = Digest([5; 32]);
        let site: Vec<NodeId> = (1..=3).map(|number| PublicKey([number; 32])).collect();
        let mut download = Download::new(me, blob, 9, PieceSet::none(1), None, 1).with_site(Time(0), &site);
        download.leases.suspend_coordinator(&site[1]);
        assert_eq!(download.leases.coordinators().count(), 2);
        let messages =
            DownloadEvent::LeaseMessage { peer: site[1], ask: Ask::LeaseQueued { blob, piece: 0 } };
        download.handle(Time(600), messages, &mut Vec::new());
        assert_eq!(download.leases.coordinators().count(), 3);
    }

    const PUBLISHER: NodeId = PublicKey([99; 32]);

    fn found(download: &mut Download, now: Time, peer: NodeId, pieces: &PieceSet) -> Vec<Action> {
        let mut out = Vec::new();
        download.handle(now, DownloadEvent::PeerFound { peer, hinted: true }, &mut out);
        let answer = Answer::Have(Have::new(download.blob(), download.bytes(), pieces, Vec::new()));
        download.handle(now, DownloadEvent::Answered { peer, answer }, &mut out);
        out
    }

    #[test]
    fn an_unwanted_peer_is_dropped_only_once_it_is_useless() {
        let blob = Digest([5; 32]);
        let mut download = Download::new(PublicKey([1; 32]), blob, 9, PieceSet::none(1), None, 1);
        found(&mut download, Time(0), PUBLISHER, &PieceSet::all(1));
        download.drop_useless_peers(|_| true);
        download.handle(Time(1), DownloadEvent::Lost { peer: PUBLISHER }, &mut Vec::new());
        download.drop_useless_peers(|_| false);
        assert_eq!(download.peers.len(), 1);
        download.drop_useless_peers(|_| true);
        assert!(download.peers.is_empty());
    }

    #[test]
    fn a_member_of_the_site_is_not_dropped_for_a_failure() {
        let (mut download, member) = members();
        found(&mut download, Time(0), member, &PieceSet::none(16));
        download.handle(Time(1), DownloadEvent::Lost { peer: member }, &mut Vec::new());
        download.drop_useless_peers(|_| true);
        assert!(download.peers.contains_key(&member));
    }

    /// A download and another member in a site of nine. Neither is a coordinator.
    fn members() -> (Download, NodeId) {
        let hashes = Arc::new(PieceHashes::of(&vec![7; 16 * PIECE_BYTES as usize]).unwrap());
        let blob = hashes.blob();
        let bytes = hashes.bytes();
        let site: Vec<NodeId> = (1..=9).map(|number| PublicKey([number; 32])).collect();
        let leases = Leases::new(site[0], site[1..].iter().copied(), blob);
        let mut others =
            site.iter().filter(|node| leases.coordinators().all(|coordinator| coordinator != **node));
        let me = *others.next().unwrap();
        let other = *others.next().unwrap();
        let download = Download::new(me, blob, bytes, PieceSet::none(16), Some(hashes), 1);
        (download.with_site(Time(0), &site), other)
    }

    /// Answers each lease request with `who` as the holder. Returns whether the publisher is then asked.
    fn asks_outside(download: &mut Download, now: Time, sought: Vec<Action>, who: NodeId) -> bool {
        let mut out = Vec::new();
        for action in sought {
            if let Action::Send { peer, ask: Ask::RequestLease { blob, piece } } = action {
                download.handle(
                    now,
                    DownloadEvent::LeaseMessage { peer, ask: Ask::LeaseHolder { blob, piece, who } },
                    &mut out,
                );
            }
        }
        download.handle(now, DownloadEvent::Wake, &mut out);
        let is_asked =
            |action: &Action| matches!(action, Action::Send { peer: PUBLISHER, ask: Ask::Request { .. } });
        out.iter().any(is_asked)
    }

    #[test]
    fn a_starved_node_uses_the_capacity_reserved_for_leases() {
        let (mut download, _) = members();
        let sought = found(&mut download, Time(14_900), PUBLISHER, &PieceSet::all(16));
        let me = download.me;
        assert!(asks_outside(&mut download, Time(15_100), sought, me));
    }

    #[test]
    fn does_not_wait_for_a_banned_lease_holder() {
        for lies in [false, true] {
            let (mut download, other) = members();
            found(&mut download, Time(0), other, &PieceSet::none(16));
            if lies {
                let answer =
                    Answer::Piece { blob: download.blob(), piece: 0, data: vec![8; PIECE_BYTES as usize] };
                download.handle(Time(0), DownloadEvent::Answered { peer: other, answer }, &mut Vec::new());
            }
            let sought = found(&mut download, Time(0), PUBLISHER, &PieceSet::all(16));
            assert_eq!(asks_outside(&mut download, Time(10), sought, other), lies);
        }
    }
}

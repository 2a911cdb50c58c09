//! Site rules of a download: fetching from outside needs a lease (see [`Leases`]) and an open receive window.

use super::peer::Peer;
use super::{Action, Download};
use crate::identity::NodeId;
use crate::time::Time;
use crate::transfer::locality::Locality;
use crate::transfer::outline::piece_count;
use crate::transfer::turns::Turns;
use crate::transfer::wire::Ask;

/// After this many site timeouts without a piece, a node downloads without leases.
const FREE_AFTER: u64 = 5;
/// Higher before the first piece, which takes long on a slow link.
const FREE_AT_FIRST: u64 = 15;

/// Pieces allowed in flight from outside, on top of the number that arrived recently.
const BEYOND: usize = 4;

impl Download {
    /// Coordinates with the members of `site` so that each piece enters it once.
    pub fn with_site(mut self, now: Time, site: &[NodeId]) -> Self {
        self.locality = Locality::new(self.me, site, self.blob, piece_count(self.bytes));
        self.locality.came(now);
        if !self.locality.is_alone() {
            let others = site.iter().copied().filter(|node| *node != self.me);
            self.turns = Turns::new(self.me, others, self.blob);
            self.inside = self.availability.clone();
        }
        self
    }

    /// Up to `most` site members to contact first, starting with the coordinators.
    pub fn site_to_begin_with(&self, most: usize) -> Vec<NodeId> {
        let mut named: Vec<NodeId> = self.turns.wardens().filter(|node| *node != self.me).collect();
        named.truncate(most);
        for node in self.locality.to_begin_with(self.me, most) {
            if named.len() < most && !named.contains(&node) {
                named.push(node);
            }
        }
        named
    }

    /// Whether `id` is in another site or in none.
    pub(super) fn is_outside(&self, id: &NodeId) -> bool {
        !self.locality.is_near(id)
    }

    /// Site members are exempt from the receive window.
    pub(super) fn has_line_to(&self, now: Time, id: &NodeId) -> bool {
        !self.is_outside(id) || self.line_has_room(now)
    }

    /// Whether another piece may be requested from outside.
    pub(super) fn line_has_room(&self, now: Time) -> bool {
        self.under_way_outside < self.intake.room(now, BEYOND)
    }

    pub(super) fn say_of_turns(&mut self, out: &mut Vec<Action>) {
        let said = self.turns.outbox.drain(..);
        out.extend(said.map(|(peer, ask)| Action::Send { peer, ask }));
    }

    /// Whether downloading from `id` requires a lease. A starved node is exempt.
    pub(super) fn waits_for_leave(&self, now: Time, id: &NodeId) -> bool {
        let free_after = if self.came.is_empty() { FREE_AT_FIRST } else { FREE_AFTER };
        !self.locality.is_alone() && self.is_outside(id) && !self.locality.starves(now, free_after)
    }

    /// A lease may be requested if no member has `piece`, or if members fail to deliver it.
    pub(super) fn is_open(&self, now: Time, piece: u32) -> bool {
        let near = self.inside.get(piece as usize).copied().unwrap_or(0);
        // Ignore a seeder that referred us, since it also refers to other sites. Also ignore peers that failed and
        // have delivered nothing since.
        let refuses = |peer: &Peer| peer.whole && peer.refusals.contains_key(&piece);
        let in_vain = |peer: &Peer| peer.pieces.contains(piece) && (peer.failures > 0 || refuses(peer));
        let claims =
            || self.peers.iter().filter(|(id, peer)| in_vain(peer) && self.locality.is_near(id)).count();
        let is_inside = near > 0 && usize::from(near) > claims();
        self.turns.is_open(now, piece) && (!is_inside || self.locality.starves(now, 1))
    }

    /// Requests a lease for a piece that the outside peer `id` has. Returns whether there was such a piece.
    pub(super) fn seek_leave(&mut self, now: Time, id: NodeId, out: &mut Vec<Action>) -> bool {
        if !self.waits_for_leave(now, &id) {
            return false;
        }
        let Some(piece) = self.choose(now, id, true) else { return false };
        if self.turns.seek(now, piece, id) {
            self.request(now, id, piece, out);
        }
        true
    }

    /// Returns leases for pieces that no known outside peer will serve now.
    pub(super) fn give_unused_back(&mut self, now: Time) {
        for piece in self.turns.unused() {
            let mut outside = self.peers.iter().filter(|(id, _)| self.is_outside(id));
            if !outside.any(|(id, peer)| peer.may_be_asked(now) && self.gives(now, id, peer, piece)) {
                self.turns.give_back(now, piece);
            }
        }
    }

    pub(super) fn said(&mut self, now: Time, peer: NodeId, ask: &Ask) {
        if !self.locality.is_near(&peer) || self.banned.contains(&peer) {
            return;
        }
        self.turns.begins(&peer);
        match *ask {
            Ask::MayBring { blob, piece } if piece < self.held.pieces() => {
                let answer = match self.who_brings(now, peer, piece) {
                    Some(who) => Ask::Brings { blob, piece, who },
                    None => Ask::Wait { blob, piece },
                };
                self.turns.outbox.push((peer, answer));
            }
            Ask::Wait { piece, .. } => self.turns.waits(now, peer, piece),
            Ask::Brings { piece, who, .. } if !self.held.contains(piece) && piece < self.held.pieces() => {
                // A piece leased to a banned peer must be fetched again.
                let who = if self.banned.contains(&who) { self.me } else { who };
                self.turns.told(now, peer, piece, who);
            }
            Ask::Cancel { piece, .. } => self.turns.given_back(now, peer, piece),
            _ => {}
        }
    }

    /// The member that has `piece` or its lease, granting it to `peer` if possible. `None` if `peer` must wait.
    fn who_brings(&mut self, now: Time, peer: NodeId, piece: u32) -> Option<NodeId> {
        if self.held.contains(piece) {
            return Some(self.me);
        }
        let is_inside = self.inside.get(piece as usize).is_some_and(|near| *near > 0);
        let mut near = self.peers.iter().filter(|(id, _)| is_inside && self.locality.is_near(id));
        let has = near
            .find(|(id, other)| {
                **id != peer && !other.whole && other.failures == 0 && other.pieces.contains(piece)
            })
            .map(|(id, _)| *id);
        has.or_else(|| self.turns.asked(now, peer, piece))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::Event;
    use super::*;
    use crate::digest::Digest;
    use crate::identity::PublicKey;
    use crate::transfer::outline::PIECE_BYTES;
    use crate::transfer::wire::{Answer, Have};
    use crate::transfer::{Outline, PieceSet};

    #[test]
    fn a_warden_that_was_late_once_minds_turns_again_when_it_speaks() {
        let (me, blob) = (PublicKey([1; 32]), Digest([5; 32]));
        let site: Vec<NodeId> = (1..=3).map(|number| PublicKey([number; 32])).collect();
        let mut download = Download::new(me, blob, 9, PieceSet::none(1), None, 1).with_site(Time(0), &site);
        download.turns.is_absent(&site[1]);
        assert_eq!(download.turns.wardens().count(), 2);
        let said = Event::Said { peer: site[1], ask: Ask::Wait { blob, piece: 0 } };
        download.handle(Time(600), said, &mut Vec::new());
        assert_eq!(download.turns.wardens().count(), 3);
    }

    const PUBLISHER: NodeId = PublicKey([99; 32]);

    fn found(download: &mut Download, now: Time, peer: NodeId, pieces: &PieceSet) -> Vec<Action> {
        let mut out = Vec::new();
        download.handle(now, Event::Found { peer, hinted: true }, &mut out);
        let answer = Answer::Have(Have::new(download.blob(), download.bytes(), pieces, Vec::new()));
        download.handle(now, Event::Answered { peer, answer }, &mut out);
        out
    }

    /// A download and another member in a site of nine. Neither is a coordinator.
    fn members() -> (Download, NodeId) {
        let outline = Arc::new(Outline::of(&vec![7; 16 * PIECE_BYTES as usize]).unwrap());
        let (blob, bytes) = (outline.blob(), outline.bytes());
        let site: Vec<NodeId> = (1..=9).map(|number| PublicKey([number; 32])).collect();
        let turns = Turns::new(site[0], site[1..].iter().copied(), blob);
        let mut others = site.iter().filter(|node| turns.wardens().all(|warden| warden != **node));
        let (me, other) = (*others.next().unwrap(), *others.next().unwrap());
        let download = Download::new(me, blob, bytes, PieceSet::none(16), Some(outline), 1);
        (download.with_site(Time(0), &site), other)
    }

    /// Answers each lease request with `who` as the holder. Returns whether the publisher is then asked.
    fn asks_outside(download: &mut Download, now: Time, sought: Vec<Action>, who: NodeId) -> bool {
        let mut out = Vec::new();
        for action in sought {
            if let Action::Send { peer, ask: Ask::MayBring { blob, piece } } = action {
                download.handle(now, Event::Said { peer, ask: Ask::Brings { blob, piece, who } }, &mut out);
            }
        }
        download.handle(now, Event::Wake, &mut out);
        let is_asked =
            |action: &Action| matches!(action, Action::Send { peer: PUBLISHER, ask: Ask::Request { .. } });
        out.iter().any(is_asked)
    }

    #[test]
    fn who_starves_uses_the_room_that_it_kept_for_leaves() {
        let (mut download, _) = members();
        let sought = found(&mut download, Time(14_900), PUBLISHER, &PieceSet::all(16));
        let me = download.me;
        assert!(asks_outside(&mut download, Time(15_100), sought, me));
    }

    #[test]
    fn nobody_waits_for_what_is_brought_in_by_who_served_wrong_bytes() {
        for lies in [false, true] {
            let (mut download, other) = members();
            found(&mut download, Time(0), other, &PieceSet::none(16));
            if lies {
                let answer =
                    Answer::Piece { blob: download.blob(), piece: 0, data: vec![8; PIECE_BYTES as usize] };
                download.handle(Time(0), Event::Answered { peer: other, answer }, &mut Vec::new());
            }
            let sought = found(&mut download, Time(0), PUBLISHER, &PieceSet::all(16));
            assert_eq!(asks_outside(&mut download, Time(10), sought, other), lies);
        }
    }
}

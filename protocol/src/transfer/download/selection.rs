//! Piece selection: chooses which piece to request from which peer, rarest first.

use super::peer::{Peer, PeerState};
use super::{Action, CANDIDATES_MAX, Download, DownloadEvent, REFERRALS_MAX, mix};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::transfer::groups::PartialPiece;
use crate::transfer::upload::SMALL_BYTES_MAX;
use crate::transfer::wire::{Answer, Ask};

/// For a small blob, the delay before contacting peers learned from others. It usually arrives first, and opening the
/// streams would cost more than the blob.
const SMALL_BLOB_CONTACT_DELAY: Span = Span::milliseconds(200);

/// The peers to which an event may allow new requests.
#[derive(Clone, Copy)]
pub(super) enum AffectedPeers {
    All,
    One(NodeId),
    Nobody,
}

impl Download {
    /// Avoids scanning every peer on news, which make up most events in a large fleet.
    pub(super) fn affected_peers(&self, event: &DownloadEvent) -> AffectedPeers {
        match event {
            DownloadEvent::Answered { answer: Answer::News { gained, partial, .. }, peer } => {
                if self.are_claimed(gained, partial) {
                    AffectedPeers::Nobody
                } else {
                    AffectedPeers::One(*peer)
                }
            }
            DownloadEvent::LeaseMessage {
                ask: Ask::RequestLease { .. } | Ask::LeaseQueued { .. }, ..
            } => AffectedPeers::Nobody,
            DownloadEvent::LeaseMessage { ask: Ask::LeaseHolder { who, .. }, .. } if *who != self.me => {
                AffectedPeers::Nobody
            }
            _ => AffectedPeers::All,
        }
    }

    /// Fast path: whether the event is news that cannot lead to a request, with nothing else due.
    pub(super) fn is_only_news(&self, now: Time, event: &DownloadEvent) -> bool {
        let DownloadEvent::Answered { peer, answer: Answer::News { gained, partial, .. } } = event else {
            return false;
        };
        let is_full = || self.hashes.is_some() && self.available_peer(now, *peer, 0).is_none();
        self.nothing_is_due(now, peer) && (self.are_claimed(gained, partial) || is_full())
    }

    /// Fast path: the sender, if the event is one group and nothing else is due. Only the buffer changes, unless the
    /// group is corrupt or completes the piece.
    pub(super) fn fast_path_group_sender(&self, now: Time, event: &DownloadEvent) -> Option<NodeId> {
        let DownloadEvent::Answered { peer, answer: Answer::Group { .. } } = event else { return None };
        self.nothing_is_due(now, peer).then_some(*peer)
    }

    /// Whether no timer is due and `peer` was already responsive.
    fn nothing_is_due(&self, now: Time, peer: &NodeId) -> bool {
        let is_ready = |peer: &Peer| peer.state == PeerState::Ready && !peer.silent;
        self.deadline.is_some_and(|deadline| now < deadline) && self.peers.get(peer).is_some_and(is_ready)
    }

    fn are_claimed(&self, gained: &[u32], partial: &[PartialPiece]) -> bool {
        let partial = partial.iter().map(|begun| &begun.piece);
        gained.iter().chain(partial).all(|piece| self.claimed.contains(*piece))
    }

    /// Sends requests round-robin until no peer can take more. Near peers go first, then the coordinators of a large
    /// site, which every member knows, then far peers.
    pub(super) fn request_pieces(&mut self, now: Time, affected: AffectedPeers, out: &mut Vec<Action>) {
        if self.hashes.is_none() {
            return;
        }
        let window_is_open = self.window_is_open(now);
        let in_endgame = self.in_endgame();
        let can_be_asked = |(id, peer): &(&NodeId, &Peer)| {
            peer.has_capacity(now)
                && (window_is_open || !self.is_outside(id))
                && (in_endgame || self.has_wanted_piece(peer))
        };
        let mut ids: Vec<NodeId> = match affected {
            AffectedPeers::All => self.peers.iter().filter(can_be_asked).map(|(id, _)| *id).collect(),
            AffectedPeers::One(id) => vec![id],
            AffectedPeers::Nobody => Vec::new(),
        };
        if ids.is_empty() {
            return;
        }
        let turn = self.random_below(ids.len() as u64);
        ids.rotate_left(turn);
        let (far, near): (Vec<NodeId>, Vec<NodeId>) = ids.into_iter().partition(|id| self.is_far(id));
        let is_crowded = |id: &NodeId| {
            self.locality.is_large() && self.leases.coordinators().any(|coordinator| coordinator == *id)
        };
        let (crowded, near): (Vec<NodeId>, Vec<NodeId>) = near.into_iter().partition(is_crowded);
        for mut ids in [near, crowded, far] {
            while !ids.is_empty() {
                ids.retain(|id| {
                    if self.available_peer(now, *id, 0).is_none() {
                        return false;
                    }
                    let chosen = self
                        .choose_piece(now, *id, false)
                        .or_else(|| self.choose_partial(now, *id))
                        .or_else(|| self.choose_late(now, *id));
                    if let Some(piece) = chosen {
                        self.request(now, *id, piece, out);
                    }
                    chosen.is_some() || self.request_lease(now, *id, out)
                });
            }
        }
    }

    /// Whether the peer has anything that is neither held nor requested.
    fn has_wanted_piece(&self, peer: &Peer) -> bool {
        peer.pieces.without(&self.claimed).next().is_some() || self.wanted_partials(peer).next().is_some()
    }

    /// The peer, if it can take a request on top of `reserved` upcoming ones.
    pub(super) fn available_peer(&self, now: Time, id: NodeId, reserved: usize) -> Option<&Peer> {
        if self.requested_from.len() >= self.requests_max || !self.window_allows(now, &id) {
            return None;
        }
        self.peers.get(&id).filter(|peer| peer.has_capacity_after(now, reserved))
    }

    /// The rarest unclaimed piece that this peer has. With `for_lease`, picks one to request a lease for rather than
    /// one to download now.
    pub(super) fn choose_piece(&mut self, now: Time, id: NodeId, for_lease: bool) -> Option<u32> {
        let start = u32::try_from(self.random_below(u64::from(self.held.pieces()))).unwrap_or(0);
        let salt = self.random;
        let late = self.request_timeout(&id);
        let needs_lease = self.needs_lease(now, &id);
        // Reservations only limit further leases. A node that no longer needs leases might never use those it has.
        let reserved = if for_lease { self.leases.reserved_at(&id) } else { 0 };
        let peer = self.available_peer(now, id, reserved)?;
        let last_resort = peer.is_lagging() && self.is_nearly_complete();
        let crowded = peer.referrals.len() >= REFERRALS_MAX;
        let nearer = self.nearer_than(now, &id);
        let fits = |piece: &u32| {
            (!last_resort || !self.has_other_source(now, id, *piece))
                && !nearer.iter().any(|peer| peer.offers(*piece))
                && match peer.referrals.get(piece) {
                    Some(referral) => !referral.is_pending(now, peer, &self.peers, late),
                    None => !crowded,
                }
        };
        let rarity = |piece: &u32| (self.availability[*piece as usize], mix(salt ^ u64::from(*piece)));
        if needs_lease && !for_lease {
            let has = |piece: &u32| peer.pieces.contains(*piece) && !self.claimed.contains(*piece);
            return self.leases.held().filter(has).filter(fits).min_by_key(rarity);
        }
        let candidates = peer.pieces.without_from(&self.claimed, start).take(CANDIDATES_MAX);
        candidates
            .filter(|piece| !needs_lease || self.may_request_lease(now, *piece))
            .filter(fits)
            .min_by_key(rarity)
    }

    /// Fallback: the rarest partial piece of which the peer has groups that we lack.
    pub(super) fn choose_partial(&mut self, now: Time, id: NodeId) -> Option<u32> {
        let salt = self.random;
        let peer = self.available_peer(now, id, 0).filter(|peer| !peer.partial_offers.is_empty())?;
        if self.needs_lease(now, &id) {
            return None;
        }
        let rarity = |piece: &u32| (self.availability[*piece as usize], mix(salt ^ u64::from(*piece)));
        self.wanted_partials(peer).min_by_key(rarity)
    }

    /// Unclaimed pieces of which the peer has groups that we lack.
    fn wanted_partials(&self, peer: &Peer) -> impl Iterator<Item = u32> {
        let open = peer.partial_offers.iter().filter(|(piece, _)| !self.claimed.contains(**piece));
        open.filter(|(piece, offer)| !offer.groups.without(self.buffers.held_groups(**piece)).is_empty())
            .map(|(piece, _)| *piece)
    }

    pub(super) fn request(&mut self, now: Time, id: NodeId, piece: u32, out: &mut Vec<Action>) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let (tried, insist) = match peer.referrals.get_mut(&piece) {
            Some(referral) => {
                referral.give_up();
                (referral.tried.clone(), referral.is_exhausted())
            }
            None => (Vec::new(), false),
        };
        let is_new = peer.requests.insert(piece, now).is_none();
        peer.partial_offers.entry(piece).and_modify(|offer| offer.is_new = false);
        peer.update_timers(now);
        self.in_flight_outside += usize::from(is_new && self.is_outside(&id));
        self.leases.mark_used(piece);
        self.claimed.insert(piece);
        self.requested_from.entry(piece).or_default().push(id);
        let ask =
            Ask::Request { blob: self.blob, piece, here: self.buffers.held_groups(piece), tried, insist };
        out.push(Action::Send { peer: id, ask });
    }

    /// When to contact a peer learned from others, except by referral.
    pub(super) fn contact_time(&self, now: Time) -> Time {
        if self.bytes <= SMALL_BYTES_MAX { now + SMALL_BLOB_CONTACT_DELAY } else { now }
    }

    /// Every peer with its `hinted` flag, for restarting the download later.
    pub fn all_peers(&self) -> Vec<(NodeId, bool)> {
        self.peers.iter().map(|(id, peer)| (*id, peer.hinted)).collect()
    }

    /// Missing pieces that no responsive peer has, in ascending order.
    pub fn unavailable_pieces(&self) -> impl Iterator<Item = u32> {
        let nowhere = self.availability.iter().zip(0_u32..).filter(|(peers, _)| **peers == 0);
        nowhere.map(|(_, piece)| piece).filter(|piece| !self.held.contains(*piece))
    }
}

//! Piece selection: chooses which piece to request from which peer, rarest first.

use super::peer::{Peer, Standing};
use super::{Action, CANDIDATES_MAX, Download, Event, REFUSALS_MAX, mix};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::transfer::groups::Begun;
use crate::transfer::upload::SMALL_BYTES_MAX;
use crate::transfer::wire::{Answer, Ask};

/// For a small blob, the delay before contacting peers learned from others. It usually arrives first, and opening the
/// streams would cost more than the blob.
const SMALL_PAUSE: Span = Span::milliseconds(200);

/// The peers to which an event may allow new requests.
#[derive(Clone, Copy)]
pub(super) enum Whom {
    All,
    One(NodeId),
    Nobody,
}

impl Download {
    /// Avoids scanning every peer on news, which make up most events in a large fleet.
    pub(super) fn concerned(&self, event: &Event) -> Whom {
        match event {
            Event::Answered { answer: Answer::News { gained, begun, .. }, peer } => {
                if self.are_taken(gained, begun) { Whom::Nobody } else { Whom::One(*peer) }
            }
            Event::Said { ask: Ask::MayBring { .. } | Ask::Wait { .. }, .. } => Whom::Nobody,
            Event::Said { ask: Ask::Brings { who, .. }, .. } if *who != self.me => Whom::Nobody,
            _ => Whom::All,
        }
    }

    /// Fast path: whether the event is news that cannot lead to a request, with nothing else due.
    pub(super) fn is_only_news(&self, now: Time, event: &Event) -> bool {
        let Event::Answered { peer, answer: Answer::News { gained, begun, .. } } = event else {
            return false;
        };
        let has_no_room = || self.outline.is_some() && self.may_ask(now, *peer, 0).is_none();
        self.nothing_is_due(now, peer) && (self.are_taken(gained, begun) || has_no_room())
    }

    /// Fast path: the sender, if the event is one group and nothing else is due. Only the buffer changes, unless the
    /// group is corrupt or completes the piece.
    pub(super) fn is_only_a_group(&self, now: Time, event: &Event) -> Option<NodeId> {
        let Event::Answered { peer, answer: Answer::Group { .. } } = event else { return None };
        self.nothing_is_due(now, peer).then_some(*peer)
    }

    /// Whether no timer is due and `peer` was already responsive.
    fn nothing_is_due(&self, now: Time, peer: &NodeId) -> bool {
        let is_ready = |peer: &Peer| peer.standing == Standing::Ready && !peer.silent;
        self.deadline.is_some_and(|deadline| now < deadline) && self.peers.get(peer).is_some_and(is_ready)
    }

    fn are_taken(&self, gained: &[u32], begun: &[Begun]) -> bool {
        let begun = begun.iter().map(|begun| &begun.piece);
        gained.iter().chain(begun).all(|piece| self.taken.contains(*piece))
    }

    /// Sends requests round-robin until no peer can take more. Near peers go first, then the coordinators of a large
    /// site, which every member knows, then far peers.
    pub(super) fn ask_pieces(&mut self, now: Time, whom: Whom, out: &mut Vec<Action>) {
        if self.outline.is_none() {
            return;
        }
        let (line_has_room, in_endgame) = (self.line_has_room(now), self.in_endgame());
        let can_be_asked = |(id, peer): &(&NodeId, &Peer)| {
            peer.has_room(now)
                && (line_has_room || !self.is_outside(id))
                && (in_endgame || self.has_something(peer))
        };
        let mut ids: Vec<NodeId> = match whom {
            Whom::All => self.peers.iter().filter(can_be_asked).map(|(id, _)| *id).collect(),
            Whom::One(id) => vec![id],
            Whom::Nobody => Vec::new(),
        };
        if ids.is_empty() {
            return;
        }
        let turn = self.below(ids.len() as u64);
        ids.rotate_left(turn);
        let (far, near): (Vec<NodeId>, Vec<NodeId>) = ids.into_iter().partition(|id| self.is_far(id));
        let is_crowded =
            |id: &NodeId| self.locality.is_large() && self.turns.wardens().any(|warden| warden == *id);
        let (crowded, near): (Vec<NodeId>, Vec<NodeId>) = near.into_iter().partition(is_crowded);
        for mut ids in [near, crowded, far] {
            while !ids.is_empty() {
                ids.retain(|id| {
                    if self.may_ask(now, *id, 0).is_none() {
                        return false;
                    }
                    let chosen = self
                        .choose(now, *id, false)
                        .or_else(|| self.choose_begun(now, *id))
                        .or_else(|| self.choose_late(now, *id));
                    if let Some(piece) = chosen {
                        self.request(now, *id, piece, out);
                    }
                    chosen.is_some() || self.seek_leave(now, *id, out)
                });
            }
        }
    }

    /// Whether the peer has anything that is neither held nor requested.
    fn has_something(&self, peer: &Peer) -> bool {
        peer.pieces.without(&self.taken).next().is_some() || self.begun_by(peer).next().is_some()
    }

    /// The peer, if it can take a request on top of `reserved` upcoming ones.
    pub(super) fn may_ask(&self, now: Time, id: NodeId, beside: usize) -> Option<&Peer> {
        if self.asked_of.len() >= self.requests_max || !self.has_line_to(now, &id) {
            return None;
        }
        self.peers.get(&id).filter(|peer| peer.has_room_beside(now, beside))
    }

    /// The rarest unclaimed piece that this peer has. With `for_lease`, picks one to request a lease for rather than
    /// one to download now.
    pub(super) fn choose(&mut self, now: Time, id: NodeId, open: bool) -> Option<u32> {
        let start = u32::try_from(self.below(u64::from(self.held.pieces()))).unwrap_or(0);
        let salt = self.random;
        let late = self.late(&id);
        let waits = self.waits_for_leave(now, &id);
        // Reservations only limit further leases. A node that no longer needs leases might never use those it has.
        let kept = if open { self.turns.kept_for(&id) } else { 0 };
        let peer = self.may_ask(now, id, kept)?;
        let last_resort = peer.is_lagging() && self.nears_the_end();
        let crowded = peer.refusals.len() >= REFUSALS_MAX;
        let nearer = self.nearer_than(now, &id);
        let fits = |piece: &u32| {
            (!last_resort || !self.is_elsewhere(now, id, *piece))
                && !nearer.iter().any(|peer| peer.offers(*piece))
                && match peer.refusals.get(piece) {
                    Some(refusal) => !refusal.stands(now, peer, &self.peers, late),
                    None => !crowded,
                }
        };
        let rarity = |piece: &u32| (self.availability[*piece as usize], mix(salt ^ u64::from(*piece)));
        if waits && !open {
            let has = |piece: &u32| peer.pieces.contains(*piece) && !self.taken.contains(*piece);
            return self.turns.mine().filter(has).filter(fits).min_by_key(rarity);
        }
        let candidates = peer.pieces.without_from(&self.taken, start).take(CANDIDATES_MAX);
        candidates.filter(|piece| !waits || self.is_open(now, *piece)).filter(fits).min_by_key(rarity)
    }

    /// Fallback: the rarest partial piece of which the peer has groups that we lack.
    pub(super) fn choose_begun(&mut self, now: Time, id: NodeId) -> Option<u32> {
        let salt = self.random;
        let peer = self.may_ask(now, id, 0).filter(|peer| !peer.begun.is_empty())?;
        if self.waits_for_leave(now, &id) {
            return None;
        }
        let rarity = |piece: &u32| (self.availability[*piece as usize], mix(salt ^ u64::from(*piece)));
        self.begun_by(peer).min_by_key(rarity)
    }

    /// Unclaimed pieces of which the peer has groups that we lack.
    fn begun_by(&self, peer: &Peer) -> impl Iterator<Item = u32> {
        let open = peer.begun.iter().filter(|(piece, _)| !self.taken.contains(**piece));
        open.filter(|(piece, offer)| !offer.here.without(self.parts.here(**piece)).is_empty())
            .map(|(piece, _)| *piece)
    }

    pub(super) fn request(&mut self, now: Time, id: NodeId, piece: u32, out: &mut Vec<Action>) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let (tried, insist) = match peer.refusals.get_mut(&piece) {
            Some(refusal) => {
                refusal.give_up();
                (refusal.tried.clone(), refusal.is_exhausted())
            }
            None => (Vec::new(), false),
        };
        let is_new = peer.asked.insert(piece, now).is_none();
        peer.begun.entry(piece).and_modify(|offer| offer.is_news = false);
        peer.note_owed(now);
        self.under_way_outside += usize::from(is_new && self.is_outside(&id));
        self.turns.used(piece);
        self.taken.insert(piece);
        self.asked_of.entry(piece).or_default().push(id);
        let ask = Ask::Request { blob: self.blob, piece, here: self.parts.here(piece), tried, insist };
        out.push(Action::Send { peer: id, ask });
    }

    /// When to contact a peer learned from others, except by referral.
    pub(super) fn named_are_asked_at(&self, now: Time) -> Time {
        if self.bytes <= SMALL_BYTES_MAX { now + SMALL_PAUSE } else { now }
    }

    /// Every peer with its `hinted` flag, for restarting the download later.
    pub fn named_peers(&self) -> Vec<(NodeId, bool)> {
        self.peers.iter().map(|(id, peer)| (*id, peer.hinted)).collect()
    }

    /// Missing pieces that no responsive peer has, in ascending order.
    pub fn out_of_reach(&self) -> impl Iterator<Item = u32> {
        let nowhere = self.availability.iter().zip(0_u32..).filter(|(peers, _)| **peers == 0);
        nowhere.map(|(_, piece)| piece).filter(|piece| !self.held.contains(*piece))
    }
}

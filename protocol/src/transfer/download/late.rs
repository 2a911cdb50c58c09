//! Timers of a download: peer timeouts, cancelling late requests, endgame requests and progress reports.

use std::collections::BTreeSet;

use super::door::Action;
use super::peer::{Peer, Refusal, Standing};
use super::{BUSY_PAUSE, Download};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::transfer::wire::{Ask, PIECES_NAMED_MAX};

/// Minimum time before a request counts as late, however fast other peers are.
const LATE_FLOOR: Span = Span::milliseconds(500);
/// Grace while many pieces are missing. Links are busy then, so cancelling early mostly causes duplicates.
const UNHURRIED: Patience = Patience { living: Span::milliseconds(1500), silent: Span::milliseconds(350) };
/// No grace near the end, when nothing else keeps the links busy.
const HURRIED: Patience = Patience { living: Span(0), silent: Span(0) };
/// A wake-up this late means that this node stalled.
const SLEEP_MIN: Span = Span::milliseconds(50);
/// Interval between progress reports to seeders.
const TELL_EVERY: Span = Span::milliseconds(40);
/// Seeders notified per interval.
const TOLD_MAX: usize = 4;
/// With this few pieces missing and all of them requested, late ones are also requested from a second peer.
pub const ENDGAME_PIECES_MAX: u32 = 32;

/// Minimum wait before a request is moved to another peer.
struct Patience {
    /// For a peer that responds but delivers no piece.
    living: Span,
    /// For a peer that sends nothing and may be gone.
    silent: Span,
}

impl Download {
    /// A late wake-up means that this node stalled. That time must not count against its peers.
    pub(super) fn make_up_for_own_sleep(&mut self, now: Time) {
        let slept = self.next_deadline().map_or(Span(0), |deadline| now.since(deadline));
        if slept >= SLEEP_MIN {
            self.peers.values_mut().for_each(|peer| peer.excuse(now, slept));
        }
    }

    pub(super) fn mind_the_clock(&mut self, now: Time, out: &mut Vec<Action>) {
        let due: Vec<NodeId> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.deadline().is_some_and(|deadline| deadline <= now))
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            let Some(peer) = self.peers.get_mut(&id) else { continue };
            match peer.standing {
                Standing::Absent(_) | Standing::Away(_) => {
                    peer.standing = Standing::Asked;
                    peer.asked_at = now;
                    peer.note_owed(now);
                    out.push(Action::Send { peer: id, ask: Ask::Ask { blob: self.blob } });
                }
                Standing::Asked | Standing::Ready => {
                    self.failed(now, id);
                    out.push(Action::Send { peer: id, ask: Ask::Forget { blob: self.blob } });
                }
            }
        }
    }

    /// How long a request to `id` may take, judging by comparable peers.
    pub(super) fn late(&self, id: &NodeId) -> Option<Span> {
        self.usual.of(self.is_outside(id)).request.estimate().map(|usual| usual.max(LATE_FLOOR))
    }

    /// The expected gap between pieces from comparable peers. `None` until a piece has arrived.
    pub(super) fn usual_pause(&self, id: &NodeId) -> Option<Span> {
        self.usual.of(self.is_outside(id)).silence()
    }

    /// Cancels overdue requests that another peer can serve. Returns whether there were any.
    pub(super) fn take_back(&mut self, now: Time, out: &mut Vec<Action>) -> bool {
        let mut late_ones: Vec<(NodeId, u32)> = Vec::new();
        let patience = if self.nears_the_end() { HURRIED } else { UNHURRIED };
        for (id, peer) in &mut self.peers {
            let habits = self.usual.of(!self.locality.is_near(id));
            let late = habits
                .pause
                .settled()
                .map(|pause| Span(pause.0 * 3 / 2).max(LATE_FLOOR).max(patience.living));
            if peer.silence(habits.silence()).is_some_and(|silence| silence <= now) {
                peer.silent = true;
            }
            let is_late = peer.next_since.zip(late).is_some_and(|(since, late)| since + late <= now);
            if is_late || peer.is_silent_for(now, patience.silent) {
                late_ones.extend(peer.asked.keys().map(|piece| (*id, *piece)));
            }
        }
        let mut lagging = BTreeSet::new();
        for (id, piece) in late_ones {
            if !self.is_elsewhere(now, id, piece) {
                continue;
            }
            self.release(now, id, piece);
            if let Some(peer) = self.peers.get_mut(&id) {
                if lagging.insert(id) {
                    peer.lags(now);
                }
                peer.note_owed(now);
            }
            out.push(Action::Send { peer: id, ask: Ask::Cancel { blob: self.blob, piece } });
        }
        !lagging.is_empty()
    }

    /// Whether a healthy peer other than `id` can serve `piece` soon. If `id` is in this site only members count, since
    /// a piece that is in the site may not be requested from outside.
    pub(super) fn is_elsewhere(&self, now: Time, id: NodeId, piece: u32) -> bool {
        let is_inside = self.locality.is_near(&id);
        let mut others = self.peers.iter().filter(|(other, _)| **other != id);
        others.any(|(other, peer)| {
            if is_inside && !self.locality.is_near(other) {
                return false;
            }
            let is_well = peer.standing == Standing::Ready && !peer.is_lagging();
            let is_soon = peer.rests_until() <= now + BUSY_PAUSE;
            is_well && is_soon && self.gives(now, other, peer, piece)
        })
    }

    /// Whether the peer has `piece` and no referral for it is pending.
    pub(super) fn gives(&self, now: Time, id: &NodeId, peer: &Peer, piece: u32) -> bool {
        let refuses = |refusal: &Refusal| refusal.stands(now, peer, &self.peers, self.late(id));
        peer.pieces.contains(piece) && !peer.refusals.get(&piece).is_some_and(refuses)
    }

    pub(super) fn nears_the_end(&self) -> bool {
        self.held.pieces() - self.held.held() <= ENDGAME_PIECES_MAX
    }

    /// In the endgame, picks a piece that is overdue from exactly one other peer.
    pub(super) fn choose_late(&self, now: Time, id: NodeId) -> Option<u32> {
        if !self.in_endgame() {
            return None;
        }
        let peer = self.may_ask(now, id, 0)?;
        let overdue = self.asked_of.iter().find(|(piece, asked)| {
            let [other] = asked.as_slice() else { return false };
            let is_late = self.peers.get(other).is_some_and(|other| {
                other.asked.get(piece).is_some_and(|since| *since + other.hedge() <= now)
            });
            let may_come = || !self.waits_for_leave(now, &id) || self.turns.is_mine(**piece);
            *other != id && is_late && self.gives(now, &id, peer, **piece) && may_come()
        });
        overdue.map(|(piece, _)| *piece)
    }

    /// Few pieces are missing, and all of them are requested.
    pub(super) fn in_endgame(&self) -> bool {
        self.taken.is_full() && self.nears_the_end()
    }

    pub(super) fn is_to_be_told(&self, peer: &Peer) -> bool {
        peer.whole && peer.standing == Standing::Ready && peer.told < self.came.len()
    }

    /// Reports received pieces to seeders, so they can tell whether their first copies are being relayed.
    pub(super) fn tell_what_came(&mut self, now: Time, out: &mut Vec<Action>) {
        if now < self.tell_at && !self.held.is_full() {
            return;
        }
        let whole = self.peers.iter().filter(|(_, peer)| self.is_to_be_told(peer)).take(TOLD_MAX);
        let whole: Vec<NodeId> = whole.map(|(id, _)| *id).collect();
        for id in whole {
            let Some(peer) = self.peers.get_mut(&id) else { continue };
            let pieces: Vec<u32> = self.came[peer.told..].iter().copied().take(PIECES_NAMED_MAX).collect();
            peer.told += pieces.len();
            self.tell_at = now + TELL_EVERY;
            out.push(Action::Send { peer: id, ask: Ask::Came { blob: self.blob, pieces } });
        }
    }
}

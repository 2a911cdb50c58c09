//! Timers of a download: peer timeouts, cancelling late requests, endgame requests and progress reports.

use std::collections::BTreeSet;

use super::events::Action;
use super::peer::{Peer, PeerState, Referral};
use super::{BUSY_PAUSE, Download, TICK};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::transfer::wire::{Ask, PIECES_NAMED_MAX};

/// Minimum time before a request counts as late, however fast other peers are.
const LATE_FLOOR: Span = Span::milliseconds(500);
/// Grace while many pieces are missing. Links are busy then, so cancelling early mostly causes duplicates.
const NORMAL_GRACE: Grace = Grace { responsive: Span::milliseconds(1500), silent: Span::milliseconds(350) };
/// No grace near the end, when nothing else keeps the links busy.
const ENDGAME_GRACE: Grace = Grace { responsive: Span(0), silent: Span(0) };
/// A wake-up this late means that this node stalled.
const STALL_MIN: Span = Span::milliseconds(50);
/// Interval between progress reports to seeders.
const REPORT_INTERVAL: Span = Span::milliseconds(40);
/// Seeders notified per interval.
const REPORT_PEERS_MAX: usize = 4;
/// With this few pieces missing and all of them requested, late ones are also requested from a second peer.
pub const ENDGAME_PIECES_MAX: u32 = 32;

/// Minimum wait before a request is moved to another peer.
struct Grace {
    /// For a peer that responds but delivers no piece.
    responsive: Span,
    /// For a peer that sends nothing and may be gone.
    silent: Span,
}

impl Download {
    /// A late wake-up means that this node stalled. That time must not count against its peers.
    pub(super) fn extend_deadlines_after_stall(&mut self, now: Time) {
        let slept = self.next_deadline().map_or(Span(0), |deadline| now.since(deadline));
        if slept >= STALL_MIN {
            self.peers.values_mut().for_each(|peer| peer.extend_deadlines(now, slept));
        }
    }

    pub(super) fn handle_peer_timeouts(&mut self, now: Time, out: &mut Vec<Action>) {
        let due: Vec<NodeId> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.deadline().is_some_and(|deadline| deadline <= now))
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            let is_put_off = self.relies_on_feeders(now) && self.is_outside(&id);
            let Some(peer) = self.peers.get_mut(&id) else { continue };
            match peer.state {
                // Its hashes and news would cross the uplink once for each machine of the site.
                PeerState::Absent(_) | PeerState::Backoff(_) if is_put_off => {
                    peer.state = PeerState::Backoff(now + TICK);
                }
                PeerState::Absent(_) | PeerState::Backoff(_) => {
                    peer.state = PeerState::Asked;
                    peer.asked_at = now;
                    peer.update_timers(now);
                    out.push(Action::Send { peer: id, ask: Ask::Subscribe { blob: self.blob } });
                }
                PeerState::Asked | PeerState::Ready => {
                    self.mark_failed(now, id);
                    out.push(Action::Send { peer: id, ask: Ask::Forget { blob: self.blob } });
                }
            }
        }
    }

    /// How long a request to `id` may take, judging by comparable peers.
    pub(super) fn request_timeout(&self, id: &NodeId) -> Option<Span> {
        self.timings.of(self.is_outside(id)).request.estimate().map(|usual| usual.max(LATE_FLOOR))
    }

    /// The expected gap between pieces from comparable peers. `None` until a piece has arrived.
    pub(super) fn expected_gap(&self, id: &NodeId) -> Option<Span> {
        self.timings.of(self.is_outside(id)).silence_threshold()
    }

    /// Cancels overdue requests that another peer can serve. Returns whether there were any.
    pub(super) fn cancel_late_requests(&mut self, now: Time, out: &mut Vec<Action>) -> bool {
        let mut late_ones: Vec<(NodeId, u32)> = Vec::new();
        let grace = if self.is_nearly_complete() { ENDGAME_GRACE } else { NORMAL_GRACE };
        for (id, peer) in &mut self.peers {
            let timings = self.timings.of(!self.locality.is_member(id));
            let late = timings
                .gap
                .reliable_estimate()
                .map(|pause| Span(pause.0 * 3 / 2).max(LATE_FLOOR).max(grace.responsive));
            if peer.silent_at(timings.silence_threshold()).is_some_and(|silence| silence <= now) {
                peer.silent = true;
            }
            let is_late = peer.waiting_since.zip(late).is_some_and(|(since, late)| since + late <= now);
            if is_late || peer.is_silent_for(now, grace.silent) {
                late_ones.extend(peer.requests.keys().map(|piece| (*id, *piece)));
            }
        }
        let mut lagging = BTreeSet::new();
        for (id, piece) in late_ones {
            if !self.has_other_source(now, id, piece) {
                continue;
            }
            self.release(now, id, piece);
            if let Some(peer) = self.peers.get_mut(&id) {
                if lagging.insert(id) {
                    peer.mark_lagging(now);
                }
                peer.update_timers(now);
            }
            out.push(Action::Send { peer: id, ask: Ask::Cancel { blob: self.blob, piece } });
        }
        !lagging.is_empty()
    }

    /// Whether a healthy peer other than `id` can serve `piece` soon. If `id` is in this site only members count, since
    /// a piece that is in the site may not be requested from outside.
    pub(super) fn has_other_source(&self, now: Time, id: NodeId, piece: u32) -> bool {
        let is_inside = self.locality.is_member(&id);
        let mut others = self.peers.iter().filter(|(other, _)| **other != id);
        others.any(|(other, peer)| {
            if is_inside && !self.locality.is_member(other) {
                return false;
            }
            let is_healthy = peer.state == PeerState::Ready && !peer.is_lagging();
            let is_soon = peer.backoff_until() <= now + BUSY_PAUSE;
            is_healthy && is_soon && self.will_serve(now, other, peer, piece)
        })
    }

    /// Whether the peer has `piece` and no referral for it is pending.
    pub(super) fn will_serve(&self, now: Time, id: &NodeId, peer: &Peer, piece: u32) -> bool {
        let refuses =
            |referral: &Referral| referral.is_pending(now, peer, &self.peers, self.request_timeout(id));
        peer.pieces.contains(piece) && !peer.referrals.get(&piece).is_some_and(refuses)
    }

    pub(super) fn is_nearly_complete(&self) -> bool {
        self.held.pieces() - self.held.held() <= ENDGAME_PIECES_MAX
    }

    /// In the endgame, picks a piece that is overdue from exactly one other peer.
    pub(super) fn choose_late(&self, now: Time, id: NodeId) -> Option<u32> {
        if !self.in_endgame() {
            return None;
        }
        let peer = self.available_peer(now, id, 0)?;
        let overdue = self.requested_from.iter().find(|(piece, asked)| {
            let [other] = asked.as_slice() else { return false };
            let is_late = self.peers.get(other).is_some_and(|other| {
                other.requests.get(piece).is_some_and(|since| *since + other.hedge_delay() <= now)
            });
            let may_come = || !self.needs_lease(now, &id) || self.leases.holds(**piece);
            *other != id && is_late && self.will_serve(now, &id, peer, **piece) && may_come()
        });
        overdue.map(|(piece, _)| *piece)
    }

    /// Few pieces are missing, and all of them are requested.
    pub(super) fn in_endgame(&self) -> bool {
        self.claimed.is_full() && self.is_nearly_complete()
    }

    pub(super) fn needs_report(&self, peer: &Peer) -> bool {
        peer.is_seeder && peer.state == PeerState::Ready && peer.reported < self.received.len()
    }

    /// Reports received pieces to seeders, so they can tell whether their first copies are being relayed.
    pub(super) fn report_received(&mut self, now: Time, out: &mut Vec<Action>) {
        if now < self.report_at && !self.held.is_full() {
            return;
        }
        let seeders = self.peers.iter().filter(|(_, peer)| self.needs_report(peer)).take(REPORT_PEERS_MAX);
        let seeders: Vec<NodeId> = seeders.map(|(id, _)| *id).collect();
        for id in seeders {
            let Some(peer) = self.peers.get_mut(&id) else { continue };
            let pieces: Vec<u32> =
                self.received[peer.reported..].iter().copied().take(PIECES_NAMED_MAX).collect();
            peer.reported += pieces.len();
            self.report_at = now + REPORT_INTERVAL;
            out.push(Action::Send { peer: id, ask: Ask::Received { blob: self.blob, pieces } });
        }
    }
}

//! Leases: for each piece, one member of a site may download it from outside.
//!
//! All members derive the same few coordinators by hashing, and each piece maps to one of them. The lease goes to the
//! first member that knows an outside holder and asks. A fixed assignment could pick a member that knows none.
//!
//! The site's link may be slow, so a coordinator grants only as many leases as pieces arrived recently, plus one.
//! Further requests are queued. A member that is refused outside returns its lease, and the next requester gets it.
//!
//! A silent coordinator is skipped, and [`super::locality`] bounds the total wait. Messages are not verified: a lying
//! member can cost its site copies or time, but never a piece.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use super::intake::Intake;
use super::locality::{draw, salt};
use super::round_trip::RoundTrip;
use super::wire::Ask;
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::time::{Span, Time};

/// Every member connects to each coordinator.
pub(super) const WARDENS: usize = 4;

/// A coordinator that takes longer is skipped.
const ANSWER_PATIENCE: Span = Span::milliseconds(500);

/// How long a queued request waits for its lease.
const WAITING_PATIENCE: Span = Span::seconds(4);

/// How long to rely on another lease holder before asking the coordinator again.
const BRINGING_PATIENCE: Span = Span::seconds(1);

/// Used until fetch times are known. It can be long because holders cancel late requests themselves.
const FIRST_LEAVE: Span = Span::seconds(15);

const LEAVE_MIN: Span = Span::seconds(4);

/// Lease duration as a multiple of the usual fetch time.
const LEAVE_TIMES: u64 = 4;

/// Requesters queued per piece.
const NEXT_MAX: usize = 8;

/// Leases a coordinator grants on top of the number of recent arrivals.
const BEYOND: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Sent at this time and not yet answered.
    Asked(Time),
    /// Queued by the coordinator at this time.
    Waits(Time),
    Given,
}

/// A lease that this node holds or has requested.
struct Leave {
    stage: Stage,
    /// The outside peer at which capacity is reserved. `None` once the piece is requested.
    via: Option<NodeId>,
    /// The piece was requested from outside.
    used: bool,
    warden: NodeId,
}

impl Leave {
    fn is_given(&self) -> bool {
        self.stage == Stage::Given
    }
}

/// The coordinator's record of one piece's lease.
struct Turn {
    /// `None` while the window is full.
    who: Option<NodeId>,
    begun: Time,
    since: Time,
    /// Other requesters in order, at most [`NEXT_MAX`].
    next: Vec<NodeId>,
}

/// One member's lease state for a blob, as requester and as coordinator.
#[derive(Default)]
pub(super) struct Turns {
    me: Option<NodeId>,
    wardens: Vec<(NodeId, u64)>,
    /// Coordinators skipped until they are seen to fetch the blob.
    absent: Vec<(NodeId, u64)>,
    leaves: BTreeMap<u32, Leave>,
    /// Pieces leased to other members, and when we learned of it.
    others: BTreeMap<u32, Time>,
    /// The pieces that this node coordinates.
    minded: BTreeMap<u32, Turn>,
    /// Assignments without a holder, in request order.
    waiting: VecDeque<u32>,
    /// Arrivals of the pieces that this node coordinates.
    intake: Intake,
    /// From the first grant to arrival in the site.
    takes: RoundTrip,
    pub(super) outbox: Vec<(NodeId, Ask)>,
    blob: Option<Digest>,
}

impl Turns {
    /// For the site made up of `me` and `others`.
    pub(super) fn new(me: NodeId, others: impl Iterator<Item = NodeId>, blob: Digest) -> Self {
        let mut wardens: Vec<(NodeId, u64)> =
            others.chain([me]).map(|node| (node, salt(blob, node))).collect();
        wardens.sort_unstable_by_key(|(node, salt)| (std::cmp::Reverse(*salt), *node));
        wardens.truncate(WARDENS);
        Self { me: Some(me), wardens, blob: Some(blob), ..Self::default() }
    }

    pub(super) fn wardens(&self) -> impl Iterator<Item = NodeId> {
        self.wardens.iter().map(|(node, _)| *node)
    }

    pub(super) fn is_mine(&self, piece: u32) -> bool {
        self.leaves.get(&piece).is_some_and(Leave::is_given)
    }

    /// Pieces whose lease this node holds.
    pub(super) fn mine(&self) -> impl Iterator<Item = u32> {
        self.leaves.iter().filter(|(_, leave)| leave.is_given()).map(|(piece, _)| *piece)
    }

    pub(super) fn is_open(&self, now: Time, piece: u32) -> bool {
        !self.leaves.contains_key(&piece)
            && self.others.get(&piece).is_none_or(|since| now.since(*since) >= BRINGING_PATIENCE)
    }

    /// How many requests to `peer` are reserved for leases.
    pub(super) fn kept_for(&self, peer: &NodeId) -> usize {
        self.leaves.values().filter(|leave| leave.via.as_ref() == Some(peer)).count()
    }

    /// Requests a lease to fetch `piece` from `via`. Returns whether it is granted at once.
    pub(super) fn seek(&mut self, now: Time, piece: u32, via: NodeId) -> bool {
        let (Some(me), Some(blob)) = (self.me, self.blob) else { return true };
        let warden = self.wardens.iter().max_by_key(|(_, salt)| draw(*salt, piece)).map(|(node, _)| *node);
        let Some(warden) = warden else { return true };
        self.others.remove(&piece);
        let mut leave = Leave { stage: Stage::Asked(now), via: Some(via), used: false, warden };
        if warden == me {
            match self.asked(now, me, piece) {
                Some(who) if who == me => (leave.stage, leave.via) = (Stage::Given, None),
                Some(_) => {
                    self.others.insert(piece, now);
                    return false;
                }
                None => leave.stage = Stage::Waits(now),
            }
        } else {
            self.outbox.push((warden, Ask::MayBring { blob, piece }));
        }
        let is_given = leave.is_given();
        self.leaves.insert(piece, leave);
        is_given
    }

    /// Records that `piece` was requested from outside.
    pub(super) fn used(&mut self, piece: u32) {
        if let Some(leave) = self.leaves.get_mut(&piece) {
            leave.via = None;
            leave.used = true;
        }
    }

    /// Leased pieces that have not been requested yet.
    pub(super) fn unused(&self) -> Vec<u32> {
        let unused = self.leaves.iter().filter(|(_, leave)| leave.is_given() && !leave.used);
        unused.map(|(piece, _)| *piece).collect()
    }

    /// A coordinator names the lease holder of `piece`.
    pub(super) fn told(&mut self, now: Time, warden: NodeId, piece: u32, who: NodeId) {
        let Some(leave) = self.leaves.get_mut(&piece).filter(|leave| leave.warden == warden) else {
            // A late grant: our request had timed out, or another member held the lease first.
            if self.me == Some(who) && self.wardens().any(|node| node == warden) {
                self.has_leave(piece, warden);
            }
            return;
        };
        if self.me == Some(who) {
            leave.stage = Stage::Given;
        } else if !leave.is_given() {
            self.leaves.remove(&piece);
            self.others.insert(piece, now);
        }
    }

    pub(super) fn waits(&mut self, now: Time, warden: NodeId, piece: u32) {
        let leave = self.leaves.get_mut(&piece).filter(|leave| leave.warden == warden && !leave.is_given());
        if let Some(leave) = leave {
            leave.stage = Stage::Waits(now);
        }
    }

    fn has_leave(&mut self, piece: u32, warden: NodeId) {
        self.others.remove(&piece);
        let given = Leave { stage: Stage::Given, via: None, used: false, warden };
        self.leaves.entry(piece).or_insert(given).stage = Stage::Given;
    }

    /// Handles a request as coordinator. Returns the lease holder, or `None` if the window is full.
    pub(super) fn asked(&mut self, now: Time, peer: NodeId, piece: u32) -> Option<NodeId> {
        let has_room = self.has_room(now);
        let turn = self.minded.entry(piece).or_insert_with(|| {
            if !has_room {
                self.waiting.push_back(piece);
            }
            Turn { who: has_room.then_some(peer), begun: now, since: now, next: Vec::new() }
        });
        if turn.who != Some(peer) && turn.next.len() < NEXT_MAX && !turn.next.contains(&peer) {
            turn.next.push(peer);
        }
        turn.who
    }

    fn leave_is_good_for(&self) -> Span {
        self.takes.settled().map_or(FIRST_LEAVE, |takes| takes.times(LEAVE_TIMES).max(LEAVE_MIN))
    }

    fn has_room(&self, now: Time) -> bool {
        self.minded.len() - self.waiting.len() < self.intake.room(now, BEYOND)
    }

    /// Grants queued leases while the window allows.
    fn give_waiting(&mut self, now: Time) {
        while self.has_room(now) {
            let Some(piece) = self.waiting.pop_front() else { return };
            self.minded.entry(piece).and_modify(|turn| turn.begun = now);
            self.give_next(now, piece);
        }
    }

    /// Passes the lease to the next requester, or drops the assignment if there is none.
    fn give_next(&mut self, now: Time, piece: u32) {
        let Some(turn) = self.minded.get_mut(&piece) else { return };
        if turn.next.is_empty() {
            self.minded.remove(&piece);
            return;
        }
        let who = turn.next.remove(0);
        (turn.who, turn.since) = (Some(who), now);
        if self.me == Some(who) {
            self.has_leave(piece, who);
        } else if let Some(blob) = self.blob {
            self.outbox.push((who, Ask::Brings { blob, piece, who }));
        }
    }

    /// `peer` returns its lease or withdraws its request.
    pub(super) fn given_back(&mut self, now: Time, peer: NodeId, piece: u32) {
        let Some(turn) = self.minded.get_mut(&piece) else { return };
        turn.next.retain(|next| *next != peer);
        if turn.who == Some(peer) {
            self.give_next(now, piece);
            self.give_waiting(now);
        }
    }

    /// Returns this node's lease or withdraws its request.
    pub(super) fn give_back(&mut self, now: Time, piece: u32) {
        let Some(leave) = self.leaves.remove(&piece) else { return };
        if self.me == Some(leave.warden) {
            self.given_back(now, leave.warden, piece);
        } else if let Some(blob) = self.blob {
            self.outbox.push((leave.warden, Ask::Cancel { blob, piece }));
        }
    }

    pub(super) fn came(&mut self, now: Time, piece: u32) {
        self.leaves.remove(&piece);
        self.others.remove(&piece);
        self.is_inside(now, piece);
    }

    /// A member has `piece`, so no lease is needed any more.
    pub(super) fn is_inside(&mut self, now: Time, piece: u32) {
        if self.leaves.get(&piece).is_some_and(|leave| !leave.is_given()) {
            self.leaves.remove(&piece);
        }
        match self.minded.remove(&piece) {
            Some(Turn { who: Some(_), begun, .. }) => {
                self.intake.came(now);
                self.takes.sample(now.since(begun));
                self.give_waiting(now);
            }
            Some(_) => self.waiting.retain(|waiting| *waiting != piece),
            None => {}
        }
    }

    /// Reassigns the peer's leases and suspends it as coordinator.
    pub(super) fn lost(&mut self, now: Time, peer: NodeId) {
        let minded =
            self.minded.iter().filter(|(_, turn)| turn.who == Some(peer) || turn.next.contains(&peer));
        let minded: Vec<u32> = minded.map(|(piece, _)| *piece).collect();
        minded.into_iter().for_each(|piece| self.given_back(now, peer, piece));
        self.is_absent(&peer);
    }

    /// Stops using `peer` as coordinator, for example because it has the complete blob.
    pub(super) fn pass_over(&mut self, peer: &NodeId) {
        self.wardens.retain(|(node, _)| node != peer);
        self.leaves.retain(|_, leave| leave.is_given() || leave.warden != *peer);
    }

    /// Skips `peer` as coordinator until it is restored.
    pub(super) fn is_absent(&mut self, peer: &NodeId) {
        self.absent.extend(self.wardens.iter().find(|(node, _)| node == peer));
        self.pass_over(peer);
    }

    /// Call when `peer` is seen to fetch the blob.
    pub(super) fn begins(&mut self, peer: &NodeId) {
        if let Some(at) = self.absent.iter().position(|(node, _)| node == peer) {
            self.wardens.push(self.absent.swap_remove(at));
        }
    }

    /// Reassigns expired leases, drops timed-out requests so they can be retried, and suspends silent coordinators.
    pub(super) fn expire(&mut self, now: Time) {
        let good_for = self.leave_is_good_for();
        let lapsed = |turn: &Turn| turn.who.is_some() && now.since(turn.since) >= good_for;
        let lapsed: Vec<u32> =
            self.minded.iter().filter(|(_, turn)| lapsed(turn)).map(|(piece, _)| *piece).collect();
        lapsed.into_iter().for_each(|piece| self.give_next(now, piece));
        self.give_waiting(now);
        let in_vain =
            |leave: &Leave| matches!(leave.stage, Stage::Waits(at) if now.since(at) >= WAITING_PATIENCE);
        self.leaves.retain(|_, leave| !in_vain(leave));
        let late =
            |leave: &&Leave| matches!(leave.stage, Stage::Asked(at) if now.since(at) >= ANSWER_PATIENCE);
        let silent: Vec<NodeId> = self.leaves.values().filter(late).map(|leave| leave.warden).collect();
        silent.iter().for_each(|warden| self.is_absent(warden));
    }
}

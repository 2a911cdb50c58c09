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

use super::locality::{draw, salt};
use super::receive_window::ReceiveWindow;
use super::round_trip::RoundTrip;
use super::wire::Ask;
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::lease::LeaseTable;
use crate::time::{Span, Time};

/// Every member connects to each coordinator.
pub(super) const COORDINATORS: usize = 4;

/// A coordinator that takes longer is skipped.
const ANSWER_TIMEOUT: Span = Span::milliseconds(500);

/// How long a queued request waits for its lease.
const QUEUED_TIMEOUT: Span = Span::seconds(4);

/// How long to rely on another lease holder before asking the coordinator again.
const HOLDER_TIMEOUT: Span = Span::seconds(1);

/// Used until fetch times are known. It can be long because holders cancel late requests themselves.
const INITIAL_LEASE_DURATION: Span = Span::seconds(15);

const LEASE_DURATION_MIN: Span = Span::seconds(4);

/// Lease duration as a multiple of the usual fetch time.
const LEASE_DURATION_FACTOR: u64 = 4;

/// Requesters queued per piece.
const NEXT_MAX: usize = 8;

/// Leases a coordinator grants on top of the number of recent arrivals.
const WINDOW_HEADROOM: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaseState {
    /// Sent at this time and not yet answered.
    Requested(Time),
    /// Queued by the coordinator at this time.
    Queued(Time),
    Granted,
}

/// A lease that this node holds or has requested.
struct Lease {
    state: LeaseState,
    /// The outside peer at which capacity is reserved. `None` once the piece is requested.
    via: Option<NodeId>,
    /// The piece was requested from outside.
    used: bool,
    coordinator: NodeId,
}

impl Lease {
    fn is_granted(&self) -> bool {
        self.state == LeaseState::Granted
    }
}

/// The coordinator's record of the requests for one piece.
struct Assignment {
    first_granted_at: Time,
    /// Other requesters in order, at most [`NEXT_MAX`].
    next: Vec<NodeId>,
}

/// One member's lease state for a blob, as requester and as coordinator.
#[derive(Default)]
pub(super) struct Leases {
    me: Option<NodeId>,
    coordinators: Vec<(NodeId, u64)>,
    /// Coordinators skipped until they are seen to fetch the blob.
    absent: Vec<(NodeId, u64)>,
    own: BTreeMap<u32, Lease>,
    /// Pieces leased to other members, and when we learned of it.
    others: BTreeMap<u32, Time>,
    /// The pieces that this node coordinates.
    assignments: BTreeMap<u32, Assignment>,
    /// The holder of each assignment. It has none while the window is full.
    holders: LeaseTable<u32, NodeId>,
    /// Assignments without a holder, in request order.
    waiting: VecDeque<u32>,
    /// Arrivals of the pieces that this node coordinates.
    window: ReceiveWindow,
    /// From the first grant to arrival in the site.
    fetch_time: RoundTrip,
    pub(super) outbox: Vec<(NodeId, Ask)>,
    blob: Option<Digest>,
}

impl Leases {
    /// For the site made up of `me` and `others`.
    pub(super) fn new(me: NodeId, others: impl Iterator<Item = NodeId>, blob: Digest) -> Self {
        let mut coordinators: Vec<(NodeId, u64)> =
            others.chain([me]).map(|node| (node, salt(blob, node))).collect();
        coordinators.sort_unstable_by_key(|(node, salt)| (std::cmp::Reverse(*salt), *node));
        coordinators.truncate(COORDINATORS);
        Self { me: Some(me), coordinators, blob: Some(blob), ..Self::default() }
    }

    pub(super) fn coordinators(&self) -> impl Iterator<Item = NodeId> {
        self.coordinators.iter().map(|(node, _)| *node)
    }

    pub(super) fn holds(&self, piece: u32) -> bool {
        self.own.get(&piece).is_some_and(Lease::is_granted)
    }

    /// Pieces whose lease this node holds.
    pub(super) fn held(&self) -> impl Iterator<Item = u32> {
        self.own.iter().filter(|(_, lease)| lease.is_granted()).map(|(piece, _)| *piece)
    }

    pub(super) fn may_request(&self, now: Time, piece: u32) -> bool {
        !self.own.contains_key(&piece)
            && self.others.get(&piece).is_none_or(|since| now.since(*since) >= HOLDER_TIMEOUT)
    }

    /// How many requests to `peer` are reserved for leases.
    pub(super) fn reserved_at(&self, peer: &NodeId) -> usize {
        self.own.values().filter(|lease| lease.via.as_ref() == Some(peer)).count()
    }

    /// Requests a lease to fetch `piece` from `via`. Returns whether it is granted at once.
    pub(super) fn request(&mut self, now: Time, piece: u32, via: NodeId) -> bool {
        let (Some(me), Some(blob)) = (self.me, self.blob) else { return true };
        let coordinator =
            self.coordinators.iter().max_by_key(|(_, salt)| draw(*salt, piece)).map(|(node, _)| *node);
        let Some(coordinator) = coordinator else { return true };
        self.others.remove(&piece);
        let mut lease = Lease { state: LeaseState::Requested(now), via: Some(via), used: false, coordinator };
        if coordinator == me {
            match self.on_request(now, me, piece) {
                Some(who) if who == me => (lease.state, lease.via) = (LeaseState::Granted, None),
                Some(_) => {
                    self.others.insert(piece, now);
                    return false;
                }
                None => lease.state = LeaseState::Queued(now),
            }
        } else {
            self.outbox.push((coordinator, Ask::RequestLease { blob, piece }));
        }
        let is_given = lease.is_granted();
        self.own.insert(piece, lease);
        is_given
    }

    /// Records that `piece` was requested from outside.
    pub(super) fn mark_used(&mut self, piece: u32) {
        if let Some(lease) = self.own.get_mut(&piece) {
            lease.via = None;
            lease.used = true;
        }
    }

    /// Leased pieces that have not been requested yet.
    pub(super) fn unused(&self) -> Vec<u32> {
        let unused = self.own.iter().filter(|(_, lease)| lease.is_granted() && !lease.used);
        unused.map(|(piece, _)| *piece).collect()
    }

    /// A coordinator names the lease holder of `piece`.
    pub(super) fn on_holder(&mut self, now: Time, coordinator: NodeId, piece: u32, who: NodeId) {
        let Some(lease) = self.own.get_mut(&piece).filter(|leave| leave.coordinator == coordinator) else {
            // A late grant: our request had timed out, or another member held the lease first.
            if self.me == Some(who) && self.coordinators().any(|node| node == coordinator) {
                self.accept_grant(piece, coordinator);
            }
            return;
        };
        if self.me == Some(who) {
            lease.state = LeaseState::Granted;
        } else if !lease.is_granted() {
            self.own.remove(&piece);
            self.others.insert(piece, now);
        }
    }

    pub(super) fn on_queued(&mut self, now: Time, coordinator: NodeId, piece: u32) {
        let lease =
            self.own.get_mut(&piece).filter(|leave| leave.coordinator == coordinator && !leave.is_granted());
        if let Some(lease) = lease {
            lease.state = LeaseState::Queued(now);
        }
    }

    fn accept_grant(&mut self, piece: u32, coordinator: NodeId) {
        self.others.remove(&piece);
        let given = Lease { state: LeaseState::Granted, via: None, used: false, coordinator };
        self.own.entry(piece).or_insert(given).state = LeaseState::Granted;
    }

    /// Handles a request as coordinator. Returns the lease holder, or `None` if the window is full.
    pub(super) fn on_request(&mut self, now: Time, peer: NodeId, piece: u32) -> Option<NodeId> {
        let has_capacity = self.has_capacity(now);
        let assignment = self.assignments.entry(piece).or_insert_with(|| {
            if has_capacity {
                self.holders.grant(now, piece, peer);
            } else {
                self.waiting.push_back(piece);
            }
            Assignment { first_granted_at: now, next: Vec::new() }
        });
        let holder = self.holders.get(&piece).copied();
        if holder != Some(peer) && assignment.next.len() < NEXT_MAX && !assignment.next.contains(&peer) {
            assignment.next.push(peer);
        }
        holder
    }

    fn lease_duration(&self) -> Span {
        self.fetch_time.reliable_estimate().map_or(INITIAL_LEASE_DURATION, |takes| {
            takes.times(LEASE_DURATION_FACTOR).max(LEASE_DURATION_MIN)
        })
    }

    fn has_capacity(&self, now: Time) -> bool {
        self.assignments.len() - self.waiting.len() < self.window.size(now, WINDOW_HEADROOM)
    }

    /// Grants queued leases while the window allows.
    fn grant_queued(&mut self, now: Time) {
        while self.has_capacity(now) {
            let Some(piece) = self.waiting.pop_front() else { return };
            self.assignments.entry(piece).and_modify(|assignment| assignment.first_granted_at = now);
            self.grant_next(now, piece);
        }
    }

    /// Passes the lease to the next requester, or drops the assignment if there is none.
    fn grant_next(&mut self, now: Time, piece: u32) {
        let Some(assignment) = self.assignments.get_mut(&piece) else { return };
        if assignment.next.is_empty() {
            self.assignments.remove(&piece);
            self.holders.release(&piece);
            return;
        }
        let who = assignment.next.remove(0);
        self.holders.grant(now, piece, who);
        if self.me == Some(who) {
            self.accept_grant(piece, who);
        } else if let Some(blob) = self.blob {
            self.outbox.push((who, Ask::LeaseHolder { blob, piece, who }));
        }
    }

    /// `peer` returns its lease or withdraws its request.
    pub(super) fn on_release(&mut self, now: Time, peer: NodeId, piece: u32) {
        let Some(assignment) = self.assignments.get_mut(&piece) else { return };
        assignment.next.retain(|next| *next != peer);
        if self.holders.get(&piece) == Some(&peer) {
            self.grant_next(now, piece);
            self.grant_queued(now);
        }
    }

    /// Returns this node's lease or withdraws its request.
    pub(super) fn release(&mut self, now: Time, piece: u32) {
        let Some(lease) = self.own.remove(&piece) else { return };
        if self.me == Some(lease.coordinator) {
            self.on_release(now, lease.coordinator, piece);
        } else if let Some(blob) = self.blob {
            self.outbox.push((lease.coordinator, Ask::Cancel { blob, piece }));
        }
    }

    pub(super) fn on_piece_received(&mut self, now: Time, piece: u32) {
        self.own.remove(&piece);
        self.others.remove(&piece);
        self.on_piece_in_site(now, piece);
    }

    /// A member has `piece`, so no lease is needed any more.
    pub(super) fn on_piece_in_site(&mut self, now: Time, piece: u32) {
        if self.own.get(&piece).is_some_and(|lease| !lease.is_granted()) {
            self.own.remove(&piece);
        }
        let was_granted = self.holders.release(&piece).is_some();
        match self.assignments.remove(&piece) {
            Some(Assignment { first_granted_at, .. }) if was_granted => {
                self.window.record_arrival(now);
                self.fetch_time.sample(now.since(first_granted_at));
                self.grant_queued(now);
            }
            Some(_) => self.waiting.retain(|waiting| *waiting != piece),
            None => {}
        }
    }

    /// Reassigns the peer's leases and suspends it as coordinator.
    pub(super) fn on_disconnect(&mut self, now: Time, peer: NodeId) {
        let assigned = self.assignments.iter().filter(|(piece, assignment)| {
            self.holders.get(piece) == Some(&peer) || assignment.next.contains(&peer)
        });
        let assigned: Vec<u32> = assigned.map(|(piece, _)| *piece).collect();
        assigned.into_iter().for_each(|piece| self.on_release(now, peer, piece));
        self.suspend_coordinator(&peer);
    }

    /// Stops using `peer` as coordinator, for example because it has the complete blob.
    pub(super) fn remove_coordinator(&mut self, peer: &NodeId) {
        self.coordinators.retain(|(node, _)| node != peer);
        self.own.retain(|_, lease| lease.is_granted() || lease.coordinator != *peer);
    }

    /// Skips `peer` as coordinator until it is restored.
    pub(super) fn suspend_coordinator(&mut self, peer: &NodeId) {
        self.absent.extend(self.coordinators.iter().find(|(node, _)| node == peer));
        self.remove_coordinator(peer);
    }

    /// Call when `peer` is seen to fetch the blob.
    pub(super) fn restore_coordinator(&mut self, peer: &NodeId) {
        if let Some(at) = self.absent.iter().position(|(node, _)| node == peer) {
            self.coordinators.push(self.absent.swap_remove(at));
        }
    }

    /// Reassigns expired leases, drops timed-out requests so they can be retried, and suspends silent coordinators.
    pub(super) fn expire(&mut self, now: Time) {
        let good_for = self.lease_duration();
        for (piece, _) in self.holders.expire(now, |_| good_for) {
            self.grant_next(now, piece);
        }
        self.grant_queued(now);
        let timed_out =
            |lease: &Lease| matches!(lease.state, LeaseState::Queued(at) if now.since(at) >= QUEUED_TIMEOUT);
        self.own.retain(|_, lease| !timed_out(lease));
        let late = |lease: &&Lease| matches!(lease.state, LeaseState::Requested(at) if now.since(at) >= ANSWER_TIMEOUT);
        let silent: Vec<NodeId> = self.own.values().filter(late).map(|lease| lease.coordinator).collect();
        silent.iter().for_each(|coordinator| self.suspend_coordinator(coordinator));
    }
}

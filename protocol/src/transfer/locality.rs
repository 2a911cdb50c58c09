//! Site membership, and when a member may fetch a piece from outside its site.
//!
//! Members are ranked per piece by rendezvous hashing, without any messages. The first fetches from outside and the
//! others from inside. If it is slow or gone, the next ones take over in order: see [`Locality::allows`].
//!
//! Ranking assumes that any member can reach a holder, as in simulated rollouts. In a swarm most members know few
//! outside holders, so it uses `leases` and takes only membership and the starvation timeout from here.
//!
//! The caller defines sites by a census label. Disagreement on membership costs extra copies but never loses a piece.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::site_tree::SiteTree;
use crate::bounds::SITE_DIALS_MAX;
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::time::{Span, Time};

/// A larger site is truncated to its lowest keys.
pub const SITE_MEMBERS_MAX: usize = 1024;

/// Site members that a download contacts at first. They introduce others.
pub const INITIAL_SITE_PEERS_MAX: usize = 16;

/// Minimum time without a piece before the next member fetches from outside.
pub const SITE_TIMEOUT: Span = Span::seconds(1);

/// No member waits more than this many timeouts.
const POSITION_MAX: u8 = 4;

/// The timeout as a multiple of the mean gap between pieces.
const TIMEOUT_GAPS: u64 = 4;

/// From this size on, further copies over a site's uplink cost more than links with its members do.
pub const WHOLE_SITE_BYTES_MIN: u64 = 1 << 20;

/// The members of `site` with which a fetch of `bytes` in all shares the work. A distant one takes a new link.
pub fn site_for_fetch(site: &[NodeId], bytes: u64, is_distant: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
    if bytes >= WHOLE_SITE_BYTES_MIN {
        return site.to_vec();
    }
    let linked: Vec<NodeId> = site.iter().copied().filter(|node| !is_distant(node)).collect();
    let dials = site.len() - linked.len();
    if dials > SITE_DIALS_MAX { linked } else { site.to_vec() }
}

/// One node's view of its site, for one blob.
#[derive(Clone, Debug, Default)]
pub struct Locality {
    /// The other live members.
    near: BTreeSet<NodeId>,
    /// Knows the rest of the site, if `near` holds only this node's partners.
    tree: Option<Arc<SiteTree>>,
    /// Hash salts of the other members, except those known not to fetch.
    salts: BTreeMap<NodeId, u64>,
    own_salt: u64,
    /// Per piece, how many members come before this node; at most [`POSITION_MAX`].
    positions: Vec<u8>,
    progress_at: Option<Time>,
    /// Eight times the mean gap between pieces, in milliseconds.
    pause_8: u64,
}

impl Locality {
    /// Node `me` among `site`, for a blob of `pieces`.
    pub fn new(me: NodeId, site: &[NodeId], blob: Digest, pieces: u32) -> Self {
        let mut members: BTreeSet<NodeId> = site.iter().copied().filter(|node| *node != me).collect();
        while members.len() >= SITE_MEMBERS_MAX {
            members.pop_last();
        }
        if members.is_empty() {
            return Self::default();
        }
        let salts = members.iter().map(|node| (*node, salt(blob, *node))).collect();
        let positions = vec![0; pieces as usize];
        let mut locality =
            Self { near: members, salts, own_salt: salt(blob, me), positions, ..Self::default() };
        locality.compute_positions();
        locality
    }

    /// Counts the tree's whole site as inside, without ranking it.
    pub(super) fn include(&mut self, tree: Arc<SiteTree>) {
        self.tree = Some(tree);
    }

    fn compute_positions(&mut self) {
        for (piece, position) in (0..).zip(&mut self.positions) {
            let score = draw(self.own_salt, piece);
            let before = self.salts.values().filter(|salt| draw(**salt, piece) > score);
            *position = u8::try_from(before.take(usize::from(POSITION_MAX)).count()).unwrap_or(POSITION_MAX);
        }
    }

    /// Removes a peer from the ranking because it has the complete blob or is not fetching it.
    pub fn exclude(&mut self, peer: &NodeId) {
        if self.salts.remove(peer).is_some() {
            self.compute_positions();
        }
    }

    /// Whether this node is the only live member.
    pub fn is_alone(&self) -> bool {
        self.near.is_empty()
    }

    /// The other live members, in key order.
    pub fn members(&self) -> impl Iterator<Item = &NodeId> {
        self.near.iter()
    }

    pub fn is_member(&self, peer: &NodeId) -> bool {
        self.near.contains(peer) || self.tree.as_ref().is_some_and(|tree| tree.contains(peer))
    }

    /// Records that this node fetches `piece` from outside. Members ranked before it that are not known to take part
    /// are excluded, so it does not wait for them again.
    pub fn take_over(&mut self, piece: u32, takes_part: impl Fn(&NodeId) -> bool) {
        if self.positions.get(piece as usize).is_none_or(|position| *position == 0) {
            return;
        }
        let score = draw(self.own_salt, piece);
        let before = self.salts.len();
        self.salts.retain(|node, salt| draw(*salt, piece) < score || takes_part(node));
        if self.salts.len() < before {
            self.compute_positions();
        }
    }

    /// Whether the site has more members than a download contacts at first.
    pub fn is_large(&self) -> bool {
        self.near.len() > INITIAL_SITE_PEERS_MAX
    }

    /// Up to `most` members at distances 1, 2, 4 and so on from `me`, both ways round the ring of keys. This balances
    /// load, makes links mutual and keeps paths short.
    pub fn initial_peers(&self, me: NodeId, most: usize) -> Vec<NodeId> {
        let ring: Vec<NodeId> = self.near.range(me..).chain(self.near.range(..me)).copied().collect();
        let steps = std::iter::successors(Some(1_usize), |step| step.checked_mul(2));
        let steps = steps.take_while(|step| *step <= ring.len());
        let fingers = steps.flat_map(|step| [ring.get(step - 1), ring.get(ring.len() - step)]).flatten();
        let mut named: Vec<NodeId> = Vec::new();
        for node in fingers.chain(&ring) {
            if named.len() < most && !named.contains(node) {
                named.push(*node);
            }
        }
        named
    }

    /// Call when the fetch starts and whenever a piece arrives.
    pub fn record_progress(&mut self, now: Time) {
        if let Some(before) = self.progress_at {
            // Clamp the sample, or each stall would lengthen the next timeout.
            let pause = now.since(before).0.min(SITE_TIMEOUT.0.max(self.pause_8 / 4));
            self.pause_8 = self.pause_8 - self.pause_8 / 8 + pause;
        }
        self.progress_at = Some(now);
    }

    fn timeout_ms(&self) -> u64 {
        SITE_TIMEOUT.0.max(self.pause_8 / 8 * TIMEOUT_GAPS)
    }

    /// Whether nothing has arrived for `times` timeouts.
    pub fn is_starved(&self, now: Time, times: u64) -> bool {
        self.progress_at.is_some_and(|arrivals| now >= arrivals + Span(self.timeout_ms()).times(times))
    }

    /// Whether `piece` may be requested from outside. `inside` says that a member already has it.
    ///
    /// The first-ranked member may at once, unless the piece is inside. Otherwise a member waits one timeout per
    /// position, and every arriving piece restarts the wait.
    pub fn allows(&self, now: Time, piece: u32, inside: bool) -> bool {
        if self.near.is_empty() {
            return true;
        }
        let position = self.positions.get(piece as usize).copied().unwrap_or(0);
        if position == 0 && !inside {
            return true;
        }
        self.is_starved(now, u64::from(position.max(1)))
    }
}

pub(super) fn salt(blob: Digest, node: NodeId) -> u64 {
    let digest = Digest::of_parts("groundswell site turn", &[&blob.0, &node.0]);
    u64::from_le_bytes(std::array::from_fn(|at| digest.0[at]))
}

/// The finalizer of SplitMix64.
pub(super) fn draw(salt: u64, piece: u32) -> u64 {
    let number = salt ^ u64::from(piece).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::PublicKey;

    const BLOB: Digest = Digest([5; 32]);

    fn site(members: u8) -> Vec<NodeId> {
        (1..=members).map(|number| PublicKey([number; 32])).collect()
    }

    #[test]
    fn only_a_small_fetch_in_a_large_site_keeps_to_its_links() {
        let is_distant = |node: &NodeId| node.0[0] > 2;
        assert_eq!(site_for_fetch(&site(11), WHOLE_SITE_BYTES_MIN - 1, is_distant), site(2));
        assert_eq!(site_for_fetch(&site(11), WHOLE_SITE_BYTES_MIN, is_distant), site(11));
        assert_eq!(site_for_fetch(&site(10), 1, is_distant), site(10));
    }

    #[test]
    fn pieces_are_assigned_evenly_to_exactly_one_member_each() {
        let site = site(10);
        let views: Vec<Locality> = site.iter().map(|me| Locality::new(*me, &site, BLOB, 1000)).collect();
        for piece in 0..1000 {
            let first = views.iter().filter(|view| view.allows(Time(0), piece, false)).count();
            assert_eq!(first, 1, "piece {piece}");
        }
        for view in &views {
            let turns = view.positions.iter().filter(|position| **position == 0).count();
            assert!((60..=140).contains(&turns), "{turns} of 1000");
        }
    }

    #[test]
    fn members_take_over_in_order_after_a_bounded_wait() {
        let site = site(10);
        let mut views: Vec<Locality> = site.iter().map(|me| Locality::new(*me, &site, BLOB, 1)).collect();
        views.iter_mut().for_each(|view| view.record_progress(Time(1_000)));
        let allowed = |at: u64| views.iter().filter(|view| view.allows(Time(at), 0, false)).count();
        let counts: Vec<usize> = [1_000, 1_999, 2_000, 3_000, 4_000, 5_000].map(allowed).to_vec();
        assert_eq!(counts, [1, 1, 2, 3, 4, 10]);
        let first = views.iter().find(|view| view.allows(Time(1_000), 0, false)).unwrap();
        assert!(!first.allows(Time(1_000), 0, true), "it is inside already");
        assert!(first.allows(Time(2_000), 0, true), "and does not come");
    }

    #[test]
    fn timeout_grows_when_pieces_arrive_slowly() {
        let site = site(2);
        let mut view = Locality::new(site[0], &site, BLOB, 100);
        for piece in 0..60 {
            view.record_progress(Time(piece * 2_000));
        }
        let later = (0..100).find(|piece| !view.allows(Time(118_000), *piece, false)).unwrap();
        assert!(!view.allows(Time(118_000) + Span::seconds(7), later, false));
        assert!(view.allows(Time(118_000) + Span::seconds(9), later, false));
    }

    #[test]
    fn one_long_stall_does_not_inflate_the_timeout() {
        let site = site(2);
        let mut view = Locality::new(site[0], &site, BLOB, 100);
        (0..60).for_each(|piece| view.record_progress(Time(piece * 100)));
        assert!(view.is_starved(Time(7_000), 1));
        view.record_progress(Time(600_000));
        assert!(view.is_starved(Time(602_000), 1));
    }

    #[test]
    fn inactive_members_are_waited_for_only_once() {
        let site = site(10);
        let mut view = Locality::new(site[0], &site, BLOB, 1000);
        view.record_progress(Time(0));
        let count_allowed =
            |view: &Locality| (0..1000).filter(|piece| view.allows(Time(0), *piece, false)).count();
        let before = count_allowed(&view);
        let other = (0..1000).find(|piece| !view.allows(Time(0), *piece, false)).unwrap();
        view.take_over(other, |_| true);
        assert_eq!(count_allowed(&view), before, "they take part");
        view.take_over(other, |_| false);
        assert!(view.allows(Time(0), other, false) && count_allowed(&view) > before);
        site[1..].iter().for_each(|node| view.exclude(node));
        assert_eq!(count_allowed(&view), 1000);
    }

    #[test]
    fn initial_peers_are_few_mutual_and_connect_the_site_in_four_hops() {
        let site = site(100);
        let named =
            |me: &NodeId| Locality::new(*me, &site, BLOB, 100).initial_peers(*me, INITIAL_SITE_PEERS_MAX);
        let all: BTreeMap<NodeId, Vec<NodeId>> = site.iter().map(|me| (*me, named(me))).collect();
        for (me, named) in &all {
            let different: BTreeSet<NodeId> = named.iter().copied().collect();
            assert_eq!((named.len(), different.len()), (INITIAL_SITE_PEERS_MAX, INITIAL_SITE_PEERS_MAX));
            assert!(named.iter().all(|node| node != me && site.contains(node)));
            let back = named.iter().filter(|node| all[*node].contains(me)).count();
            assert!(back >= INITIAL_SITE_PEERS_MAX - 4, "{back} ask back");
            let mut reached = different;
            for _ in 0..3 {
                reached = reached.iter().flat_map(|node| all[node].iter().copied()).chain([*me]).collect();
            }
            assert_eq!(reached.len(), 100, "in four steps");
        }
        let asked_by = |node: &NodeId| all.values().filter(|named| named.contains(node)).count();
        assert!(site.iter().all(|node| (8..=24).contains(&asked_by(node))));
        let two = Locality::new(site[0], &site[..2], BLOB, 1);
        assert!(!two.is_large() && Locality::new(site[0], &site, BLOB, 1).is_large());
        assert_eq!(two.initial_peers(site[0], 8), [site[1]]);
    }

    #[test]
    fn a_sole_member_never_waits() {
        let me = PublicKey([1; 32]);
        let view = Locality::new(me, &[me], BLOB, 3);
        assert!(view.is_alone() && (0..4).all(|piece| view.allows(Time(0), piece, false)));
    }
}

//! How a machine finds out that it was retired (S23).
//!
//! Members keep no link with it, so no census would reach it by itself. It asks whenever links are missing ([`Doubt`]).
//! A member answers if it knows the machine to have been one ([`FormerMembers`]). Only a signed census is evidence.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::bounds::FULL_MESH_MAX;
use crate::committee::majority;
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::trust::census::Census;

/// How many former members are remembered. The earliest are forgotten first.
pub const FORMER_MEMBERS_MAX: usize = 16_384;
/// A link that was only replaced by a better one is back within this time.
const GRACE: Span = Span::seconds(2);
const PAUSE_MIN: Span = Span::seconds(5);
const PAUSE_MAX: Span = Span::seconds(300);
/// A large fleet closes links all the time, and each question costs a handshake. So a machine that keeps enough of its
/// links follows up the others only after this long.
const ROUTINE_PAUSE: Span = Span::seconds(60);
/// A machine of a large fleet does not wait for that if it has lost so many links for each that it keeps.
const LOST_PER_KEPT_MAX: usize = 4;
/// How many lost links are followed up in a large fleet.
const LOST_MAX: usize = 64;

/// The version of a census's policy, and its own. A later census has a higher rank.
pub type Rank = (u32, u32);

pub fn rank(census: &Census) -> Rank {
    (census.policy, census.version)
}

/// Whether a machine must not act for the fleet, by the newest census that it has. A guest is in none.
pub fn is_retired(node: &NodeId, newest: &Census, is_guest: bool) -> bool {
    !is_guest && newest.member(node).is_none()
}

/// Whether two signed censuses of one fleet show that `node` was retired.
pub fn is_evidence(node: &NodeId, earlier: &Census, later: &Census) -> bool {
    rank(later) > rank(earlier) && earlier.member(node).is_some() && later.member(node).is_none()
}

/// What to tell a machine that asks whether it was retired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// It gets the fleet's documents, which show that it was.
    Documents,
    NoNews,
    /// It is not known to have been a member, and learns nothing.
    Silence,
}

/// The machines that have left this machine's census, the earliest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerMembers(Vec<NodeId>);

impl FormerMembers {
    /// Notes a change of the census, and returns whether the list has changed. Devices are left out: they never ask.
    pub fn follow(&mut self, before: &Census, after: &Census) -> bool {
        let count = self.0.len();
        self.0.retain(|node| after.member(node).is_none());
        let kept = self.0.len();
        self.0
            .extend(before.always_on().map(|member| member.node).filter(|node| after.member(node).is_none()));
        let has_changed = kept != count || self.0.len() != kept;
        self.0.drain(..self.0.len().saturating_sub(FORMER_MEMBERS_MAX));
        has_changed
    }

    pub fn contains(&self, node: &NodeId) -> bool {
        self.0.contains(node)
    }

    /// Chooses the reply to `asker`, whose census has the rank `shown`.
    pub fn reply(&self, asker: &NodeId, shown: Rank, newest: &Census) -> Reply {
        if newest.member(asker).is_some() {
            return Reply::NoNews;
        }
        if !self.contains(asker) {
            return Reply::Silence;
        }
        if rank(newest) > shown { Reply::Documents } else { Reply::NoNews }
    }
}

/// Decides when a member asks whether it was retired, and whom. One that has all its links asks nobody.
///
/// In a small fleet it should have a link with every other member. In a large one most members have none with it by
/// design, so it asks once after its start, and then only those whose link it has lost.
#[derive(Debug)]
pub struct Doubt {
    me: NodeId,
    /// The other members that are always on. Both lists are sorted.
    others: Vec<NodeId>,
    voters: Vec<NodeId>,
    /// The members that had a link at the last look, if there was one.
    seen: Option<BTreeSet<NodeId>>,
    /// Those that had one at the look before too. A peer that turns this machine away has a link for a moment.
    linked: BTreeSet<NodeId>,
    /// Those that should have a link, and have none.
    missing: BTreeSet<NodeId>,
    /// Those that were reached when they were last asked, and have had no link since.
    reached: BTreeSet<NodeId>,
    has_reached_any: bool,
    asked_at: Option<Time>,
    due: Time,
    pause: Span,
}

impl Doubt {
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            others: Vec::new(),
            voters: Vec::new(),
            seen: None,
            linked: BTreeSet::new(),
            missing: BTreeSet::new(),
            reached: BTreeSet::new(),
            has_reached_any: false,
            asked_at: None,
            due: Time(0),
            pause: PAUSE_MIN,
        }
    }

    /// Takes the newest census. A machine that is not in it has nothing to ask.
    pub fn follow(&mut self, census: &Census) {
        let was_small = self.is_small_fleet();
        self.others.clear();
        if census.member(&self.me).is_some() {
            self.others.extend(census.always_on().map(|member| member.node).filter(|node| *node != self.me));
        }
        self.voters = census.electors().collect();
        if was_small != self.is_small_fleet() {
            self.missing.clear();
        }
        self.missing.retain(|node| self.others.binary_search(node).is_ok());
        self.reached.retain(|node| self.missing.contains(node));
    }

    /// Takes the present links, about once a second. Returns the members to ask now, of which a few will do.
    pub fn look(&mut self, now: Time, links: &[NodeId]) -> Vec<NodeId> {
        let has_lost = self.note_links(links);
        let is_unsure = !self.is_small_fleet() && (self.linked.is_empty() || !self.has_reached_any);
        if has_lost && (self.is_small_fleet() || is_unsure) {
            self.pause = PAUSE_MIN;
            self.due = self.due.min(now + GRACE);
        } else if has_lost {
            self.pause = ROUTINE_PAUSE;
            self.due = self.due.min(now + ROUTINE_PAUSE);
        }
        if self.missing.is_empty() && !is_unsure {
            self.due = now + PAUSE_MAX;
            return Vec::new();
        }
        if self.is_cut_off() {
            self.due = self.due.min(now + GRACE);
        }
        let is_rested = self.asked_at.is_none_or(|at| now >= at + PAUSE_MIN);
        if now < self.due || !is_rested {
            return Vec::new();
        }

        self.asked_at = Some(now);
        self.due = now + self.pause;
        self.pause = self.pause.times(2).min(PAUSE_MAX);
        if is_unsure {
            return self.others.iter().copied().filter(|node| !self.linked.contains(node)).collect();
        }
        self.missing.iter().copied().collect()
    }

    /// Takes the members that a round of questions has reached, and that had no evidence.
    pub fn note_reached(&mut self, reached: &BTreeSet<NodeId>) {
        self.has_reached_any |= !reached.is_empty();
        if self.is_small_fleet() {
            self.reached.clone_from(reached);
        } else {
            // They have closed their links for another reason.
            self.missing.retain(|node| !reached.contains(node));
        }
    }

    /// Returns whether a link is missing that was not missing before.
    fn note_links(&mut self, links: &[NodeId]) -> bool {
        let seen: BTreeSet<NodeId> =
            links.iter().copied().filter(|node| self.others.binary_search(node).is_ok()).collect();
        let linked = match &self.seen {
            Some(before) => seen.intersection(before).copied().collect(),
            None => seen.clone(),
        };
        self.seen = Some(seen);
        let before = std::mem::replace(&mut self.linked, linked);
        self.missing.retain(|node| !self.linked.contains(node));
        self.reached.retain(|node| !self.linked.contains(node));

        let expected = if self.is_small_fleet() { self.others.clone() } else { Vec::from_iter(before) };
        let mut has_lost = false;
        for node in expected {
            if self.linked.contains(&node) || self.others.binary_search(&node).is_err() {
                continue;
            }
            if self.missing.len() >= LOST_MAX {
                self.missing.pop_first();
            }
            has_lost |= self.missing.insert(node);
        }
        has_lost
    }

    fn is_small_fleet(&self) -> bool {
        self.others.len() < FULL_MESH_MAX
    }

    /// Whether it has no link, or hears no majority of the voters. Links show the latter only in a small fleet. In a
    /// large one, machines that were retired together keep their few links with each other.
    fn is_cut_off(&self) -> bool {
        if self.linked.is_empty() {
            return true;
        }
        if !self.is_small_fleet() {
            return self.missing.len() >= LOST_PER_KEPT_MAX * self.linked.len();
        }
        let is_heard =
            |node: &&NodeId| **node == self.me || self.linked.contains(node) || self.reached.contains(node);
        self.voters.iter().filter(is_heard).count() < majority(self.voters.len())
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::digest::Digest;
    use crate::identity::PublicKey;
    use crate::trust::census::Member;

    fn node(number: u16) -> NodeId {
        let mut key = [0; 32];
        key[..2].copy_from_slice(&number.to_be_bytes());
        PublicKey(key)
    }

    fn census(version: u32, numbers: Range<u16>) -> Census {
        let member = |number| Member { node: node(number), zone: 0, ring: 0, class: 0, elector: true };
        Census { members: numbers.map(member).collect(), ..Census::new(version, 1, Digest([0; 32]), &[]) }
    }

    fn doubt_among(count: u16) -> Doubt {
        let mut doubt = Doubt::new(node(0));
        doubt.follow(&census(1, 0..count));
        doubt
    }

    fn look(doubt: &mut Doubt, second: u64, links: Range<u16>) -> Vec<NodeId> {
        doubt.look(Time(second * 1000), &Vec::from_iter(links.map(node)))
    }

    /// Returns the seconds at which it asks, if nobody answers.
    fn rounds(doubt: &mut Doubt, seconds: Range<u64>, links: Range<u16>) -> Vec<u64> {
        seconds.filter(|second| !look(doubt, *second, links.clone()).is_empty()).collect()
    }

    #[test]
    fn only_a_later_census_without_a_former_member_is_evidence() {
        let own = census(2, 0..3);
        assert!(is_evidence(&node(2), &own, &census(3, 0..2)));
        assert!(!is_evidence(&node(2), &own, &census(1, 0..2)));
        assert!(!is_evidence(&node(1), &own, &census(3, 0..2)));
        assert!(!is_evidence(&node(7), &own, &census(3, 0..2)));
        assert!(is_retired(&node(7), &own, false) && !is_retired(&node(7), &own, true));
    }

    #[test]
    fn only_a_former_member_with_an_older_census_gets_the_documents() {
        let newest = census(2, 0..2);
        let mut former = FormerMembers::default();
        assert!(former.follow(&census(1, 0..3), &newest));
        assert_eq!(former.reply(&node(2), (1, 1), &newest), Reply::Documents);
        assert_eq!(former.reply(&node(2), (1, 3), &newest), Reply::NoNews);
        assert_eq!(former.reply(&node(1), (1, 1), &newest), Reply::NoNews);
        assert_eq!(former.reply(&node(7), (1, 1), &newest), Reply::Silence);

        assert!(!former.follow(&newest, &newest));
        assert!(former.follow(&newest, &census(3, 0..3)));
        assert_eq!(former, FormerMembers::default());
    }

    #[test]
    fn the_earliest_former_members_are_forgotten() {
        let newest = census(3, 0..1);
        let mut former = FormerMembers::default();
        former.follow(&census(1, 0..20_000), &census(2, 0..10_000));
        former.follow(&census(2, 0..10_000), &newest);
        assert_eq!(former.0.len(), FORMER_MEMBERS_MAX);
        assert_eq!(former.reply(&node(10_000), (1, 1), &newest), Reply::Silence);
        assert_eq!(former.reply(&node(1), (1, 1), &newest), Reply::Documents);
    }

    #[test]
    fn a_machine_with_all_its_links_asks_nobody() {
        assert!(rounds(&mut doubt_among(1), 0..1000, 0..0).is_empty());
        assert!(rounds(&mut doubt_among(5), 0..1000, 1..5).is_empty());
    }

    #[test]
    fn two_machines_that_keep_a_majority_ask_soon_and_then_ever_less() {
        let mut doubt = doubt_among(3);
        assert!(rounds(&mut doubt, 0..10, 1..3).is_empty());
        assert_eq!(rounds(&mut doubt, 10..1000, 1..2), [12, 17, 27, 47, 87, 167, 327, 627, 927]);
    }

    #[test]
    fn a_link_that_is_turned_away_again_does_not_put_the_question_off() {
        let mut doubt = doubt_among(3);
        assert!(rounds(&mut doubt, 0..10, 1..3).is_empty());
        assert!(look(&mut doubt, 10, 1..2).is_empty());
        assert!(look(&mut doubt, 11, 1..3).is_empty());
        assert_eq!(look(&mut doubt, 12, 1..2), [node(2)]);
    }

    #[test]
    fn a_machine_that_is_cut_off_keeps_asking() {
        assert_eq!(rounds(&mut doubt_among(5), 0..21, 1..2), [0, 5, 10, 15, 20]);
        assert_eq!(rounds(&mut doubt_among(500), 0..21, 0..0), [0, 5, 10, 15, 20]);
    }

    #[test]
    fn in_a_large_fleet_it_asks_at_its_start_and_then_only_about_lost_links() {
        let mut doubt = doubt_among(500);
        assert_eq!(look(&mut doubt, 0, 1..7).len(), 493);
        doubt.note_reached(&BTreeSet::from([node(100)]));
        assert!(rounds(&mut doubt, 1..1002, 1..7).is_empty());

        assert!(rounds(&mut doubt, 1002..1062, 1..6).is_empty());
        assert_eq!(look(&mut doubt, 1062, 1..6), [node(6)]);
        doubt.note_reached(&BTreeSet::from([node(6)]));
        assert!(rounds(&mut doubt, 1063..2000, 1..6).is_empty());
    }

    /// Has fifteen links, and has asked at its start.
    fn settled_in_large_fleet() -> Doubt {
        let mut doubt = doubt_among(500);
        look(&mut doubt, 0, 1..16);
        doubt.note_reached(&BTreeSet::from([node(100)]));
        assert!(rounds(&mut doubt, 1..100, 1..16).is_empty());
        doubt
    }

    #[test]
    fn links_that_come_and_go_in_a_large_fleet_cost_one_round_a_minute() {
        let mut doubt = settled_in_large_fleet();
        let mut asked_at = Vec::new();
        for (step, second) in (1..).zip((100..300).step_by(10)) {
            asked_at.extend(rounds(&mut doubt, second..second + 10, 1 + step..16 + step));
        }
        assert_eq!(asked_at, [160, 220, 280]);
    }

    #[test]
    fn machines_that_are_retired_together_ask_at_once_in_a_large_fleet_too() {
        assert_eq!(rounds(&mut settled_in_large_fleet(), 100..110, 1..4), [102, 107]);
        assert_eq!(rounds(&mut settled_in_large_fleet(), 100..110, 0..0), [102, 107]);
    }

    #[test]
    fn a_machine_that_knows_of_its_retirement_asks_no_more() {
        let mut doubt = doubt_among(3);
        assert_eq!(look(&mut doubt, 0, 0..0).len(), 2);
        doubt.follow(&census(2, 1..3));
        assert!(rounds(&mut doubt, 1..1000, 0..0).is_empty());
    }
}

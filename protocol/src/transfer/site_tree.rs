//! Who brings a large release into a site of a large fleet, and who passes it on to whom.
//!
//! The site's machines that take the release stand in an order that all of them derive. The first four are its *front*,
//! and share the fetching from outside by leases. Every other has four *feeders*, at about half its own position, and
//! takes pieces only from its site while one of them takes part. Feeders come earlier, so nobody waits in a circle.
//!
//! Nobody needs to know who is alive. Disagreement on the order costs copies or time, but never a piece.

use std::collections::BTreeSet;
use std::ops::Range;

use super::leases::COORDINATORS;
use crate::identity::NodeId;
use crate::time::Span;

/// The size of the front, and the number of feeders of every other machine.
pub const FRONT: usize = COORDINATORS;

/// A machine has its feeders, and feeds twice as many.
pub const PARTNERS_MAX: usize = 3 * FRONT;

/// Long enough for the front to find the publisher, after its neighbours have had nothing.
const PATIENCE_PER_LEVEL: Span = Span::seconds(30);

/// One machine's place in its site, for one release.
#[derive(Debug)]
pub struct SiteTree {
    /// The whole site, with those that do not take the release. They may hold its files all the same.
    members: BTreeSet<NodeId>,
    position: usize,
    /// The rest of the front, if this machine is in it.
    front: Vec<NodeId>,
    feeders: Vec<NodeId>,
    fed: Vec<NodeId>,
}

impl SiteTree {
    /// The place of `me` in `order`, which lists those of the site's `members` that take the release. `None` unless it
    /// lists `me` and another.
    pub fn new(me: NodeId, order: &[NodeId], members: BTreeSet<NodeId>) -> Option<Self> {
        if order.len() < 2 {
            return None;
        }
        let position = order.iter().position(|node| *node == me)?;
        let mut tree = Self { members, position, front: Vec::new(), feeders: Vec::new(), fed: Vec::new() };
        for (other, node) in order.iter().enumerate() {
            if feeders_of(position).contains(&other) {
                tree.feeders.push(*node);
            } else if feeders_of(other).contains(&position) {
                tree.fed.push(*node);
            } else if position < FRONT && other < FRONT && other != position {
                tree.front.push(*node);
            }
        }
        Some(tree)
    }

    pub fn contains(&self, node: &NodeId) -> bool {
        self.members.contains(node)
    }

    pub fn is_in_front(&self) -> bool {
        self.position < FRONT
    }

    pub(super) fn rest_of_front(&self) -> &[NodeId] {
        &self.front
    }

    pub(super) fn feeders(&self) -> &[NodeId] {
        &self.feeders
    }

    /// The members to link with, which name this machine too. Pieces pass both ways.
    pub fn partners(&self) -> Vec<NodeId> {
        self.front.iter().chain(&self.feeders).chain(&self.fed).copied().collect()
    }

    /// How long to rely on feeders while nothing arrives. Those near the front give up first, and then feed the rest.
    pub fn patience(&self) -> Span {
        let level = (self.position / FRONT).max(1).ilog2() + 1;
        PATIENCE_PER_LEVEL.times(u64::from(level))
    }
}

fn feeders_of(position: usize) -> Range<usize> {
    let Some(behind_front) = position.checked_sub(FRONT) else { return 0..0 };
    let first = behind_front / 2;
    first..first + FRONT
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::PublicKey;

    fn site(size: u16) -> Vec<NodeId> {
        (0..size).map(|number| PublicKey(std::array::from_fn(|at| number.to_be_bytes()[at % 2]))).collect()
    }

    fn trees(order: &[NodeId]) -> Vec<SiteTree> {
        order.iter().map(|me| SiteTree::new(*me, order, BTreeSet::new()).unwrap()).collect()
    }

    #[test]
    fn partners_are_few_and_mutual_and_feeders_come_earlier_at_any_size() {
        for size in [2, 5, 10, 333, 1_000] {
            let order = site(size);
            let trees = trees(&order);
            for (me, tree) in order.iter().zip(&trees) {
                assert!((1..=PARTNERS_MAX).contains(&tree.partners().len()));
                assert_eq!(tree.feeders.len(), if tree.is_in_front() { 0 } else { FRONT });
                assert!(tree.feeders.iter().all(|feeder| feeder < me));
                for partner in tree.partners() {
                    assert!(trees[order.binary_search(&partner).unwrap()].partners().contains(me));
                }
            }
        }
    }

    #[test]
    fn those_near_the_front_give_up_first() {
        let trees = trees(&site(20));
        assert_eq!([4, 7, 8, 16].map(|at| trees[at].patience()), [30, 30, 60, 90].map(Span::seconds));
    }

    #[test]
    fn a_machine_that_is_alone_or_not_listed_has_no_tree() {
        let order = site(3);
        assert!(SiteTree::new(order[0], &order[..1], BTreeSet::new()).is_none());
        assert!(SiteTree::new(order[0], &order[1..], BTreeSet::new()).is_none());
    }
}

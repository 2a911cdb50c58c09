//! The members in the order of their keys, as seen from one of them.

use std::ops::Range;
use std::sync::Arc;

use super::message::Position;
use crate::identity::NodeId;
use crate::search::id_prefix;

/// Nearer members than this many steps are left to the near links.
const FIRST_FAR_STEP: usize = 3;

pub(super) fn position(node: &NodeId) -> Position {
    id_prefix(node)
}

/// The length of the shorter way round.
pub(super) fn distance(from: Position, to: Position) -> u64 {
    Side::After.distance(from, to).min(Side::Before.distance(from, to))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Before,
    After,
}

impl Side {
    pub(super) const BOTH: [Self; 2] = [Self::Before, Self::After];

    pub(super) fn distance(self, from: Position, to: Position) -> u64 {
        match self {
            Self::Before => from.wrapping_sub(to),
            Self::After => to.wrapping_sub(from),
        }
    }

    /// Returns up to `count` of the nodes, the nearest on this side first.
    pub(super) fn nearest(self, from: Position, mut nodes: Vec<NodeId>, count: usize) -> Vec<NodeId> {
        nodes.sort_unstable_by_key(|node| (self.distance(from, position(node)), *node));
        nodes.dedup();
        nodes.truncate(count);
        nodes
    }
}

#[derive(Debug, Default)]
pub(super) struct Ring {
    members: Arc<[NodeId]>,
    own_index: Option<usize>,
}

impl Ring {
    pub(super) fn new(members: Arc<[NodeId]>, me: &NodeId) -> Self {
        let own_index = members.binary_search(me).ok();
        Self { members, own_index }
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn has_me(&self) -> bool {
        self.own_index.is_some()
    }

    pub(super) fn contains(&self, node: &NodeId) -> bool {
        self.members.binary_search(node).is_ok()
    }

    pub(super) fn member_at(&self, wanted: Position) -> Option<NodeId> {
        let index = self.members.binary_search_by_key(&wanted, position).ok()?;
        self.members.get(index).copied()
    }

    /// The other member that is so many steps away.
    pub(super) fn step(&self, side: Side, steps: usize) -> Option<NodeId> {
        if steps == 0 || steps >= self.len() {
            return None;
        }
        let offset = match side {
            Side::Before => self.len() - steps,
            Side::After => steps,
        };
        self.members.get((self.own_index? + offset) % self.len()).copied()
    }

    /// How many steps after this machine the member is.
    pub(super) fn steps_to(&self, node: &NodeId) -> Option<usize> {
        let index = self.members.binary_search(node).ok()?;
        Some((index + self.len() - self.own_index?) % self.len())
    }

    /// Divides the half of the ring after this machine into at most `count` ranges of steps, each wider than the one
    /// before by the same factor. A link into each then shortens every distance by about that factor.
    pub(super) fn bands(&self, count: usize) -> Vec<Range<usize>> {
        let end = self.len() / 2 + 1;
        if count == 0 || end <= FIRST_FAR_STEP {
            return Vec::new();
        }
        let mut sixteenths = 17;
        loop {
            let mut bands = Vec::new();
            let mut start = FIRST_FAR_STEP;
            while bands.len() < count && start < end {
                let next = (start * sixteenths).div_ceil(16).min(end);
                bands.push(start..next);
                start = next;
            }
            if start == end {
                return bands;
            }
            sixteenths += sixteenths / 16;
        }
    }
}

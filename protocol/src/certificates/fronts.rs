//! Who may have a name's keys, and who has had them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::identity::NodeId;

/// A name's fronts, as one of them knows them.
#[derive(Clone, Copy)]
pub struct Fronts<'a> {
    pub own: NodeId,
    pub present: &'a BTreeSet<NodeId>,
    /// All that this machine has ever known as fronts.
    pub ever: &'a BTreeSet<NodeId>,
}

impl Fronts<'_> {
    /// Whether one of the holders is a front no longer. One that was never known here may just have joined.
    pub(super) fn has_retired(&self, holders: &Holders) -> bool {
        self.ever.difference(self.present).any(|node| holders.contains(node))
    }
}

/// The machines that may have a key. Ids are shortened, so that the record of 100 fronts still fits into a tunnel.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Holders(BTreeSet<u64>);

impl Holders {
    pub(super) fn of(nodes: &BTreeSet<NodeId>) -> Self {
        Self(nodes.iter().map(shorten).collect())
    }

    pub(super) fn contains(&self, node: &NodeId) -> bool {
        self.0.contains(&shorten(node))
    }

    pub(super) fn insert(&mut self, node: &NodeId) {
        self.0.insert(shorten(node));
    }

    pub(super) fn add_all(&mut self, others: &Self) {
        self.0.extend(&others.0);
    }
}

fn shorten(node: &NodeId) -> u64 {
    node.0.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

//! A component's slots on one machine: the stored trees and the active one. They survive crashes.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::small_map::{SmallMap, SmallSet};

use super::parts::BlobParts;

#[derive(Clone, Debug, Default)]
pub struct SimSlots {
    pub active: Option<Digest>,
    /// Complete and verified trees.
    pub trees: SmallSet<Digest>,
    /// Completely downloaded releases, staged or not.
    pub blobs: SmallSet<RolloutId>,
    /// Partly downloaded releases.
    pub parts: SmallMap<RolloutId, BlobParts>,
}

impl SimSlots {
    /// Whether the tree's bytes can be served to others.
    pub fn serves(&self, rollout: RolloutId, tree: Digest) -> bool {
        self.blobs.contains(&rollout) || self.trees.contains(&tree)
    }

    /// Returns false and changes nothing if the tree is missing.
    pub fn switch(&mut self, tree: Option<Digest>) -> bool {
        let here = tree.is_none_or(|tree| self.trees.contains(&tree));
        if here {
            self.active = tree;
        }
        here
    }

    /// Drops every tree except the active one and those in `keep`.
    pub fn collect_garbage(&mut self, keep: &[Digest]) {
        let active = self.active;
        self.trees.retain(|tree| keep.contains(tree) || Some(*tree) == active);
    }
}

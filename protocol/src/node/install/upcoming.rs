//! What a machine may fetch while a release is still being uploaded, and so is not published yet.
//!
//! This changes no state. A publisher that leaves halfway leaves nothing but bytes in the stores.

use std::sync::Arc;

use super::Node;
use super::recipes::recipes;
use crate::digest::Digest;
use crate::facts::{RolloutId, SignedFact, Statement};
use crate::node::merge::own_build;
use crate::node::outbox::{Recipe, Work};
use crate::trust::manifest::Manifest;

impl Node {
    /// Returns the work with which this machine would begin if `signed` were published now, and the manifest. The
    /// manifest must pass every check that its publication would.
    pub fn upcoming_work(&self, signed: &SignedFact) -> Option<(Work, Arc<Manifest>)> {
        // Without a full mesh, only the published release tells a machine whom to ask.
        if self.is_device() || self.is_routed() {
            return None;
        }
        let fact = self.validate_if_new(signed).ok()??;
        let Statement::Manifest(manifest) = &fact.statement else { return None };
        let rollout = RolloutId(fact.id);
        self.reader.roster(rollout, manifest, self.trust.census(manifest.census)?).rank(&self.me)?;
        let reached = self.order_reached(&manifest.component);
        if !self.is_in(&manifest.select)
            || reached.is_some_and(|order| !manifest.order.is_upgrade_from(order))
        {
            return None;
        }

        let manifest = own_build(manifest, &self.platform);
        if manifest.builds.as_ref().is_some_and(|builds| builds.first != self.platform) {
            return None;
        }
        let component = self.components.get(&manifest.component);
        if component.is_none() && !self.takes_all {
            return None;
        }
        let slots: Vec<Digest> = component.iter().flat_map(|own| own.slots()).map(|slot| slot.tree).collect();
        let recipe = recipes(&manifest, &slots).into_iter().next()?;
        // A chain's earlier deltas are with other machines than the publisher's.
        if recipe == Recipe::Present || recipe.has_earlier_deltas() {
            return None;
        }
        Some((Work::new(rollout, &manifest, recipe), manifest))
    }
}

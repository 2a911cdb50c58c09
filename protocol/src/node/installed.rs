//! Pages a long list of installed components across successive beacons, and reassembles it on receipt.

use std::collections::BTreeMap;

use super::Node;
use super::rollout::Rollout;
use crate::bounds::{BEACON_ACTIVE_MAX, COMPONENTS_MAX};
use crate::facts::{Beacon, BeaconInstalled, RolloutId, Statement};
use crate::identity::NodeId;
use crate::trust::names::ComponentName;

/// Each member's boot number and the entries seen in that boot, newest last. Members whose list fits a beacon are
/// absent.
#[derive(Default)]
pub(super) struct InstalledElsewhere(BTreeMap<NodeId, (u32, Vec<BeaconInstalled>)>);

impl InstalledElsewhere {
    pub(super) fn retain(&mut self, stays: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| stays(node));
    }
}

/// The page for the beacon with this count.
pub(super) fn page(mut all: Vec<BeaconInstalled>, count: u32) -> Vec<BeaconInstalled> {
    if all.len() > BEACON_ACTIVE_MAX {
        // Step by one less than a page, so that a receiver of every other beacon still sees all entries.
        let start = count as usize % all.len() * (BEACON_ACTIVE_MAX - 1) % all.len();
        all.rotate_left(start);
        all.truncate(BEACON_ACTIVE_MAX);
    }
    all
}

impl Node {
    pub(super) fn note_installed(&mut self, beacon: &Beacon) {
        let before = self.installed_elsewhere.0.remove(&beacon.node);
        if beacon.installed.len() < BEACON_ACTIVE_MAX {
            return;
        }
        let mut all = before.filter(|(boot, _)| *boot == beacon.boot).map(|(_, all)| all).unwrap_or_default();
        let named: Vec<_> =
            beacon.installed.iter().filter_map(|one| self.component_of(one.rollout)).collect();
        // Drop unknown releases: there is no telling when they are replaced.
        all.retain(|one| self.component_of(one.rollout).is_some_and(|component| !named.contains(&component)));
        all.extend_from_slice(&beacon.installed);
        all.drain(..all.len().saturating_sub(COMPONENTS_MAX));
        self.installed_elsewhere.0.insert(beacon.node, (beacon.boot, all));
    }

    /// Everything that the beacon's author is known to run.
    pub(super) fn installed_at(&self, beacon: &Beacon) -> Vec<BeaconInstalled> {
        self.installed_elsewhere.0.get(&beacon.node).map_or(&beacon.installed, |(_, all)| all).clone()
    }

    /// Whether the member's newest beacon shows another release of the rollout's component, and that is healthy.
    pub(super) fn is_well_without(&self, member: &NodeId, rollout: &Rollout) -> bool {
        let newest = self.newest_beacon(member, |_| true).map(|fact| &fact.statement);
        let Some(Statement::Beacon(beacon)) = newest else { return false };
        self.installed_at(beacon).iter().any(|installed| {
            let is_of_component = self.component_of(installed.rollout) == Some(&rollout.manifest.component);
            is_of_component && installed.rollout != rollout.id && installed.healthy
        })
    }

    fn component_of(&self, rollout: RolloutId) -> Option<&ComponentName> {
        let kept = self.rollouts.get(rollout).map(|tracked| &tracked.manifest.component);
        kept.or_else(|| self.tombstones.find(rollout).map(|tombstone| &tombstone.component))
    }
}

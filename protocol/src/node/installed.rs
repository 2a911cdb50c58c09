//! What members run that have more components than a beacon names: each beacon names the next ones, and readers add them up.

use std::collections::BTreeMap;

use super::Node;
use crate::bounds::{BEACON_ACTIVE_MAX, COMPONENTS_MAX};
use crate::facts::{Beacon, BeaconInstalled, RolloutId};
use crate::identity::NodeId;
use crate::trust::names::ComponentName;

/// What members have named since they last started, the newest last. Members with few components are absent.
#[derive(Default)]
pub(super) struct InstalledElsewhere(BTreeMap<NodeId, (u32, Vec<BeaconInstalled>)>);

impl InstalledElsewhere {
    pub(super) fn retain(&mut self, stays: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| stays(node));
    }
}

/// What the beacon with this count names of `all`.
pub(super) fn page(mut all: Vec<BeaconInstalled>, count: u32) -> Vec<BeaconInstalled> {
    if all.len() > BEACON_ACTIVE_MAX {
        // One less than a page, so that a reader who hears every other beacon does not keep missing the same ones.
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
            beacon.installed.iter().filter_map(|one| self.component_named(one.rollout)).collect();
        // Of an unknown release nobody can tell when it is replaced.
        all.retain(|one| {
            self.component_named(one.rollout).is_some_and(|component| !named.contains(&component))
        });
        all.extend_from_slice(&beacon.installed);
        all.drain(..all.len().saturating_sub(COMPONENTS_MAX));
        self.installed_elsewhere.0.insert(beacon.node, (beacon.boot, all));
    }

    /// All that the author of this newest beacon is known to run.
    pub(super) fn installed_at(&self, beacon: &Beacon) -> Vec<BeaconInstalled> {
        self.installed_elsewhere.0.get(&beacon.node).map_or(&beacon.installed, |(_, all)| all).clone()
    }

    fn component_named(&self, rollout: RolloutId) -> Option<&ComponentName> {
        let kept = self.rollouts.get(rollout).map(|tracked| &tracked.manifest.component);
        kept.or_else(|| self.tombstones.find(rollout).map(|tombstone| &tombstone.component))
    }
}

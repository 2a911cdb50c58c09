//! The outcomes of retired rollouts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::record::{Ending, Record};
use crate::bounds::TOMBSTONES_MAX;
use crate::facts::RolloutId;
use crate::trust::manifest::{Manifest, ReleaseOrder, Select};
use crate::trust::names::ComponentName;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tombstone {
    pub(super) rollout: RolloutId,
    pub(super) component: ComponentName,
    pub(super) order: ReleaseOrder,
    pub(super) ending: Ending,
    /// Only of a release that was not for everybody. Its record stays on the disk as long as the tombstone's, whose
    /// format older agents must be able to read.
    pub(super) manifest: Option<Arc<Manifest>>,
}

impl Tombstone {
    pub(super) fn audience(&self) -> &Select {
        static EVERYBODY: Select =
            Select { zones: Vec::new(), rings: Vec::new(), classes: Vec::new(), labels: BTreeMap::new() };
        self.manifest.as_ref().map_or(&EVERYBODY, |manifest| &manifest.select)
    }

    pub(super) fn record(&self) -> Record {
        Record::Tombstone {
            component: self.component.clone(),
            order: self.order,
            rollout: self.rollout,
            ending: self.ending,
        }
    }
}

/// The newest `TOMBSTONES_MAX` endings, oldest first.
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    kept: VecDeque<Tombstone>,
}

impl Tombstones {
    /// Returns the oldest if it was evicted.
    pub(super) fn add(&mut self, tombstone: Tombstone) -> Option<Tombstone> {
        if self.contains(tombstone.rollout) {
            return None;
        }
        self.kept.push_back(tombstone);
        if self.kept.len() > TOMBSTONES_MAX { self.kept.pop_front() } else { None }
    }

    pub(super) fn contains(&self, rollout: RolloutId) -> bool {
        self.find(rollout).is_some()
    }

    pub(super) fn find(&self, rollout: RolloutId) -> Option<&Tombstone> {
        self.kept.iter().find(|t| t.rollout == rollout)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Tombstone> + Clone {
        self.kept.iter()
    }

    pub(super) fn restore_manifest(&mut self, rollout: RolloutId, manifest: &Arc<Manifest>) {
        if let Some(tombstone) = self.kept.iter_mut().find(|t| t.rollout == rollout) {
            tombstone.manifest = Some(Arc::clone(manifest));
        }
    }
}

//! The outcomes of retired rollouts.

use std::collections::VecDeque;

use super::record::{Ending, Record};
use crate::bounds::TOMBSTONES_MAX;
use crate::facts::RolloutId;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tombstone {
    pub(super) rollout: RolloutId,
    pub(super) component: ComponentName,
    pub(super) order: ReleaseOrder,
    pub(super) ending: Ending,
}

impl Tombstone {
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

    pub(super) fn iter(&self) -> impl Iterator<Item = &Tombstone> {
        self.kept.iter()
    }

    pub(super) fn newest_done(&self, component: &ComponentName) -> Option<ReleaseOrder> {
        let done = |t: &&Tombstone| t.component == *component && t.ending == Ending::Done;
        self.kept.iter().filter(done).map(|t| t.order).max()
    }
}

//! Says what a machine's data still lacks to outlast that machine. A restore is done only once it lacks nothing.

use groundswell_api::snapshots::{Reason, Snapshot, Unsaved};
use groundswell_protocol::state::ownership::Holding;
use groundswell_protocol::state::{Claim, DatasetId, Position};

use super::current::generation_of;
use crate::order::Made;

/// One component's data on its machine.
#[derive(Clone, Copy)]
pub struct OwnData<'a> {
    pub holding: &'a Holding,
    /// The oldest is first.
    pub snapshots: &'a [Snapshot],
}

/// What the members have of it.
#[derive(Clone, Copy, Debug)]
pub enum Copied {
    NotWanted,
    /// The place in history of the newest snapshot that a member has taken, if one has.
    UpTo(Option<(DatasetId, Position)>),
}

impl OwnData<'_> {
    /// Whether something other than the service's own writes has brought the data here.
    pub fn was_restored(&self) -> bool {
        let has_replaced_files =
            self.snapshots.iter().any(|snapshot| snapshot.reason == Reason::BeforeRestore);
        let is_restored = |claim: &Claim| claim.position.generation > 1 || has_replaced_files;
        self.holding.consent.is_some() || self.claim().is_some_and(is_restored)
    }

    /// Returns the first snapshot of the present generation.
    pub fn first_snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.iter().find(|snapshot| self.is_present(Made::from(*snapshot).stamp))
    }

    /// Returns the first step that the present generation has not taken. Standbys are not looked at.
    pub fn unsaved(&self, copied: Copied) -> Option<Unsaved> {
        if self.claim().is_none() {
            return Some(Unsaved::Start);
        }
        if self.first_snapshot().is_none() {
            return Some(Unsaved::Snapshot);
        }
        match copied {
            Copied::UpTo(stamp) if !self.is_present(stamp) => Some(Unsaved::Copy),
            Copied::UpTo(_) | Copied::NotWanted => None,
        }
    }

    /// While a consent waits for the start, the claim is still that of the data which was replaced.
    fn claim(&self) -> Option<&Claim> {
        if self.holding.consent.is_some() {
            return None;
        }
        self.holding.claim.as_ref().filter(|claim| !claim.is_purged)
    }

    fn is_present(&self, stamp: Option<(DatasetId, Position)>) -> bool {
        let Some((claim, (dataset, position))) = self.claim().zip(stamp) else { return false };
        dataset == claim.dataset && generation_of(position) == generation_of(claim.position)
    }
}

//! What makes a rollback stay (S24).
//!
//! Stopping a release takes its machines back to what they ran before. For a rollback that is the version which an operator
//! has found bad. So jurors stop one only if it has failed wherever it was tried, and nothing has gone back.

use super::Node;
use super::rollout::Rollout;
use crate::mutations::swappable;
use crate::trust::manifest::{ComponentKind, Manifest};

/// The part that a release plays in a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RollbackRole {
    /// It is alone, the first code of its bundle, or settings before that. The rest of the bundle waits for it.
    Leads,
    /// Other code has gone back before it, and must not return for its sake.
    Follows,
}

fn rolls_back_code(manifest: &Manifest) -> bool {
    manifest.rolls_back && manifest.kind != ComponentKind::Config
}

impl Node {
    /// Returns `None` for an ordinary release, and for all parts of a bundle that brings any new code.
    pub(super) fn rollback_role(&self, rollout: &Rollout) -> Option<RollbackRole> {
        swappable!(rollback_role());
        let own = &rollout.manifest;
        if !own.fits_in_rollback() {
            return None;
        }
        let (earlier, later) = rollout.other_parts();
        let mut others = earlier.iter().chain(later).filter_map(|part| self.part_of(rollout, part));
        if !others.all(|other| other.manifest.fits_in_rollback()) {
            return None;
        }
        let mut before = earlier.iter().filter_map(|part| self.part_of(rollout, part));
        if before.any(|other| rolls_back_code(&other.manifest)) {
            return Some(RollbackRole::Follows);
        }
        own.rolls_back.then_some(RollbackRole::Leads)
    }

    pub(super) fn follows_rollback(&self, rollout: &Rollout) -> bool {
        self.rollback_role(rollout) == Some(RollbackRole::Follows)
    }

    /// Whether `rollout` goes on when an earlier part of its bundle is stuck. What that part needs must stay as it is.
    pub(super) fn may_overtake(&self, rollout: &Rollout, earlier: &Rollout) -> bool {
        self.follows_rollback(earlier) && !earlier.manifest.uses.contains(&rollout.manifest.component)
    }
}

impl Rollout {
    pub(super) fn has_anything_gone_back(&self, role: RollbackRole) -> bool {
        role == RollbackRole::Follows || self.view.has_any_passed() || !self.unstarted.is_empty()
    }

    /// Whether the earlier version has failed where the present one is well, and no trial is left to say otherwise.
    pub(super) fn is_rollback_refuted(&self, role: RollbackRole) -> bool {
        self.tally.failures_stop() && !self.has_anything_gone_back(role) && !self.view.has_open_trial()
    }

    /// Whether it becomes the fleet's version in spite of its failures, so that those machines keep trying it.
    pub(super) fn accepts_failures(&self, role: RollbackRole) -> bool {
        if !self.roster.goes_back_at_once {
            return false;
        }
        let may_be_refuted = self.tally.failures_stop() || self.view.has_unexplained_failure();
        self.has_anything_gone_back(role) || !may_be_refuted
    }
}

//! Supervises a done release that comes to a machine with no version to go back to (L12).
//!
//! That is how a service, its variables and its settings arrive on a machine that has joined, after a failover, a move
//! or a restore of the fleet, and in a replica's new seat. The fleet has judged the release already, and going back could
//! only stop the service. So it is confirmed as soon as it is healthy, [kept](super::keeping) while it is not, and
//! started again if the switch fails.

use super::{Installer, Node};
use crate::bounds::{DOUBT_BACKOFF, RETRY_PAUSE_DOWN_MAX, RETRY_PAUSES_IN_PLACE};
use crate::facts::RolloutId;
use crate::facts::health::Health;
use crate::mutations::swappable;
use crate::node::outbox::Outbox;
use crate::node::rollout::Rollout;
use crate::time::Span;
use crate::trust::manifest::ComponentKind;

impl Node {
    /// Whether the driver is to keep starting this release, instead of undoing a switch whose start fails.
    pub fn is_supervised(&self, rollout: RolloutId) -> bool {
        self.rollouts.get(rollout).is_some_and(|rollout| self.supervises(rollout))
    }

    fn supervises(&self, rollout: &Rollout) -> bool {
        swappable!(supervises());
        rollout.is_done()
            && !rollout.is_stopped()
            && !self.may_be_worth_undoing(rollout)
            && !self.has_version_to_go_back_to(rollout)
    }

    /// Whether the machine itself may be better off without the release, which then keeps its trial.
    fn may_be_worth_undoing(&self, rollout: &Rollout) -> bool {
        if self.replaces_own_software(&rollout.manifest) {
            return true;
        }
        // Nothing but an operator would start a release with data again, and a replica is always a service.
        if rollout.replicas().is_some() || !rollout.manifest.changes.is_nothing() {
            return false;
        }
        // A device that a release has cut off is out of everybody's reach.
        self.is_device()
            || matches!(rollout.manifest.kind, ComponentKind::Kernel | ComponentKind::SecurityPatch)
    }

    /// A removal runs nothing, so it is no such version.
    pub(super) fn has_version_to_go_back_to(&self, rollout: &Rollout) -> bool {
        let Some(slot) = self.way_back_from(rollout) else { return false };
        self.manifest_in(slot).is_none_or(|manifest| !manifest.removes)
    }
}

impl<O: Outbox> Installer<'_, O> {
    pub(super) fn is_supervised(&self) -> bool {
        self.node.supervises(self.rollout())
    }

    /// Takes the place of the trial. Only the probes count, and only until their first verdict.
    pub(super) fn await_first_verdict(&mut self) {
        match self.health_report() {
            Some(report) if report.health == Health::Healthy => self.pass(report),
            Some(report) if report.health == Health::Unhealthy => self.fail(Some(report), ""),
            report => self.wait_for_verdict(report),
        }
    }

    /// The first and the longest pause after a switch that has failed.
    pub(super) fn pauses_under_supervision(&self) -> (Span, Span) {
        let rollout = self.rollout();
        let is_bound_here = match rollout.replicas() {
            Some(replicas) => replicas.has_state,
            None => !rollout.manifest.changes.is_nothing(),
        };
        // Otherwise the pause leaves a replica to another machine, and this one to the trials of other components.
        if is_bound_here { RETRY_PAUSES_IN_PLACE } else { (DOUBT_BACKOFF, RETRY_PAUSE_DOWN_MAX) }
    }
}

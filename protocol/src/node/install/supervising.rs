//! Supervises a done release that comes to a machine with no version to go back to (L12).
//!
//! That is how a service arrives after a failover, a move, a replacement or a restore of the fleet, and how a replica
//! begins in a new seat. The fleet has judged the release already, and going back could only stop the service. So it
//! is confirmed as soon as it is healthy, [kept](super::keeping) while it is not, and started again if the switch fails.

use super::{Installer, Node};
use crate::bounds::{DOUBT_BACKOFF, RETRY_PAUSE_DOWN_MAX, RETRY_PAUSES_IN_PLACE};
use crate::facts::RolloutId;
use crate::facts::health::Health;
use crate::mutations::swappable;
use crate::node::outbox::Outbox;
use crate::node::rollout::Rollout;
use crate::time::Span;

impl Node {
    /// Whether the driver is to keep starting this release, instead of undoing a switch whose start fails.
    pub fn is_supervised(&self, rollout: RolloutId) -> bool {
        self.rollouts.get(rollout).is_some_and(|rollout| self.supervises(rollout))
    }

    /// Any other release keeps its trial, which may show that a new machine does not suit it, and is retried anyway.
    fn supervises(&self, rollout: &Rollout) -> bool {
        swappable!(supervises());
        let can_have_moved = rollout.replicas().is_some() || !rollout.manifest.changes.is_nothing();
        can_have_moved
            && rollout.is_done()
            && !rollout.is_stopped()
            && !self.replaces_own_software(&rollout.manifest)
            && !self.has_version_to_go_back_to(rollout)
    }

    /// A removal runs nothing, so it is no such version.
    fn has_version_to_go_back_to(&self, rollout: &Rollout) -> bool {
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
        // The pause keeps this machine from getting the replica again, so that another one does.
        let can_run_elsewhere = self.rollout().replicas().is_some_and(|replicas| !replicas.has_state);
        if can_run_elsewhere { (DOUBT_BACKOFF, RETRY_PAUSE_DOWN_MAX) } else { RETRY_PAUSES_IN_PLACE }
    }
}

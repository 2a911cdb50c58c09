//! Takes components off a machine that has moved to another environment (S2).
//!
//! An evicted component stops and loses its slots, so it begins again as on a machine that has just joined. The core
//! evicts what was released only for other environments. The driver, which reads definitions, may name more.

use super::{Install, Installer, Node};
use crate::bounds::{START_RETRY, SWITCH_TIMEOUT};
use crate::facts::Failure;
use crate::mutations::swappable;
use crate::node::event::{Event, ServiceStep, Stage};
use crate::node::outbox::Outbox;
use crate::node::record::{Installed, SlotRecord};
use crate::node::replicas::ReplicaStep;
use crate::placement::holder::Phase;
use crate::time::Time;
use crate::trust::manifest::Manifest;
use crate::trust::names::ComponentName;

const MOVED: &str = "this machine has moved to another environment";

impl Node {
    /// The components that the driver has yet to take off this machine.
    pub fn evictions(&self) -> impl Iterator<Item = &ComponentName> {
        let evicted =
            self.components.iter().filter(|(_, component)| component.replica_step.evicts_at().is_some());
        evicted.map(|(name, _)| name)
    }

    /// Whether something of the former environment is still stopping. No trial begins meanwhile, since it could meet
    /// that. An eviction that has failed holds back only its own component.
    pub fn is_changing_environment(&self) -> bool {
        self.components
            .values()
            .any(|component| matches!(component.replica_step, ReplicaStep::Evict { has_failed: false, .. }))
    }

    pub(super) fn waits_for_eviction(&self, name: &ComponentName) -> bool {
        self.is_changing_environment() || self.is_evicting(name)
    }

    pub(in crate::node) fn is_evicting(&self, name: &ComponentName) -> bool {
        self.components.get(name).is_some_and(|component| component.replica_step.evicts_at().is_some())
    }

    /// Call at the start, and when the newest census changes.
    pub(in crate::node) fn evict_foreign(&mut self, now: Time, out: &mut impl Outbox) {
        for name in self.components.keys().cloned().collect::<Vec<_>>() {
            let Some(installed) = self.installed(&name) else { continue };
            if installed.trial.iter().chain(&installed.active).any(|slot| self.is_foreign(slot)) {
                self.evict(&name, now, out);
            }
        }
    }

    /// Whether the slot's release is only for other environments. A retired machine is in none, and keeps what it has.
    pub(super) fn is_foreign(&self, slot: &SlotRecord) -> bool {
        swappable!(is_foreign());
        let (_, ring) = self.own_labels();
        let Some(manifest) = self.manifest_in(slot) else { return false };
        let is_for_ring = |manifest: &Manifest| manifest.select.reaches_ring_of([None, Some(ring), None]);
        if ring.is_empty() || is_for_ring(manifest) || self.replaces_own_software(manifest) {
            return false;
        }
        // An environment gets a new name by releasing the same files for both names, which may not have arrived here yet.
        !self.rollouts.of_component(&manifest.component).any(|later| {
            later.is_done()
                && later.manifest.order > manifest.order
                && later.manifest.tree == slot.tree
                && later.manifest.select.covers(&manifest.select)
                && is_for_ring(&later.manifest)
        })
    }

    pub(super) fn manifest_in(&self, slot: &SlotRecord) -> Option<&Manifest> {
        match self.rollouts.get(slot.rollout) {
            Some(rollout) => Some(&rollout.manifest),
            None => self.tombstones.find(slot.rollout)?.manifest.as_deref(),
        }
    }

    /// The agent and the operating system are the machine's own, so they stay.
    pub(in crate::node) fn evict(&mut self, name: &ComponentName, now: Time, out: &mut impl Outbox) {
        if self.is_agent(name) || self.rollouts.of_component(name).any(|rollout| rollout.manifest.reboots()) {
            return;
        }
        let Some(component) = self.components.get_mut(name) else { return };
        if component.installed.trial.is_none() && component.installed.active.is_none() {
            return;
        }

        // The record changes once it has stopped, so that a crash before that has it stopped again.
        component.installed = Installed::default();
        component.unsaved = false;
        component.running_tree = None;
        component.report = None;
        component.measured = None;
        component.restart_at = None;
        component.replica_step = ReplicaStep::Evict { again_at: now + SWITCH_TIMEOUT, has_failed: false };
        if let Some(replica) = self.replica_mut(name) {
            replica.phase = Phase::Ending;
        }
        for position in self.rollouts.positions() {
            if self.rollouts.at(position).manifest.component == *name {
                self.installer(position, now, out).start_over();
            }
        }
        out.end_replica(name);
    }

    pub(in crate::node) fn repeat_evictions_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        for (name, component) in self.components.iter_mut() {
            if component.replica_step.evicts_at().is_some_and(|at| at <= now) {
                component.replica_step =
                    ReplicaStep::Evict { again_at: now + SWITCH_TIMEOUT, has_failed: true };
                out.end_replica(name);
            }
        }
    }

    pub(super) fn handle_evicted(
        &mut self,
        name: &ComponentName,
        is_ok: bool,
        now: Time,
        out: &mut impl Outbox,
    ) {
        if !is_ok {
            self.set_step(name, ReplicaStep::Evict { again_at: now + START_RETRY, has_failed: true });
            return;
        }
        self.forget_replica(name);
        self.persist_installed(name, out);
        let what = format!("it was stopped, since {MOVED}");
        out.report(Event::Service { component: name.clone(), step: ServiceStep::Placement, what });
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// Forgets this machine's progress with the release, except for a failure.
    fn start_over(&mut self) {
        match self.state().stage {
            Stage::Failed | Stage::Reverted => return,
            Stage::Reverting | Stage::Reprobing if self.state().failed_here => {
                return self.conclude(Failure::Doubt, MOVED);
            }
            Stage::Fetching => self.out.cancel(self.rollout().id),
            _ => {}
        }
        self.enter(Stage::Known, None, MOVED);
        let Install { attempt, voted, announced_at, .. } = *self.state();
        *self.state_mut() = Install { attempt, voted, announced_at, ..Install::default() };
    }
}

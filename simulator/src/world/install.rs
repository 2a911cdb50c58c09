//! Performs the effects that install a release: stage, activate, revert, confirm and probe.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::{DriverError, Input, Work};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;

use super::{SimEvent, World};
use crate::machine::service::Prober;
use crate::scenario::CrashPoint;
use crate::scenario::releases::HealthModel;

/// A slot is filled from local bytes at this speed.
const BUILD_BYTES_PER_SECOND: u64 = 200_000_000;
/// Fixed cost of staging: creating directories and syncing them.
const BUILD_MILLISECONDS: u64 = 30;
/// Shortest and longest time of a switch, forward or back.
const SWITCH_MILLISECONDS: (u64, u64) = (20, 80);

impl World {
    pub(super) fn stage(&mut self, node: u32, work: Box<Work>) {
        let machine = &mut self.machines[node as usize];
        let boot = machine.boot;
        if machine.staging.insert(work.rollout) {
            let milliseconds = BUILD_MILLISECONDS + work.bytes * 1000 / BUILD_BYTES_PER_SECOND;
            let at = self.now.after_milliseconds(milliseconds * machine.disk.slowdown());
            self.push(at, node, SimEvent::Built { node, boot, work });
        }
    }

    pub(super) fn finish_staging(&mut self, node: u32, boot: u32, work: &Work) {
        if !self.is_same_boot(node, boot) {
            return;
        }
        let machine = &mut self.machines[node as usize];
        if !machine.staging.remove(&work.rollout) {
            return;
        }
        let refuses = machine.disk.rejects_files();
        let full = machine.disk.is_full();
        let slots = machine.slots_of(&work.component);
        let outcome = if full {
            Err(DriverError::NoSpace("no space left on device".to_owned()))
        } else if refuses {
            Err(DriverError::Local("the disk refuses writes".to_owned()))
        } else if slots.serves(work.rollout, work.tree) {
            slots.trees.insert(work.tree);
            Ok(())
        } else {
            Err(DriverError::Local("the bytes are not here".to_owned()))
        };
        self.deliver(node, Input::Staged { rollout: work.rollout, outcome });
    }

    pub(super) fn activate(&mut self, node: u32, component: ComponentName, tree: Digest) {
        let current = self.machines[node as usize].slots_of(&component).active;
        self.checkers.check_activation(self.now, node, current, tree);
        self.checkers.end_forgotten_trials(node, &component, tree);
        let slots = &self.machines[node as usize].slots;
        self.checkers.check_gates(self.now, node, tree, &|of| slots.get(of)?.active);
        self.switch_later(node, component, Some(tree));
    }

    pub(super) fn revert(&mut self, node: u32, component: ComponentName, tree: Option<Digest>) {
        let slots = self.machines[node as usize].slots_of(&component);
        let current = slots.active;
        let here = tree.is_none_or(|tree| slots.trees.contains(&tree));
        self.checkers.check_revert(self.now, node, &component, (current, tree), here);
        if let Some(current) = current.filter(|_| current != tree) {
            let slots = &self.machines[node as usize].slots;
            self.checkers.check_revert_order(self.now, node, current, &|of| slots.get(of)?.active);
        }
        if let (Some(current), None) = (current, tree) {
            self.check_supervision(node, current);
        }
        self.switch_later(node, component, tree);
    }

    pub(super) fn switch_later(&mut self, node: u32, component: ComponentName, tree: Option<Digest>) {
        tree.into_iter().for_each(|tree| self.start_replica(node, &component, tree));
        let machine = &mut self.machines[node as usize];
        let milliseconds = machine.rng().between(SWITCH_MILLISECONDS.0, SWITCH_MILLISECONDS.1);
        let boot = machine.boot;
        let at = self.now.max(machine.switches_end).after_milliseconds(milliseconds);
        machine.switches_end = at;
        self.push(at, node, SimEvent::Switched { node, boot, switch: Box::new((component, tree)) });
    }

    pub(super) fn finish_switch(
        &mut self,
        node: u32,
        boot: u32,
        component: ComponentName,
        tree: Option<Digest>,
    ) {
        if !self.is_same_boot(node, boot) || self.hit_crash_point(node, CrashPoint::BeforeSwitch) {
            return;
        }
        let dead = tree.filter(|tree| self.health_model(*tree) == HealthModel::FailsAtBoot);
        let slots = self.machines[node as usize].slots_of(&component);
        let before = slots.active;
        let changed = slots.active != tree;
        let outcome = if let Some(tree) = dead.filter(|tree| slots.trees.contains(tree)) {
            // The machine has run it, if only for a moment.
            self.ran.entry(tree).or_default().insert(node);
            Err(DriverError::Local("the service ended before it was ready".to_owned()))
        } else if tree.is_some() && self.replicas.has_lease_ended(node, &component, self.now) {
            Err(DriverError::Local("its lease has ended".to_owned()))
        } else if slots.switch(tree) {
            Ok(())
        } else {
            Err(DriverError::Local("the tree is in no slot".to_owned()))
        };
        if slots.active.is_none() {
            self.end_replica(node, &component);
        }
        if let Some(tree) = tree.filter(|_| changed && outcome.is_ok()) {
            self.note_arrival(node, before, tree);
        }
        if (changed || self.replicas.has(&component)) && outcome.is_ok() {
            if changed && before == Some(self.releases[self.scenario.goal.release()].tree) {
                self.times.last_back_ms = Some(self.now.as_milliseconds());
            }
            self.start_service(node, &component);
        }
        if self.hit_crash_point(node, CrashPoint::AfterSwitch) {
            return;
        }
        self.deliver(node, Input::Activated { component, tree, outcome });
        self.queue_due_steps();
    }

    /// Starts the service in the active slot.
    pub(super) fn start_service(&mut self, node: u32, component: &ComponentName) {
        let active = self.machines[node as usize].slots_of(component).active;
        let of_goal = *component == self.fleet.component;
        if of_goal {
            self.recorder.runs(self.now, node, active);
        }
        let Some(tree) = active else { return };
        if self.ran.entry(tree).or_default().insert(node) && of_goal {
            self.last_switched = Some(node);
        }
        self.machines[node as usize].running_since.insert(component.clone(), self.now);
        match self.health_model(tree) {
            HealthModel::CrashesHost(after) => {
                let boot = self.machines[node as usize].boot;
                self.push(self.now.after_milliseconds(after), node, SimEvent::HostDies { node, boot });
            }
            HealthModel::SpoilsState => self.machines[node as usize].state_corrupted = true,
            _ => {}
        }
        let machine = &mut self.machines[node as usize];
        if let Some(probing) = machine.probing.get(component)
            && probing.tree != tree
        {
            machine.probing.remove(component);
        }
    }

    pub(super) fn confirm(&mut self, node: u32, component: &ComponentName, tree: Digest, keep: &[Digest]) {
        let slots = self.machines[node as usize].slots_of(component);
        let active = slots.active;
        slots.collect_garbage(keep);
        self.checkers.check_confirm(self.now, node, component, active, (tree, keep));
    }

    pub(super) fn restart_probing(
        &mut self,
        node: u32,
        component: ComponentName,
        tree: Digest,
        probes: Vec<Probe>,
    ) {
        self.serial += 1;
        let serial = self.serial;
        let probing = Prober::new(serial, self.now, tree, probes);
        let first = probing.first_probe_at();
        let machine = &mut self.machines[node as usize];
        machine.probing.insert(component.clone(), probing);
        let boot = machine.boot;
        self.push(first, node, SimEvent::Probe { node, boot, probing: Box::new((serial, component)) });
    }

    pub(super) fn probe(&mut self, node: u32, boot: u32, probing_of: Box<(u64, ComponentName)>) {
        if !self.is_same_boot(node, boot) {
            return;
        }
        let (serial, component) = &*probing_of;
        let Some(tree) = self.machines[node as usize].slots_of(component).active else { return };
        let health = self.health_model(tree);
        let machine = &self.machines[node as usize];
        let spoiled = machine.state_corrupted;
        let since = machine.running_since.get(component).copied();
        let running = self.now.milliseconds_since(since.unwrap_or(self.now));
        let is_down =
            self.replicas.arrivals.contains(&(node, tree)) && self.faults.spoil_start(node, running);
        let Some(probing) = self.machines[node as usize].probing.get_mut(component) else { return };
        if probing.serial != *serial {
            return;
        }
        let class = self.fleet.labels.get(node as usize).map_or("", |labels| labels.class.as_str());
        let passes = !spoiled && !is_down && health.condition(node, class, running).passes_probes;
        let crash = probing.record_restarts(self.now, health.restarts_in(running));
        let report = crash.or_else(|| probing.record_result(self.now, passes));
        let next = self.now.after_milliseconds(probing.period);
        if let Some(report) = report {
            let component = component.clone();
            self.deliver(node, Input::Probed { component, tree, report });
        }
        self.push(next, node, SimEvent::Probe { node, boot, probing: probing_of });
    }

    pub(super) fn health_model(&self, tree: Digest) -> HealthModel {
        self.releases.iter().find(|r| r.tree == tree).map_or(HealthModel::Good, |r| r.spec.health)
    }
}

//! Feeds the cores with measurements while they want them, and notes how a release was judged.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::Input;
use groundswell_protocol::trust::names::ComponentName;

use super::settled::active;
use super::{SimEvent, World};
use crate::fleet::Fleet;
use crate::generator::{Generator, fold};
use crate::machine::load::{Interval, Load};
use crate::machine::service::Prober;
use crate::scenario::{Lie, Scenario};
use crate::time::Moment;

/// How often a machine that measures nothing asks its core again.
const ASK_AGAIN_MILLISECONDS: u64 = 1_000;
/// By what factor liars change their numbers.
const DISTORTION: f64 = 3.0;

/// One component on one machine.
pub(super) struct Meter {
    component: ComponentName,
    node: u32,
    load: Load,
    /// When its counters were last read.
    last: Option<Moment>,
}

/// Sorted by machine. A plan without rules has none, so its runs have no events for them.
pub(super) fn meters(scenario: &Scenario, fleet: &Fleet, root: &Generator) -> Vec<Meter> {
    let mut meters = Vec::new();
    let is_measured = scenario.releases.iter().any(|release| scenario.plan_of(release).is_measured());
    for (node, labels) in (0..).zip(&fleet.labels).filter(|_| is_measured) {
        for component in &fleet.components {
            let root = root.split("load", fold(0, component.to_string().as_bytes()));
            let load = Load::new(scenario.load, &root, node, &labels.zone);
            meters.push(Meter { component: component.clone(), node, load, last: None });
        }
    }
    meters
}

impl World {
    pub(super) fn start_measuring(&mut self, node: u32) {
        let boot = self.machines[node as usize].boot;
        let [from, to] = [node, node + 1].map(|node| self.meters.partition_point(|meter| meter.node < node));
        for meter in from..to {
            self.meters[meter].last = None;
            self.push(self.now, node, SimEvent::Measure { node, boot, meter });
        }
    }

    pub(super) fn measure(&mut self, node: u32, boot: u32, meter: usize) {
        if !self.is_same_boot(node, boot) {
            return;
        }
        let component = self.meters[meter].component.clone();
        let machine = &self.machines[node as usize];
        let wanted =
            machine.wanted(&component).zip(machine.slots.get(&component).and_then(|slots| slots.active));
        let wait = wanted.as_ref().map_or(ASK_AGAIN_MILLISECONDS, |(wanted, _)| wanted.every.0.max(1));
        self.push(self.now.after_milliseconds(wait), node, SimEvent::Measure { node, boot, meter });
        // The first reading of a counter gives no difference yet.
        let last = std::mem::replace(&mut self.meters[meter].last, wanted.is_some().then_some(self.now));
        if let Some(((wanted, tree), last)) = wanted.zip(last) {
            let interval = self.interval(meter, tree, last);
            let is_on_trial = self.machines[node as usize].is_on_trial(&component);
            let load = &mut self.meters[meter].load;
            let activity = load.serve(&interval);
            let measurement = load.measurement_of(&activity, &wanted, &interval);
            if let Some(traffic) = load.count(&activity, &interval, is_on_trial) {
                self.deliver(node, Input::Counted { component: component.clone(), tree, traffic });
            }
            self.deliver(node, Input::Measured { component, tree, measurement });
        }
    }

    fn interval(&mut self, meter: usize, tree: Digest, last: Moment) -> Interval {
        let Meter { node, ref component, .. } = self.meters[meter];
        let machine = &self.machines[node as usize];
        let running =
            self.now.milliseconds_since(machine.running_since.get(component).copied().unwrap_or(last));
        let release = self.releases.iter().find(|release| release.tree == tree);
        let regression = release.map(|one| one.spec.worse.at(running)).unwrap_or_default();
        let is_goal = tree == self.releases[self.scenario.goal.release()].tree;
        let (slowdown, more_errors) = self.faults.degradation(node);
        let length = self.now.milliseconds_since(last).min(running);
        let lies = self.liars.iter().filter(|(liar, _)| *liar == node);
        let interval = Interval {
            slowdown,
            more_errors: more_errors + if self.uses_broken(node, tree) { 1.0 } else { 0.0 },
            has_clients: self.has_clients(node) && !self.faults.has_lull(node),
            distortion: lies.map(|(_, lie)| distortion(*lie, is_goal)).product(),
            failed_probes: machine.probing.get(component).map_or(0, Prober::failed_in_a_row),
            ..Interval::calm(self.now.as_milliseconds(), length, running, regression)
        };
        if is_goal {
            self.times.first_measured_ms.get_or_insert(self.now.as_milliseconds());
        }
        interval
    }

    pub(super) fn has_clients(&self, node: u32) -> bool {
        node < self.scenario.load.machines_with_clients(self.scenario.nodes)
    }

    /// Whether the version uses one that runs beside it and breaks its callers.
    fn uses_broken(&self, node: u32, tree: Digest) -> bool {
        let Some(caller) = self.releases.iter().find(|release| release.tree == tree) else { return false };
        self.releases.iter().any(|used| {
            used.spec.worse.breaks_callers
                && caller.spec.uses.contains(&used.spec.component)
                && active(&self.machines[node as usize], used) == Some(used.tree)
        })
    }
}

/// The factor on a liar's numbers. It pulls both ways: as a canary in its direction, as a control in the other.
pub(crate) fn distortion(lie: Lie, runs_goal: bool) -> f64 {
    match (lie, runs_goal) {
        (Lie::ReportsWorse, true) | (Lie::ReportsBetter, false) => DISTORTION,
        (Lie::ReportsWorse, false) | (Lie::ReportsBetter, true) => 1.0 / DISTORTION,
        _ => 1.0,
    }
}

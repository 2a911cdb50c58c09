//! Starts and ends a scenario's faults. Every fault has a finite duration.
//!
//! Link faults are modelled in [`super::links`], disk and clock faults in the machines. This module selects their
//! targets and schedules them, and implements freezes, churn and crash points.

mod describe;
mod frozen;
#[cfg(test)]
mod tests;
mod traps;
mod versions;

use std::collections::BTreeMap;

use super::links::MachineSet;
use super::queue::WORLD;
use super::{SimEvent, World};
use crate::scenario::{Act, ClockFault, DiskFault, Fault, Whom};
use frozen::FrozenMachines;
use traps::Trap;
use versions::Versions;

/// The active faults.
#[derive(Default)]
pub(super) struct Faults {
    /// By the step that began them.
    ongoing: BTreeMap<usize, ActiveFault>,
    frozen: FrozenMachines,
    /// By machine.
    traps: BTreeMap<u32, Vec<Trap>>,
    versions: Versions,
}

struct ActiveFault {
    fault: Fault,
    who: Vec<u32>,
    /// How often a recurring fault has fired.
    turns: u64,
}

impl Faults {
    pub(super) fn is_frozen(&self, node: u32) -> bool {
        self.frozen.contains(node)
    }

    pub(super) fn same_frame_version(&self, one: u32, other: u32) -> bool {
        self.versions.uses_other(one) == self.versions.uses_other(other)
    }

    /// The factor on a machine's latency, and the addition to its error ratio.
    pub(super) fn degradation(&self, node: u32) -> (f64, f64) {
        self.ongoing.values().fold((1.0, 0.0), |sum, ongoing| match ongoing.fault {
            Fault::Degrade { slower, errors, .. } if ongoing.who.binary_search(&node).is_ok() => {
                (sum.0 * (1.0 + slower.fraction()), sum.1 + errors.fraction())
            }
            _ => sum,
        })
    }

    pub(super) fn has_lull(&self, node: u32) -> bool {
        let mut lulls = self.ongoing.values().filter(|ongoing| matches!(ongoing.fault, Fault::Lull { .. }));
        lulls.any(|lull| lull.who.binary_search(&node).is_ok())
    }

    /// Whether a replica is down that has come to the machine so many milliseconds ago.
    pub(super) fn spoil_start(&self, node: u32, running: u64) -> bool {
        self.ongoing.values().any(|ongoing| {
            matches!(ongoing.fault, Fault::FalseStart { back_after, .. } if running < back_after)
                && ongoing.who.binary_search(&node).is_ok()
        })
    }

    pub(super) fn are_over(&self) -> bool {
        self.ongoing.is_empty()
    }

    pub(super) fn affect_links(&self) -> bool {
        self.ongoing.values().any(|ongoing| ongoing.fault.affects_links())
    }
}

impl World {
    /// Whether a machine can currently reach only liars.
    pub(super) fn is_eclipsed(&self, node: u32) -> bool {
        let surrounds = |ongoing: &ActiveFault| {
            matches!(ongoing.fault, Fault::Eclipse { .. }) && ongoing.who.contains(&node)
        };
        self.faults.ongoing.values().any(surrounds)
    }

    /// The selected machines' indices, sorted and deduplicated.
    fn resolve_selection(&self, step: usize, selection: &Whom) -> Vec<u32> {
        let mut all: Vec<u32> = selection.0.iter().flat_map(|who| self.select_machines(step, *who)).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    fn machine_set(&self, who: &[u32]) -> MachineSet {
        MachineSet::of(self.machines.len(), who.iter().copied())
    }

    pub(super) fn begin_fault(&mut self, step: usize) {
        let Act::Fault(fault) = &self.scenario.steps[step].act else { return };
        let fault = fault.clone();
        let who = match &fault {
            Fault::Cut { from, .. } => self.resolve_selection(step, from),
            Fault::Clog { who, .. }
            | Fault::Weather { who, .. }
            | Fault::BadDisk { who, .. }
            | Fault::BadClock { who, .. }
            | Fault::Freeze { who, .. }
            | Fault::Wipe { who, .. }
            | Fault::Churn { who, .. }
            | Fault::Attrition { who, .. }
            | Fault::CrashPoint { who, .. }
            | Fault::OtherVersion { who, .. }
            | Fault::Degrade { who, .. }
            | Fault::Lull { who, .. }
            | Fault::FalseStart { who, .. }
            | Fault::Eclipse { who, .. } => self.resolve_selection(step, who),
        };
        self.calm_since = self.now;
        let line = describe::start_line(&fault, &who);
        self.narrator.log(self.now, &line);
        let one = if let [one] = who.as_slice() { Some(*one) } else { None };
        self.recorder.began_by(step, self.now, describe::lane(&fault), one, &line);
        self.apply_fault(step, &fault, &who);
        let end = self.now.after_milliseconds(fault.lasts());
        self.faults.ongoing.insert(step, ActiveFault { fault, who, turns: 0 });
        self.push(end, WORLD, SimEvent::FaultEnds { step });
    }

    fn apply_fault(&mut self, step: usize, fault: &Fault, who: &[u32]) {
        let id = step as u64;
        match fault {
            Fault::Cut { to, one_way, .. } => {
                let from = self.machine_set(who);
                let to = if to.is_empty() {
                    from.complement()
                } else {
                    self.machine_set(&self.resolve_selection(step, to))
                };
                if !one_way {
                    self.links.cut(id, to.clone(), from.clone());
                }
                self.links.cut(id, from, to);
                self.links_changed();
            }
            Fault::Clog { to, lasts, .. } => {
                let one = self.machine_set(who);
                let until = self.now.after_milliseconds(*lasts);
                let all = || self.machine_set(&[]).complement();
                let other =
                    if to.is_empty() { all() } else { self.machine_set(&self.resolve_selection(step, to)) };
                self.links.clog(id, other.clone(), one.clone(), until);
                self.links.clog(id, one, other, until);
                self.abort_cut_flows();
            }
            Fault::Weather { .. } => {
                if let Some(weather) = fault.weather() {
                    self.links.impair(id, self.machine_set(who), weather);
                }
            }
            Fault::BadDisk { how, .. } => {
                if *how == DiskFault::Forgets {
                    who.iter().for_each(|node| self.checkers.on_disk_lost(self.now, *node));
                }
                who.iter().for_each(|node| self.machines[*node as usize].inject_disk_fault(*how));
            }
            Fault::BadClock { how, .. } => who.iter().for_each(|node| self.inject_clock_fault(*node, *how)),
            Fault::Freeze { .. } => who.iter().for_each(|node| self.faults.frozen.freeze(*node)),
            Fault::Wipe { lasts, .. } => who.iter().for_each(|node| self.wipe(*node, *lasts)),
            Fault::Churn { .. } | Fault::Attrition { .. } => {
                self.push(self.now, WORLD, SimEvent::FaultTurn { step });
            }
            Fault::CrashPoint { point, nth, back_after, .. } => {
                let trap = Trap { step, point: *point, left: *nth, back_after: *back_after };
                who.iter().for_each(|node| self.faults.traps.entry(*node).or_default().push(trap));
            }
            Fault::OtherVersion { .. } => self.faults.versions.begin(step, who),
            // They are looked up whenever a machine measures or probes.
            Fault::Degrade { .. } | Fault::Lull { .. } | Fault::FalseStart { .. } => {}
            Fault::Eclipse { .. } => {
                let victims = self.machine_set(who);
                let honest =
                    (0..self.scenario.nodes).filter(|node| !self.is_liar(*node) && !who.contains(node));
                let honest = MachineSet::of(self.machines.len(), honest);
                self.links.cut(id, victims.clone(), honest.clone());
                self.links.cut(id, honest, victims);
                self.links_changed();
            }
        }
    }

    pub(super) fn end_fault(&mut self, step: usize) {
        let Some(ActiveFault { fault, who, .. }) = self.faults.ongoing.remove(&step) else { return };
        self.calm_since = self.now;
        if fault.affects_links() {
            self.checkers.on_faulty_links(self.now);
        }
        self.links.end(step as u64);
        self.recorder.ended_by(step, self.now);
        match &fault {
            Fault::Cut { .. } | Fault::Eclipse { .. } => self.links_changed(),
            Fault::BadDisk { how, .. } => {
                who.iter().for_each(|node| self.machines[*node as usize].clear_disk_fault(*how));
            }
            Fault::BadClock { .. } => who.iter().for_each(|node| self.clear_clock_fault(*node)),
            Fault::Freeze { .. } => who.iter().for_each(|node| self.thaw(*node)),
            Fault::CrashPoint { .. } => self.disarm_traps(step),
            Fault::OtherVersion { .. } => self.faults.versions.end(step),
            Fault::Clog { .. }
            | Fault::Weather { .. }
            | Fault::Degrade { .. }
            | Fault::Lull { .. }
            | Fault::FalseStart { .. }
            | Fault::Wipe { .. }
            | Fault::Churn { .. }
            | Fault::Attrition { .. } => {}
        }
        if let Some(line) = describe::end_line(&fault) {
            self.narrator.log(self.now, &line);
        }
    }

    pub(super) fn end_all_faults(&mut self) {
        let steps: Vec<usize> = self.faults.ongoing.keys().copied().collect();
        steps.into_iter().for_each(|step| self.end_fault(step));
    }

    /// Crashes the next machine of a churn or attrition fault.
    pub(super) fn repeat_fault(&mut self, step: usize) {
        let mut rng = self.step_rng(step);
        let Some(ongoing) = self.faults.ongoing.get_mut(&step) else { return };
        rng = rng.split("turn", ongoing.turns);
        ongoing.turns += 1;
        let on: Vec<u32> =
            ongoing.who.iter().copied().filter(|node| self.machines[*node as usize].is_on()).collect();
        let (every, back_after) = match ongoing.fault {
            Fault::Churn { every, away, .. } => (every, Some(rng.between(1, away.saturating_mul(2).max(1)))),
            Fault::Attrition { every, permille, .. } => {
                let gone = self.machines.iter().filter(|machine| machine.awaits_power_on).count() as u64;
                if (gone + 1) * 1000 > u64::from(self.scenario.nodes) * u64::from(permille) {
                    return;
                }
                (every, None)
            }
            _ => return,
        };
        if !on.is_empty() {
            self.crash(on[rng.index(on.len())], back_after);
        }
        self.push(self.now.after_milliseconds(every), WORLD, SimEvent::FaultTurn { step });
    }

    fn inject_clock_fault(&mut self, node: u32, how: ClockFault) {
        let now = self.now;
        let clock = &mut self.machines[node as usize].clock;
        let milliseconds = |by: u64| i64::try_from(by).unwrap_or(i64::MAX);
        match how {
            ClockFault::Drift(gained) => {
                clock.drift(now, gained);
                self.checkers.on_clock_skew(node);
            }
            ClockFault::WallAhead(by) => clock.set_wall(milliseconds(by)),
            ClockFault::WallBehind(by) => clock.set_wall(-milliseconds(by)),
            ClockFault::Leap(by) => {
                clock.leap(by);
                self.checkers.on_clock_skew(node);
            }
        }
        self.clock_changed(node);
    }

    fn clear_clock_fault(&mut self, node: u32) {
        let now = self.now;
        let clock = &mut self.machines[node as usize].clock;
        clock.drift(now, 0);
        clock.set_wall(0);
        self.clock_changed(node);
    }

    /// Delivers the new wall clock time, which also reschedules the core's deadline.
    pub(super) fn clock_changed(&mut self, node: u32) {
        self.checkers.on_wall_clock(self.now, node, self.machines[node as usize].clock.wall(self.now));
        if self.machines[node as usize].is_on() {
            self.read_wall_clock(node);
            self.arm_overlay(node);
        }
    }

    fn wipe(&mut self, node: u32, away: u64) {
        self.crash(node, Some(away));
        self.checkers.on_disk_lost(self.now, node);
        let (records, trees) = self.initial_state();
        self.machines[node as usize].wipe(self.fleet.id, records, &trees);
    }
}

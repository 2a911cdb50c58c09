//! Tracks durable records, to check that stops are persisted and to work out what a node knows after a restart.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::{BallotValue, RolloutId, Statement};
use groundswell_protocol::node::Record;
use groundswell_protocol::node::reader::Reader as _;
use groundswell_protocol::node::record::{Ending, Installed};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::names::ComponentName;

use super::{Checkers, NodeRollout, Property, machine_range};
use crate::time::Moment;

/// A rollout's state according to one disk.
#[derive(Clone, Copy, Default)]
struct StoredRollout {
    manifest: bool,
    stops: usize,
    stopped: bool,
    flow: (u32, bool),
}

impl Checkers {
    pub fn on_durable(&mut self, now: Moment, machine: u32, record: &Record) {
        match record {
            Record::Fact(signed) => {
                if self.is_own(machine, signed)
                    && let Ok(fact) = self.reader.fact(self.fleet, signed)
                    && self.shadow.record_durable(machine, &fact)
                {
                    self.check_statement(now, machine, &fact);
                }
            }
            Record::Installed { component, installed } => self.update_trial(machine, component, installed),
            Record::Usage { .. }
            | Record::Boot(_)
            | Record::Adoptions(_)
            | Record::Progress { .. }
            | Record::Binding { .. }
            | Record::Tombstone { .. }
            | Record::Lease { .. } => {}
        }
    }

    fn update_trial(&mut self, machine: u32, component: &ComponentName, installed: &Installed) {
        let trial = (machine, component.clone());
        // The first anchor was there before the run, so no confirmation names it.
        if let Some(anchor) = &installed.anchor {
            self.anchors.entry(trial.clone()).or_insert(anchor.tree);
        }
        match &installed.trial {
            Some(of) => self.trials.insert(trial, (of.tree, installed.trial_boots)),
            None => self.trials.remove(&trial),
        };
    }

    /// S5: once the disk is idle, every known stop must be on it. `records` is called only when needed.
    pub fn on_disk_idle(&mut self, now: Moment, machine: u32, records: impl FnOnce() -> Vec<Record>) {
        if !self.unsaved_stops.remove(&machine) {
            return;
        }
        let stored = self.stored_rollouts(&records());
        let mut forgotten = Vec::new();
        for ((_, rollout), state) in self.node_rollouts.range_mut(machine_range(machine)) {
            if std::mem::take(&mut state.stop_unsaved) {
                let model = stored.get(rollout).is_some_and(|stored| stored.stopped);
                if !model && !self.liars.contains(&machine) {
                    forgotten.push(*rollout);
                }
            }
        }
        for rollout in forgotten {
            let what = format!("knows that {rollout:?} is stopped, and a restart would forget it");
            self.record_violation(now, Property::S5, Some(machine), what);
        }
    }

    fn stored_rollouts(&self, records: &[Record]) -> BTreeMap<RolloutId, StoredRollout> {
        let mut stored: BTreeMap<RolloutId, StoredRollout> = BTreeMap::new();
        let mut kept = BTreeSet::new();
        let mut retired = BTreeSet::new();
        for record in records {
            match record {
                // Manifests, ballots, commands: see the table of `facts::fact`.
                Record::Fact(signed) if matches!(signed.body.first(), Some(3 | 5 | 7)) => {
                    let read = self.reader.fact(self.fleet, signed).ok();
                    match read.as_ref().map(|fact| (&fact.statement, fact.id)) {
                        Some((Statement::Ballot(ballot), _)) => {
                            let stop = matches!(ballot.say, BallotValue::Stop(_));
                            stored.entry(ballot.rollout).or_default().stops += usize::from(stop);
                        }
                        Some((Statement::Command(command), _)) => {
                            let stored = stored.entry(command.rollout).or_default();
                            match command.instruction {
                                Instruction::Stop => stored.stopped = true,
                                Instruction::Flow { counter, pause } => {
                                    stored.flow = stored.flow.max((counter, pause));
                                }
                                Instruction::Promote(_) | Instruction::Approve(_) | Instruction::Waive(_) => {
                                }
                            }
                        }
                        Some((Statement::Manifest(_), id)) => drop(kept.insert(RolloutId(id))),
                        _ => {}
                    }
                }
                Record::Tombstone { rollout, ending, .. } => {
                    stored.entry(*rollout).or_default().stopped |= *ending == Ending::Stopped;
                    retired.insert(*rollout);
                }
                _ => {}
            }
        }
        // A retired release's manifest may stay for the sake of its audience.
        kept.difference(&retired).for_each(|rollout| stored.entry(*rollout).or_default().manifest = true);
        let known = || kept.union(&retired).filter_map(|rollout| self.releases.get(rollout));
        for model in known().filter(|model| known().any(|other| other.conflicts_with(model))) {
            stored.entry(model.rollout).or_default().stopped = true;
        }
        for (rollout, stored) in &mut stored {
            stored.stopped |= self.releases.get(rollout).is_some_and(|model| stored.stops >= model.stoppers);
        }
        // A stop of one part is derived again for the others.
        for model in self.releases.values() {
            if model.bundle.iter().any(|part| stored.get(part).is_some_and(|part| part.stopped)) {
                stored.entry(model.rollout).and_modify(|own| own.stopped |= own.manifest);
            }
        }
        stored
    }

    fn restore_pins(&mut self, machine: u32, records: &[Record]) {
        // Most runs have none, and need not decode every record.
        if self.pins.extract_if((machine, 0)..=(machine, u16::MAX), |_, _| true).count() == 0 {
            return;
        }
        for record in records {
            if let Record::Fact(signed) = record
                && let Ok(fact) = self.reader.fact(self.fleet, signed)
                && let Statement::Pin(pin) = &fact.statement
            {
                self.learn_pin(machine, pin);
            }
        }
    }

    pub fn on_crash(&mut self, now: Moment, machine: u32) {
        self.off.insert(machine, now);
    }

    /// Resets a machine's tracked state to what its records contain.
    pub fn on_restart(&mut self, now: Moment, machine: u32, records: &[Record]) {
        self.off.remove(&machine);
        self.started.insert(machine, now);
        self.heard.remove(&machine);
        self.listening[machine as usize] = false;
        self.unsaved_stops.remove(&machine);
        self.rotation.informed.remove(&machine);
        let moving: Vec<_> = self.timed_stages.range(machine_range(machine)).map(|(key, _)| *key).collect();
        for key in moving {
            self.timed_stages.remove(&key);
        }
        for (_, state) in self.node_rollouts.range_mut(machine_range(machine)) {
            *state = NodeRollout { tried: state.tried, ..NodeRollout::new(now) };
        }
        for record in records {
            // An interrupted trial resumes without contacting jurors again.
            if let Record::Installed { installed, .. } = record
                && let Some(trial) = &installed.trial
            {
                self.node_rollout(now, machine, trial.rollout).tried = true;
            }
        }
        for (rollout, stored) in self.stored_rollouts(records) {
            let state = self.node_rollout(now, machine, rollout);
            state.knows_manifest = stored.manifest;
            state.stopped = stored.stopped;
            state.flow = stored.flow;
        }
        self.restore_pins(machine, records);
        self.trials.retain(|(of, _), _| *of != machine);
        for record in records {
            if let Record::Installed { component, installed } = record {
                self.update_trial(machine, component, installed);
            }
        }
        self.check_trial_boots(now, machine);
    }
}

//! Tracks durable records, to check that stops are persisted and to work out what a node knows after a restart.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::{RolloutId, Say, Statement};
use groundswell_protocol::node::Record;
use groundswell_protocol::node::reader::Reader as _;
use groundswell_protocol::node::record::{Ending, Installed};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::names::ComponentName;

use super::{Part, Property, Referees, of_machine};
use crate::world::queue::Moment;

/// A rollout's state according to one disk.
#[derive(Clone, Copy, Default)]
struct Shown {
    manifest: bool,
    stops: usize,
    stopped: bool,
    flow: (u32, bool),
}

impl Referees {
    pub fn durable(&mut self, now: Moment, place: u32, record: &Record) {
        match record {
            Record::Fact(signed) => {
                if self.is_own(place, signed)
                    && let Ok(fact) = self.reader.fact(self.fleet, signed)
                    && self.shadow.durable(place, &fact)
                {
                    self.said(now, place, &fact);
                }
            }
            Record::Installed { component, installed } => self.keep_trial(place, component, installed),
            Record::Boot(_) | Record::Binding { .. } | Record::Tombstone { .. } => {}
        }
    }

    fn keep_trial(&mut self, place: u32, component: &ComponentName, installed: &Installed) {
        let trial = (place, component.clone());
        match &installed.trial {
            Some(of) => self.trials.insert(trial, (of.tree, installed.trial_boots)),
            None => self.trials.remove(&trial),
        };
    }

    /// S5: once the disk is idle, every known stop must be on it. `records` is called only when needed.
    pub fn at_rest(&mut self, now: Moment, place: u32, records: impl FnOnce() -> Vec<Record>) {
        if !self.unsaved.remove(&place) {
            return;
        }
        let shown = self.read(&records());
        let mut forgotten = Vec::new();
        for ((_, rollout), part) in self.parts.range_mut(of_machine(place)) {
            if std::mem::take(&mut part.unsaved) {
                let known = shown.get(rollout).is_some_and(|shown| shown.stopped);
                if !known && !self.liars.contains(&place) {
                    forgotten.push(*rollout);
                }
            }
        }
        for rollout in forgotten {
            let what = format!("knows that {rollout:?} is stopped, and a restart would forget it");
            self.breach(now, Property::S5, Some(place), what);
        }
    }

    fn read(&self, records: &[Record]) -> BTreeMap<RolloutId, Shown> {
        let mut shown: BTreeMap<RolloutId, Shown> = BTreeMap::new();
        let mut places: BTreeMap<(ComponentName, ReleaseOrder), BTreeSet<RolloutId>> = BTreeMap::new();
        for record in records {
            match record {
                // Manifests, ballots, commands: see the table of `facts::fact`.
                Record::Fact(signed) if matches!(signed.body.first(), Some(3 | 5 | 7)) => {
                    let read = self.reader.fact(self.fleet, signed).ok();
                    match read.as_ref().map(|fact| (&fact.statement, fact.id)) {
                        Some((Statement::Ballot(ballot), _)) => {
                            let stop = matches!(ballot.say, Say::Stop(_));
                            shown.entry(ballot.rollout).or_default().stops += usize::from(stop);
                        }
                        Some((Statement::Command(command), _)) => {
                            let shown = shown.entry(command.rollout).or_default();
                            match command.instruction {
                                Instruction::Stop => shown.stopped = true,
                                Instruction::Flow { counter, pause } => {
                                    shown.flow = shown.flow.max((counter, pause));
                                }
                                Instruction::Promote(_) => {}
                            }
                        }
                        Some((Statement::Manifest(manifest), id)) => {
                            shown.entry(RolloutId(id)).or_default().manifest = true;
                            let place = (manifest.component.clone(), manifest.order);
                            places.entry(place).or_default().insert(RolloutId(id));
                        }
                        _ => {}
                    }
                }
                Record::Tombstone { component, rollout, ending, order } => {
                    shown.entry(*rollout).or_default().stopped |= *ending == Ending::Stopped;
                    places.entry((component.clone(), *order)).or_default().insert(*rollout);
                }
                _ => {}
            }
        }
        for twins in places.values().filter(|twins| twins.len() > 1) {
            for twin in twins {
                shown.entry(*twin).or_default().stopped = true;
            }
        }
        for (rollout, shown) in &mut shown {
            shown.stopped |= self.releases.get(rollout).is_some_and(|known| shown.stops >= known.stoppers);
        }
        shown
    }

    pub fn crashed(&mut self, place: u32) {
        self.off.insert(place);
    }

    /// Resets a machine's tracked state to what its records contain.
    pub fn restarted(&mut self, now: Moment, place: u32, records: &[Record]) {
        self.off.remove(&place);
        self.started.insert(place, now);
        self.listening[place as usize] = false;
        self.unsaved.remove(&place);
        self.rotated.knowing.remove(&place);
        let moving: Vec<_> = self.moving.range(of_machine(place)).map(|(key, _)| *key).collect();
        for key in moving {
            self.moving.remove(&key);
        }
        for (_, part) in self.parts.range_mut(of_machine(place)) {
            *part = Part { tried: part.tried, ..Part::new(now) };
        }
        for record in records {
            // An interrupted trial resumes without contacting jurors again.
            if let Record::Installed { installed, .. } = record
                && let Some(trial) = &installed.trial
            {
                self.part(now, place, trial.rollout).tried = true;
            }
        }
        for (rollout, shown) in self.read(records) {
            let part = self.part(now, place, rollout);
            (part.met, part.stopped, part.flow) = (shown.manifest, shown.stopped, shown.flow);
        }
        self.trials.retain(|(of, _), _| *of != place);
        for record in records {
            if let Record::Installed { component, installed } = record {
                self.keep_trial(place, component, installed);
            }
        }
        self.count_starts(now, place);
    }
}

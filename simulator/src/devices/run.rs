//! The event loop of a run with devices: it performs each core's effects, and switches devices on and off.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::device::message::Line;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::node::{Entropy, Event, Input, Node, Recipe, Record, Via, Work};
use groundswell_protocol::recording::Effect;
use groundswell_protocol::time::Time;
use groundswell_protocol::version::AgentVersion;

use super::{DAY_MS, DeviceOptions, DeviceOutcome, HOUR_MS, MINUTE_MS, Quality, rhythm};
use crate::fleet::{Fleet, Release};
use crate::generator::Generator;
use crate::machine::reader::CachingReader;
use crate::scenario::Group;
use crate::scenario::calendar::Calendar;
use crate::scenario::catalogue::release;

const HUBS: usize = 3;
/// The hubs have seen those that are on by then.
const PUBLISHED_AT: u64 = 35 * MINUTE_MS;
const FETCH_MS: u64 = 20_000;
const SWITCH_MS: u64 = 2_000;
/// One way, with its share of the handshakes.
const MOBILE_MS: u64 = 300;
const CHECK_INS_PER_SECOND_MAX: u32 = 100;
/// Of the times that a device goes off.
const POWER_CUTS_PERMILLE: u32 = 50;

enum Happening {
    On,
    Off { in_order: bool },
    Brick,
    Wake,
    Input(Box<Input<'static>>),
    Fetched(Box<Work>),
    Frame { from: usize, via: Via, bytes: Vec<u8> },
    CheckIn { from: usize, bytes: Vec<u8> },
}

#[derive(Default)]
struct Machine {
    node: Option<Node>,
    /// What was scheduled for an earlier boot is dropped.
    boot: u32,
    armed: Option<u64>,
    /// Over the records that all begin with; `None` deletes.
    disk: BTreeMap<Vec<u8>, Option<Record>>,
    tree: Option<Digest>,
    /// The deltas in its store, and the trees whose files it has fetched.
    fetched: BTreeSet<Digest>,
    was_reached: bool,
    is_bricked: bool,
    was_on: bool,
    /// A hub's check-ins: the second, and how many.
    load: (u64, u32),
}

pub(super) struct Run<'a> {
    options: &'a DeviceOptions,
    fleet: Fleet,
    /// Those of the days before.
    earlier: Vec<Release>,
    release: Release,
    first_records: BTreeMap<Vec<u8>, Record>,
    reader: Arc<CachingReader>,
    draws: Generator,
    machines: Vec<Machine>,
    /// By time and serial number: the machine, its boot, and what happens.
    queue: BTreeMap<(u64, u64), (usize, Option<u32>, Happening)>,
    serial: u64,
    now: u64,
    outcome: DeviceOutcome,
}

impl<'a> Run<'a> {
    pub(super) fn new(options: &'a DeviceOptions) -> Self {
        let root = Generator::new(options.seed);
        let count = HUBS + options.devices as usize;
        let labels =
            (0..count).map(|index| Group { elector: index < HUBS, ..Group::default_for(0) }).collect();
        let mut calendar = Calendar::default();
        calendar.expires += u64::from(options.releases) * DAY_MS / 1_000;
        let mut fleet =
            Fleet::with_labels(labels, &BTreeSet::new(), (calendar, None), &BTreeSet::new(), &root);
        let inventory = Record::Fact(fleet.mark_devices());
        let first = fleet.release(&release("1", 1), &options.plan, &[]);
        let records = fleet.initial_records(&[&first]).into_iter().chain([inventory]);
        let first_tree = first.tree;
        let mut earlier = daily_releases(&fleet, first, options);
        Self {
            options,
            first_records: records.map(|record| (record.key(fleet.id), record)).collect(),
            machines: (0..count).map(|_| Machine { tree: Some(first_tree), ..Machine::default() }).collect(),
            release: earlier.pop().expect("BUG: there is no release"),
            earlier,
            fleet,
            reader: CachingReader::new(count, None),
            draws: root.split("devices", 0),
            queue: BTreeMap::new(),
            serial: 0,
            now: 0,
            outcome: DeviceOutcome {
                devices: options.devices,
                waves: options.plan.targets(options.devices),
                ..DeviceOutcome::default()
            },
        }
    }

    pub(super) fn play(mut self) -> DeviceOutcome {
        let published_at = self.published_at();
        let end = published_at + u64::from(self.options.hours) * HOUR_MS;
        self.start_hubs();
        let releases = self.earlier.iter().chain([&self.release]);
        let facts: Vec<_> = releases.map(|release| release.fact.clone()).collect();
        for (day, fact) in (0..).zip(facts) {
            self.at(PUBLISHED_AT + day * DAY_MS, 0, None, Happening::Input(Box::new(Input::Submitted(fact))));
        }
        for device in HUBS..self.machines.len() {
            for session in rhythm::sessions(self.options, published_at + HOUR_MS, end, &mut self.draws) {
                self.machines[device].was_on |=
                    session.start.max(published_at) + 10 * MINUTE_MS <= session.end;
                let in_order = !self.draws.chance(POWER_CUTS_PERMILLE);
                self.at(session.start, device, None, Happening::On);
                self.at(session.end, device, None, Happening::Off { in_order });
            }
        }
        while let Some(((at, _), (index, boot, happening))) =
            self.queue.pop_first().filter(|((at, _), _)| *at < end)
        {
            self.now = at;
            if boot.is_none_or(|boot| boot == self.machines[index].boot) {
                self.happen(index, happening);
            }
        }
        let status = self.machines[0].node.as_ref().map(|hub| hub.status(Time(self.now)));
        let hold = status.and_then(|status| Some(status.rollouts.last()?.hold));
        let count = |holds: &dyn Fn(&Machine) -> bool| {
            self.machines[HUBS..].iter().map(|one| u32::from(holds(one))).sum()
        };
        DeviceOutcome {
            running: count(&|one| one.tree == Some(self.release.tree)),
            were_on: count(&|one| one.was_on),
            missed: count(&|one| one.was_on && !one.was_reached),
            hold: hold.map(|hold| crate::report::trace::describe_hold(hold).to_owned()).unwrap_or_default(),
            ..self.outcome.clone()
        }
    }

    /// When the last release is published.
    fn published_at(&self) -> u64 {
        PUBLISHED_AT + self.earlier.len() as u64 * DAY_MS
    }

    fn start_hubs(&mut self) {
        (0..HUBS).for_each(|hub| self.switch_on(hub));
        for (hub, other) in (0..HUBS)
            .flat_map(|hub| (0..HUBS).map(move |other| (hub, other)))
            .filter(|(hub, other)| hub != other)
        {
            let peer = self.fleet.nodes[other];
            self.feed(hub, Input::LinkUp(peer));
            self.feed(hub, Input::PeerRuns { peer, version: AgentVersion::OWN });
        }
    }

    fn at(&mut self, time: u64, index: usize, boot: Option<u32>, happening: Happening) {
        self.serial += 1;
        self.queue.insert((time, self.serial), (index, boot, happening));
    }

    fn after(&mut self, ms: u64, index: usize, happening: Happening) {
        self.at(self.now + ms, index, Some(self.machines[index].boot), happening);
    }

    fn answer(&mut self, ms: u64, index: usize, input: Input<'static>) {
        self.after(ms, index, Happening::Input(Box::new(input)));
    }

    fn happen(&mut self, index: usize, happening: Happening) {
        match happening {
            Happening::On if self.machines[index].is_bricked => {}
            Happening::On => self.switch_on(index),
            Happening::Off { in_order } => {
                if in_order {
                    self.feed(index, Input::Leaving);
                }
                self.switch_off(index);
            }
            Happening::Brick => {
                self.machines[index].is_bricked = true;
                self.switch_off(index);
            }
            Happening::Wake if self.machines[index].armed == Some(self.now) => {
                self.machines[index].armed = None;
                self.feed(index, Input::Wake);
            }
            Happening::Wake => {}
            Happening::Input(input) => self.feed(index, *input),
            Happening::Fetched(work) => self.finish_fetch(index, &work),
            Happening::Frame { from, via, bytes } => {
                self.feed(index, Input::Received { from: self.fleet.nodes[from], via, frame: &bytes });
            }
            Happening::CheckIn { from, bytes } => {
                let second = self.now / 1_000;
                let load = &mut self.machines[index].load;
                *load = (second, if load.0 == second { load.1 + 1 } else { 1 });
                if load.1 > CHECK_INS_PER_SECOND_MAX {
                    self.outcome.check_ins_refused += 1;
                    return self.answer(MOBILE_MS, from, Input::CheckInFailed);
                }
                self.feed(
                    index,
                    Input::Received { from: self.fleet.nodes[from], via: Via::Direct, frame: &bytes },
                );
            }
        }
    }

    fn switch_on(&mut self, index: usize) {
        let disk = &self.machines[index].disk;
        let first =
            self.first_records.iter().filter(|(key, _)| !disk.contains_key(*key)).map(|(_, record)| record);
        let records: Vec<Record> = first.chain(disk.values().flatten()).cloned().collect();
        let config = self.fleet.config(u32::try_from(index).unwrap_or(u32::MAX));
        self.machines[index].node =
            Some(Node::reading(config, records, Entropy(self.draws.bytes32()), self.reader.clone()));
        if index >= HUBS {
            let metered = self.options.metered;
            let every_s = if self.options.metered { 1_800 } else { 300 };
            self.feed(index, Input::Device(Line { every_s, metered, ..Line::default() }));
        }
        self.feed(index, Input::WallClock(Calendar::default().begins + self.now / 1_000));
    }

    fn switch_off(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.node = None;
        machine.armed = None;
        machine.boot += 1;
    }

    fn feed(&mut self, index: usize, input: Input<'_>) {
        let now = self.now;
        let machine = &mut self.machines[index];
        let Some(node) = &mut machine.node else { return };
        let effects = node.effects_of(Time(now), input);
        if let Some(due) = node
            .next_deadline()
            .map(|at| at.0.max(now + 1))
            .filter(|due| machine.armed.is_none_or(|armed| *due < armed))
        {
            machine.armed = Some(due);
            self.after(due - now, index, Happening::Wake);
        }
        if let Some(last) = effects.last_write() {
            self.answer(5, index, Input::Persisted(last));
        }
        effects.list.into_iter().for_each(|effect| self.perform(index, effect));
    }

    /// What the release does on this machine, if it runs there.
    fn quality_on(&self, index: usize) -> Quality {
        if index >= HUBS && self.machines[index].tree == Some(self.release.tree) {
            self.options.quality
        } else {
            Quality::Good
        }
    }

    fn perform(&mut self, index: usize, effect: Effect) {
        match effect {
            Effect::Persist { record, .. } => {
                drop(self.machines[index].disk.insert(record.key(self.fleet.id), Some(record)));
            }
            Effect::Forget(key) => drop(self.machines[index].disk.insert(key, None)),
            Effect::Send { to, frame: bytes } => {
                let Some(to) = self.fleet.index_of(to).map(|to| to as usize) else { return };
                self.outcome.check_in_bytes += if to < HUBS { 0 } else { bytes.len() as u64 };
                self.after(
                    if to < HUBS { 2 } else { MOBILE_MS },
                    to,
                    Happening::Frame { from: index, via: Via::Direct, bytes },
                );
            }
            Effect::Broadcast(frame) | Effect::BroadcastTo { frame, .. } => {
                for hub in (0..HUBS).filter(|hub| *hub != index && index < HUBS) {
                    self.after(
                        2,
                        hub,
                        Happening::Frame { from: index, via: Via::Gossip, bytes: frame.clone() },
                    );
                }
            }
            Effect::CheckIn(_) if self.quality_on(index) == Quality::CutsNetwork => {
                self.answer(9_000, index, Input::CheckInFailed);
            }
            Effect::CheckIn(bytes) => {
                self.outcome.check_ins += 1;
                self.outcome.check_in_bytes += bytes.len() as u64;
                self.after(MOBILE_MS, index % HUBS, Happening::CheckIn { from: index, bytes });
            }
            Effect::Fetch { work, .. } => {
                // The store keeps what has arrived.
                let is_stored =
                    blobs_of(&work).iter().all(|(blob, _)| self.machines[index].fetched.contains(blob));
                self.after(if is_stored { 10 } else { FETCH_MS }, index, Happening::Fetched(Box::new(work)));
            }
            Effect::Stage(work) => {
                self.answer(SWITCH_MS, index, Input::Staged { rollout: work.rollout, outcome: Ok(()) });
            }
            Effect::Activate { tree, .. } => {
                self.outcome.updates += u64::from(index >= HUBS && self.machines[index].tree != Some(tree));
                self.switch(index, Some(tree));
            }
            Effect::Revert { tree, .. } => self.switch(index, tree),
            Effect::Probe { component, tree, .. } => {
                let health = if self.quality_on(index) == Quality::Unhealthy {
                    Health::Unhealthy
                } else {
                    Health::Healthy
                };
                let report = HealthReport { health, numbers: HealthNumbers::default(), note: String::new() };
                self.answer(SWITCH_MS, index, Input::Probed { component, tree, report });
            }
            Effect::Report(Event::Done { rollout }) if index == 0 && rollout == self.release.rollout => {
                self.outcome.done_minute = Some(self.minute());
            }
            Effect::Report(Event::Stopped { rollout, .. })
                if index == 0 && rollout == self.release.rollout =>
            {
                self.outcome.stopped_minute = Some(self.minute());
            }
            _ => {}
        }
    }

    fn finish_fetch(&mut self, index: usize, work: &Work) {
        for (blob, bytes) in blobs_of(work) {
            if self.machines[index].fetched.insert(blob) && index >= HUBS {
                self.outcome.fetched_bytes += bytes;
            }
        }
        self.feed(index, Input::Stored { rollout: work.rollout, outcome: Ok(()) });
    }

    fn minute(&self) -> u64 {
        self.now.saturating_sub(self.published_at()) / MINUTE_MS
    }

    fn switch(&mut self, index: usize, tree: Option<Digest>) {
        self.machines[index].tree = tree;
        if index >= HUBS
            && tree == Some(self.release.tree)
            && !std::mem::replace(&mut self.machines[index].was_reached, true)
        {
            let minute = Some(self.minute());
            let outcome = &mut self.outcome;
            outcome.reached += 1;
            let before_last = outcome.waves.iter().rev().nth(1).copied().unwrap_or(0);
            outcome.last_wave_minute =
                outcome.last_wave_minute.or(minute.filter(|_| outcome.reached > before_last));
            outcome.half_minute =
                outcome.half_minute.or(minute.filter(|_| outcome.reached * 2 >= outcome.devices));
            outcome.all_minute = minute.filter(|_| outcome.reached == outcome.devices);
        }
        match self.quality_on(index) {
            Quality::Bricks => return self.after(0, index, Happening::Brick),
            Quality::BricksLater => self.after(
                u64::from(self.options.plan.trial_s + self.options.plan.bake_s / 2) * 1_000,
                index,
                Happening::Brick,
            ),
            _ => {}
        }
        self.answer(
            SWITCH_MS,
            index,
            Input::Activated { component: self.fleet.component.clone(), tree, outcome: Ok(()) },
        );
    }
}

/// Returns the releases after `first`, each with a delta from the one before.
fn daily_releases(fleet: &Fleet, first: Release, options: &DeviceOptions) -> Vec<Release> {
    let mut all = vec![first];
    for sequence in 2..=u64::from(options.releases) + 1 {
        let before = all.len() - 1;
        if !options.has_chains {
            Arc::make_mut(&mut all[before].manifest).deltas.clear();
        }
        all.push(fleet.release(&release(&sequence.to_string(), sequence), &options.plan, &all[before..]));
    }
    all.split_off(1)
}

/// Every chunk changes with each release, as those of a compiled program do. So a tree's chunks count as one blob.
fn blobs_of(work: &Work) -> Vec<(Digest, u64)> {
    match &work.recipe {
        Recipe::Present => Vec::new(),
        Recipe::Deltas { steps, .. } => steps.iter().map(|step| (step.blob, step.bytes)).collect(),
        Recipe::Chunks => vec![(work.tree, work.index_bytes + work.bytes)],
    }
}

//! The simulation's event loop, which owns the machines and the network.
//!
//! [`World::play`] runs a scenario to its end and returns the outcome. Violations are collected by the checkers.
//!
//! - [`queue`] orders events; [`links`] and [`gossip`] carry frames; [`fetch`] and [`flows`] carry releases.
//! - `network` dials links and drives the overlay, where the fleet is no full mesh.
//! - `perform` and `install` carry out the cores' effects; `power` starts and crashes machines.
//! - `measure` feeds the cores with measurements, under a plan with rules.
//! - `script` runs the scenario's steps, `select` picks their machines, `operator` submits signed documents.
//! - `faults` injects faults; `lies` drives Byzantine members; `liveness` runs the periodic checks.
//! - `gates` plays approvals, pins and ring checks; `skip` jumps over long waits; `settled` judges the final state.
//! - `replicas` follows their processes, and plays drains; `migrations` runs those under their lease.
//! - `watch` keeps a run going while a done release is watched, and checks L16.
//! - `closed_gates` tells when the plan or the operator keeps a fleet from settling.

mod audiences;
mod closed_gates;
mod event;
mod faults;
pub mod fetch;
pub mod fingerprint;
pub mod flows;
mod gates;
pub mod gossip;
mod independence;
mod install;
mod lies;
pub mod links;
mod liveness;
pub(crate) mod measure;
mod migrations;
mod network;
mod operator;
mod perform;
mod power;
pub mod queue;
mod replicas;
mod script;
mod select;
mod settled;
mod skip;
mod transmit;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Input, InputVerdict, Record};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::Pin;

use crate::checkers::impossible::Impossible;
use crate::checkers::{Checkers, Property};
use crate::fleet::{Fleet, Release};
use crate::generator::Generator;
use crate::machine::Machine;
use crate::machine::effects::EffectBuffer;
use crate::machine::reader::CachingReader;
use crate::machine::records::RecordKey;
use crate::report::kinds::EventKind;
use crate::report::narrator::Narrator;
use crate::report::trace::{Trace, TraceRecorder};
use crate::report::{KillSpread, Outcome, ReleaseTimes, RunCounters};
use crate::scenario::{Act, Group, Lie, Scenario};
use crate::time::Moment;
use event::SimEvent;
use faults::Faults;
use fetch::Transfers;
use fingerprint::{Fingerprint, RunOptions};
use gossip::{Gossip, HEARTBEAT_MILLISECONDS};
use lies::LiarState;
use links::Links;
use measure::Meter;
use network::Network;
use operator::Submission;
use queue::{Queue, Source, WORLD};

/// Wake-ups at one moment before a core counts as spinning.
const WAKES_AT_ONCE_MAX: u32 = 1_000;
/// How often a machine reads its wall clock.
const WALL_CLOCK_MILLISECONDS: u64 = 60_000;

/// The complete state of a run.
pub struct World {
    now: Moment,
    queue: Queue<SimEvent>,
    scenario: Scenario,
    fleet: Fleet,
    releases: Vec<Release>,
    machines: Vec<Machine>,
    meters: Vec<Meter>,
    times: ReleaseTimes,
    kill: Option<KillSpread>,
    /// By machine, the bytes of the votes that it signed.
    vote_bytes: Vec<u64>,
    links: Links,
    faults: Faults,
    transfers: Transfers,
    gossip: Gossip,
    network: Network,
    checkers: Checkers,
    narrator: Narrator,
    recorder: TraceRecorder,
    counters: RunCounters,
    fingerprint: Fingerprint,
    logs_events: bool,
    reader: Arc<CachingReader>,
    /// Reused for every input.
    effects: EffectBuffer,
    /// Root of the per-step random streams that select machines.
    selection_rng: Generator,
    liars: Vec<(u32, Lie)>,
    /// The number of pause and resume commands signed so far.
    pause_counter: u32,
    /// Rollouts that an operator has paused and not resumed.
    paused: BTreeSet<RolloutId>,
    /// The latest pin in each register.
    pins: Vec<Pin>,
    /// What a right wall clock showed at virtual time 0. Skipping a wait raises it.
    wall_start: u64,
    /// When each release was first known to be done or stopped.
    ended_at: BTreeMap<RolloutId, Moment>,
    skips: skip::Skips,
    replicas: replicas::Replicas,
    migrations: migrations::Migrations,
    /// Operator submissions that are not yet acknowledged.
    submissions: Vec<Submission>,
    serial: u64,
    liar_state: LiarState,
    steps_done: Vec<bool>,
    /// The highest `open` that any machine reported.
    opened: BTreeMap<RolloutId, u32>,
    /// Machines that ever ran a tree.
    ran: BTreeMap<Digest, BTreeSet<u32>>,
    last_leader: Option<u32>,
    last_switched: Option<u32>,
    endings: BTreeMap<(u32, RolloutId), Ending>,
    /// The releases that have failed on a machine, and not passed there since.
    failed: BTreeSet<(u32, RolloutId)>,
    settled_at: Option<Moment>,
    last_activity: Moment,
    last_transfer: Moment,
    /// When a machine, a disk or a link last changed.
    calm_since: Moment,
    /// The isolated machines that must finish on their own; `None` means all.
    healthy_subset: Option<BTreeSet<u32>>,
    impossible: Option<Impossible>,
    bytes_when_idle: Option<(Moment, u64)>,
    over: bool,
}

impl World {
    /// Runs `scenario` with `seed` to its end, passing each log line to `on_line`.
    pub fn play(scenario: Scenario, seed: u64, on_line: Box<dyn FnMut(&str)>) -> Outcome {
        Self::new(scenario, seed, on_line, RunOptions::default()).run(seed).0
    }

    /// Like [`World::play`], with options; also returns the fingerprint.
    pub fn play_with(
        scenario: Scenario,
        seed: u64,
        on_line: Box<dyn FnMut(&str)>,
        options: RunOptions,
    ) -> (Outcome, Fingerprint) {
        let (outcome, _, fingerprint) = Self::new(scenario, seed, on_line, options).run(seed);
        (outcome, fingerprint)
    }

    /// Like [`World::play`], and records a trace for the HTML report. Recording does not affect the run.
    pub fn play_recorded(
        scenario: Scenario,
        seed: u64,
        on_line: Box<dyn FnMut(&str)>,
    ) -> (Outcome, Option<Trace>) {
        let mut world = Self::new(scenario, seed, on_line, RunOptions::default());
        let trace = Trace::new(&world.scenario, &world.fleet, &world.releases);
        world.recorder = TraceRecorder::of(trace, world.fleet.id, Arc::clone(&world.reader));
        let (outcome, trace, _) = world.run(seed);
        (outcome, trace)
    }

    fn run(self, seed: u64) -> (Outcome, Option<Trace>, Fingerprint) {
        let mut world = self;
        world.begin();
        while !world.over {
            let Some((now, event)) = world.queue.pop() else { break };
            world.now = now;
            match event {
                SimEvent::Links { node, changes } => {
                    for &(peer, up) in &changes {
                        world.process_event(SimEvent::Link { node, peer, up });
                    }
                }
                event => world.process_event(event),
            }
        }
        let trace = std::mem::take(&mut world.recorder).finish(world.now);
        let fingerprint = std::mem::take(&mut world.fingerprint);
        (world.outcome(seed, &fingerprint), trace, fingerprint)
    }

    fn process_event(&mut self, event: SimEvent) {
        let now = self.now;
        self.counters.happenings += 1;
        if let Some(event) = self.defer_if_frozen(event) {
            self.fingerprint.begin(now, event.tag(), || format!("{event:?}"));
            self.dispatch(event);
            #[cfg(test)]
            if self.fingerprint.is_planted() {
                self.deliver(0, Input::Wake);
            }
            self.fingerprint.end(now);
        }
        self.recorder.update_violations(self.checkers.violations());
    }

    fn new(scenario: Scenario, seed: u64, on_line: Box<dyn FnMut(&str)>, options: RunOptions) -> Self {
        let root = Generator::new(seed);
        let nodes = scenario.nodes;
        let enrolled_later = scenario.steps.iter().filter_map(|step| match step.act {
            Act::Enrol { who } => who.fixed_index(nodes),
            _ => None,
        });
        let labels = scenario.labels();
        let mut fleet = Fleet::with_labels(
            labels.clone(),
            &enrolled_later.collect(),
            (scenario.calendar, scenario.emergency),
            &scenario.releases.iter().filter_map(|release| release.keys_of.as_deref()).collect(),
            &root,
        );
        if scenario.own_voters {
            fleet.begin_with_own_voters();
        }
        let releases = fleet.releases(&scenario);
        let nodes = fleet.nodes.len();
        let reader = CachingReader::new(nodes, options.signature_cache.clone());
        let machine = |n| {
            let mut machine = Machine::new(n, fleet.config(n), Arc::clone(&reader), &root);
            machine.version = scenario.links.agent_of(n);
            machine
        };
        let network = Network::new(&scenario, &root);
        let machines = (0..scenario.nodes).map(machine).collect();
        let links = Self::links(&scenario, &labels, &root);
        let transfers = Transfers::new((0..scenario.nodes).map(|node| links.rates(node)).collect());
        let selection_rng = root.split("lots", 0);
        let liars = select::liars(&scenario, &fleet, &releases, &selection_rng);
        let lying = liars.iter().map(|(node, _)| *node).collect();
        Self {
            now: Moment::default(),
            queue: Queue::default(),
            meters: measure::meters(&scenario, &fleet, &root),
            times: ReleaseTimes::default(),
            kill: None,
            vote_bytes: vec![0; nodes],
            links,
            faults: Faults::default(),
            transfers,
            gossip: Gossip::new(scenario.gossip, nodes, &root)
                .with_validation_delay(scenario.links.judging_micros),
            checkers: Checkers::new(&fleet, &releases, lying, Arc::clone(&reader))
                .with_gossip(scenario.gossip)
                .with_wall_start(scenario.calendar.begins),
            narrator: Narrator::new(on_line, &releases),
            recorder: TraceRecorder::default(),
            counters: RunCounters::default(),
            logs_events: options.logs_events,
            fingerprint: Fingerprint::new(options),
            effects: EffectBuffer::new(network.is_modelled()),
            selection_rng,
            liar_state: LiarState::new(&liars, &root),
            liars,
            pause_counter: 0,
            paused: BTreeSet::new(),
            pins: Vec::new(),
            wall_start: scenario.calendar.begins,
            ended_at: BTreeMap::new(),
            skips: skip::Skips::default(),
            replicas: replicas::Replicas::of(&releases),
            migrations: migrations::Migrations::default(),
            submissions: Vec::new(),
            serial: 0,
            steps_done: vec![false; scenario.steps.len()],
            opened: BTreeMap::new(),
            ran: BTreeMap::new(),
            last_leader: None,
            last_switched: None,
            endings: BTreeMap::new(),
            failed: BTreeSet::new(),
            settled_at: None,
            last_activity: Moment::default(),
            last_transfer: Moment::default(),
            calm_since: Moment::default(),
            healthy_subset: None,
            impossible: None,
            bytes_when_idle: None,
            over: false,
            network,
            scenario,
            fleet,
            releases,
            machines,
            reader,
        }
    }

    fn links(scenario: &Scenario, labels: &[Group], root: &Generator) -> Links {
        let numbers: BTreeMap<String, u16> = scenario.zones().into_iter().zip(0..).collect();
        let zones: Vec<u16> = labels.iter().map(|of| numbers.get(&of.zone).copied().unwrap_or(0)).collect();
        let mut links = Links::new(scenario.links.clone(), &zones, root);
        for (node, of) in (0..).zip(labels) {
            if let Some(class) = scenario.classes.iter().find(|class| class.name.as_str() == of.class) {
                links.set_class(node, class);
            }
        }
        links
    }

    /// The records and active trees of a machine at the start.
    fn initial_state(&self) -> (Vec<Record>, Vec<(ComponentName, Digest)>) {
        let running = self.installed();
        let trees = running.iter().map(|release| (release.spec.component.clone(), release.tree));
        (self.fleet.initial_records(&running), trees.collect())
    }

    /// Sets up the disks and queues the initial events.
    fn begin(&mut self) {
        let (records, trees) = self.initial_state();
        let keys: Vec<RecordKey> = records.iter().map(|record| record.key(self.fleet.id).into()).collect();
        let kept = self.installed().into_iter().filter(|release| release.is_kept_when_installed());
        let kept: Vec<_> = kept.map(|release| (release.rollout, release.completion())).collect();
        for (rollout, completion) in &kept {
            self.checkers.on_command(self.now, *rollout, *completion);
        }
        let trust_records = self.fleet.initial_records(&[]).len();
        for machine in &mut self.machines {
            // Where the fleet has a release to give, a machine that joins later brings none.
            let is_bare = !kept.is_empty() && !self.fleet.is_enrolled(machine.index);
            let count = if is_bare { trust_records } else { records.len() };
            for (key, record) in keys.iter().zip(&records).take(count) {
                machine.disk.install(key.clone(), record.clone());
            }
            machine.install(if is_bare { &[] } else { &trees });
            machine.clock.wall_start = self.wall_start;
            let at = Moment(machine.rng().below(500_000));
            self.queue.push(at, machine.index, SimEvent::PowerOn { node: machine.index });
        }
        self.queue.push(Moment::milliseconds(600), WORLD, SimEvent::Heartbeat);
        self.queue.push(Moment::seconds(1), WORLD, SimEvent::Look);
        for (node, lie) in &self.liars {
            self.recorder.began(self.now, "lies", Some(*node), format_args!("machine {node} lies: {lie:?}"));
        }
        self.begin_network();
        self.begin_lies();
        self.arm_timed_steps();
    }

    fn dispatch(&mut self, event: SimEvent) {
        if let Some(kind) = event.kind() {
            self.counters.kinds.count(kind);
        }
        match event {
            SimEvent::PowerOn { node } => self.power_on(node),
            SimEvent::Wake { node, boot, serial } => self.wake(node, boot, serial),
            SimEvent::Direct { to, from, frame } => self.arrive(to, from, &frame),
            SimEvent::Gossip { to, from, hops, flight } => self.arrive_gossip(to, from, hops, &flight),
            SimEvent::Damaged { to, from, frame, gossip } => self.arrive_damaged(to, from, &frame, gossip),
            SimEvent::Link { node, peer, up } => {
                let id = self.fleet.nodes[peer as usize];
                self.deliver(node, if up { Input::LinkUp(id) } else { Input::LinkDown(id) });
            }
            SimEvent::Links { node, changes } => {
                changes.into_iter().for_each(|(peer, up)| self.dispatch(SimEvent::Link { node, peer, up }));
            }
            SimEvent::Commit { node, boot } => self.commit(node, boot),
            SimEvent::Seek { node, boot, rollout } => self.retry_fetch(node, boot, *rollout),
            SimEvent::Flow { flow } => self.poll_flow(flow),
            SimEvent::Part { node, boot, part } => self.on_part_delivery(node, boot, *part),
            SimEvent::Fetched { node, boot, rollout } => self.finish_fetch(node, boot, *rollout),
            SimEvent::Built { node, boot, work } => self.finish_staging(node, boot, &work),
            SimEvent::Switched { node, boot, switch } => {
                self.finish_switch(node, boot, switch.0, switch.1);
            }
            SimEvent::Probe { node, boot, probing } => self.probe(node, boot, probing),
            SimEvent::Checked { node, boot, check } => self.finish_check(node, boot, *check),
            SimEvent::Measure { node, boot, meter } => self.measure(node, boot, meter),
            SimEvent::HostDies { node, boot } => {
                if self.is_same_boot(node, boot) {
                    self.crash(node, Some(10_000));
                }
            }
            SimEvent::WallClock { node, boot } => self.wall_clock(node, boot),
            SimEvent::Migration { node, event } => self.handle_migration_event(node, *event),
            SimEvent::Network { node, event } => self.handle_network_event(node, *event),
            SimEvent::Heartbeat => self.heartbeat(),
            SimEvent::Step { step } => self.perform_step(step),
            SimEvent::FaultTurn { step } => self.repeat_fault(step),
            SimEvent::FaultEnds { step } => self.end_fault(step),
            SimEvent::Look => self.tick(),
            SimEvent::Lie { node } => self.lie(node),
        }
    }

    /// Whether the machine has kept running since an event was scheduled.
    fn is_same_boot(&self, node: u32, boot: u32) -> bool {
        let machine = &self.machines[node as usize];
        machine.is_on() && machine.boot == boot
    }

    /// Passes an input to a machine's core and performs the effects.
    fn deliver(&mut self, node: u32, input: Input<'_>) -> Option<InputVerdict> {
        self.counters.inputs += 1;
        self.recorder.input(self.now, node, &input);
        let boot = self.machines[node as usize].boot;
        self.run_core(node, input);
        let mut effects = std::mem::take(&mut self.effects.all);
        let mut verdict = self.effects.verdict.take();
        self.fingerprint.mix(u64::from(node) << 32 | (effects.len() as u64 + u64::from(verdict.is_some())));
        for (index, effect) in effects.drain(..).enumerate() {
            self.recorder.effect(self.now, node, &effect);
            self.perform(node, effect);
            if self.machines[node as usize].boot != boot {
                // It lost power midway: later effects, and a later verdict, never happen.
                verdict.take_if(|(_, preceding)| index < *preceding);
                break;
            }
        }
        self.effects.all = effects;
        self.recorder.finish_input(self.now, node);
        self.rearm(node);
        verdict.map(|(verdict, _)| verdict)
    }

    fn run_core(&mut self, node: u32, input: Input<'_>) {
        if !self.network.is_modelled() {
            return self.machines[node as usize].handle(self.now, input, &mut self.effects);
        }
        let checked = self.reader.verify_counts().requested;
        self.machines[node as usize].handle(self.now, input, &mut self.effects);
        self.charge_signatures(node, self.reader.verify_counts().requested - checked);
        self.inform_network(node);
    }

    fn push(&mut self, at: Moment, source: Source, event: SimEvent) {
        self.queue.push(at, source, event);
    }

    fn rearm(&mut self, node: u32) {
        let machine = &mut self.machines[node as usize];
        let Some(deadline) = machine.deadline() else { return };
        let deadline = deadline.max(self.now);
        // An early wake-up re-arms itself, so a postponed deadline needs no new event.
        if machine.armed.is_some_and(|(armed, _)| armed <= deadline) {
            return;
        }
        self.serial += 1;
        machine.armed = Some((deadline, self.serial));
        let event = SimEvent::Wake { node, boot: machine.boot, serial: self.serial };
        self.queue.push(deadline, node, event);
    }

    fn wake(&mut self, node: u32, boot: u32, serial: u64) {
        let armed = self.machines[node as usize].armed;
        if !self.is_same_boot(node, boot) || armed.is_none_or(|(_, last)| last != serial) {
            self.counters.kinds.count(EventKind::EarlyWake);
            return;
        }
        let machine = &mut self.machines[node as usize];
        machine.armed = None;
        if machine.deadline().is_none_or(|deadline| deadline > self.now) {
            self.counters.kinds.count(EventKind::EarlyWake);
            return self.rearm(node);
        }
        self.counters.kinds.count(EventKind::Wake);
        let times = if machine.woken.0 == self.now { machine.woken.1 + 1 } else { 1 };
        machine.woken = (self.now, times);
        if times > WAKES_AT_ONCE_MAX {
            let what = "keeps requesting wake-ups at the same moment".to_owned();
            self.checkers.record_violation(self.now, Property::S7, Some(node), what);
            self.over = true;
            return;
        }
        self.deliver(node, Input::Wake);
    }

    /// Call after any change in connectivity.
    fn links_changed(&mut self) {
        self.abort_cut_flows();
        self.invalidate_gossip();
    }

    /// Restarts the liveness deadlines and has the gossip layer repaired at the next heartbeat.
    fn invalidate_gossip(&mut self) {
        self.calm_since = self.now;
        self.gossip.mark_all_dirty();
        self.review_paths();
    }

    fn heartbeat(&mut self) {
        self.push(self.now.after_milliseconds(HEARTBEAT_MILLISECONDS), WORLD, SimEvent::Heartbeat);
        self.maintain_network();
        self.repair_gossip();
        self.announce();
        self.gossip.expire(self.now);
    }

    fn repair_gossip(&mut self) {
        if self.gossip.is_clean() {
            return;
        }
        if self.network.is_modelled() {
            return self.gossip.repair_meshes();
        }
        let alive: Vec<bool> = self.machines.iter().map(Machine::is_on).collect();
        let change = self.gossip.repair(&alive, &self.links);
        let mut by_node: BTreeMap<u32, Vec<(u32, bool)>> = BTreeMap::new();
        for (links, up) in [(change.down, false), (change.up, true)] {
            for (node, peer) in links {
                by_node.entry(node).or_default().push((peer, up));
            }
        }
        for (node, changes) in by_node {
            let changes = changes.into_boxed_slice();
            self.push(self.now.after_milliseconds(1), node, SimEvent::Links { node, changes });
        }
    }

    fn read_wall_clock(&mut self, node: u32) {
        let unix_seconds = self.machines[node as usize].clock.wall(self.now);
        self.deliver(node, Input::WallClock(unix_seconds));
    }

    fn wall_clock(&mut self, node: u32, boot: u32) {
        if self.is_same_boot(node, boot) {
            self.read_wall_clock(node);
            let at = self.now.after_milliseconds(WALL_CLOCK_MILLISECONDS);
            self.push(at, node, SimEvent::WallClock { node, boot });
        }
    }
}

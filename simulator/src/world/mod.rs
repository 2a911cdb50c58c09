//! The simulation's event loop, which owns the machines and the network.
//!
//! [`World::play`] runs a scenario to its end and returns the outcome. Violations are collected by the checkers.
//!
//! - [`queue`] orders events; [`links`] and [`overlay`] carry frames; [`fetch`] and [`flows`] carry releases.
//! - `perform` and `install` carry out the cores' effects; `power` starts and crashes machines.
//! - `script` runs the scenario's steps, `select` picks their machines, `operator` submits signed documents.
//! - `faults` injects faults; `lies` drives Byzantine members; `liveness` runs the periodic checks.

mod carry;
mod core;
mod faults;
pub mod fetch;
pub mod fingerprint;
pub mod flows;
mod identify;
mod lies;
pub mod links;
mod operator;
pub mod overlay;
mod perform;
mod power;
pub mod queue;
mod script;
mod transfer;
mod whom;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Input, Verdict, Work};
use groundswell_protocol::trust::names::ComponentName;

use crate::checkers::impossible::Impossible;
use crate::checkers::{Property, Referees};
use crate::fleet::{Fleet, Release};
use crate::generator::Generator;
use crate::machine::Machine;
use crate::machine::effects::Effects;
use crate::machine::message::Payload;
use crate::machine::reader::Remembering;
use crate::machine::records::Name;
use crate::report::kinds::Kind;
use crate::report::story::Story;
use crate::report::trace::{Recorder, Trace};
use crate::report::{Counters, Outcome};
use crate::scenario::{Act, Group, Lie, Scenario, Step};
use faults::Faults;
use fetch::{Bulk, Coming};
use fingerprint::{Fingerprint, Keep};
use flows::FlowId;
use identify::Met;
use lies::Lying;
use links::Links;
use operator::Handed;
use overlay::flight::Flight;
use overlay::{HEARTBEAT_MILLISECONDS, Overlay};
use queue::{Moment, Queue, Source, WORLD};

/// Wake-ups at one moment before a core counts as spinning.
const WAKES_AT_ONCE_MAX: u32 = 1_000;
/// How often a machine reads its wall clock.
const WALL_CLOCK_MILLISECONDS: u64 = 60_000;

/// A queued event. Millions may be pending, so large fields are boxed.
#[derive(Debug)]
enum Happening {
    PowerOn { node: u32 },
    /// The core asked to be woken.
    Wake { node: u32, life: u32, serial: u64 },
    /// A frame arrives.
    Direct { to: u32, from: u32, frame: Payload },
    /// A gossip frame arrives.
    Gossip { to: u32, from: u32, hops: u8, flight: Flight },
    /// A corrupted frame arrives.
    Damaged { to: u32, from: u32, frame: Payload, gossip: bool },
    /// A link of a machine came up or went down.
    Link { node: u32, peer: u32, up: bool },
    /// Several `Link` events for one machine, batched because all links come up together when a fleet starts.
    Links { node: u32, changes: Box<[(u32, bool)]> },
    /// A commit ends.
    Commit { node: u32, life: u32 },
    /// A download searches for holders.
    Seek { node: u32, life: u32, rollout: Box<RolloutId> },
    /// A flow may have finished.
    Flow { flow: FlowId },
    /// Release data arrives.
    Part { node: u32, life: u32, part: Box<Coming> },
    /// A download is complete.
    Fetched { node: u32, life: u32, rollout: Box<RolloutId> },
    /// Staging ends.
    Built { node: u32, life: u32, work: Box<Work> },
    /// A switch ends.
    Switched { node: u32, life: u32, switch: Box<(ComponentName, Option<Digest>)> },
    /// A probe is due for the prober with this serial number.
    Probe { node: u32, life: u32, probing: Box<(u64, ComponentName)> },
    /// The running service crashes the machine.
    HostDies { node: u32, life: u32 },
    /// The wall clock is read.
    WallClock { node: u32, life: u32 },
    /// The overlay repairs its meshes and announces messages.
    Heartbeat,
    /// A step of the scenario is due.
    Step { step: usize },
    /// A recurring fault fires.
    FaultTurn { step: usize },
    FaultEnds { step: usize },
    /// Once a second: runs the periodic checks and decides whether the run is over.
    Look,
    /// A liar's next round.
    Lie { node: u32 },
}

impl Happening {
    /// Encodes the variant and machine for the fingerprint.
    fn tag(&self) -> u64 {
        let (sort, node) = match self {
            Self::PowerOn { node } => (1, *node),
            Self::Wake { node, .. } => (2, *node),
            Self::Direct { to, .. } => (3, *to),
            Self::Gossip { to, .. } => (4, *to),
            Self::Link { node, .. } | Self::Links { node, .. } => (5, *node),
            Self::Commit { node, .. } => (6, *node),
            Self::Seek { node, .. } => (7, *node),
            Self::Fetched { node, .. } => (8, *node),
            Self::Built { node, .. } => (9, *node),
            Self::Switched { node, .. } => (10, *node),
            Self::Probe { node, .. } => (11, *node),
            Self::HostDies { node, .. } => (12, *node),
            Self::WallClock { node, .. } => (13, *node),
            Self::Heartbeat => (14, WORLD),
            Self::Step { .. } => (15, WORLD),
            Self::Look => (16, WORLD),
            Self::Lie { node } => (17, *node),
            Self::Damaged { to, .. } => (18, *to),
            Self::Flow { .. } => (19, WORLD),
            Self::Part { node, .. } => (20, *node),
            Self::FaultTurn { .. } => (21, WORLD),
            Self::FaultEnds { .. } => (22, WORLD),
        };
        sort << 32 | u64::from(node)
    }

    /// The category for statistics. `None` for wake-ups and frames, which are classified on delivery.
    fn kind(&self) -> Option<Kind> {
        Some(match self {
            Self::Wake { .. } | Self::Direct { .. } | Self::Gossip { .. } => return None,
            Self::PowerOn { .. } => Kind::PowerOn,
            Self::Damaged { .. } => Kind::Damaged,
            Self::Link { .. } | Self::Links { .. } => Kind::Link,
            Self::Commit { .. } => Kind::Commit,
            Self::Seek { .. }
            | Self::Flow { .. }
            | Self::Part { .. }
            | Self::Fetched { .. }
            | Self::Built { .. } => Kind::Fetch,
            Self::Switched { .. } => Kind::Switch,
            Self::Probe { .. } => Kind::Probe,
            Self::WallClock { .. } => Kind::WallClock,
            Self::Lie { .. } => Kind::Lie,
            Self::HostDies { .. }
            | Self::Heartbeat
            | Self::Step { .. }
            | Self::FaultTurn { .. }
            | Self::FaultEnds { .. }
            | Self::Look => Kind::World,
        })
    }
}

/// The complete state of a run.
pub struct World {
    now: Moment,
    queue: Queue<Happening>,
    scenario: Scenario,
    fleet: Fleet,
    releases: Vec<Release>,
    machines: Vec<Machine>,
    links: Links,
    faults: Faults,
    bulk: Bulk,
    overlay: Overlay,
    referees: Referees,
    story: Story,
    recorder: Recorder,
    counters: Counters,
    fingerprint: Fingerprint,
    reader: Arc<Remembering>,
    /// Reused for every input.
    effects: Effects,
    /// Root of the per-step random streams that select machines.
    lots: Generator,
    liars: Vec<(u32, Lie)>,
    /// The number of pause and resume commands signed so far.
    flows: u32,
    /// Rollouts that an operator has paused and not resumed.
    paused: BTreeSet<RolloutId>,
    met: Met,
    /// Operator submissions that are not yet acknowledged.
    handed: Vec<Handed>,
    serial: u64,
    lying: Lying,
    steps_done: Vec<bool>,
    /// The highest `open` that any machine reported.
    opened: BTreeMap<RolloutId, u32>,
    /// Machines that ever ran a tree.
    ran: BTreeMap<Digest, BTreeSet<u32>>,
    last_leader: Option<u32>,
    last_switched: Option<u32>,
    endings: BTreeMap<(u32, RolloutId), Ending>,
    settled_at: Option<Moment>,
    last_motion: Moment,
    /// When a machine, a disk or a link last changed.
    calm_since: Moment,
    /// The isolated machines that must finish on their own; `None` means all.
    core: Option<BTreeSet<u32>>,
    impossible: Option<Impossible>,
    bytes_when_idle: Option<(Moment, u64)>,
    over: bool,
}

/// Whether the scenario signs anything that the first agent version does not understand.
fn needs_later_agents(scenario: &Scenario) -> bool {
    let rotates = |step: &Step| step.act == Act::Rotate;
    scenario.steps.iter().any(rotates)
        || scenario.releases.iter().any(|release| !release.needs_agent.is_first())
}

impl World {
    /// Runs `scenario` with `seed` to its end, passing each log line to `on_line`.
    pub fn play(scenario: Scenario, seed: u64, tell: Box<dyn FnMut(&str)>) -> Outcome {
        Self::new(scenario, seed, tell, Keep::default()).run(seed).0
    }

    /// Like [`World::play`], with options; also returns the fingerprint.
    pub fn play_keeping(
        scenario: Scenario,
        seed: u64,
        tell: Box<dyn FnMut(&str)>,
        keep: Keep,
    ) -> (Outcome, Fingerprint) {
        let (outcome, _, fingerprint) = Self::new(scenario, seed, tell, keep).run(seed);
        (outcome, fingerprint)
    }

    /// Like [`World::play`], and records a trace for the HTML report. Recording does not affect the run.
    pub fn play_recorded(
        scenario: Scenario,
        seed: u64,
        tell: Box<dyn FnMut(&str)>,
    ) -> (Outcome, Option<Trace>) {
        let mut world = Self::new(scenario, seed, tell, Keep::default());
        world.recorder = Recorder::of(Trace::new(&world.scenario, &world.fleet, &world.releases));
        let (outcome, trace, _) = world.run(seed);
        (outcome, trace)
    }

    fn run(self, seed: u64) -> (Outcome, Option<Trace>, Fingerprint) {
        let mut world = self;
        world.begin();
        while !world.over {
            let Some((now, what)) = world.queue.pop() else { break };
            world.now = now;
            match what {
                Happening::Links { node, changes } => {
                    for &(peer, up) in &changes {
                        world.take_turn(Happening::Link { node, peer, up });
                    }
                }
                what => world.take_turn(what),
            }
        }
        let trace = std::mem::take(&mut world.recorder).finish(world.now);
        let fingerprint = std::mem::take(&mut world.fingerprint);
        (world.outcome(seed, &fingerprint), trace, fingerprint)
    }

    fn take_turn(&mut self, what: Happening) {
        let now = self.now;
        self.counters.happenings += 1;
        if let Some(what) = self.unless_frozen(what) {
            self.fingerprint.begin(now, what.tag(), || format!("{what:?}"));
            self.happen(what);
            #[cfg(test)]
            if self.fingerprint.is_planted() {
                self.deliver(0, Input::Wake);
            }
            self.fingerprint.end(now);
        }
        self.recorder.judged(self.referees.violations());
    }

    fn new(scenario: Scenario, seed: u64, tell: Box<dyn FnMut(&str)>, keep: Keep) -> Self {
        let root = Generator::new(seed);
        let nodes = scenario.nodes;
        let enrolled_later = scenario.steps.iter().filter_map(|step| match step.act {
            Act::Enrol { who } => who.place(nodes),
            _ => None,
        });
        let labels = scenario.labels();
        let mut fleet = Fleet::labelled(labels.clone(), &enrolled_later.collect(), &root);
        fleet.components.extend(scenario.releases.iter().map(|law| law.component.clone()));
        let mut releases: Vec<Release> = Vec::new();
        for law in &scenario.releases {
            let release = fleet.release(law, &scenario.plan, &releases);
            releases.push(release);
        }
        let nodes = fleet.nodes.len();
        let reader = Remembering::new(nodes, keep.notary.clone());
        let machine = |n| Machine::new(n, fleet.config(n), Arc::clone(&reader), &root);
        let machines = (0..scenario.nodes).map(machine).collect();
        let links = Self::links(&scenario, &labels, &root);
        let bulk = Bulk::new((0..scenario.nodes).map(|node| links.rates(node)).collect());
        let lots = root.split("lots", 0);
        let liars = whom::liars(&scenario, &fleet, &releases, &lots);
        let lying = liars.iter().map(|(node, _)| *node).collect();
        Self {
            now: Moment::default(),
            queue: Queue::default(),
            links,
            faults: Faults::default(),
            bulk,
            overlay: Overlay::new(scenario.gossip, nodes, &root).judging(scenario.links.judging_micros),
            referees: Referees::new(&fleet, &releases, lying, Arc::clone(&reader)).gossiping(scenario.gossip),
            story: Story::new(tell, &releases),
            recorder: Recorder::default(),
            counters: Counters::default(),
            fingerprint: Fingerprint::new(keep),
            effects: Effects::default(),
            lots,
            lying: Lying::new(&liars, &root),
            liars,
            flows: 0,
            paused: BTreeSet::new(),
            met: Met::new(needs_later_agents(&scenario)),
            handed: Vec::new(),
            serial: 0,
            steps_done: vec![false; scenario.steps.len()],
            opened: BTreeMap::new(),
            ran: BTreeMap::new(),
            last_leader: None,
            last_switched: None,
            endings: BTreeMap::new(),
            settled_at: None,
            last_motion: Moment::default(),
            calm_since: Moment::default(),
            core: None,
            impossible: None,
            bytes_when_idle: None,
            over: false,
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

    /// Sets up the disks and queues the initial events.
    fn begin(&mut self) {
        let running = self.scenario.installed.then(|| (&self.releases[0], &self.scenario.plan));
        let records = self.fleet.first_records(running);
        let keys: Vec<Name> = records.iter().map(|record| record.key(self.fleet.id).into()).collect();
        for machine in &mut self.machines {
            for (key, record) in keys.iter().zip(&records) {
                machine.disk.install(key.clone(), record.clone());
            }
            if self.scenario.installed {
                let slots = machine.slots_of(&self.fleet.component);
                slots.trees.insert(self.releases[0].tree);
                slots.active = Some(self.releases[0].tree);
            }
            let at = Moment(machine.luck().below(500_000));
            self.queue.push(at, machine.place, Happening::PowerOn { node: machine.place });
        }
        self.queue.push(Moment::milliseconds(600), WORLD, Happening::Heartbeat);
        self.queue.push(Moment::seconds(1), WORLD, Happening::Look);
        for (node, lie) in &self.liars {
            self.recorder.began(self.now, "lies", Some(*node), format_args!("machine {node} lies: {lie:?}"));
        }
        self.begin_lies();
        self.arm_timed_steps();
    }

    fn happen(&mut self, what: Happening) {
        if let Some(kind) = what.kind() {
            self.counters.kinds.count(kind);
        }
        match what {
            Happening::PowerOn { node } => self.power_on(node),
            Happening::Wake { node, life, serial } => self.wake(node, life, serial),
            Happening::Direct { to, from, frame } => self.arrive(to, from, &frame),
            Happening::Gossip { to, from, hops, flight } => self.arrive_gossip(to, from, hops, &flight),
            Happening::Damaged { to, from, frame, gossip } => self.arrive_damaged(to, from, &frame, gossip),
            Happening::Link { node, peer, up } => {
                let id = self.fleet.nodes[peer as usize];
                self.deliver(node, if up { Input::LinkUp(id) } else { Input::LinkDown(id) });
                if up {
                    self.meet(node, peer);
                }
            }
            Happening::Links { node, changes } => {
                changes.into_iter().for_each(|(peer, up)| self.happen(Happening::Link { node, peer, up }));
            }
            Happening::Commit { node, life } => self.commit(node, life),
            Happening::Seek { node, life, rollout } => self.seek(node, life, *rollout),
            Happening::Flow { flow } => self.look_at_flow(flow),
            Happening::Part { node, life, part } => self.part_came(node, life, *part),
            Happening::Fetched { node, life, rollout } => self.fetched(node, life, *rollout),
            Happening::Built { node, life, work } => self.built(node, life, &work),
            Happening::Switched { node, life, switch } => self.switched(node, life, switch.0, switch.1),
            Happening::Probe { node, life, probing } => self.probe(node, life, probing),
            Happening::HostDies { node, life } => {
                if self.lives(node, life) {
                    self.crash(node, Some(10_000));
                }
            }
            Happening::WallClock { node, life } => self.wall_clock(node, life),
            Happening::Heartbeat => self.heartbeat(),
            Happening::Step { step } => self.perform_step(step),
            Happening::FaultTurn { step } => self.fault_turn(step),
            Happening::FaultEnds { step } => self.end_fault(step),
            Happening::Look => self.look(),
            Happening::Lie { node } => self.lie(node),
        }
    }

    /// Whether the machine has kept running since an event was scheduled.
    fn lives(&self, node: u32, life: u32) -> bool {
        let machine = &self.machines[node as usize];
        machine.is_on() && machine.life == life
    }

    /// Passes an input to a machine's core and performs the effects.
    fn deliver(&mut self, node: u32, input: Input<'_>) -> Option<Verdict> {
        self.counters.inputs += 1;
        self.recorder.input(self.now, node, &input);
        let life = self.machines[node as usize].life;
        self.machines[node as usize].handle(self.now, input, &mut self.effects);
        let mut effects = std::mem::take(&mut self.effects.all);
        let mut verdict = self.effects.verdict.take();
        self.fingerprint.mix(u64::from(node) << 32 | (effects.len() as u64 + u64::from(verdict.is_some())));
        for (index, effect) in effects.drain(..).enumerate() {
            self.recorder.effect(self.now, node, &effect);
            self.perform(node, effect);
            if self.machines[node as usize].life != life {
                // It lost power midway: later effects, and a later verdict, never happen.
                verdict.take_if(|(_, preceding)| index < *preceding);
                break;
            }
        }
        self.effects.all = effects;
        self.recorder.dealt(self.now, node);
        self.rearm(node);
        verdict.map(|(verdict, _)| verdict)
    }

    fn push(&mut self, at: Moment, source: Source, what: Happening) {
        self.queue.push(at, source, what);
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
        let what = Happening::Wake { node, life: machine.life, serial: self.serial };
        self.queue.push(deadline, node, what);
    }

    fn wake(&mut self, node: u32, life: u32, serial: u64) {
        let armed = self.machines[node as usize].armed;
        if !self.lives(node, life) || armed.is_none_or(|(_, last)| last != serial) {
            self.counters.kinds.count(Kind::EarlyWake);
            return;
        }
        let machine = &mut self.machines[node as usize];
        machine.armed = None;
        if machine.deadline().is_none_or(|deadline| deadline > self.now) {
            self.counters.kinds.count(Kind::EarlyWake);
            return self.rearm(node);
        }
        self.counters.kinds.count(Kind::Wake);
        let times = if machine.woken.0 == self.now { machine.woken.1 + 1 } else { 1 };
        machine.woken = (self.now, times);
        if times > WAKES_AT_ONCE_MAX {
            let what = "keeps requesting wake-ups at the same moment".to_owned();
            self.referees.breach(self.now, Property::S7, Some(node), what);
            self.over = true;
            return;
        }
        self.deliver(node, Input::Wake);
    }

    /// Call after any change in connectivity.
    fn links_changed(&mut self) {
        self.tear_cut_flows();
        self.disturb();
    }

    /// Restarts the liveness deadlines and has the overlay repaired at the next heartbeat.
    fn disturb(&mut self) {
        self.calm_since = self.now;
        self.overlay.touch_all();
    }

    fn heartbeat(&mut self) {
        self.push(self.now.after_milliseconds(HEARTBEAT_MILLISECONDS), WORLD, Happening::Heartbeat);
        self.mend_overlay();
        self.announce();
        self.overlay.expire(self.now);
    }

    fn mend_overlay(&mut self) {
        if self.overlay.is_mended() {
            return;
        }
        let alive: Vec<bool> = self.machines.iter().map(Machine::is_on).collect();
        let change = self.overlay.mend(&alive, &self.links);
        let mut by_node: BTreeMap<u32, Vec<(u32, bool)>> = BTreeMap::new();
        for (links, up) in [(change.down, false), (change.up, true)] {
            for (node, peer) in links {
                by_node.entry(node).or_default().push((peer, up));
            }
        }
        for (node, changes) in by_node {
            let changes = changes.into_boxed_slice();
            self.push(self.now.after_milliseconds(1), node, Happening::Links { node, changes });
        }
    }

    fn read_wall_clock(&mut self, node: u32) {
        let shows = self.machines[node as usize].clock.wall(self.now);
        self.deliver(node, Input::WallClock(shows));
    }

    fn wall_clock(&mut self, node: u32, life: u32) {
        if self.lives(node, life) {
            self.read_wall_clock(node);
            let at = self.now.after_milliseconds(WALL_CLOCK_MILLISECONDS);
            self.push(at, node, Happening::WallClock { node, life });
        }
    }
}

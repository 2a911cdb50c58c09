//! An in-memory test fleet: real nodes and keys, virtual time, and injectable network, disk and service faults. The
//! invariant checker runs on every step.

pub(crate) mod checker;
pub(crate) mod devices;
mod driver;
pub(crate) mod effects;
pub(crate) mod fixtures;
pub(crate) mod labelled;
pub(crate) mod machine;
pub(crate) mod reader;
pub(crate) mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::{Installed, SlotRecord};
use groundswell_protocol::node::status::{RolloutStatus, Signing, Status};
use groundswell_protocol::node::{
    DriverError, Entropy, Event, Input, InputVerdict, Node, Record, Via, WriteId,
};
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::frame::{Entry, Frame};

use self::checker::{Checker, Published};
use self::effects::{Effect, Effects, frames_of};
use self::fixtures::{Fixtures, plan, web};
use self::machine::{DiskMode, DiskOp, Machine};
use self::reader::CachingReader;

#[derive(Clone)]
pub(crate) struct Network {
    /// If false, broadcasts are dropped and only sync spreads facts.
    pub(crate) gossip: bool,
    pub(crate) loss_permille: u64,
    pub(crate) duplicate_permille: u64,
    /// Maximum delay added to the base latency of 1 ms.
    pub(crate) jitter_ms: u64,
    /// Partition of each node. Only nodes in the same partition can communicate.
    pub(crate) group: Vec<usize>,
    /// Two nodes behind NAT have no direct link, but still receive each other's gossip.
    pub(crate) behind_nat: BTreeSet<usize>,
    /// If set, nodes stand in a ring and link only at these distances. Other frames arrive as through a tunnel.
    pub(crate) link_distances: Option<&'static [usize]>,
    /// The direct frames that are lost.
    pub(crate) drops: fn(&Frame) -> bool,
}

/// An event scheduled for a machine.
enum MachineEvent {
    Frame { from: usize, via: Via, bytes: Vec<u8> },
    TunnelOpened { with: usize },
    Flush(WriteId),
    Stored(RolloutId),
    Staged(RolloutId),
    Activated { component: ComponentName, tree: Option<Digest> },
    Probed { component: ComponentName, tree: Digest },
    Restart,
    CheckInFailed,
}

pub(crate) struct Fleet {
    pub(crate) fixtures: Fixtures,
    pub(crate) now: Time,
    pub(crate) machines: Vec<Machine>,
    pub(crate) network: Network,
    /// (node, tree) pairs whose probes fail.
    pub(crate) unhealthy: BTreeSet<(usize, Digest)>,
    /// The nodes on which an operator has stopped all components.
    pub(crate) stopped: BTreeSet<usize>,
    /// (node, tree) pairs whose probes return no result.
    pub(crate) health_unknown: BTreeSet<(usize, Digest)>,
    /// (node, tree) pairs whose activation fails.
    pub(crate) unstartable: BTreeSet<(usize, Digest)>,
    /// (node, tree) pairs whose activation crashes the machine.
    pub(crate) crashing: BTreeSet<(usize, Digest)>,
    /// Nodes on which fetching and staging fail for lack of space.
    pub(crate) disk_full: BTreeSet<usize>,
    /// The nodes on which upgrades have nothing to do.
    pub(crate) up_to_date: BTreeSet<usize>,
    /// Releases that nodes refuse to fetch unless they run this tree.
    pub(crate) needs: BTreeMap<RolloutId, Digest>,
    /// Fetch duration by node; the default is 5 ms.
    pub(crate) fetch_ms: BTreeMap<usize, u64>,
    /// How long a version takes to start.
    pub(crate) start_ms: u64,
    /// By node, its wall clock at time 0. Others never read one.
    pub(crate) wall_clocks: BTreeMap<usize, u64>,
    /// The checks that nodes were asked to run.
    pub(crate) checks: Vec<(usize, RolloutId)>,
    /// The migrations that nodes were asked to run.
    pub(crate) migrations: Vec<(usize, RolloutId)>,
    /// The newest census with its inventory, in a fleet with devices.
    pub(crate) joined: Option<Arc<Census>>,
    /// A device that runs one of these trees cannot check in.
    pub(crate) cuts_off: BTreeSet<Digest>,
    /// Of check-ins and their answers.
    pub(crate) check_in_bytes: usize,
    pub(crate) frames_delivered: usize,
    /// If set, collects the frames that nodes send or gossip.
    pub(crate) sent: Option<Vec<Frame>>,
    /// Each node with the peers that its fetches have named.
    pub(crate) sources: BTreeSet<(usize, NodeId)>,
    pub(crate) checker: Checker,
    pub(crate) events: Vec<(Time, usize, Event)>,
    queue: BTreeMap<(Time, u64), (usize, u64, MachineEvent)>,
    event_counter: u64,
    generator: groundswell_protocol::node::entropy::Generator,
    wakes: BTreeMap<usize, (Time, u32)>,
}

/// The version that every machine of a fleet begins with.
pub(crate) const FIRST: &str = "0.9";

fn first_slot() -> SlotRecord {
    SlotRecord {
        rollout: RolloutId(Digest([0; 32])),
        order: ReleaseOrder { epoch: 1, sequence: 0 },
        version: FIRST.into(),
        tree: Digest::of(FIRST.as_bytes()),
        probes: plan().probes,
    }
}

impl Fleet {
    /// A fleet of `count` running nodes that have `FIRST` installed.
    pub(crate) fn new(count: usize) -> Self {
        let mut fleet = Self::bare(count);
        fleet.install_first();
        fleet.start_all();
        fleet
    }

    /// Installs `FIRST` on machines that have not started.
    pub(crate) fn install_first(&mut self) {
        let installed =
            Installed { active: Some(first_slot()), anchor: Some(first_slot()), ..Installed::default() };
        let record = Record::Installed { component: web(), installed: Box::new(installed) };
        for machine in &mut self.machines {
            machine.disk.durable.insert(record.key(self.fixtures.fleet), record.clone());
            machine.slot.insert(web(), first_slot().tree);
        }
    }

    /// A fleet of `count` nodes that have nothing installed and have not started.
    pub(crate) fn bare(count: usize) -> Self {
        Self::of(Fixtures::new(count))
    }

    pub(crate) fn of(fixtures: Fixtures) -> Self {
        let count = fixtures.nodes.len();
        let reader = Arc::new(CachingReader::default());
        let mut machines: Vec<Machine> = fixtures
            .nodes
            .iter()
            .map(|key| Machine::new(key.clone(), BTreeSet::from([web()]), Arc::clone(&reader)))
            .collect();
        for machine in &mut machines {
            for fact in [&fixtures.policy_fact, &fixtures.census] {
                let record = Record::Fact(fact.signed.clone());
                machine.disk.durable.insert(record.key(fixtures.fleet), record);
            }
        }
        let group = vec![0; count];
        Self {
            fixtures,
            now: Time(1000),
            machines,
            network: Network {
                gossip: true,
                loss_permille: 0,
                duplicate_permille: 0,
                jitter_ms: 4,
                group,
                behind_nat: BTreeSet::new(),
                link_distances: None,
                drops: |_| false,
            },
            unhealthy: BTreeSet::new(),
            stopped: BTreeSet::new(),
            health_unknown: BTreeSet::new(),
            unstartable: BTreeSet::new(),
            crashing: BTreeSet::new(),
            disk_full: BTreeSet::new(),
            up_to_date: BTreeSet::new(),
            needs: BTreeMap::new(),
            fetch_ms: BTreeMap::new(),
            start_ms: 10,
            wall_clocks: BTreeMap::new(),
            checks: Vec::new(),
            migrations: Vec::new(),
            joined: None,
            cuts_off: BTreeSet::new(),
            check_in_bytes: 0,
            frames_delivered: 0,
            sent: None,
            sources: BTreeSet::new(),
            checker: Checker::default(),
            events: Vec::new(),
            queue: BTreeMap::new(),
            event_counter: 0,
            generator: groundswell_protocol::node::entropy::Generator::new(&Entropy([7; 32]), "network"),
            wakes: BTreeMap::new(),
        }
    }

    /// Reseeds the network's losses and delays.
    pub(crate) fn seed(&mut self, seed: u64) {
        let entropy = Entropy(Digest::of(&seed.to_le_bytes()).0);
        self.generator = groundswell_protocol::node::entropy::Generator::new(&entropy, "network");
    }

    pub(crate) fn start_all(&mut self) {
        for node in 0..self.machines.len() {
            self.start(node);
        }
    }

    /// Starts a machine's agent and its links.
    pub(crate) fn start(&mut self, node: usize) {
        self.machines[node].boot(self.fixtures.fleet);
        self.input(node, Input::Wake);
        if let Some(zero) = self.wall_clocks.get(&node) {
            self.input(node, Input::WallClock(zero + self.now.0 / 1000));
        }
        self.relink(&[node]);
    }

    /// Kills a machine's agent and drops its links.
    pub(crate) fn crash(&mut self, node: usize) {
        self.machines[node].crash();
        let id = self.machines[node].id;
        for other in 0..self.machines.len() {
            self.input(other, Input::LinkDown(id));
        }
    }

    /// Splits the fleet: each list is a side; nodes in none stay on the first.
    pub(crate) fn partition(&mut self, sides: &[&[usize]]) {
        self.network.group.fill(0);
        for (side, nodes) in sides.iter().enumerate() {
            for node in *nodes {
                self.network.group[*node] = side;
            }
        }
        self.relink(&(0..self.machines.len()).collect::<Vec<_>>());
    }

    fn relink(&mut self, nodes: &[usize]) {
        let linking: Vec<usize> =
            (0..self.machines.len()).filter(|node| self.machines[*node].line.is_none()).collect();
        for &a in nodes.iter().filter(|a| linking.contains(a)) {
            for &b in linking.iter().filter(|b| **b != a) {
                let id_a = self.machines[a].id;
                let id_b = self.machines[b].id;
                let up = self.reaches(a, b) && self.is_linked(a, b) && self.are_neighbours(a, b);
                for (node, peer) in [(a, id_b), (b, id_a)] {
                    let input = if up { Input::LinkUp(peer) } else { Input::LinkDown(peer) };
                    self.input(node, input);
                }
                if up {
                    for (node, peer) in [(a, b), (b, a)] {
                        let Machine { id: peer, version, .. } = self.machines[peer];
                        self.input(node, Input::PeerRuns { peer, version });
                    }
                }
            }
        }
    }

    fn reaches(&self, a: usize, b: usize) -> bool {
        self.network.group[a] == self.network.group[b]
            && self.machines[a].node.is_some()
            && self.machines[b].node.is_some()
    }

    fn are_neighbours(&self, a: usize, b: usize) -> bool {
        let distance = a.abs_diff(b).min(self.machines.len() - a.abs_diff(b));
        self.network.link_distances.is_none_or(|distances| distances.contains(&distance))
    }

    fn is_linked(&self, a: usize, b: usize) -> bool {
        let behind = &self.network.behind_nat;
        !(behind.contains(&a) && behind.contains(&b))
    }

    pub(crate) fn put_behind_nat(&mut self, nodes: impl IntoIterator<Item = usize>) {
        self.network.behind_nat = nodes.into_iter().collect();
        self.relink(&(0..self.machines.len()).collect::<Vec<_>>());
    }

    /// Signs a release of `web` and registers it with the checker, without submitting it.
    pub(crate) fn release(&mut self, sequence: u64, version: &str) -> (RolloutId, SignedFact) {
        let manifest = self.fixtures.manifest(sequence, version);
        self.sign(manifest)
    }

    /// Signs a manifest against the fleet's first census.
    pub(crate) fn sign(&mut self, manifest: Manifest) -> (RolloutId, SignedFact) {
        let Statement::Census(census) = self.fixtures.census.statement.clone() else { unreachable!() };
        self.sign_for(manifest, &census)
    }

    /// Signs a manifest that pins `census`.
    pub(crate) fn sign_for(&mut self, manifest: Manifest, census: &Census) -> (RolloutId, SignedFact) {
        let (rollout, fact) = self.fixtures.sign(manifest.clone());
        self.register_release_for(rollout, manifest, census);
        (rollout, fact.signed)
    }

    /// Registers an externally signed release with the checker, against the fleet's first census.
    pub(crate) fn register_release(&mut self, rollout: RolloutId, manifest: &Manifest) {
        let Statement::Census(census) = self.fixtures.census.statement.clone() else { unreachable!() };
        self.register_release_for(rollout, manifest.clone(), &census);
    }

    fn register_release_for(&mut self, rollout: RolloutId, manifest: Manifest, census: &Census) {
        let roster = Roster::draw(rollout, &manifest, census);
        let trees = manifest.trees().collect();
        let Manifest { component, order, select, version, .. } = manifest;
        self.checker
            .published
            .insert(rollout, Published { component, order, select, version, trees, roster });
    }

    /// Signs a release and submits it to node `at`.
    pub(crate) fn publish(&mut self, at: usize, sequence: u64, version: &str) -> RolloutId {
        let (rollout, fact) = self.release(sequence, version);
        assert_eq!(self.submit(at, fact), InputVerdict::Accepted);
        rollout
    }

    pub(crate) fn submit(&mut self, at: usize, fact: SignedFact) -> InputVerdict {
        let effects = self.input(at, Input::Submitted(fact));
        effects.expect("the node runs").verdict.expect("a verdict on what was submitted")
    }

    /// Signs a command and submits it to node `at`.
    pub(crate) fn command(&mut self, at: usize, rollout: RolloutId, instruction: Instruction) {
        self.checker.record_command(rollout, instruction);
        let command = self.fixtures.command(rollout, instruction);
        assert_eq!(self.submit(at, command), InputVerdict::Accepted);
    }

    /// Node indices, sorted by their rank in the rollout.
    pub(crate) fn rank_order(&self, rollout: RolloutId) -> Vec<usize> {
        let members = &self.checker.published[&rollout].roster.members;
        members.iter().map(|id| self.machines.iter().position(|m| m.id == *id).unwrap()).collect()
    }

    /// The node that leads a term.
    pub(crate) fn leader(&self, rollout: RolloutId, term: u32) -> usize {
        let id = self.checker.published[&rollout].roster.leader(term).unwrap();
        self.machines.iter().position(|m| m.id == id).unwrap()
    }

    pub(crate) fn status(&self, node: usize) -> Status {
        self.machines[node].node.as_ref().expect("the node runs").status(self.now)
    }

    pub(crate) fn rollout(&self, node: usize, rollout: RolloutId) -> Option<RolloutStatus> {
        self.status(node).rollouts.into_iter().find(|r| r.rollout == rollout)
    }

    pub(crate) fn stage(&self, node: usize, rollout: RolloutId) -> Option<Stage> {
        let core = self.machines[node].node.as_ref().expect("the node runs");
        core.standing(rollout).map(|progress| progress.stage)
    }

    /// Whether every running node is in this stage.
    pub(crate) fn all_at(&self, rollout: RolloutId, stage: Stage) -> bool {
        self.running().all(|node| self.stage(node, rollout) == Some(stage))
    }

    /// Whether every running node may sign.
    pub(crate) fn all_can_sign(&self) -> bool {
        self.running().all(|node| self.status(node).signing == Signing::Yes)
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.machines.len()).filter(|node| self.machines[*node].node.is_some())
    }

    /// The entries of a node's sync summary, which excludes beacons.
    pub(crate) fn summary_entries(&mut self, node: usize) -> Vec<Entry> {
        let from = self.machines[(node + 1) % self.machines.len()].id;
        let frame =
            Frame::Digest { digest: Digest([1; 32]), beacon: None, yours: None, equal: false }.encode();
        let input = Input::Received { from, via: Via::Direct, frame: &frame };
        let out = self.machines[node].node.as_mut().unwrap().effects_of(self.now, input);
        let mut entries = Vec::new();
        for frame in frames_of(&out) {
            if let Ok(Frame::Summary { entries: page, .. }) = Frame::decode(frame) {
                entries.extend(page);
            }
        }
        self.perform(node, &out);
        entries
    }

    /// Whether all running nodes hold the same facts.
    pub(crate) fn has_converged(&mut self) -> bool {
        let running: Vec<usize> = self.running().collect();
        let mut all: Vec<Vec<Entry>> = running.into_iter().map(|node| self.summary_entries(node)).collect();
        all.dedup();
        all.len() <= 1
    }

    /// The newest install record of `web`, whether pending or durable.
    pub(crate) fn installed(&self, node: usize) -> Installed {
        installed(&self.machines[node], &web())
    }

    /// Sets a version's health on a node, and schedules a probe result if the node runs it.
    pub(crate) fn set_unhealthy(&mut self, node: usize, version: &str, unhealthy: bool) {
        let tree = Digest::of(version.as_bytes());
        if unhealthy {
            self.unhealthy.insert((node, tree));
        } else {
            self.unhealthy.remove(&(node, tree));
        }
        if self.machines[node].runs.get(&web()) == Some(&tree) {
            self.schedule(node, 20, MachineEvent::Probed { component: web(), tree });
        }
    }

    /// Sets the disk mode. A healthy disk flushes its backlog.
    pub(crate) fn set_disk(&mut self, node: usize, mode: DiskMode) {
        self.machines[node].disk.mode = mode;
        if mode == DiskMode::Healthy
            && let Some(newest) = self.machines[node].disk.last_pending_write()
        {
            self.schedule(node, 1, MachineEvent::Flush(newest));
        }
    }

    pub(crate) fn advance(&mut self, span: Span) {
        self.run_until(span, |_| false);
    }

    /// Runs until `done` holds, or returns false after `limit`. `done` is checked at most once per virtual millisecond:
    /// checking after every frame would dominate the test's run time.
    pub(crate) fn run_until(&mut self, limit: Span, mut done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.now + limit;
        loop {
            let deadline = self.running().filter_map(|node| Some((self.deadline(node)?, node))).min();
            let queued = self.queue.first_key_value().map(|((at, _), _)| *at);
            let next = deadline.map(|(at, _)| at).into_iter().chain(queued).min().unwrap_or(end);
            if next > self.now && done(self) {
                return true;
            }
            if next >= end {
                self.now = end;
                return done(self);
            }
            self.now = self.now.max(next);
            if queued == Some(next) {
                let (_, (to, generation, event)) = self.queue.pop_first().unwrap();
                self.dispatch(to, generation, event);
            } else if let Some((_, node)) = deadline {
                let wakes = self.wakes.entry(node).or_insert((self.now, 0));
                *wakes = if wakes.0 == self.now { (self.now, wakes.1 + 1) } else { (self.now, 1) };
                assert!(wakes.1 < 4, "node {node} spins at {:?}", self.now);
                self.input(node, Input::Wake);
            }
        }
    }

    fn deadline(&self, node: usize) -> Option<Time> {
        self.machines[node].node.as_ref().and_then(Node::next_deadline)
    }

    fn schedule(&mut self, to: usize, milliseconds: u64, event: MachineEvent) {
        self.event_counter += 1;
        let at = self.now + Span::milliseconds(milliseconds);
        self.queue.insert((at, self.event_counter), (to, self.machines[to].generation, event));
    }

    fn dispatch(&mut self, to: usize, generation: u64, event: MachineEvent) {
        if let MachineEvent::Restart = event {
            return if self.machines[to].node.is_none() {
                self.start(to);
            };
        }
        if let MachineEvent::Frame { from, via, bytes } = event {
            if self.reaches(from, to) {
                self.frames_delivered += 1;
                let from = self.machines[from].id;
                self.input(to, Input::Received { from, via, frame: &bytes });
            }
            return;
        }
        if self.machines[to].generation != generation {
            return;
        }
        match event {
            MachineEvent::CheckInFailed => drop(self.input(to, Input::CheckInFailed)),
            MachineEvent::Flush(id) => self.flush(to, id),
            MachineEvent::Stored(rollout) => {
                let outcome = self.check_needs(to, rollout).and(self.check_free_space(to));
                self.input(to, Input::Stored { rollout, outcome });
            }
            MachineEvent::Staged(rollout) if self.up_to_date.contains(&to) => {
                self.input(to, Input::Unneeded(rollout));
            }
            MachineEvent::Staged(rollout) => {
                let outcome = self.check_free_space(to);
                self.input(to, Input::Staged { rollout, outcome });
            }
            MachineEvent::Activated { component, tree } => self.finish_activation(to, component, tree),
            MachineEvent::Probed { component, tree } => self.finish_probe(to, component, tree),
            MachineEvent::TunnelOpened { with } => {
                let Machine { id: peer, version, .. } = self.machines[with];
                self.input(to, Input::PeerRuns { peer, version });
            }
            MachineEvent::Frame { .. } | MachineEvent::Restart => {}
        }
    }

    /// Passes an input to a node and performs its effects. `None` if the node is down.
    pub(crate) fn input(&mut self, node: usize, input: Input<'_>) -> Option<Effects> {
        let now = self.now;
        let core = self.machines[node].node.as_mut()?;
        let out = core.effects_of(now, input);
        let deadline = core.next_deadline();
        assert!(deadline.is_none_or(|at| at > now), "node {node} asks for {deadline:?} at {now:?}");
        self.perform(node, &out);
        Some(out)
    }

    /// Time and node of the first matching event.
    pub(crate) fn first_event(&self, predicate: impl Fn(&Event) -> bool) -> Option<(Time, usize)> {
        self.events.iter().find(|(_, _, event)| predicate(event)).map(|(at, node, _)| (*at, *node))
    }

    pub(crate) fn count_events(&self, predicate: impl Fn(usize, &Event) -> bool) -> usize {
        self.events.iter().filter(|(_, node, event)| predicate(*node, event)).count()
    }
}

fn installed(machine: &Machine, component: &ComponentName) -> Installed {
    let of = |record: &Record| match record {
        Record::Installed { component: of, installed } if of == component => Some((**installed).clone()),
        _ => None,
    };
    let queued = machine.disk.queue.iter().rev().find_map(|work| match work {
        DiskOp::Write(_, record) => of(record),
        DiskOp::Forget(_) => None,
    });
    queued.or_else(|| machine.disk.durable.values().find_map(of)).unwrap_or_default()
}

/// Encodes a fact as a gossip frame.
pub(crate) fn gossip(fact: &Fact) -> Vec<u8> {
    Frame::Gossip(fact.signed.clone()).encode()
}

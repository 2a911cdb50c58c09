//! The world's side of replicas: which processes run where, an operator's directives, and S15, S16, S27, L7, L8 and L12.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::directive::{Demand, Directive, GroupId};
use groundswell_protocol::trust::names::ComponentName;

use super::World;
use crate::checkers::Property;
use crate::fleet::Release;
use crate::report::ReplicaFigures;
use crate::report::trace::OPERATOR;
use crate::scenario::releases::HealthModel;
use crate::scenario::replicas::{MACHINE_MEMORY, ReplicaSpec};
use crate::scenario::{Count, Lie, Selector};
use crate::time::Moment;

/// A fleet is at rest this long after the last change, which is longer than any lease.
const REST_MILLISECONDS: u64 = 30_000;

const NARRATED_NODES_MAX: u32 = 30;

/// It counts from the request to start it until it has stopped.
struct Process {
    tree: Digest,
    seat: Option<u16>,
}

struct Placed {
    spec: ReplicaSpec,
    processes: BTreeMap<u32, Process>,
    /// When each machine kills its exclusive process, whether or not its agent runs.
    kill_at: BTreeMap<u32, Moment>,
    /// Since when the wanted number has run.
    complete_since: Option<Moment>,
    /// Since when it has not, after it once did.
    short_since: Option<Moment>,
    /// Machines that got their seat for a reason. Trials of other components may put the start off for long.
    expected: BTreeSet<u32>,
}

impl Placed {
    fn running(&self, now: Moment) -> impl Iterator<Item = (u32, &Process)> {
        self.processes.iter().filter(move |(node, _)| self.runs(**node, now)).map(|(node, one)| (*node, one))
    }

    fn runs(&self, node: u32, now: Moment) -> bool {
        self.processes.contains_key(&node) && self.kill_at.get(&node).is_none_or(|at| now < *at)
    }
}

#[derive(Default)]
pub(super) struct Replicas {
    components: BTreeMap<ComponentName, Placed>,
    /// The latest in each register.
    directives: Vec<Directive>,
    /// The versions that came to a machine without a replica, when it knew that their release was done.
    pub(super) arrivals: BTreeSet<(u32, Digest)>,
    /// When a scenario's step or a rollout last did something, or a machine learned of a directive.
    pub(super) disturbed_at: Moment,
    figures: ReplicaFigures,
}

impl Replicas {
    pub(super) fn of(releases: &[Release]) -> Self {
        let placed = |release: &Release| {
            let placed = Placed {
                spec: release.spec.replicas?,
                processes: BTreeMap::new(),
                kill_at: BTreeMap::new(),
                complete_since: None,
                short_since: None,
                expected: BTreeSet::new(),
            };
            Some((release.spec.component.clone(), placed))
        };
        Self { components: releases.iter().filter_map(placed).collect(), ..Self::default() }
    }

    pub(super) fn are_used(&self) -> bool {
        !self.components.is_empty()
    }

    pub(super) fn has(&self, component: &ComponentName) -> bool {
        self.components.contains_key(component)
    }

    pub(super) fn figures(&self) -> Option<ReplicaFigures> {
        self.are_used().then_some(self.figures)
    }

    pub(super) fn on_crash(&mut self, node: u32) {
        for placed in self.components.values_mut() {
            placed.processes.remove(&node);
            placed.kill_at.remove(&node);
        }
    }

    /// New keys end what the old ones signed.
    pub(super) fn on_rotation(&mut self) {
        self.directives.clear();
    }

    fn taken(&self, node: u32, now: Moment) -> u64 {
        self.components.values().filter(|one| one.runs(node, now)).map(|one| u64::from(one.spec.takes)).sum()
    }

    /// Whether the machine refuses to start an exclusive replica.
    pub(super) fn has_lease_ended(&self, node: u32, component: &ComponentName, now: Moment) -> bool {
        let kill_at = self.components.get(component).and_then(|placed| placed.kill_at.get(&node));
        kill_at.is_some_and(|at| *at <= now)
    }

    fn demands(&self) -> impl Iterator<Item = &Demand> {
        self.directives.iter().filter(|one| !one.is_lifted).map(|one| &one.demand)
    }
}

impl World {
    pub(super) fn drain(&mut self, step: usize, who: Selector, lift: bool) {
        for node in self.select_machines(step, who) {
            let what = if lift { "lifts the drain of" } else { "drains" };
            let demand = Demand::Drain { node: self.fleet.nodes[node as usize] };
            self.direct(demand, lift, &format!("an operator {what} machine {node}"));
        }
    }

    pub(super) fn scale(&mut self, release: usize, count: Count) {
        let spec = &self.releases[release].spec;
        let replicas = u16::try_from(count.of(self.scenario.nodes)).unwrap_or(u16::MAX);
        let group = GroupId::of(&spec.component, &spec.select);
        let component = spec.component.clone();
        let what = format!("an operator wants {replicas} replicas of {component}");
        self.direct(Demand::Scale { group, component, replicas }, false, &what);
    }

    fn direct(&mut self, demand: Demand, is_lifted: bool, what: &str) {
        let policy = self.fleet.policy_version();
        let reason = String::new();
        let directive = Directive { register: 0, policy, counter: 0, demand, is_lifted, reason };
        let Some(directive) = directive.place(&self.replicas.directives) else { return };
        self.narrator.log(self.now, what);
        self.recorder.marked(self.now, OPERATOR, None, what);
        self.replicas.directives.retain(|other| other.register != directive.register);
        self.replicas.directives.push(directive.clone());
        self.submit(0, self.fleet.directive(directive), None);
    }

    pub(super) fn limit_replica(&mut self, node: u32, component: &ComponentName, until: Time) {
        let now = self.now;
        let at = self.machines[node as usize].clock.reaches(until.0.min(1 << 40));
        let Some(placed) = self.replicas.components.get_mut(component) else { return };
        if placed.kill_at.insert(node, at).is_some_and(|before| before <= now) {
            placed.processes.remove(&node);
        }
    }

    /// S15, S16, S27 and L8, when a machine is about to run `tree`.
    pub(super) fn start_replica(&mut self, node: u32, component: &ComponentName, tree: Digest) {
        let now = self.now;
        let seat = self.machines[node as usize].seat(component);
        let Some(placed) = self.replicas.components.get(component) else { return };
        let is_new = !placed.runs(node, now);
        let mut violations = Vec::new();
        let seat = placed.processes.get(&node).filter(|_| !is_new).map_or(seat, |process| process.seat);
        // A start after the time of the kill is refused.
        let is_refused = placed.kill_at.get(&node).is_some_and(|at| *at <= now);
        if is_new && placed.spec.exclusive && !is_refused {
            if seat.is_none() || !placed.kill_at.contains_key(&node) {
                violations.push((Property::S15, format!("starts {component} without a lease")));
            } else if let Some((other, _)) = placed.running(now).find(|(_, other)| other.seat == seat)
                && !self.gives_its_seat_away(other)
            {
                let have_grantors_changed = self.fleet.has_own_voters() && self.fleet.census_version() > 1;
                let property = if have_grantors_changed { Property::S27 } else { Property::S15 };
                violations.push((property, format!("starts {component} in the seat of machine {other}")));
            }
        }
        let taken = self.replicas.taken(node, now) + u64::from(placed.spec.takes);
        if is_new && taken > MACHINE_MEMORY {
            violations.push((Property::S16, format!("with {component} it uses {taken} of {MACHINE_MEMORY}")));
        }
        if is_new && !placed.expected.contains(&node) && !self.has_reason_to_move(placed) {
            violations.push((Property::L8, format!("starts {component} although nothing has changed")));
        }
        self.replicas.figures.started += u32::from(is_new);
        if is_new {
            self.narrate_replica(node, "starts", component);
        }
        if let Some(placed) = self.replicas.components.get_mut(component) {
            placed.processes.insert(node, Process { tree, seat });
        }
        for (property, what) in violations {
            self.checkers.record_violation(now, property, Some(node), what);
        }
    }

    /// The release of this version, if it has replicas and the machine knows that it is done.
    fn done_release_of(&self, node: u32, tree: Digest) -> Option<&Release> {
        let release = self.releases.iter().find(|one| one.tree == tree && one.spec.replicas.is_some())?;
        (self.endings.get(&(node, release.rollout)) == Some(&Ending::Done)).then_some(release)
    }

    /// Called when a machine has switched from `before` to another version.
    pub(super) fn note_arrival(&mut self, node: u32, before: Option<Digest>, tree: Digest) {
        if before.is_none() && self.done_release_of(node, tree).is_some() {
            self.replicas.arrivals.insert((node, tree));
        } else {
            self.replicas.arrivals.remove(&(node, tree));
        }
    }

    /// L12, when a machine is about to revert from `tree` to nothing.
    pub(super) fn check_supervision(&mut self, node: u32, tree: Digest) {
        let Some(release) = self.done_release_of(node, tree) else { return };
        if self.checkers.is_on_trial(node, release.rollout) && !self.is_liar(node) {
            let what = format!("gives up {}, which is done and has started here", release.spec.version);
            self.checkers.record_violation(self.now, Property::L12, Some(node), what);
        }
    }

    /// A liar that sends another's heartbeat as its own tells the grantors that it needs no seat.
    fn gives_its_seat_away(&self, node: u32) -> bool {
        self.liars.contains(&(node, Lie::Replays))
    }

    pub(super) fn end_replica(&mut self, node: u32, component: &ComponentName) {
        if self.replicas.components.get_mut(component).and_then(|one| one.processes.remove(&node)).is_some() {
            self.narrate_replica(node, "ends", component);
        }
    }

    fn narrate_replica(&mut self, node: u32, verb: &str, component: &ComponentName) {
        if self.scenario.nodes <= NARRATED_NODES_MAX {
            self.narrator.log(self.now, &format!("machine {node} {verb} its replica of {component}"));
        }
    }

    /// What a grantor makes of a component, to explain a violation.
    fn view_of(&self, release: &Release) -> Option<String> {
        let name = &release.spec.component;
        let mut views = self
            .fleet
            .grantors(release)
            .into_iter()
            .filter_map(|node| self.machines[node as usize].status(self.now));
        let group = views.next()?.placement.groups.into_iter().find(|group| group.component == *name)?;
        let unready = group.replicas.iter().filter(|one| !one.is_ready() || one.seat.is_none()).take(4);
        let unready: Vec<_> =
            unready.map(|one| (self.fleet.index_of(one.node), one.state, one.seat)).collect();
        Some(format!(
            "a grantor sees {} ready, {unready:?}, and the obstacles {:?}",
            group.ready(),
            group.obstacles
        ))
    }

    fn is_drained(&self, node: u32) -> bool {
        let drain = Demand::Drain { node: self.fleet.nodes[node as usize] };
        self.replicas.demands().any(|demand| *demand == drain)
    }

    fn has_reason_to_move(&self, placed: &Placed) -> bool {
        let needs_relief = placed.running(self.now).any(|(node, _)| self.is_drained(node));
        needs_relief || placed.complete_since.is_none_or(|since| !self.is_at_rest_since(since))
    }

    fn update_expected(&mut self, name: &ComponentName) {
        let Some(placed) = self.replicas.components.get(name) else { return };
        let has_reason = self.has_reason_to_move(placed);
        let expected = (0..self.scenario.nodes)
            .filter(|node| has_reason || placed.expected.contains(node))
            .filter(|node| {
                self.machines[*node as usize].seat(name).is_some() && !placed.runs(*node, self.now)
            })
            .collect();
        if let Some(placed) = self.replicas.components.get_mut(name) {
            placed.expected = expected;
        }
    }

    fn is_at_rest_since(&self, since: Moment) -> bool {
        let since = since.max(self.calm_since).max(self.replicas.disturbed_at).max(self.links.last_outage());
        let is_linked = |node| !self.machines[node as usize].is_on() || self.links.connected(0, node);
        self.now.milliseconds_since(since) >= REST_MILLISECONDS
            && self.faults.are_over()
            && self.liars.is_empty()
            && self.scenario.gossip
            && (1..self.scenario.nodes).all(is_linked)
            && self.releases.iter().all(|one| {
                one.spec.replicas.is_none()
                    || self.narrator.publisher(one.rollout).is_none()
                    || self.known_ending(one).is_some()
            })
    }

    /// The newest done release of each component with replicas.
    fn placed_releases(&self) -> impl Iterator<Item = (&Release, &Placed)> {
        self.replicas.components.iter().filter_map(|(name, placed)| {
            let own = self.releases.iter().filter(|one| one.spec.component == *name);
            let done = own.filter(|one| self.known_ending(one) == Some(Ending::Done));
            Some((done.max_by_key(|one| one.order)?, placed))
        })
    }

    fn wanted(&self, release: &Release, placed: &Placed) -> usize {
        let scaled = self.replicas.demands().find_map(|demand| match demand {
            Demand::Scale { component, replicas, .. } if *component == release.spec.component => {
                Some(*replicas)
            }
            _ => None,
        });
        scaled.unwrap_or(0).max(placed.spec.rules(self.scenario.nodes).min).into()
    }

    /// Once a second.
    pub(super) fn count_replicas(&mut self) {
        let now = self.now;
        let is_complete = |(release, placed): (&Release, &Placed)| {
            (release.spec.component.clone(), placed.running(now).count() >= self.wanted(release, placed))
        };
        for (name, is_complete) in self.placed_releases().map(is_complete).collect::<Vec<_>>() {
            self.update_expected(&name);
            let Some(placed) = self.replicas.components.get_mut(&name) else { continue };
            if is_complete {
                placed.complete_since.get_or_insert(now);
                let short = placed.short_since.take().map_or(0, |since| now.milliseconds_since(since));
                self.replicas.figures.longest_short_ms = self.replicas.figures.longest_short_ms.max(short);
            } else if placed.complete_since.take().is_some() {
                placed.short_since = Some(now);
            }
        }
    }

    /// L7: among the machines that reach most grantors, the wanted number runs, or as many as fit.
    pub(super) fn unsettled_replicas(&self) -> Option<(&Release, String)> {
        // A liar may keep a seat that it does not use, and directives need gossip to arrive in time.
        if !self.replicas.are_used() || !self.liars.is_empty() || !self.scenario.gossip {
            return None;
        }
        let now = self.now;
        let is_up = |node: u32| {
            let machine = &self.machines[node as usize];
            machine.is_on() && self.must_settle(node) && !machine.disk.rejects_files()
        };
        let counts = |node: &u32, grantors: &[u32]| {
            let reached = grantors
                .iter()
                .filter(|one| is_up(**one) && (*one == node || self.links.connected(*node, **one)));
            is_up(*node) && self.fleet.is_enrolled(*node) && reached.count() > grantors.len() / 2
        };
        self.placed_releases().find_map(|(release, placed)| {
            let grantors = self.fleet.grantors(release);
            let machines: Vec<u32> =
                self.machines_in_rings_of(release).filter(|node| counts(node, &grantors)).collect();
            let name = &release.spec.component;
            let wanted = self.wanted(release, placed);
            let (holders, others): (Vec<u32>, Vec<u32>) =
                machines.iter().partition(|node| placed.runs(**node, now));
            let fits = |node: &&u32| {
                !self.is_drained(**node)
                    && self.replicas.taken(**node, now) + u64::from(placed.spec.takes) <= MACHINE_MEMORY
                    && !self.failed.contains(&(**node, release.rollout))
                    && !self.machines[**node as usize].state_corrupted
            };
            let staying = holders.iter().filter(|node| !self.is_drained(**node)).count();
            let is_outdated = |node: &&u32| {
                placed.processes.get(*node).is_some_and(|process| process.tree != release.tree)
                    && !self.failed.contains(&(**node, release.rollout))
            };
            let what = if release.spec.health != HealthModel::Good
                || self.missing_data(release, &machines).is_some()
            {
                None
            } else if let Some(node) = others.iter().find(fits).filter(|_| staying < wanted) {
                Some(format!("{name} runs on {holders:?}; {wanted} are wanted, and machine {node} has room"))
            } else if staying >= wanted && holders.len() > wanted {
                Some(format!("{name} runs on {holders:?}; only {wanted} are wanted"))
            } else {
                holders
                    .iter()
                    .find(is_outdated)
                    .map(|node| format!("machine {node} runs another version of {name}"))
            };
            what.map(|what| (release, what))
        })
    }

    /// Returns whether L7 is violated.
    pub(super) fn report_unsettled_replicas(&mut self) -> bool {
        let Some((release, what)) = self.unsettled_replicas() else { return false };
        let what = format!("{what}; {}", self.view_of(release).unwrap_or_default());
        self.checkers.record_violation(self.now, Property::L7, None, what);
        true
    }
}

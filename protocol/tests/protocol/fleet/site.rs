//! A test fleet whose services have clients, and whose drivers count and measure their requests.

use std::fmt::Write as _;

use groundswell_protocol::facts::{TrialReport, WatchState};
use groundswell_protocol::measure::traffic::{Outcomes, RouteId, Traffic};
use groundswell_protocol::measure::{Histogram, Measurement, Metric, Missing, Sample};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::plan::{Enough, JUDGE_BY_OLD, Later, Plan, Rung, Watch};

use super::labelled::MINUTE;
use super::*;

pub(crate) const SECOND: Span = Span::seconds(1);
/// Requests a minute on one machine.
pub(crate) const BUSY: u64 = 3_000;
pub(crate) const QUIET: u64 = 12;
pub(crate) const OLD: &str = "web-1";
pub(crate) const NEW: &str = "web-2";

/// The pace of a deployment without a plan of its own.
pub(crate) fn everyday() -> Plan {
    let ladder = [1, 4, 16, 64].map(Rung::Nodes).into_iter().chain([Rung::Permille(1000)]).collect();
    Plan {
        ladder,
        whole_waves: true,
        trial_s: 30,
        enough: Some(Enough::default()),
        bake_s: 5,
        later: Some(Later { trial_s: 3, bake_s: 0 }),
        watch: Some(Watch::default()),
        judge: JUDGE_BY_OLD,
        hold_s: 600,
        beacon_ms: 2_000,
        ..plan()
    }
}

/// What a process does in one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conduct {
    Serves,
    /// Takes ten times as long.
    Lags,
    /// Its probes pass, and its requests fail.
    Fails,
    /// Its probes fail, and no request reaches it.
    IsDown,
    /// It ends, and is started again a second later.
    Crashes,
}

/// The process whose conduct is asked for.
pub(crate) struct Process<'a> {
    pub(crate) node: usize,
    pub(crate) component: &'a str,
    /// Since its last start.
    pub(crate) age: Span,
    pub(crate) now: Time,
    tree: Digest,
    machine: &'a Machine,
}

impl Process<'_> {
    pub(crate) fn is(&self, version: &str) -> bool {
        self.tree == Digest::of(version.as_bytes())
    }

    /// Whether any component of its machine runs this version.
    pub(crate) fn is_beside(&self, version: &str) -> bool {
        runs(self.machine, version)
    }
}

fn runs(machine: &Machine, version: &str) -> bool {
    machine.runs.values().any(|tree| *tree == Digest::of(version.as_bytes()))
}

/// What a driver knows of one version since it was switched to.
struct Meter {
    tree: Digest,
    generation: u64,
    started_at: Time,
    measured_at: Time,
    restarts: u32,
    is_down: bool,
    outcomes: Outcomes,
    /// By microseconds.
    times: BTreeMap<i64, u64>,
}

impl Meter {
    fn new(tree: Digest, generation: u64, now: Time) -> Self {
        Self {
            tree,
            generation,
            started_at: now,
            measured_at: now,
            restarts: 0,
            is_down: false,
            outcomes: Outcomes::default(),
            times: BTreeMap::new(),
        }
    }

    fn count(&mut self, conduct: Conduct, requests: u32) {
        let microseconds = match conduct {
            Conduct::Serves => 20_000,
            Conduct::Lags => 200_000,
            Conduct::Fails => return self.outcomes.errors += requests,
            Conduct::IsDown | Conduct::Crashes => return,
        };
        self.outcomes.successes += requests;
        self.outcomes.times.add(microseconds, requests);
        *self.times.entry(microseconds).or_default() += u64::from(requests);
    }

    /// `None` unless the probes' verdict has changed.
    fn probe(&mut self, conduct: Conduct, now: Time) -> Option<HealthReport> {
        if conduct == Conduct::Crashes {
            self.restarts += 1;
            self.started_at = now;
        }
        let is_down = matches!(conduct, Conduct::IsDown | Conduct::Crashes);
        let has_changed = std::mem::replace(&mut self.is_down, is_down) != is_down;
        has_changed.then(|| HealthReport {
            health: if is_down { Health::Unhealthy } else { Health::Healthy },
            numbers: HealthNumbers { restarts: self.restarts, ..HealthNumbers::default() },
            note: String::new(),
        })
    }

    fn take_round(&mut self, metrics: &[Metric], now: Time) -> (Traffic, Measurement) {
        self.measured_at = now;
        let outcomes = std::mem::take(&mut self.outcomes);
        let times = std::mem::take(&mut self.times);
        let sample = |metric: &Metric| match metric {
            Metric::ErrorRatio => Sample::Share { bad: outcomes.errors.into(), count: outcomes.requests() },
            Metric::Latency(_) => {
                Sample::Histogram(Histogram { buckets: times.clone().into_iter().collect(), sum: None })
            }
            Metric::FailedProbes => Sample::Level(0),
            _ => Sample::Missing(Missing::NotExposed),
        };
        let samples = metrics.iter().map(|metric| (metric.clone(), sample(metric))).collect();
        (Traffic { routes: vec![(RouteId::new(2, false), outcomes)] }, Measurement { samples, served: None })
    }
}

pub(crate) struct Site {
    pub(crate) fleet: Fleet,
    /// By node, the requests a minute to `web`.
    pub(crate) clients: Vec<u64>,
    pub(crate) failed_requests: u64,
    conduct: Box<dyn Fn(&Process<'_>) -> Conduct>,
    meters: BTreeMap<(usize, ComponentName), Meter>,
}

impl Site {
    /// Machines that have served these clients with `OLD` for a while.
    pub(crate) fn new(clients: &[u64]) -> Self {
        let mut site = Self::without_release(Fleet::labelled(clients.len(), |_| ("z", "r")), clients);
        site.establish(site.manifest("web", 1));
        site
    }

    pub(crate) fn without_release(fleet: Fleet, clients: &[u64]) -> Self {
        let conduct = Box::new(|_: &Process<'_>| Conduct::Serves);
        Self { fleet, clients: clients.to_vec(), failed_requests: 0, conduct, meters: BTreeMap::new() }
    }

    /// Rolls a release out at once, and lets it serve for long enough to be compared with.
    pub(crate) fn establish(&mut self, mut manifest: Manifest) -> RolloutId {
        manifest.plan = Plan { ladder: vec![Rung::Permille(1000)], trial_s: 3, bake_s: 0, ..manifest.plan };
        let rollout = self.fleet.publish_manifest(manifest);
        self.await_done(rollout);
        self.advance(MINUTE);
        rollout
    }

    pub(crate) fn manifest(&self, component: &str, sequence: u64) -> Manifest {
        self.fleet.manifest_of(component, sequence, everyday())
    }

    /// Publishes `NEW`.
    pub(crate) fn deploy(&mut self) -> RolloutId {
        self.deploy_with(|_| {})
    }

    pub(crate) fn deploy_with(&mut self, change: impl FnOnce(&mut Manifest)) -> RolloutId {
        let mut manifest = self.manifest("web", 2);
        change(&mut manifest);
        self.fleet.publish_manifest(manifest)
    }

    /// From now on the processes that `is_affected` behave like this, and all others serve.
    pub(crate) fn afflict(&mut self, conduct: Conduct, is_affected: impl Fn(&Process<'_>) -> bool + 'static) {
        self.conduct = Box::new(move |process| if is_affected(process) { conduct } else { Conduct::Serves });
    }

    pub(crate) fn set_conduct(&mut self, conduct: impl Fn(&Process<'_>) -> Conduct + 'static) {
        self.conduct = Box::new(conduct);
    }

    pub(crate) fn heal(&mut self) {
        self.afflict(Conduct::Serves, |_| true);
    }

    pub(crate) fn restart(&mut self, node: usize) {
        self.fleet.crash(node);
        self.fleet.start(node);
    }

    fn tick(&mut self) {
        self.fleet.advance(SECOND);
        self.finish_migrations();
        let second = self.fleet.now.0 / 1000;
        for node in Vec::from_iter(self.fleet.running()) {
            if let Some(zero) = self.fleet.wall_clocks.get(&node).filter(|_| second.is_multiple_of(60)) {
                self.fleet.input(node, Input::WallClock(zero + second));
            }
            for (component, tree) in self.fleet.machines[node].runs.clone() {
                self.serve(node, component, tree);
            }
        }
    }

    fn finish_migrations(&mut self) {
        for (node, rollout) in std::mem::take(&mut self.fleet.migrations) {
            self.fleet.input(node, Input::Migrated { rollout, outcome: Ok(()) });
        }
    }

    fn serve(&mut self, node: usize, component: ComponentName, tree: Digest) {
        let now = self.fleet.now;
        let machine = &self.fleet.machines[node];
        let fresh = || Meter::new(tree, machine.generation, now);
        let meter = self.meters.entry((node, component.clone())).or_insert_with(fresh);
        if (meter.tree, meter.generation) != (tree, machine.generation) {
            *meter = fresh();
        }
        let age = now.since(meter.started_at);
        let conduct =
            (self.conduct)(&Process { node, component: component.as_str(), age, now, tree, machine });
        let rate = if component == web() { self.clients[node] } else { 0 };
        let second = now.0 / 1000;
        let requests = (second + 1) * rate / 60 - second * rate / 60;
        meter.count(conduct, requests.try_into().unwrap());
        self.failed_requests += if conduct == Conduct::Fails { requests } else { 0 };

        let report = meter.probe(conduct, now);
        let wanted = machine.node.as_ref().and_then(|core| core.wanted(&component));
        let due = wanted.filter(|wanted| now >= meter.measured_at + wanted.every);
        let round = due.map(|wanted| meter.take_round(&wanted.metrics, now));
        if let Some(report) = report {
            self.fleet.input(node, Input::Probed { component: component.clone(), tree, report });
        }
        if let Some((traffic, measurement)) = round {
            self.fleet.input(node, Input::Counted { component: component.clone(), tree, traffic });
            self.fleet.input(node, Input::Measured { component, tree, measurement });
        }
    }

    pub(crate) fn advance(&mut self, span: Span) {
        (0..span.0 / 1000).for_each(|_| self.tick());
    }

    #[track_caller]
    pub(crate) fn await_that(&mut self, limit: Span, holds: impl Fn(&Self) -> bool) {
        let end = self.fleet.now + limit;
        while !holds(self) {
            assert!(self.fleet.now < end, "not within {limit:?}:\n{}", self.story());
            self.tick();
        }
    }

    /// Fails as soon as it does not hold.
    #[track_caller]
    pub(crate) fn assert_for(&mut self, span: Span, holds: impl Fn(&Self) -> bool) {
        for _ in 0..span.0 / 1000 {
            self.tick();
            assert!(holds(self), "no longer at {:?}:\n{}", self.fleet.now, self.story());
        }
    }

    /// Until all running machines have confirmed it.
    #[track_caller]
    pub(crate) fn await_done(&mut self, rollout: RolloutId) {
        self.await_that(MINUTE.times(10), |site| site.fleet.all_at(rollout, Stage::Confirmed));
    }

    #[track_caller]
    pub(crate) fn await_all_on(&mut self, version: &str, limit: Span) {
        self.await_that(limit, |site| site.all_run(version));
    }

    /// The running machines that run this version.
    pub(crate) fn runners(&self, version: &str) -> Vec<usize> {
        self.fleet.running().filter(|node| runs(&self.fleet.machines[*node], version)).collect()
    }

    pub(crate) fn all_run(&self, version: &str) -> bool {
        self.runners(version).len() == self.fleet.running().count()
    }

    pub(crate) fn is_stopped(&self, rollout: RolloutId) -> bool {
        self.fleet.running().any(|node| self.fleet.machines[node].stops.contains(&rollout))
    }

    pub(crate) fn is_done(&self, rollout: RolloutId) -> bool {
        self.fleet.seen(rollout).ending == Some(Ending::Done)
    }

    /// What the machine's own latest vote says.
    pub(crate) fn report(&self, node: usize, rollout: RolloutId) -> Option<TrialReport> {
        let votes = self.fleet.rollout(node, rollout)?.votes;
        votes.iter().find(|vote| vote.node == self.fleet.machines[node].id)?.trial
    }

    pub(crate) fn all_watch(&self, rollout: RolloutId, state: WatchState) -> bool {
        self.fleet
            .running()
            .all(|node| self.report(node, rollout).is_some_and(|report| report.watch == state))
    }

    pub(crate) fn first_switch(&self, rollout: RolloutId) -> Time {
        self.fleet.entered(rollout, Stage::Trial)[0].0
    }

    /// The latest events that explain a failed test.
    pub(crate) fn story(&self) -> String {
        let is_telling = |(_, node, event): &&(Time, usize, Event)| match event {
            Event::Stage { to, .. } => {
                !matches!(to, Stage::Fetching | Stage::Staging | Stage::Announcing | Stage::Activating)
            }
            Event::Holding { .. } | Event::Stopped { .. } | Event::Watched { .. } => *node == 0,
            _ => false,
        };
        let events = Vec::from_iter(self.fleet.events.iter().filter(is_telling));
        let mut story = String::new();
        for (at, node, event) in &events[events.len().saturating_sub(40)..] {
            writeln!(story, "{} ms, node {node}: {event:?}", at.0).unwrap();
        }
        story
    }
}

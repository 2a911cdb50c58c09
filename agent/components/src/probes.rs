//! Runs the plan's probes and the definition's, and tells the core how healthy the running version is.

use groundswell_measuring::Demand;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::trust::probe::{PROBE_TIME_MAX_MS, Probe, ProbeAction};
use groundswell_release::definition::Ready;
use groundswell_running::health::{Monitor, ProbeLog, ProbeTarget};
use groundswell_running::service::{OWN_BINARY, ServiceState, expand};
use tokio::sync::{mpsc, watch};

use crate::drivers::{Drivers, Judgement, Site};
use crate::jobs::Report;
use crate::listing::Listing;
use crate::measuring_task::MeasuringTask;
use crate::outbox::Outbox;
use crate::own_health::{OwnHealth, update, worsen};
use crate::record::StoppedBy;
use crate::version::Version;

/// Capacity of the queue of probe reports.
const REPORTS_MAX: usize = 8;
/// A readiness probe is made for the start, and is slowed down to this afterwards.
const READY_PERIOD_MIN_MS: u32 = 5_000;

/// For the engine's part in a command that runs in a container.
const ENGINE_ALLOWANCE_MS: u32 = 2_000;

/// Some probes while they run, or none. Dropping it ends them.
#[derive(Default)]
pub(crate) struct ProbeRun(Option<(Monitor, mpsc::Receiver<HealthReport>)>);

impl ProbeRun {
    /// One of the definition's probes. It is not measured, since a readiness probe fails at every start.
    pub(crate) fn unmeasured(site: &Site<'_>, version: &Version, probe: Probe) -> Self {
        Self::of(site, version, probe, &ProbeLog::default())
    }

    fn of(site: &Site<'_>, version: &Version, probe: Probe, log: &ProbeLog) -> Self {
        let mut probes = vec![probe];
        let target = aim(site, version, &mut probes);
        Self::start(site, probes, target, log)
    }

    fn start(site: &Site<'_>, probes: Vec<Probe>, target: ProbeTarget, log: &ProbeLog) -> Self {
        let (reports, received) = mpsc::channel(REPORTS_MAX);
        let monitor = Monitor::start_logged(probes, target, reports, log).inspect_err(|fault| {
            tracing::error!(component = site.installed().name(), "The probes cannot run: {fault}.");
        });
        Self(monitor.ok().map(|monitor| (monitor, received)))
    }

    fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Never returns without probes. Cancel-safe.
    pub(crate) async fn next(&mut self) -> HealthReport {
        if let Some((_, reports)) = &mut self.0
            && let Some(report) = reports.recv().await
        {
            return report;
        }
        std::future::pending().await
    }
}

/// Makes the probes reach this version alone, even while another one has most of the traffic.
fn aim(site: &Site<'_>, version: &Version, probes: &mut [Probe]) -> ProbeTarget {
    let public = site.supervisor().ports();
    let own = site.supervisor().own_ports();
    let mut program = version.probe_program(&own);
    program.forbidden.take_if(|_| version.has_only_own_commands(probes));
    for probe in probes {
        match &mut probe.action {
            ProbeAction::Http { port, .. } | ProbeAction::Tcp { port } => {
                let named = public.iter().zip(&own).find(|(public, _)| public.address.port() == *port);
                *port = named.map_or(*port, |(_, own)| own.address.port());
            }
            ProbeAction::Exec { command } if version.is_released => {
                command.iter_mut().for_each(|word| *word = expand(word, &program.environment));
                let allowance = program.container.as_ref().map_or(0, |_| ENGINE_ALLOWANCE_MS);
                probe.timeout_ms = probe.timeout_ms.saturating_add(allowance).min(PROBE_TIME_MAX_MS);
            }
            ProbeAction::Exec { .. } | ProbeAction::Process => {}
        }
    }
    ProbeTarget {
        program,
        directory: site.installed().service_folder(),
        addresses: own.iter().map(|port| port.address).collect(),
        service: version.definition.has_process().then(|| site.supervisor().status()),
        shim: OWN_BINARY.into(),
    }
}

pub(crate) enum ProbeEvent {
    /// Of the plan's probes.
    Health(HealthReport),
    Liveness(HealthReport),
    Readiness(HealthReport),
}

/// All that ends when the probes are stopped.
#[derive(Default)]
struct Round {
    health: ProbeRun,
    liveness: ProbeRun,
    readiness: ProbeRun,
    own: OwnHealth,
    /// The latest of `health`, as it came.
    latest: Option<HealthReport>,
    /// The liveness probe waits for the readiness probe, which runs in its place.
    awaits_readiness: bool,
    is_healthy: bool,
    last_failure: Option<String>,
}

pub(crate) struct Probes {
    /// What the core last asked for.
    plan: Option<(Digest, Vec<Probe>)>,
    round: Round,
    measuring: MeasuringTask,
    demand: watch::Receiver<Demand>,
    outbox: Outbox,
}

impl Probes {
    pub(crate) fn new(measuring: MeasuringTask, demand: watch::Receiver<Demand>, outbox: Outbox) -> Self {
        Self { plan: None, round: Round::default(), measuring, demand, outbox }
    }

    pub(crate) fn set_plan(&mut self, tree: Digest, probes: Vec<Probe>) {
        self.plan = Some((tree, probes));
    }

    /// The version that the core has installed.
    pub(crate) fn planned_tree(&self) -> Option<Digest> {
        self.plan.as_ref().map(|(tree, _)| *tree)
    }

    /// Whether the plan's probes run.
    pub(crate) fn are_on(&self) -> bool {
        self.round.health.is_on()
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.round.is_healthy
    }

    /// Until the next report.
    pub(crate) fn doubt_health(&mut self) {
        self.round.is_healthy = false;
    }

    pub(crate) fn last_failure(&self) -> Option<String> {
        self.round.last_failure.clone()
    }

    pub(crate) fn measuring(&mut self) -> &mut MeasuringTask {
        &mut self.measuring
    }

    /// Tells the measuring task what runs now.
    pub(crate) fn publish_subject(&mut self, site: &Site<'_>, drivers: &Drivers) {
        let planned = self.plan.as_ref().filter(|(tree, _)| Some(*tree) == site.installed().current());
        self.measuring.publish_subject(site, drivers, planned.map_or(&[], |(_, probes)| probes));
    }

    /// Also interrupts measuring.
    pub(crate) fn stop(&mut self) {
        self.measuring.interrupt();
        self.end_round();
    }

    pub(crate) async fn close(self) {
        self.measuring.close().await;
    }

    fn end_round(&mut self) {
        self.round = Round::default();
        self.outbox.show(|status| &mut status.failing, None);
        self.outbox.show(|status| &mut status.is_healthy, false);
    }

    /// Begins anew. A version that is not meant to run is reported without being probed.
    pub(crate) async fn start(&mut self, site: &Site<'_>, drivers: &mut Drivers) {
        self.end_round();
        self.follow_liveness(site, false);
        drivers.all().for_each(|driver| driver.begin_watching(site));
        let Some((tree, mut probes)) = self.plan.clone() else { return };
        let failure = drivers.iter().find_map(|driver| driver.known_failure(tree));
        let installed = site.installed();
        // After a rollback to the version that healing chose, it is the right one.
        let replacement = installed.describe_replacement().filter(|_| installed.current() != Some(tree));
        let (health, note) = match (&installed.record().stopped, failure.or(replacement)) {
            (Some(StoppedBy::Operator), _) => (Health::Unknown, "an operator stopped it".to_owned()),
            (Some(StoppedBy::Healing { why }), _) => (Health::Unhealthy, why.clone()),
            (None, Some(why)) => (Health::Unhealthy, why),
            (None, None) => {
                let Some(version) = site.running().filter(|version| version.tree == tree) else { return };
                let mut target = aim(site, version, &mut probes);
                for driver in drivers.of(&version.definition) {
                    driver.aim(site, version, &mut probes, &mut target);
                }
                self.round.health = ProbeRun::start(site, probes, target, self.measuring.probe_log());
                return;
            }
        };
        let report = HealthReport { health, numbers: HealthNumbers::default(), note };
        self.outbox.report(Report::Probed { tree, report }).await;
    }

    /// Cancel-safe.
    pub(crate) async fn next(&mut self) -> ProbeEvent {
        tokio::select! {
            biased;
            report = self.round.health.next() => ProbeEvent::Health(report),
            report = self.round.liveness.next() => ProbeEvent::Liveness(report),
            report = self.round.readiness.next() => ProbeEvent::Readiness(report),
        }
    }

    /// Returns whether [`Self::report`] has something new to say.
    pub(crate) fn take_in(&mut self, site: &Site<'_>, event: ProbeEvent) -> bool {
        match event {
            ProbeEvent::Health(report) => {
                self.round.latest = Some(report);
                true
            }
            ProbeEvent::Liveness(report) => self.take_in_liveness(site, report),
            ProbeEvent::Readiness(report) => update(&mut self.round.own.ready, report),
        }
    }

    /// Judges the latest report of the plan's probes by all else that is known, and sends it to the core. A trial does
    /// not pass before the version has had all traffic. `crashes` is set in a crash loop.
    pub(crate) async fn report(&mut self, site: &mut Site<'_>, drivers: &mut Drivers, crashes: Option<u32>) {
        let Some(mut report) = self.round.latest.clone() else { return };
        self.judge_service(site, &mut report, crashes);
        if drivers.judge(site, &mut report).await == Judgement::Outdated {
            return self.start(site, drivers).await;
        }
        let is_healthy = report.health == Health::Healthy;
        self.round.is_healthy = is_healthy;
        self.round.last_failure = (!is_healthy && !report.note.is_empty()).then(|| report.note.clone());
        let failing = (report.health == Health::Unhealthy).then(|| report.note.clone());
        self.outbox.show(|status| &mut status.failing, failing);
        self.outbox.show(|status| &mut status.is_healthy, is_healthy);
        match report.health {
            Health::Healthy => self.outbox.set_listing(Listing::Ready),
            Health::Unhealthy => self.outbox.set_listing(Listing::Unlisted),
            Health::Unknown => {}
        }
        if let Some(share) = site.supervisor().share().filter(|share| *share < 100 && is_healthy) {
            report.health = Health::Unknown;
            report.note = format!("healthy with {share} % of the traffic");
        }
        let steps = drivers.steps(site).unwrap_or_default();
        if let Some(why) = steps.failure {
            report.health = Health::Unhealthy;
            report.note = why;
        } else if let Some(step) = steps.under_way.filter(|_| report.health == Health::Unknown) {
            report.note = step;
        }
        if let Some((tree, _)) = self.plan {
            self.outbox.report(Report::Probed { tree, report }).await;
        }
    }

    fn judge_service(&self, site: &Site<'_>, report: &mut HealthReport, crashes: Option<u32>) {
        let Some(version) = site.running() else { return };
        let is_confirmed = site.installed().record().version(version.tree).is_some_and(|one| one.confirmed)
            && !self.demand.borrow().is_on_trial;
        self.round.own.judge(report, is_confirmed);
        // The build makes the trial outlast a delay, but older programs did not.
        let is_asked = version.definition.live.as_ref().is_some_and(|live| live.initial_delay_ms == 0);
        if is_asked && self.round.liveness.is_on() && self.round.own.live.is_none() {
            worsen(report, Health::Unknown, "its [live] probe has not answered yet");
        }
        // An old version that was kept running is the judge after a failure, and has not been asked since.
        if self.round.readiness.is_on() && self.round.own.ready.is_none() {
            worsen(report, Health::Unknown, "its [ready] probe has not answered yet");
        }
        let service = site.supervisor().status().borrow().clone();
        let exit = service.last_exit.as_deref().unwrap_or("without a trace");
        if let Some(exits) = crashes {
            worsen(report, Health::Unhealthy, &format!("it keeps ending ({exit}), {exits} times in a row"));
        } else if matches!(service.state, ServiceState::Waiting | ServiceState::GaveUp) {
            worsen(report, Health::Unknown, &format!("it ended ({exit})"));
        }
    }

    /// Forgets what the readiness probe has found.
    pub(crate) fn ask_readiness_afresh(&mut self, site: &Site<'_>) {
        self.round.readiness = ProbeRun::default();
        self.round.own.ready = None;
        self.follow_liveness(site, false);
    }

    /// Goes on asking whether it is ready, unless the liveness probe asks the same.
    fn follow_readiness(&mut self, site: &Site<'_>, serving: Option<&Version>) {
        match serving.map(|version| (version, &version.definition.ready, &version.definition.live)) {
            Some((version, Ready::Probe { probe, .. }, live))
                if live.as_ref().is_none_or(|live| live.action != probe.action) =>
            {
                if !self.round.readiness.is_on() {
                    let slow = Probe { period_ms: probe.period_ms.max(READY_PERIOD_MIN_MS), ..probe.clone() };
                    self.round.readiness = ProbeRun::unmeasured(site, version, slow);
                }
            }
            _ => self.round.readiness = ProbeRun::default(),
        }
    }

    /// Probes liveness while the service runs. A restarted process first gets its time to become ready.
    pub(crate) fn follow_liveness(&mut self, site: &Site<'_>, was_restarted: bool) {
        if was_restarted {
            self.round.awaits_readiness = true;
            self.round.readiness = ProbeRun::default();
        }
        let is_running = site.supervisor().status().borrow().state == ServiceState::Running;
        let serving = site.running().filter(|_| is_running);
        self.follow_readiness(site, serving);
        let Some((version, live)) =
            serving.and_then(|version| Some((version, version.definition.live.as_ref()?)))
        else {
            self.round.liveness = ProbeRun::default();
            return;
        };
        if !self.round.liveness.is_on() || was_restarted {
            self.round.liveness = match &version.definition.ready {
                Ready::Probe { probe, .. } if self.round.awaits_readiness => {
                    ProbeRun::unmeasured(site, version, probe.clone())
                }
                _ => {
                    self.round.awaits_readiness = false;
                    ProbeRun::of(site, version, live.clone(), self.measuring.probe_log())
                }
            };
        }
    }

    fn take_in_liveness(&mut self, site: &Site<'_>, report: HealthReport) -> bool {
        if let Some(Ready::Probe { within, .. }) = site.running().map(|version| &version.definition.ready)
            && self.round.awaits_readiness
        {
            if report.health == Health::Healthy || u128::from(report.numbers.after_ms) >= within.as_millis() {
                self.round.awaits_readiness = false;
                self.round.liveness = ProbeRun::default();
                self.follow_liveness(site, false);
            }
            return false;
        }
        if report.health == Health::Unhealthy {
            self.round.liveness = ProbeRun::default();
            site.supervisor().fail(&format!("its liveness probe failed: {}", report.note));
        }
        update(&mut self.round.own.live, report)
    }
}

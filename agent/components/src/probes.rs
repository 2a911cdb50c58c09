//! Runs the probes of the running version, and tells the core how healthy it is.
//!
//! Up to three sets run side by side: the plan's probes, and the definition's `[ready]` and `[live]`.
//! [`Probes::report`] joins their results with the service's exits and the drivers' judgement.

use groundswell_measuring::Demand;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::trust::probe::{PROBE_TIME_MAX_MS, Probe, ProbeAction};
use groundswell_release::definition::Ready;
use groundswell_running::health::{Monitor, ProbeLog, ProbeTarget};
use groundswell_running::service::{OWN_BINARY, ServiceState};
use tokio::sync::{mpsc, watch};

use crate::drivers::{Drivers, Judgement, Site};
use crate::jobs::Report;
use crate::listing::Listing;
use crate::measuring_task::MeasuringTask;
use crate::outbox::Outbox;
use crate::own_health::{OwnHealth, ReportContext, update, worsen};
use crate::record::{Direction, StoppedBy};
use crate::version::Version;
use crate::workers::is_taken_while_stopped;

/// How many probe reports may be queued.
const REPORTS_MAX: usize = 8;
/// A readiness probe is made for the start, and is slowed down to this afterwards.
const READY_PERIOD_MIN_MS: u32 = 5_000;

/// How much longer a probe's command may take in a container, for the engine's part in it.
const ENGINE_ALLOWANCE_MS: u32 = 2_000;

/// A set of probes while they run. The default runs none. Dropping it ends them.
#[derive(Default)]
pub(crate) struct ProbeRun(Option<(Monitor, mpsc::Receiver<HealthReport>)>);

impl ProbeRun {
    /// Starts one of the definition's probes without measuring it, since a readiness probe fails at every start.
    pub(crate) fn unmeasured(site: &Site<'_>, version: &Version, probe: Probe) -> Self {
        Self::measured(site, version, probe, &ProbeLog::default())
    }

    /// Starts one of the definition's probes, and counts its tries in `log`.
    fn measured(site: &Site<'_>, version: &Version, probe: Probe, log: &ProbeLog) -> Self {
        let mut probes = vec![probe];
        let target = aim(site, version, &mut probes);
        Self::start(site, probes, target, log)
    }

    fn start(site: &Site<'_>, probes: Vec<Probe>, target: ProbeTarget, log: &ProbeLog) -> Self {
        let (sender, reports) = mpsc::channel(REPORTS_MAX);
        match Monitor::start_logged(probes, target, sender, log) {
            Ok(monitor) => Self(Some((monitor, reports))),
            Err(fault) => {
                tracing::error!(component = site.installed().name(), "The probes cannot run: {fault}.");
                Self(None)
            }
        }
    }

    fn stop(&mut self) {
        self.0 = None;
    }

    fn probes_only_the_process(&self) -> bool {
        self.0.as_ref().is_some_and(|(monitor, _)| monitor.probes_only_the_process())
    }

    fn set_resting(&self, is_resting: bool) {
        if let Some((monitor, _)) = &self.0 {
            monitor.set_resting(is_resting);
        }
    }

    fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Waits for the next report, which is for ever if no probe runs. Cancel-safe.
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
    let public_ports = site.supervisor().ports();
    let own_ports = site.supervisor().own_ports();
    let mut program = version.probe_program(&own_ports);
    if version.has_only_own_commands(probes) {
        // A forbidden service that runs on is still watched by the probes of its definition.
        program.forbidden = None;
    }

    for probe in probes {
        match &mut probe.action {
            ProbeAction::Http { port, .. } | ProbeAction::Tcp { port } => {
                let mut pairs = public_ports.iter().zip(&own_ports);
                if let Some((_, own)) = pairs.find(|(public, _)| public.address.port() == *port) {
                    *port = own.address.port();
                }
            }
            ProbeAction::Exec { .. } if version.is_released => {
                let allowance = if program.container.is_some() { ENGINE_ALLOWANCE_MS } else { 0 };
                probe.timeout_ms = probe.timeout_ms.saturating_add(allowance).min(PROBE_TIME_MAX_MS);
            }
            ProbeAction::Exec { .. } | ProbeAction::Process => {}
        }
    }
    ProbeTarget {
        program,
        expands_variables: version.is_released,
        directory: site.installed().service_folder(),
        addresses: own_ports.iter().map(|port| port.address).collect(),
        service: version.definition.has_process().then(|| site.supervisor().status()),
        shim: OWN_BINARY.into(),
    }
}

/// A report from one of the three sets of probes.
pub(crate) enum ProbeEvent {
    Planned(HealthReport),
    Liveness(HealthReport),
    Readiness(HealthReport),
}

/// The probes that run, and their results. All of it is dropped when they are stopped.
#[derive(Default)]
struct Round {
    planned: ProbeRun,
    liveness: ProbeRun,
    readiness: ProbeRun,
    own: OwnHealth,
    /// The latest report of the plan's probes, as it came.
    latest: Option<HealthReport>,
    /// The liveness probe waits for the readiness probe, which runs in its place.
    awaits_readiness: bool,
    is_healthy: bool,
    /// The core was last told that it is healthy, which also takes all traffic and the drivers' steps.
    has_passed: bool,
    last_failure: Option<String>,
}

pub(crate) struct Probes {
    /// The version and the probes that the core last asked for.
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

    /// Returns the version that the core has installed.
    pub(crate) fn planned_tree(&self) -> Option<Digest> {
        self.plan.as_ref().map(|(tree, _)| *tree)
    }

    /// Returns whether the plan's probes run.
    pub(crate) fn are_on(&self) -> bool {
        self.round.planned.is_on()
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.round.is_healthy
    }

    /// Stops counting the version as healthy, until the next report.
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
        let planned = match &self.plan {
            Some((tree, probes)) if site.installed().current() == Some(*tree) => probes.as_slice(),
            _ => &[],
        };
        self.measuring.publish_subject(site, drivers, planned);
    }

    /// Has the probes report seldom while only a change in what they find can change the verdict.
    pub(crate) fn pace(&self, drivers: &Drivers) {
        let round = &self.round;
        // Only a report lists a service again that has withdrawn.
        let is_listed = self.outbox.status().listing == Listing::Ready;
        let is_well = is_listed && round.is_healthy && round.has_passed && !round.awaits_readiness;
        let is_judged = self.demand.borrow().is_on_trial || drivers.iter().any(|driver| driver.is_watchful());
        for run in [&round.planned, &round.liveness, &round.readiness] {
            run.set_resting(is_well && !is_judged);
        }
    }

    /// Stops all probes, and interrupts measuring.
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

    /// Starts all probes anew. A version that is not meant to run is reported without being probed.
    pub(crate) async fn start(&mut self, site: &Site<'_>, drivers: &mut Drivers) {
        self.end_round();
        self.follow_service(site);
        for driver in drivers.iter_mut() {
            driver.begin_watching(site);
        }

        let Some((tree, mut probes)) = self.plan.clone() else { return };
        if let Some(report) = report_without_probing(site, drivers, tree) {
            self.outbox.report(Report::Probed { tree, report }).await;
            return;
        }

        let Some(version) = site.running().filter(|version| version.tree == tree) else { return };
        let mut target = aim(site, version, &mut probes);
        for driver in drivers.handling(&version.definition) {
            driver.aim(site, version, &mut probes, &mut target);
        }
        self.round.planned = ProbeRun::start(site, probes, target, self.measuring.probe_log());
    }

    /// Waits for the next report of any probe. Cancel-safe.
    pub(crate) async fn next(&mut self) -> ProbeEvent {
        tokio::select! {
            biased;
            report = self.round.planned.next() => ProbeEvent::Planned(report),
            report = self.round.liveness.next() => ProbeEvent::Liveness(report),
            report = self.round.readiness.next() => ProbeEvent::Readiness(report),
        }
    }

    /// Stores a probe's report. Returns whether [`Self::report`] has something new to say.
    pub(crate) fn handle_event(&mut self, site: &Site<'_>, event: ProbeEvent) -> bool {
        match event {
            ProbeEvent::Planned(report) => {
                self.round.latest = Some(report);
                true
            }
            ProbeEvent::Liveness(report) => self.handle_liveness_report(site, report),
            ProbeEvent::Readiness(report) => update(&mut self.round.own.ready, report),
        }
    }

    /// Judges the latest report of the plan's probes by all else that is known, and sends it to the core. `crashes`
    /// is set in a crash loop.
    pub(crate) async fn report(&mut self, site: &mut Site<'_>, drivers: &mut Drivers, crashes: Option<u32>) {
        let Some(mut report) = self.round.latest.clone() else { return };
        self.judge_service(site, &mut report, crashes);
        if drivers.judge(site, &mut report).await == Judgement::Outdated {
            self.start(site, drivers).await;
            return;
        }
        self.publish_health(&report);

        judge_trial_progress(site, drivers, &mut report);
        self.round.has_passed = report.health == Health::Healthy;
        if let Some((tree, _)) = self.plan {
            self.outbox.report(Report::Probed { tree, report }).await;
        }
    }

    /// Remembers the verdict, and shows it in the status and to lookups.
    fn publish_health(&mut self, report: &HealthReport) {
        let is_healthy = report.health == Health::Healthy;
        self.round.is_healthy = is_healthy;
        self.round.last_failure =
            if is_healthy || report.note.is_empty() { None } else { Some(report.note.clone()) };

        let failing = if report.health == Health::Unhealthy { Some(report.note.clone()) } else { None };
        self.outbox.show(|status| &mut status.failing, failing);
        self.outbox.show(|status| &mut status.is_healthy, is_healthy);
        match report.health {
            Health::Healthy => self.outbox.set_listing(Listing::Ready),
            Health::Unhealthy => self.outbox.set_listing(Listing::Unlisted),
            Health::Unknown => {}
        }
    }

    /// Adds the service's own probes and its exits to the report.
    fn judge_service(&self, site: &Site<'_>, report: &mut HealthReport, crashes: Option<u32>) {
        let Some(version) = site.running() else { return };
        let recorded = site.installed().record().version(version.tree);
        let was_confirmed = recorded.is_some_and(|recorded| recorded.confirmed);
        let context = ReportContext {
            is_confirmed: was_confirmed && !self.demand.borrow().is_on_trial,
            probes_only_the_process: self.round.planned.probes_only_the_process(),
        };
        self.round.own.judge(report, context);

        // The build makes the trial outlast a delay, but older programs did not.
        let starts_at_once = version.definition.live.as_ref().is_some_and(|live| live.initial_delay_ms == 0);
        if starts_at_once && self.round.liveness.is_on() && self.round.own.live.is_none() {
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
            worsen(report, Health::Unknown, &format!("it exited ({exit})"));
        }
    }

    /// Forgets what the readiness probe has found.
    pub(crate) fn ask_readiness_afresh(&mut self, site: &Site<'_>) {
        self.round.readiness.stop();
        self.round.own.ready = None;
        self.follow_service(site);
    }

    /// Gives a process that was restarted its time to become ready, before its liveness is probed.
    pub(crate) fn follow_restart(&mut self, site: &Site<'_>) {
        self.round.awaits_readiness = true;
        self.round.readiness.stop();
        self.round.liveness.stop();
        self.follow_service(site);
    }

    /// Runs the definition's probes while the service runs, and stops them while it does not.
    pub(crate) fn follow_service(&mut self, site: &Site<'_>) {
        let is_running = site.supervisor().status().borrow().state == ServiceState::Running;
        if is_running && let Some(version) = site.running() {
            self.keep_probing_readiness(site, version);
            self.keep_probing_liveness(site, version);
        } else {
            self.round.readiness.stop();
            self.round.liveness.stop();
        }
    }

    fn keep_probing_readiness(&mut self, site: &Site<'_>, version: &Version) {
        let Ready::Probe { probe, .. } = &version.definition.ready else {
            self.round.readiness.stop();
            return;
        };
        let liveness_asks_the_same =
            version.definition.live.as_ref().is_some_and(|live| live.action == probe.action);
        if liveness_asks_the_same {
            self.round.readiness.stop();
        } else if !self.round.readiness.is_on() {
            let slow = Probe { period_ms: probe.period_ms.max(READY_PERIOD_MIN_MS), ..probe.clone() };
            self.round.readiness = ProbeRun::unmeasured(site, version, slow);
        }
    }

    fn keep_probing_liveness(&mut self, site: &Site<'_>, version: &Version) {
        let Some(live) = &version.definition.live else {
            self.round.liveness.stop();
            return;
        };
        if self.round.liveness.is_on() {
            return;
        }

        if self.round.awaits_readiness
            && let Ready::Probe { probe, .. } = &version.definition.ready
        {
            self.round.liveness = ProbeRun::unmeasured(site, version, probe.clone());
        } else {
            self.round.awaits_readiness = false;
            self.round.liveness = ProbeRun::measured(site, version, live.clone(), self.measuring.probe_log());
        }
    }

    /// Fails the service if its liveness probe has failed. Returns whether the verdict may have changed.
    fn handle_liveness_report(&mut self, site: &Site<'_>, report: HealthReport) -> bool {
        if let Some(version) = site.running()
            && matches!(version.definition.ready, Ready::Probe { .. })
            && self.round.awaits_readiness
        {
            // This report is from the readiness probe, which runs in the liveness probe's place.
            let has_timed_out =
                u128::from(report.numbers.after_ms) >= site.time_to_start(version).as_millis();
            if report.health == Health::Healthy || has_timed_out {
                self.round.awaits_readiness = false;
                self.round.liveness.stop();
                self.follow_service(site);
            }
            return false;
        }

        if report.health == Health::Unhealthy {
            self.round.liveness.stop();
            site.supervisor().fail(&format!("its liveness probe failed: {}", report.note));
        }
        update(&mut self.round.own.live, report)
    }
}

/// Returns the report on a version that is stopped, has failed, or was replaced by healing.
fn report_without_probing(site: &Site<'_>, drivers: &Drivers, tree: Digest) -> Option<HealthReport> {
    let (health, note) = match &site.installed().record().stopped {
        Some(StoppedBy::Operator) if site.installed().definition_of(tree).is_removal() => return None,
        Some(StoppedBy::Operator) => return Some(report_of_stopped(site, tree)),
        Some(StoppedBy::Healing { why }) => (Health::Unhealthy, why.clone()),
        // Its failed probes would count against the next takeover, which may have the same files.
        None if site.installed().outbox().status().is_with_compose => {
            (Health::Unknown, "it was rolled back to Compose".to_owned())
        }
        None => (Health::Unhealthy, known_failure(site, drivers, tree)?),
    };
    Some(HealthReport { health, numbers: HealthNumbers::default(), note })
}

fn report_of_stopped(site: &Site<'_>, tree: Digest) -> HealthReport {
    let installed = site.installed();
    let rolls_back =
        installed.record().switch.is_some_and(|switch| switch.direction == Some(Direction::Back));
    let needs_no_trial = is_taken_while_stopped(&installed.definition_of(tree), rolls_back);
    let numbers = if needs_no_trial { HealthNumbers::UNSTARTED } else { HealthNumbers::default() };
    HealthReport { health: Health::Unknown, numbers, note: "an operator stopped it".to_owned() }
}

fn known_failure(site: &Site<'_>, drivers: &Drivers, tree: Digest) -> Option<String> {
    if let Some(why) = drivers.iter().find_map(|driver| driver.known_failure(tree)) {
        return Some(why);
    }
    // After a rollback to the version that healing chose, it is the right one.
    if site.installed().current() == Some(tree) {
        return None;
    }
    site.installed().describe_replacement()
}

/// Keeps a trial from passing before the version has had all traffic, and adds how the drivers' steps of it stand.
fn judge_trial_progress(site: &Site<'_>, drivers: &Drivers, report: &mut HealthReport) {
    if report.health == Health::Healthy
        && let Some(share) = site.supervisor().share()
        && share < 100
    {
        report.health = Health::Unknown;
        report.note = format!("healthy with {share} % of the traffic");
    }

    let Some(steps) = drivers.steps(site) else { return };
    if let Some(why) = steps.failure {
        report.health = Health::Unhealthy;
        report.note = why;
    } else if report.health == Health::Unknown
        && let Some(step) = steps.under_way
    {
        report.note = step;
    } else if let Some(why) = steps.doubt
        && site.installed().outbox().status().is_on_trial()
    {
        worsen(report, Health::Unknown, why);
    }
}

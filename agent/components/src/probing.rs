//! Runs the plan's probes and the definition's, for the core and for healing.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_release::definition::Ready;
use groundswell_running::health::{Monitor, ProbeLog, ProbeTarget};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{OWN_BINARY, ServiceState, expand, port_variables};
use tokio::sync::mpsc;

use crate::own_health::{OwnHealth, update, worsen};
use crate::record::StoppedBy;
use crate::version::Version;
use crate::worker::{Report, Worker};

/// Capacity of the queue of probe reports.
const REPORTS_MAX: usize = 8;
/// A readiness probe is made for the start, and is slowed down to this afterwards.
const READY_PERIOD_MIN_MS: u32 = 5_000;

pub(super) type Probes = Option<(Monitor, mpsc::Receiver<HealthReport>)>;

#[derive(Default)]
pub(super) struct Probing {
    /// What the core last asked for.
    pub(super) plan: Option<(Digest, Vec<Probe>)>,
    pub(super) health: Probes,
    pub(super) liveness: Probes,
    pub(super) readiness: Probes,
    own: OwnHealth,
    /// The latest of `health`, as it came.
    latest: Option<HealthReport>,
    /// The liveness probe waits for the readiness probe, which runs in its place.
    awaits_readiness: bool,
    pub(super) is_healthy: bool,
    pub(super) last_failure: Option<String>,
}

/// Never returns without probes. Cancel-safe.
pub(super) async fn next_report(probes: &mut Probes) -> HealthReport {
    if let Some((_, reports)) = probes
        && let Some(report) = reports.recv().await
    {
        return report;
    }
    std::future::pending().await
}

impl Worker {
    /// Also interrupts measuring.
    pub(super) fn stop_probes(&mut self) {
        self.measuring.interrupt();
        self.drop_probes();
    }

    fn drop_probes(&mut self) {
        self.context.status.send_if_modified(|status| {
            status.failing.take().is_some() | std::mem::take(&mut status.is_healthy)
        });
        self.probing = Probing { plan: self.probing.plan.take(), ..Probing::default() };
    }

    pub(super) async fn start_probes(&mut self) {
        self.drop_probes();
        self.follow_liveness(false);
        self.begin_watching();
        let Some((tree, probes)) = self.probing.plan.clone() else { return };
        let failed_agent = self.context.launched.as_ref().and_then(|launched| launched.failure_of(tree));
        let (health, note) =
            match (&self.record.stopped, failed_agent.or_else(|| self.describe_replacement())) {
                (Some(StoppedBy::Operator), _) => (Health::Unknown, "an operator stopped it".to_owned()),
                (Some(StoppedBy::Healing { why }), _) => (Health::Unhealthy, why.clone()),
                (None, Some(why)) => (Health::Unhealthy, why),
                (None, None) => {
                    let version = self.running.as_ref().filter(|version| version.tree == tree);
                    self.probing.health = version.and_then(|version| self.monitor(version, probes, true));
                    return;
                }
            };
        let report = HealthReport { health, numbers: HealthNumbers::default(), note };
        self.context.report(Report::Probed { tree, report }).await;
    }

    /// A trial does not pass before the version has had all traffic.
    pub(super) async fn handle_health(&mut self, mut report: HealthReport) {
        if !self.follow_readers(&mut report).await {
            return;
        }
        self.probing.latest = Some(report.clone());
        self.judge_service(&mut report);
        self.judge_agent(&mut report);
        self.judge_packages(&mut report);
        self.judge_by_readers(&mut report);
        self.judge_boot(&mut report).await;
        let failing = (report.health == Health::Unhealthy).then(|| report.note.clone());
        self.context
            .status
            .send_if_modified(|status| std::mem::replace(&mut status.failing, failing) != status.failing);
        self.probing.last_failure =
            (report.health != Health::Healthy && !report.note.is_empty()).then(|| report.note.clone());
        self.probing.is_healthy = report.health == Health::Healthy;
        let is_healthy = self.probing.is_healthy;
        self.context
            .status
            .send_if_modified(|status| std::mem::replace(&mut status.is_healthy, is_healthy) != is_healthy);
        if let Some(share) = self.supervisor.share().filter(|share| *share < 100 && self.probing.is_healthy) {
            (report.health, report.note) =
                (Health::Unknown, format!("healthy with {share} % of the traffic"));
        }
        self.judge_steps(&mut report);
        if let Some((tree, _)) = self.probing.plan {
            self.context.report(Report::Probed { tree, report }).await;
        }
    }

    fn judge_service(&self, report: &mut HealthReport) {
        let Some(version) = &self.running else { return };
        let is_confirmed = self.record.version(version.tree).is_some_and(|version| version.confirmed)
            && !self.context.demand.borrow().is_on_trial;
        self.probing.own.judge(report, is_confirmed);
        // The build makes the trial outlast a delay, but older programs did not.
        let is_asked = version.definition.live.as_ref().is_some_and(|live| live.initial_delay_ms == 0);
        if is_asked && self.probing.liveness.is_some() && self.probing.own.live.is_none() {
            worsen(report, Health::Unknown, "its [live] probe has not answered yet");
        }
        let service = self.supervisor.status().borrow().clone();
        let exit = service.last_exit.as_deref().unwrap_or("without a trace");
        if let Some(exits) = self.healing.crash_loop(self.instance_count(version)) {
            worsen(report, Health::Unhealthy, &format!("it keeps ending ({exit}), {exits} times in a row"));
        } else if matches!(service.state, ServiceState::Waiting | ServiceState::GaveUp) {
            worsen(report, Health::Unknown, &format!("it ended ({exit})"));
        }
    }

    /// Forgets the exits so far, and what the readiness probe has found.
    pub(super) fn judge_afresh(&mut self) {
        self.healing.forget_crashes();
        (self.probing.readiness, self.probing.own.ready) = (None, None);
        self.follow_liveness(false);
    }

    /// Goes on asking whether it is ready, unless the liveness probe asks the same.
    fn follow_readiness(&mut self) {
        let version = self.running.as_ref().filter(|_| self.is_running());
        let wanted = version.and_then(|version| match &version.definition.ready {
            Ready::Probe { probe, .. }
                if version.definition.live.as_ref().is_none_or(|live| live.action != probe.action) =>
            {
                Some((
                    version,
                    Probe { period_ms: probe.period_ms.max(READY_PERIOD_MIN_MS), ..probe.clone() },
                ))
            }
            _ => None,
        });
        if wanted.is_none() || self.probing.readiness.is_none() {
            self.probing.readiness =
                wanted.and_then(|(version, probe)| self.monitor(version, vec![probe], false));
        }
    }

    pub(super) async fn handle_readiness(&mut self, report: HealthReport) {
        if update(&mut self.probing.own.ready, report) {
            self.report_again().await;
        }
    }

    pub(super) async fn report_again(&mut self) {
        if let Some(report) = self.probing.latest.clone() {
            self.handle_health(report).await;
        }
    }

    /// Probes liveness while the service runs. A restarted process first gets its time to become ready.
    pub(super) fn follow_liveness(&mut self, was_restarted: bool) {
        self.probing.awaits_readiness |= was_restarted;
        self.probing.readiness.take_if(|_| was_restarted);
        self.follow_readiness();
        let version = self.running.as_ref().filter(|_| self.is_running());
        let Some((version, live)) =
            version.and_then(|version| Some((version, version.definition.live.as_ref()?)))
        else {
            self.probing.liveness = None;
            return;
        };
        if self.probing.liveness.is_none() || was_restarted {
            let probe = match &version.definition.ready {
                Ready::Probe { probe, .. } if self.probing.awaits_readiness => probe,
                _ => {
                    self.probing.awaits_readiness = false;
                    live
                }
            };
            self.probing.liveness =
                self.monitor(version, vec![probe.clone()], !self.probing.awaits_readiness);
        }
    }

    pub(super) async fn handle_liveness(&mut self, report: HealthReport) {
        if let Some(Ready::Probe { within, .. }) =
            self.running.as_ref().map(|version| &version.definition.ready)
            && self.probing.awaits_readiness
        {
            if report.health == Health::Healthy || u128::from(report.numbers.after_ms) >= within.as_millis() {
                (self.probing.awaits_readiness, self.probing.liveness) = (false, None);
                self.follow_liveness(false);
            }
            return;
        }
        if report.health == Health::Unhealthy {
            self.probing.liveness = None;
            self.supervisor.fail(&format!("its liveness probe failed: {}", report.note));
        }
        if update(&mut self.probing.own.live, report) {
            self.report_again().await;
        }
    }

    /// Folder, user and environment of exec probes and of the commands of metrics.
    pub(super) fn probe_program(&self, version: &Version) -> Program {
        let own = self.supervisor.own_ports();
        let Program { slot, account, secrets, secret_variables, mut environment, forbidden, .. } =
            version.base.clone();
        if version.is_released {
            environment.extend(own.iter().flat_map(|port| port_variables(&port.name, port.address)));
        } else {
            environment.retain(|name, _| {
                !version.definition.environment.contains_key(name) || name.ends_with("_DIRECTORY")
            });
        }
        Program { slot, account, secrets, secret_variables, environment, forbidden, ..Program::default() }
    }

    /// The probes reach this version alone, even while another one has most of the traffic. A readiness probe is not
    /// measured, since it fails at every start.
    pub(super) fn monitor(&self, version: &Version, mut probes: Vec<Probe>, is_measured: bool) -> Probes {
        let (public, own) = (self.supervisor.ports(), self.supervisor.own_ports());
        let mut program = self.probe_program(version);
        program.forbidden.take_if(|_| version.has_only_own_commands(&probes));
        // The launcher watches the agent's process.
        probes.retain(|probe| self.context.launched.is_none() || probe.action != ProbeAction::Process);
        for probe in &mut probes {
            match &mut probe.action {
                ProbeAction::Http { port, .. } | ProbeAction::Tcp { port } => {
                    let named = public.iter().zip(&own).find(|(public, _)| public.address.port() == *port);
                    *port = named.map_or(*port, |(_, own)| own.address.port());
                }
                ProbeAction::Exec { command } if version.is_released => {
                    command.iter_mut().for_each(|word| *word = expand(word, &program.environment));
                }
                ProbeAction::Exec { .. } | ProbeAction::Process => {}
            }
        }
        let mut target = ProbeTarget {
            program,
            directory: self.context.data.join("services").join(self.name()),
            addresses: own.iter().map(|port| port.address).collect(),
            service: version.definition.has_process().then(|| self.supervisor.status()),
            shim: OWN_BINARY.into(),
        };
        self.aim_at_reader(version, &mut probes, &mut target);
        let (reports, received) = mpsc::channel(REPORTS_MAX);
        let log = if is_measured { self.measuring.probes.clone() } else { ProbeLog::default() };
        let monitor = Monitor::start_logged(probes, target, reports, &log)
            .inspect_err(|fault| tracing::error!(component = self.name(), "The probes cannot run: {fault}."));
        Some((monitor.ok()?, received))
    }
}

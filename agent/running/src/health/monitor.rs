//! Runs a component's probes: one task per probe, and one that aggregates their results into reports.

use super::counts::{ProbeCounter, ProbeLog};
use super::endpoint::resolve_endpoint;
use super::note::note;
use super::process::ProcessWatch;
use super::tally::{Tally, explanation, overall_health};
use super::{exec, http};
use crate::beat;
use crate::service::ServiceStatus;
use crate::service::freeze::frozen_time;
use crate::service::runner::Program;
use groundswell_api::output::WithOutput;
use groundswell_protocol::facts::health::{HealthNumbers, HealthReport};
use groundswell_protocol::trust::probe::{Probe, ProbeAction, ProbeFault, check_probes};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Report interval while the health is unchanged.
const REPORT_PERIOD: Duration = Duration::from_secs(1);
/// The same after [`Monitor::set_resting`].
const RESTING_REPORT_PERIOD: Duration = Duration::from_secs(10);
/// Queued results. A full queue delays a probe's next attempt.
const QUEUED_ATTEMPTS_MAX: usize = 32;
/// The default process probe. One failure is enough, because an observed exit is conclusive.
const IMPLICIT_PERIOD_MS: u32 = 500;
const IMPLICIT_SUCCESSES: u32 = 2;
const IMPLICIT_FAILURES: u32 = 1;

/// The component version to probe.
#[derive(Clone, Debug)]
pub struct ProbeTarget {
    /// Folder, user and environment of exec probes.
    pub program: Program,
    /// Whether `${NAME}` in a command stands for a variable of `program`. Messages show the command as it is written, since
    /// they leave the machine and a value may be a password.
    pub expands_variables: bool,
    /// The component's folder for runtime files.
    pub directory: PathBuf,
    /// Addresses the agent listens on for the component. Port 0 in a probe means the first.
    pub addresses: Vec<SocketAddr>,
    /// The component's process, `None` for a component that has none.
    pub service: Option<watch::Receiver<ServiceStatus>>,
    /// The `swell` binary, by way of which exec probes are started.
    pub shim: PathBuf,
}

/// Probes one version. Dropping it stops the probes and kills their commands.
#[derive(Debug)]
pub struct Monitor {
    probes_only_the_process: bool,
    is_resting: watch::Sender<bool>,
    _stop: DropGuard,
}

/// The result of one attempt: its duration and an optional remark, or why it failed.
struct Attempt {
    probe: usize,
    outcome: Result<(Duration, Option<String>), String>,
}

impl Monitor {
    /// Starts probing; needs a tokio runtime. Delays count from now, so call it right after activation. Probing stops
    /// when the receiver of `reports` is dropped.
    ///
    /// # Errors
    /// If a probe's settings are out of range. Nothing is started.
    pub fn start(
        probes: Vec<Probe>,
        target: ProbeTarget,
        reports: mpsc::Sender<HealthReport>,
    ) -> Result<Self, ProbeFault> {
        Self::start_logged(probes, target, reports, &ProbeLog::default())
    }

    /// Like [`Self::start`], and counts every attempt in `log`.
    pub fn start_logged(
        probes: Vec<Probe>,
        target: ProbeTarget,
        reports: mpsc::Sender<HealthReport>,
        log: &ProbeLog,
    ) -> Result<Self, ProbeFault> {
        check_probes(&probes)?;
        let probes = if probes.is_empty() { implicit_probes(&target) } else { probes };
        let probes_only_the_process = probes.len() == 1 && probes[0].action == ProbeAction::Process;

        let stop = CancellationToken::new();
        let (attempts, received) = mpsc::channel(QUEUED_ATTEMPTS_MAX);
        let aggregator = Aggregator::new(&probes, &target, reports, log);
        let is_resting = watch::Sender::new(false);
        tokio::spawn(aggregator.run(received, is_resting.subscribe(), stop.clone()));
        let target = Arc::new(target);
        for (index, probe) in probes.into_iter().enumerate() {
            let prober = Prober::new(probe, Arc::clone(&target), stop.clone());
            tokio::spawn(prober.run(index, attempts.clone()));
        }
        Ok(Self { probes_only_the_process, is_resting, _stop: stop.drop_guard() })
    }

    /// While it rests, a report that only has newer numbers is sent seldom. The probes go on as before, and a change of
    /// health, a first failure or a restart is still reported at once.
    pub fn set_resting(&self, is_resting: bool) {
        self.is_resting.send_if_modified(|current| std::mem::replace(current, is_resting) != is_resting);
    }

    /// Returns whether all that it checks is that the process runs.
    pub fn probes_only_the_process(&self) -> bool {
        self.probes_only_the_process
    }
}

/// Returns the probes of a component that defines none.
fn implicit_probes(target: &ProbeTarget) -> Vec<Probe> {
    let process = Probe {
        period_ms: IMPLICIT_PERIOD_MS,
        success_threshold: IMPLICIT_SUCCESSES,
        failure_threshold: IMPLICIT_FAILURES,
        ..Probe::new(ProbeAction::Process)
    };
    if target.service.is_some() { vec![process] } else { Vec::new() }
}

/// One probe's task.
struct Prober {
    probe: Probe,
    target: Arc<ProbeTarget>,
    process: ProcessWatch,
    stop: CancellationToken,
}

impl Prober {
    fn new(probe: Probe, target: Arc<ProbeTarget>, stop: CancellationToken) -> Self {
        let process = ProcessWatch::new(target.service.clone());
        Self { probe, target, process, stop }
    }

    async fn run(mut self, index: usize, attempts: mpsc::Sender<Attempt>) {
        let first = Instant::now() + milliseconds(self.probe.initial_delay_ms);
        let mut ticks = interval_at(first, milliseconds(self.probe.period_ms));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stop = self.stop.clone();
        let mut last_logged_output = None;
        let mut passed_in_a_row = 0_u32;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                _ = ticks.tick() => {}
            }
            let frozen_before = frozen_time();
            let begun = Instant::now();
            let attempt = self.try_once().await.map(|remark| (begun.elapsed(), remark));
            // Any freeze counts, since a service may wait for its database. A short one is no excuse for a long wait.
            let was_held_up = begun.elapsed() / 4 < frozen_time().saturating_sub(frozen_before);
            if was_held_up && self.probe.action != ProbeAction::Process {
                continue;
            }
            passed_in_a_row = if attempt.is_ok() { passed_in_a_row.saturating_add(1) } else { 0 };
            // Other probes keep their own times, since they would slow each other down if all ran at once.
            if self.probe.action == ProbeAction::Process && passed_in_a_row >= self.probe.success_threshold {
                ticks.reset_at(beat::next(ticks.period()));
            }
            let outcome = attempt.map_err(|failure| {
                if let Some(output) =
                    failure.output.filter(|output| last_logged_output.as_ref() != Some(output))
                {
                    tracing::info!("The probe failed: {}. Output: {}", failure.why, note(&output));
                    last_logged_output = Some(output);
                }
                failure.why
            });
            if stop.is_cancelled() || attempts.send(Attempt { probe: index, outcome }).await.is_err() {
                break;
            }
        }
    }

    /// Makes one attempt. A success may come with a remark.
    async fn try_once(&mut self) -> Result<Option<String>, WithOutput> {
        let time = milliseconds(self.probe.timeout_ms);
        match &self.probe.action {
            ProbeAction::Http { port, path } => {
                let endpoint = resolve_endpoint(*port, &self.target.addresses)?;
                let answer = timeout(time, http::get(endpoint, path, &self.probe.headers)).await;
                answer.unwrap_or_else(|_| Err(format!("GET {path} did not answer within {time:?}").into()))
            }
            ProbeAction::Tcp { port } => {
                let endpoint = resolve_endpoint(*port, &self.target.addresses)?;
                match timeout(time, http::connect(endpoint)).await {
                    Ok(Ok(_stream)) => Ok(None),
                    Ok(Err(why)) => Err(why.into()),
                    Err(_) => Err(format!("{endpoint} did not accept within {time:?}").into()),
                }
            }
            // No outer timeout: `run` must finish to kill its processes.
            ProbeAction::Exec { command } => {
                exec::run(command, &self.target, time, &self.stop).await.map(|()| None)
            }
            ProbeAction::Process => Ok(self.process.check().map(|()| None)?),
        }
    }
}

/// The task that counts attempts and sends reports.
struct Aggregator {
    tallies: Vec<Tally>,
    counters: Vec<ProbeCounter>,
    numbers: HealthNumbers,
    started: Instant,
    service: Option<watch::Receiver<ServiceStatus>>,
    restarts_before: u32,
    reports: mpsc::Sender<HealthReport>,
}

impl Aggregator {
    fn new(
        probes: &[Probe],
        target: &ProbeTarget,
        reports: mpsc::Sender<HealthReport>,
        log: &ProbeLog,
    ) -> Self {
        Self {
            tallies: probes.iter().map(Tally::new).collect(),
            counters: probes.iter().map(|probe| log.counter(probe)).collect(),
            numbers: HealthNumbers::default(),
            started: Instant::now(),
            restarts_before: target.service.as_ref().map_or(0, |service| service.borrow().restarts),
            service: target.service.clone(),
            reports,
        }
    }

    async fn run(
        mut self,
        mut attempts: mpsc::Receiver<Attempt>,
        mut is_resting: watch::Receiver<bool>,
        stop: CancellationToken,
    ) {
        // A component with nothing to probe is reported healthy immediately.
        let mut refresh_at =
            if self.tallies.is_empty() { self.started } else { self.started + REPORT_PERIOD };
        let mut service = self.service.clone();
        loop {
            let restarts = self.restarts_before.saturating_add(self.numbers.restarts);
            let due = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = self.reports.closed() => break,
                Some(attempt) = attempts.recv() => self.count(attempt),
                // The core times crashes, also those that fall between two attempts.
                () = until_restarted(service.as_mut(), restarts) => true,
                Ok(()) = is_resting.changed() => {
                    refresh_at = refresh_at.min(next_refresh(*is_resting.borrow()));
                    false
                }
                () = sleep_until(refresh_at) => {
                    refresh_at = next_refresh(*is_resting.borrow());
                    true
                }
            };
            if due && !self.report(&stop).await {
                break;
            }
        }
        stop.cancel();
    }

    /// Counts an attempt. Returns whether a report is due: the overall health has changed, or failures began or ended.
    fn count(&mut self, attempt: Attempt) -> bool {
        let before = (overall_health(&self.tallies), self.numbers.failed_in_a_row > 0);
        let Some(tally) = self.tallies.get_mut(attempt.probe) else { return false };
        self.counters[attempt.probe].count(attempt.outcome.as_ref().ok().map(|(took, _)| *took));
        match attempt.outcome {
            Ok((took, remark)) => {
                tally.succeeded(remark);
                self.numbers.passed = self.numbers.passed.saturating_add(1);
                let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
                self.numbers.slowest_micros = self.numbers.slowest_micros.max(micros);
            }
            Err(why) => {
                tally.failed(why);
                self.numbers.failed = self.numbers.failed.saturating_add(1);
            }
        }
        self.numbers.failed_in_a_row = self.tallies.iter().map(Tally::failures_in_a_row).max().unwrap_or(0);
        (overall_health(&self.tallies), self.numbers.failed_in_a_row > 0) != before
    }

    /// Sends a report; false if the receiver is gone or the monitor has stopped.
    async fn report(&mut self, stop: &CancellationToken) -> bool {
        if let Some(service) = &self.service {
            let restarts = service.borrow().restarts;
            self.numbers.restarts = restarts.saturating_sub(self.restarts_before);
        }
        self.numbers.after_ms = u32::try_from(self.started.elapsed().as_millis()).unwrap_or(u32::MAX);
        let report = HealthReport {
            health: overall_health(&self.tallies),
            numbers: self.numbers,
            note: note(&explanation(&self.tallies)),
        };
        tokio::select! {
            sent = self.reports.send(report) => sent.is_ok(),
            () = stop.cancelled() => false,
        }
    }
}

/// Returns once the service has had more than so many restarts, which is never if there is none.
async fn until_restarted(service: Option<&mut watch::Receiver<ServiceStatus>>, restarts: u32) {
    if let Some(service) = service
        && service.wait_for(|status| status.restarts > restarts).await.is_ok()
    {
        return;
    }
    std::future::pending::<()>().await;
}

fn next_refresh(is_resting: bool) -> Instant {
    if is_resting { beat::next(RESTING_REPORT_PERIOD) } else { Instant::now() + REPORT_PERIOD }
}

fn milliseconds(number: u32) -> Duration {
    Duration::from_millis(u64::from(number))
}

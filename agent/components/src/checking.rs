//! Runs a ring's check, such as a smoke or load test, beside the worker's other jobs.

use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::trust::rings::{Check, CheckResult};
use groundswell_running::service::connect_address;
use groundswell_running::service::runner::Program;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::error::WorkError;
use crate::version::Version;
use crate::worker::{Report, Worker};

/// Between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_millis(500);

pub struct CheckRequest {
    pub rollout: RolloutId,
    pub tree: Digest,
    pub check: Check,
}

pub(super) struct Checked {
    rollout: RolloutId,
    result: CheckResult,
    /// For this machine alone.
    what: String,
}

#[derive(Default)]
pub(super) struct Checking {
    running: Option<(RolloutId, CancellationToken)>,
    /// Also those that were stopped, until their processes are gone.
    tasks: JoinSet<Checked>,
}

impl Checking {
    /// Does not wait for its processes, so that no revert does.
    pub(super) fn stop(&mut self) {
        self.running.iter().for_each(|(_, stop)| stop.cancel());
    }

    /// Never returns without a check. Cancel-safe.
    pub(super) async fn ended(&mut self) -> Checked {
        match self.tasks.join_next().await {
            Some(Ok(checked)) => checked,
            _ => std::future::pending().await,
        }
    }

    /// Reports nothing, so the next agent runs it again.
    pub(super) async fn close(&mut self) {
        self.stop();
        while self.tasks.join_next().await.is_some() {}
    }
}

impl Worker {
    pub(super) async fn start_check(&mut self, request: CheckRequest) {
        let rollout = request.rollout;
        if self.checking.running.as_ref().is_some_and(|(of, _)| *of == rollout) {
            return;
        }
        let (version, program) = match self.prepare_check(&request).await {
            Ok(prepared) => prepared,
            Err(error) => {
                let what = format!("its ring's check cannot run: {error}");
                let result = failure(&format!("it cannot run: {}", error.to_driver_error().words()));
                return self.report_check(Checked { rollout, result, what }).await;
            }
        };
        self.checking.stop();
        let (runner, stop) = (self.supervisor.runner(version.runner), CancellationToken::new());
        self.checking.running = Some((rollout, stop.clone()));
        self.checking.tasks.spawn(async move {
            let began = Instant::now();
            let limit = Duration::from_secs(request.check.timeout_s.into());
            let ran = runner.run_until("check", program, limit, stop).await;
            let took = format!("{:.1} s", began.elapsed().as_secs_f64());
            let (result, how) = match ran {
                Ok(()) => (
                    CheckResult { passed: true, note: format!("it took {took}") },
                    format!("passed in {took}"),
                ),
                // The whole fleet reads the note, so it has no output.
                Err(ended) => (failure(&ended.exit), format!("failed: {}", ended.describe())),
            };
            Checked { rollout, result, what: format!("the ring's check of {} {how}", version.name) }
        });
    }

    async fn prepare_check(&self, request: &CheckRequest) -> Result<(Version, Program), WorkError> {
        if self.current() != Some(request.tree) {
            return Err(WorkError::Failed("another version runs here now".to_owned()));
        }
        let version = self.load(request.tree).await?;
        version.prepare_folders().await?;
        let mut environment = self.probe_program(&version).environment;
        if let Some(address) = self.supervisor.own_ports().first().map(|port| connect_address(port.address)) {
            environment.insert("SWELL_PORT".to_owned(), address.port().to_string());
            environment.insert("SWELL_ADDRESS".to_owned(), address.to_string());
        }
        let command = version.command(&request.check.command, &environment);
        let program = Program { command, environment, grace: GRACE, ..version.base.clone() };
        Ok((version, program))
    }

    pub(super) async fn report_check(&mut self, Checked { rollout, result, what }: Checked) {
        self.checking.running.take_if(|(of, _)| *of == rollout);
        self.note(if result.passed { ServiceStep::Hook } else { ServiceStep::Failure }, what).await;
        self.context.report(Report::Checked { rollout, result }).await;
    }
}

pub(super) fn failure(note: &str) -> CheckResult {
    CheckResult { passed: false, note: to_note(note) }
}

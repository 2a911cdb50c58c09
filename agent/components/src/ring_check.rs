//! Runs a ring's check, such as a smoke or load test, beside the component's other jobs.

use std::time::{Duration, Instant};

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::trust::rings::CheckResult;
use groundswell_running::service::connect_address;
use groundswell_running::service::runner::{Program, Runner};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::{CheckRequest, Report};
use crate::processes::Processes;
use crate::version::{Version, in_serving_container};

/// How long a check has between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_millis(500);

/// A check that has ended, and has yet to be reported.
pub(crate) struct Checked {
    rollout: RolloutId,
    /// The whole fleet reads this, so it has none of the command's output.
    result: CheckResult,
    /// The entry for this machine's history.
    what: String,
}

#[derive(Default)]
pub(crate) struct RingChecks {
    /// The rollout whose check runs, and the token that stops it.
    running: Option<(RolloutId, CancellationToken)>,
    /// The checks' tasks. Those that were stopped stay here until their processes are gone.
    tasks: JoinSet<Checked>,
}

impl RingChecks {
    pub(crate) fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Starts a check in the background, in place of any other. It ends when its version is left. Returns the result
    /// of one that cannot begin.
    pub(crate) async fn start(
        &mut self,
        installed: &Installation,
        processes: &Processes,
        request: CheckRequest,
    ) -> Option<Checked> {
        let rollout = request.rollout;
        if self.is_running(rollout) {
            return None;
        }
        let (version, program) = match prepare(installed, processes, &request).await {
            Ok(prepared) => prepared,
            Err(error) => {
                let result = failure(&format!("it cannot run: {}", error.redacted_message()));
                let what = format!("its environment's check cannot run: {error}");
                return Some(Checked { rollout, result, what });
            }
        };

        self.stop();
        let runner = processes.supervisor().runner(version.runner);
        let stop = processes.until_left();
        self.running = Some((rollout, stop.clone()));
        self.tasks.spawn(async move { run(runner.as_ref(), &request, &version.name, program, stop).await });
        None
    }

    fn is_running(&self, rollout: RolloutId) -> bool {
        self.running.as_ref().is_some_and(|(running, _)| *running == rollout)
    }

    fn stop(&self) {
        if let Some((_, stop)) = &self.running {
            stop.cancel();
        }
    }

    /// Waits for a check to end, which is for ever if none runs. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> Checked {
        match self.tasks.join_next().await {
            Some(Ok(checked)) => checked,
            _ => std::future::pending().await,
        }
    }

    /// Notes a check's result in the history, and tells the core.
    pub(crate) async fn report(
        &mut self,
        installed: &mut Installation,
        Checked { rollout, result, what }: Checked,
    ) {
        if self.is_running(rollout) {
            self.running = None;
        }
        let step = if result.passed { ServiceStep::Hook } else { ServiceStep::Failure };
        installed.note(step, what).await;
        installed.outbox().report(Report::Checked { rollout, result }).await;
    }

    /// Stops the check and reports nothing, so the next agent runs it again.
    pub(crate) async fn close(&mut self) {
        self.stop();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Loads the version, and builds the check's program with the addresses that reach it.
async fn prepare(
    installed: &Installation,
    processes: &Processes,
    request: &CheckRequest,
) -> Result<(Version, Program), WorkError> {
    if installed.current() != Some(request.tree) {
        return Err(WorkError::Failed("another version runs here now".to_owned()));
    }
    let version = installed.load(request.tree).await?;
    version.prepare_folders().await?;

    let ports = processes.supervisor().own_ports();
    let mut environment = version.probe_program(&ports).environment;
    if version.base.container.is_none()
        && let Some(port) = ports.first()
    {
        let address = connect_address(port.address);
        environment.insert("SWELL_PORT".to_owned(), address.port().to_string());
        environment.insert("SWELL_ADDRESS".to_owned(), address.to_string());
    }
    let command = version.command(&request.check.command, &environment);
    let program =
        in_serving_container(Program { command, environment, grace: GRACE, ..version.base.clone() });
    Ok((version, program))
}

async fn run(
    runner: &dyn Runner,
    request: &CheckRequest,
    version: &str,
    program: Program,
    stop: CancellationToken,
) -> Checked {
    let began = Instant::now();
    let timeout = Duration::from_secs(request.check.timeout_s.into());
    let outcome = runner.run_until("check", program, timeout, stop).await;
    let took = format!("{:.1} s", began.elapsed().as_secs_f64());

    match outcome {
        Ok(()) => Checked {
            rollout: request.rollout,
            result: CheckResult { passed: true, note: format!("it took {took}") },
            what: format!("the environment's check of {version} passed in {took}"),
        },
        Err(ended) => Checked {
            rollout: request.rollout,
            result: failure(&ended.exit),
            what: format!("the environment's check of {version} failed: {}", ended.describe()),
        },
    }
}

pub(crate) fn failure(note: &str) -> CheckResult {
    CheckResult { passed: false, note: to_note(note) }
}

//! Runs a ring's check, such as a smoke or load test, beside the component's other jobs.

use std::time::{Duration, Instant};

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::trust::rings::CheckResult;
use groundswell_running::service::connect_address;
use groundswell_running::service::runner::Program;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::{CheckRequest, Report};
use crate::processes::Processes;
use crate::version::{Version, inside};

/// Between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_millis(500);

pub(crate) struct Checked {
    rollout: RolloutId,
    result: CheckResult,
    /// For this machine alone.
    what: String,
}

#[derive(Default)]
pub(crate) struct RingChecks {
    running: Option<(RolloutId, CancellationToken)>,
    /// Also those that were stopped, until their processes are gone.
    tasks: JoinSet<Checked>,
}

impl RingChecks {
    /// The check ends when its version is left. Returns the result of one that cannot begin.
    pub(crate) async fn start(
        &mut self,
        installed: &Installation,
        processes: &Processes,
        request: CheckRequest,
    ) -> Option<Checked> {
        let rollout = request.rollout;
        if self.running.as_ref().is_some_and(|(of, _)| *of == rollout) {
            return None;
        }
        let (version, program) = match prepare(installed, processes, &request).await {
            Ok(prepared) => prepared,
            Err(error) => {
                let result = failure(&format!("it cannot run: {}", error.to_driver_error().words()));
                return Some(Checked {
                    rollout,
                    result,
                    what: format!("its ring's check cannot run: {error}"),
                });
            }
        };
        self.stop();
        let runner = processes.supervisor().runner(version.runner);
        let stop = processes.until_left();
        self.running = Some((rollout, stop.clone()));
        self.tasks.spawn(async move {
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
        None
    }

    fn stop(&self) {
        self.running.iter().for_each(|(_, stop)| stop.cancel());
    }

    /// Never returns without a check. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> Checked {
        match self.tasks.join_next().await {
            Some(Ok(checked)) => checked,
            _ => std::future::pending().await,
        }
    }

    pub(crate) async fn report(
        &mut self,
        installed: &mut Installation,
        Checked { rollout, result, what }: Checked,
    ) {
        self.running.take_if(|(of, _)| *of == rollout);
        installed.note(if result.passed { ServiceStep::Hook } else { ServiceStep::Failure }, what).await;
        installed.outbox().report(Report::Checked { rollout, result }).await;
    }

    /// Reports nothing, so the next agent runs it again.
    pub(crate) async fn close(&mut self) {
        self.stop();
        while self.tasks.join_next().await.is_some() {}
    }
}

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
    if let Some(address) =
        ports.first().map(|port| connect_address(port.address)).filter(|_| version.base.container.is_none())
    {
        environment.insert("SWELL_PORT".to_owned(), address.port().to_string());
        environment.insert("SWELL_ADDRESS".to_owned(), address.to_string());
    }
    let command = version.command(&request.check.command, &environment);
    let program = inside(Program { command, environment, grace: GRACE, ..version.base.clone() });
    Ok((version, program))
}

pub(crate) fn failure(note: &str) -> CheckResult {
    CheckResult { passed: false, note: to_note(note) }
}

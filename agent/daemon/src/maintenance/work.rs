//! Performs one run of a maintenance job for its scheduler: a command, a check of the disks, or for each component a
//! backup, a cleaning or a rotation of logs. Components on trial are waited for.

use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_api::maintenance::{DiskView, Outcome};
use groundswell_api::versions::CleanRequest;
use groundswell_components::jobs::{BackupOutcome, BackupRequest};
use groundswell_config::{FreeSpace, JobCommand, JobConfig, JobKind};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::process::ProcessRunner;
use groundswell_running::service::runner::{Program, Runner, RunnerKind};
use groundswell_running::service::systemd::{self, timers};
use groundswell_running::service::{OWN_BINARY, ServiceError};
use groundswell_units::clock::unix_ms;
use groundswell_units::formatting::{bytes, count};
use tokio_util::sync::CancellationToken;

use super::jobs::{JobContext, Request};
use super::record::summary;
use super::{disks, record, rotation};

/// How often a job that waits for a trial looks whether it has ended.
pub(super) const TRIAL_POLL: Duration = Duration::from_millis(500);
/// How long a command has between SIGTERM and SIGKILL.
const COMMAND_GRACE: Duration = Duration::from_secs(5);
/// How long a check of the disks may take, since a mount whose server is gone may never answer.
const DISKS_TIMEOUT: Duration = Duration::from_secs(60);
const STOPPED: &str = "it was stopped";
const NOTHING_SAVED: &str =
    "nothing was saved, since no installed component has [state]: name some in `components`";

pub(super) fn uses_systemd(job: &JobConfig) -> bool {
    job.runner != Some(RunnerKind::Agent) && systemd::is_available().is_ok()
}

/// Returns why a job cannot begin now. One that takes its components in turn can begin with any that is not on trial.
pub(super) fn obstacle(job: &JobConfig, context: &JobContext) -> Option<String> {
    let components = context.components_of(job);
    let on_trial: Vec<_> = components.iter().filter(|component| context.is_on_trial(component)).collect();
    let first = on_trial.first()?;

    let is_blocked = match job.kind {
        JobKind::CheckDisks { .. } => false,
        JobKind::Command(_) => true,
        _ => on_trial.len() == components.len(),
    };
    is_blocked.then(|| format!("{first} is on trial"))
}

/// Why a job's command was not started.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error(transparent)]
    Folder(#[from] record::RecordError),
    #[error(transparent)]
    Service(#[from] ServiceError),
}

fn own_runner(job: &str, data: &Path) -> Result<ProcessRunner, StartError> {
    let folder = record::root(data).join(job);
    record::create_folder(&folder)?;
    Ok(ProcessRunner::open_in(folder, job, Path::new(OWN_BINARY))?)
}

/// Ends a command that an earlier agent started.
pub(super) async fn stop_orphans(job: &str, data: &Path) {
    timers::runner(job, data).remove_orphans().await;
    if let Ok(runner) = own_runner(job, data) {
        runner.remove_orphans().await;
    }
}

/// What became of one component.
enum Step {
    Done(String),
    /// There was nothing to do.
    Idle,
    OnTrial,
    Failed(String),
}

/// One run of a job.
pub(super) struct Attempt<'a> {
    pub(super) job: &'a JobConfig,
    pub(super) context: &'a JobContext,
    /// The disks as they were last measured, for their trends.
    pub(super) disks: Vec<DiskView>,
    /// Until when it waits for components on trial, in Unix seconds.
    pub(super) until: u64,
    pub(super) stop: &'a CancellationToken,
}

impl Attempt<'_> {
    /// Does the work. Returns how it ended, and a line that says what was done.
    pub(super) async fn perform(&self) -> (Outcome, String) {
        let ended = match &self.job.kind {
            // A command is not simply dropped, since it must see to its processes when it is stopped.
            JobKind::Command(command) => Some(
                self.run_command(command).await.unwrap_or_else(|error| (Outcome::Failed, error.to_string())),
            ),
            JobKind::CheckDisks { paths, free } => {
                self.stop.run_until_cancelled(self.check_disks(paths, *free)).await
            }
            _ => self.stop.run_until_cancelled(self.for_each_component()).await,
        };
        ended.unwrap_or_else(|| (Outcome::Failed, STOPPED.to_owned()))
    }

    /// Takes the components in turn. Those on trial are tried again until the slot ends.
    async fn for_each_component(&self) -> (Outcome, String) {
        let mut pending = self.context.components_of(self.job);
        let mut done = Vec::new();
        let mut failed = Vec::new();
        loop {
            for component in std::mem::take(&mut pending) {
                match self.step(&component).await {
                    Step::Done(what) => done.push(format!("{component}: {what}")),
                    Step::Failed(why) => failed.push(format!("{component}: {why}")),
                    Step::OnTrial => pending.push(component),
                    Step::Idle => {}
                }
            }
            if pending.is_empty() || !self.has_time_to_retry() {
                break;
            }
            tokio::time::sleep(TRIAL_POLL).await;
        }

        let outcome = if !failed.is_empty() {
            Outcome::Failed
        } else if !pending.is_empty() {
            Outcome::Missed
        } else if !done.is_empty() {
            Outcome::Ok
        } else {
            return self.nothing_done();
        };
        let left_out = pending.iter().map(|component| format!("{component}: left out, since it is on trial"));
        let parts: Vec<String> = failed.into_iter().chain(left_out).chain(done).collect();
        (outcome, summary(&parts))
    }

    fn has_time_to_retry(&self) -> bool {
        let margin_ms = 2 * u64::from(TRIAL_POLL.subsec_millis());
        unix_ms() + margin_ms < self.until * 1_000
    }

    fn nothing_done(&self) -> (Outcome, String) {
        match self.job.kind {
            // Whoever set it up believes that something is saved.
            JobKind::Backup { .. } => (Outcome::Failed, NOTHING_SAVED.to_owned()),
            _ => (Outcome::Ok, "there was nothing to do".to_owned()),
        }
    }

    async fn step(&self, component: &ComponentName) -> Step {
        if self.context.statuses.get(component).is_none() {
            return Step::Failed(
                "this machine does not have it: release it, or if it is new in agent.toml, restart the agent"
                    .to_owned(),
            );
        }
        if self.context.is_on_trial(component) {
            return Step::OnTrial;
        }

        let step = match self.job.kind {
            JobKind::Backup { keep } => self.back_up(component, keep).await,
            JobKind::Clean { keep, age } => self.clean(component, keep, age).await,
            JobKind::RotateLogs { keep } => self.rotate_logs(component, keep).await,
            JobKind::CheckDisks { .. } | JobKind::Command(_) => Some(Step::Idle),
        };
        step.unwrap_or_else(|| Step::Failed("it gave no answer: see `swell component list`".to_owned()))
    }

    async fn back_up(&self, component: &ComponentName, keep: u16) -> Option<Step> {
        let request =
            BackupRequest { job: self.job.name.clone(), keep, is_named: self.job.components.is_some() };
        let outcome = self.context.ask(|answer| Request::BackUp(component.clone(), request, answer)).await?;
        Some(match outcome {
            BackupOutcome::Saved(snapshot) => {
                Step::Done(format!("snapshot {}, {}", snapshot.id, bytes(snapshot.bytes)))
            }
            BackupOutcome::NoState => Step::Idle,
            BackupOutcome::OnTrial => Step::OnTrial,
            BackupOutcome::Failed(why) => Step::Failed(why),
        })
    }

    async fn clean(
        &self,
        component: &ComponentName,
        versions: Option<u16>,
        age: Option<Duration>,
    ) -> Option<Step> {
        let age_ms = age.map(|age| age.as_millis().try_into().unwrap_or(u64::MAX));
        let request =
            CleanRequest { component: Some(component.clone()), versions, age_ms, ..CleanRequest::default() };
        let report = self.context.ask(|answer| Request::Clean(request, answer)).await?;
        if !report.errors.is_empty() {
            return Some(Step::Failed(summary(&report.errors)));
        }

        let removed = report.versions.iter().filter(|version| version.removed).count() as u64;
        if removed == 0 {
            return Some(Step::Idle);
        }
        Some(Step::Done(format!("removed {}, {}", count(removed, "version"), bytes(report.freed_bytes))))
    }

    async fn rotate_logs(&self, component: &ComponentName, keep: u16) -> Option<Step> {
        let data = self.context.data.clone();
        let component = component.clone();
        let rotating = tokio::task::spawn_blocking(move || rotation::rotate(&data, component.as_str(), keep));
        let rotated = rotating.await.ok()?;

        if !rotated.errors.is_empty() {
            return Some(Step::Failed(summary(&rotated.errors)));
        }
        if rotated.files == 0 {
            return Some(Step::Idle);
        }
        Some(Step::Done(format!("rotated {}, {}", count(rotated.files, "file"), bytes(rotated.bytes))))
    }

    async fn check_disks(&self, paths: &[PathBuf], free: Option<FreeSpace>) -> (Outcome, String) {
        let own = disks::folders(self.context, &self.context.components_of(self.job));
        let paths = paths.to_vec();
        let known = self.disks.clone();
        let checked = tokio::task::spawn_blocking(move || disks::check(&own, &paths, free, &known));
        match tokio::time::timeout(DISKS_TIMEOUT, checked).await {
            Ok(Ok(found)) => found,
            Ok(Err(panic)) => (Outcome::Failed, format!("BUG: the check ended early: {panic}")),
            Err(_) => (Outcome::Failed, format!("a disk did not answer within {DISKS_TIMEOUT:?}")),
        }
    }

    async fn run_command(&self, command: &JobCommand) -> Result<(Outcome, String), StartError> {
        let name = &self.job.name;
        let data = &self.context.data;
        let mut program = Program {
            version: "(maintenance)".to_owned(),
            slot: "/".into(),
            command: command.run.clone(),
            environment: command.environment.clone(),
            grace: COMMAND_GRACE,
            ..Program::default()
        };
        program.environment.insert("SWELL_JOB".to_owned(), name.clone());
        if let Some(wanted) = super::requirements::run_as(self.job) {
            program.account = Some(wanted.look_up().await?);
        }

        let runner: Box<dyn Runner> = if uses_systemd(self.job) {
            Box::new(timers::runner(name, data))
        } else {
            Box::new(own_runner(name, data)?)
        };
        match runner.run_until("run", program, command.timeout, self.stop.clone()).await {
            Ok(()) => Ok((Outcome::Ok, "exit status: 0".to_owned())),
            Err(failure) => Ok((Outcome::Failed, failure.describe().to_string())),
        }
    }
}

//! Routine snapshots of a component's state: for a maintenance job, and at intervals, so that its copies on other
//! members stay fresh.

use std::time::Duration;

use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Hook;
use groundswell_storage::snapshots::{Reason, Snapshot};
use groundswell_units::clock::unix_ms;
use tokio::time::Instant;

use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::jobs::{BackupOutcome, BackupRequest};
use crate::lifecycle::Lifecycle;
use crate::version::{Version, snapshot_interval};

const FIRST_AFTER: Duration = Duration::from_secs(30);

/// `is_on_trial`: the core is judging a release of it.
pub(crate) async fn for_job(
    component: &mut Lifecycle,
    request: BackupRequest,
    is_on_trial: bool,
) -> BackupOutcome {
    let processes = component.processes();
    if is_on_trial || processes.has_shares() && processes.supervisor().previous().is_some() {
        return BackupOutcome::OnTrial;
    }
    let Some(tree) = component.installed().current() else { return BackupOutcome::NoState };
    let saved = match component.installed().load(tree).await {
        Ok(version) if version.definition.state.is_none() && !request.is_named => {
            return BackupOutcome::NoState;
        }
        Ok(version) => save_for_job(component, &version, &request).await,
        Err(error) => Err(error),
    };
    match saved {
        Ok(snapshot) => {
            let what = format!("the job {} saved its state as snapshot {}", request.job, snapshot.id);
            component.installed_mut().note(ServiceStep::Maintenance, what).await;
            BackupOutcome::Saved(snapshot)
        }
        Err(error) => BackupOutcome::Failed(error.to_string()),
    }
}

/// A service is stopped meanwhile, unless it runs and has a backup hook.
async fn save_for_job(
    component: &mut Lifecycle,
    version: &Version,
    request: &BackupRequest,
) -> Result<Snapshot, WorkError> {
    component.installed().record().check_restored()?;
    version.check_snapshot_permitted()?;
    let has_process = version.definition.has_process();
    let uses_hook = version.has_hook(Hook::Backup) && (component.processes().is_running() || !has_process);
    let must_stop = has_process && !uses_hook && component.installed().record().stopped.is_none();
    if uses_hook {
        component.state().run_backup_hook(version).await?;
    } else if must_stop {
        component.pause().await;
    }
    let snapshots = component.installed().snapshots();
    let folders = version.state_folders_or_default();
    let name = version.name.clone();
    let job = request.job.clone();
    let made = blocking(move || snapshots.create_for_job(&folders, &name, &job)).await;
    let started = if must_stop { component.start_again().await } else { Ok(()) };
    let made = made?.map_err(|error| WorkError::Failed(format!("no snapshot could be made: {error}")))?;
    let saved_but = |error: String| WorkError::Failed(format!("it has snapshot {}, but {error}", made.id));
    let snapshots = component.installed().snapshots();
    let job = request.job.clone();
    let keep = request.keep.into();
    let pruned = blocking(move || snapshots.prune_of_job(Some(&job), keep)).await?;
    started.map_err(|error| saved_but(error.to_string()))?;
    pruned.map_err(|error| saved_but(format!("older ones were not removed: {error}")))?;
    Ok(made)
}

pub(crate) struct Schedule {
    /// The fleet has a key for which other members can hold copies.
    is_copied: bool,
    due: Option<Instant>,
}

impl Schedule {
    pub(crate) fn new(is_copied: bool) -> Self {
        Self { is_copied, due: None }
    }

    pub(crate) async fn snapshot_if_due(&mut self, component: &mut Lifecycle) {
        let processes = component.processes();
        let is_up = |version: &&Version| processes.is_running() || !version.definition.has_process();
        let Some(version) = processes.running().filter(is_up) else { return };
        let Some(every) = snapshot_interval(&version.definition, self.is_copied) else { return };
        let due = self.due.unwrap_or_else(|| Instant::now() + first_pause(component.installed(), every));
        let due = *self.due.insert(due.min(Instant::now() + every));
        let must_stop = !version.has_hook(Hook::Backup) && version.definition.has_process();
        if Instant::now() < due || must_stop && processes.supervisor().previous().is_some() {
            return;
        }
        let version = version.clone();
        let must_stop = must_stop && version.base.forbidden.is_none();
        if must_stop {
            component.pause().await;
        }
        let problem = save_on_schedule(component, &version).await.err();
        let problem = problem.map(|error| format!("the scheduled snapshot failed: {error}"));
        if must_stop {
            // A failure shows in the status, and is retried.
            let _ = component.start_again().await;
        }
        problem.iter().for_each(|why| tracing::warn!(component = component.installed().name(), "{why}"));
        component.installed().outbox().show(|status| &mut status.snapshot_problem, problem);
        self.due = Some(Instant::now() + every);
    }
}

/// Restarts of the agent neither put snapshots off nor bring them forward.
fn first_pause(installed: &Installation, every: Duration) -> Duration {
    let all = installed.snapshots().list().unwrap_or_default();
    let newest = all.into_iter().rfind(|snapshot| snapshot.reason != Reason::Fetched);
    let current = installed.current().and_then(|tree| installed.record().version(tree));
    let started = current.map_or(0, |version| version.ran_unix_ms);
    let (since, pause) = newest.map_or((started, FIRST_AFTER), |snapshot| (snapshot.unix_ms, every));
    pause.saturating_sub(Duration::from_millis(unix_ms().saturating_sub(since)))
}

async fn save_on_schedule(component: &mut Lifecycle, version: &Version) -> Result<(), WorkError> {
    version.check_snapshot_permitted()?;
    component.state().run_backup_hook(version).await?;
    let snapshots = component.installed().snapshots();
    let folders = version.state_folders();
    let name = version.name.clone();
    let made = blocking(move || {
        snapshots.create(&folders, &name, Reason::Scheduled).and_then(|_| snapshots.prune_scheduled())
    });
    made.await?.map_err(|error| WorkError::Failed(error.to_string()))
}

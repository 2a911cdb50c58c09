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
use crate::version::{Copies, Version, snapshot_interval};

/// How long after its start a component without any snapshot gets its first.
const FIRST_AFTER: Duration = Duration::from_secs(30);

/// Saves the state for a maintenance job, unless an old version still runs beside the new one for its trial.
pub(crate) async fn for_job(component: &mut Lifecycle, request: BackupRequest) -> BackupOutcome {
    let processes = component.processes();
    if processes.has_shares() && processes.supervisor().previous().is_some() {
        return BackupOutcome::OnTrial;
    }
    let Some(tree) = component.installed().current() else { return BackupOutcome::NoState };
    let version = match component.installed().load(tree).await {
        Ok(version) => version,
        Err(error) => return BackupOutcome::Failed(error.to_string()),
    };
    if version.definition.state.is_none() && !request.is_named {
        return BackupOutcome::NoState;
    }

    match save_for_job(component, &version, &request).await {
        Ok(snapshot) => {
            let what = format!("the job {} saved its state as snapshot {}", request.job, snapshot.id);
            component.installed_mut().note(ServiceStep::Maintenance, what).await;
            BackupOutcome::Saved(snapshot)
        }
        Err(error) => BackupOutcome::Failed(error.to_string()),
    }
}

/// Makes the job's snapshot and prunes its older ones. A service is stopped meanwhile, unless it runs and has a
/// backup hook.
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

    let created = create_for_job(component.installed(), version, request).await;
    // The service must run again even if the snapshot has failed.
    let started = if must_stop { component.start_again().await } else { Ok(()) };
    let snapshot = created?;

    let snapshots = component.installed().snapshots();
    let job = request.job.clone();
    let keep = request.keep.into();
    let pruned = blocking(move || snapshots.prune_of_job(Some(&job), keep)).await?;

    let saved_but =
        |error: String| WorkError::Failed(format!("it has snapshot {}, but {error}", snapshot.id));
    started.map_err(|error| saved_but(error.to_string()))?;
    pruned.map_err(|error| saved_but(format!("older ones were not removed: {error}")))?;
    Ok(snapshot)
}

async fn create_for_job(
    installed: &Installation,
    version: &Version,
    request: &BackupRequest,
) -> Result<Snapshot, WorkError> {
    let snapshots = installed.snapshots();
    let folders = version.state_folders_or_default();
    let name = version.name.clone();
    let job = request.job.clone();
    let created = blocking(move || snapshots.create_for_job(&folders, &name, &job)).await?;
    created.map_err(|error| WorkError::Failed(format!("no snapshot could be made: {error}")))
}

/// Makes a component's snapshots at intervals.
pub(crate) struct Schedule {
    copies: Copies,
    due: Option<Instant>,
}

impl Schedule {
    pub(crate) fn new(copies: Copies) -> Self {
        Self { copies, due: None }
    }

    pub(crate) async fn snapshot_if_due(&mut self, component: &mut Lifecycle) {
        let processes = component.processes();
        let Some(version) = processes.running() else { return };
        if version.definition.has_process() && !processes.is_running() {
            return;
        }
        let Some(interval) = snapshot_interval(&version.definition, self.copies) else { return };

        let due = self.due.unwrap_or_else(|| Instant::now() + first_pause(component.installed(), interval));
        // The interval may have become shorter since then.
        let due = due.min(Instant::now() + interval);
        self.due = Some(due);
        if Instant::now() < due {
            return;
        }
        let is_switching = processes.supervisor().previous().is_some();
        if is_switching && stops_for_snapshot(version) {
            return;
        }

        let version = version.clone();
        take_scheduled_snapshot(component, &version).await;
        self.due = Some(Instant::now() + interval);
    }
}

/// Returns how long this agent waits for its first snapshot. It counts from the newest one, so that restarts of the
/// agent neither put snapshots off nor bring them forward.
fn first_pause(installed: &Installation, interval: Duration) -> Duration {
    let snapshots = installed.snapshots().list().unwrap_or_default();
    if let Some(newest) = snapshots.iter().rfind(|snapshot| snapshot.reason != Reason::Fetched) {
        return interval.saturating_sub(time_since(newest.unix_ms));
    }
    let current = installed.current().and_then(|tree| installed.record().version(tree));
    let started_unix_ms = current.map_or(0, |version| version.ran_unix_ms);
    FIRST_AFTER.saturating_sub(time_since(started_unix_ms))
}

fn time_since(then_unix_ms: u64) -> Duration {
    Duration::from_millis(unix_ms().saturating_sub(then_unix_ms))
}

fn stops_for_snapshot(version: &Version) -> bool {
    version.definition.has_process() && !version.has_hook(Hook::Backup)
}

/// Saves the state, with the service stopped if need be, and shows a failure in the status.
async fn take_scheduled_snapshot(component: &mut Lifecycle, version: &Version) {
    // A forbidden version could not start again, and its snapshot is refused anyway.
    let must_stop = stops_for_snapshot(version) && version.base.forbidden.is_none();
    if must_stop {
        component.pause().await;
    }
    let saved = save_on_schedule(component, version).await;
    if must_stop {
        // A failure shows in the status, and is retried.
        let _ = component.start_again().await;
    }

    let problem = saved.err().map(|error| format!("the scheduled snapshot failed: {error}"));
    if let Some(why) = &problem {
        tracing::warn!(component = component.installed().name(), "{why}");
    }
    component.installed().outbox().show(|status| &mut status.snapshot_problem, problem);
}

async fn save_on_schedule(component: &mut Lifecycle, version: &Version) -> Result<(), WorkError> {
    version.check_snapshot_permitted()?;
    component.state().run_backup_hook(version).await?;
    let snapshots = component.installed().snapshots();
    let folders = version.state_folders();
    let name = version.name.clone();
    let saved = blocking(move || {
        snapshots.create(&folders, &name, Reason::Scheduled)?;
        snapshots.prune_scheduled()
    });
    saved.await?.map_err(|error| WorkError::Failed(error.to_string()))
}

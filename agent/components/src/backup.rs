//! Snapshots a component's state for a maintenance job.

use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Hook;
use groundswell_running::service::Folders;
use groundswell_storage::snapshots::Snapshot;

use crate::error::{WorkError, blocking};
use crate::version::Version;
use crate::worker::Worker;

pub struct BackupRequest {
    pub job: String,
    /// How many of this job's snapshots stay.
    pub keep: u16,
    /// The job names the component, so its state folder is saved even without `[state]`.
    pub is_named: bool,
}

pub enum BackupOutcome {
    Saved(Snapshot),
    NoState,
    OnTrial,
    Failed(String),
}

impl Worker {
    pub(super) async fn back_up(&mut self, request: BackupRequest) -> BackupOutcome {
        if self.context.demand.borrow().is_being_judged()
            || self.shares.is_some() && self.supervisor.previous().is_some()
        {
            return BackupOutcome::OnTrial;
        }
        let Some(tree) = self.current() else { return BackupOutcome::NoState };
        let saved = match self.load(tree).await {
            Ok(version) if version.definition.state.is_none() && !request.is_named => {
                return BackupOutcome::NoState;
            }
            Ok(version) => self.save_state(&version, &request).await,
            Err(error) => Err(error),
        };
        match saved {
            Ok(snapshot) => {
                let what = format!("the job {} saved its state as snapshot {}", request.job, snapshot.id);
                self.note(ServiceStep::Maintenance, what).await;
                BackupOutcome::Saved(snapshot)
            }
            Err(error) => BackupOutcome::Failed(error.to_string()),
        }
    }

    /// A service is stopped meanwhile, unless it runs and has a backup hook.
    async fn save_state(
        &mut self,
        version: &Version,
        request: &BackupRequest,
    ) -> Result<Snapshot, WorkError> {
        if let Some(id) = self.record.restoring {
            return Err(WorkError::Blocked(format!("snapshot {id} is only half restored")));
        }
        version.check_snapshot_permitted()?;
        let has_process = version.definition.has_process();
        let uses_hook = version.has_hook(Hook::Backup) && (self.is_running() || !has_process);
        let must_stop = has_process && !uses_hook && self.record.stopped.is_none();
        if uses_hook {
            self.run_backup_hook(version).await?;
        } else if must_stop {
            self.stop_probes();
            self.supervisor.pause().await;
        }
        let mut folders = version.state_folders();
        if folders.is_empty() {
            folders.push(Folders::of(&self.context.data, self.name()).state);
        }
        let (snapshots, name, job) = (self.snapshots(), version.name.clone(), request.job.clone());
        let made = blocking(move || snapshots.create_for_job(&folders, &name, &job)).await;
        let started = if must_stop { self.start_again().await } else { Ok(()) };
        let made = made?.map_err(|error| WorkError::Failed(format!("no snapshot could be made: {error}")))?;
        let saved_but =
            |error: String| WorkError::Failed(format!("it has snapshot {}, but {error}", made.id));
        let (snapshots, job, keep) = (self.snapshots(), request.job.clone(), request.keep.into());
        let pruned = blocking(move || snapshots.prune_of_job(Some(&job), keep)).await?;
        started.map_err(|error| saved_but(error.to_string()))?;
        pruned.map_err(|error| saved_but(format!("older ones were not removed: {error}")))?;
        Ok(made)
    }
}

//! A snapshot of a service that goes on running: its `backup` hook, a copy ahead, and a short freeze for what changed.
//!
//! It has the files as they were at one instant, as if all their writers had been killed then.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::snapshots::Migration;
use groundswell_protocol::state::Claim;
use groundswell_release::definition::{Definition, Hook, Source};
use groundswell_running::service::freeze::{Freeze, Writers};
use groundswell_running::service::runner::Runner;
use groundswell_running::service::{Folders, OWN_BINARY};
use groundswell_state::snapshots::{Draft, Limits, Reason, SetAside, Snapshot, SnapshotError, Snapshots};
use tokio_util::sync::CancellationToken;

use crate::custody::Refusal;
use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::processes::Processes;
use crate::sharers::other_components;
use crate::version::Version;

/// A service pings its watchdog at half of its time, so a freeze may take a third.
const WATCHDOG_DIVISOR: u32 = 3;

/// What a snapshot is to hold, and why it is made.
#[derive(Clone)]
pub(crate) struct Wanted {
    pub(crate) snapshots: Snapshots,
    pub(crate) folders: Vec<PathBuf>,
    pub(crate) version: String,
    pub(crate) reason: Reason,
    pub(crate) job: Option<String>,
    pub(crate) before_migration: Option<Migration>,
    /// Why it must stay, if it is from before a restore.
    pub(crate) set_aside: Option<SetAside>,
    claim: Option<Claim>,
}

impl Wanted {
    pub(crate) fn of(installed: &Installation, version: &Version, reason: Reason) -> Self {
        let snapshots = installed.snapshots().excluding(excluded_by(installed, &version.definition));
        Self::new(snapshots, version.state_folders_or_default(), version.name.clone(), reason)
    }

    pub(crate) fn new(snapshots: Snapshots, folders: Vec<PathBuf>, version: String, reason: Reason) -> Self {
        Self {
            snapshots,
            folders,
            version,
            reason,
            job: None,
            before_migration: None,
            set_aside: Some(SetAside::Replaced),
            claim: None,
        }
    }

    /// Gives the snapshot its place in the dataset's history. Data that is not the dataset's gets no snapshot, so that it
    /// is never copied, exported or restored in the place of that. Only a switch saves it, outside the history.
    pub(crate) async fn placed_in_history(self, installed: &Installation) -> Result<Self, WorkError> {
        if self.reason == Reason::BeforeRestore {
            return Ok(self);
        }
        let held = installed.outbox().status().held.clone();
        let is_stopped = installed.record().stopped.is_some();
        let claim = match held {
            Some(why) => Err(Refusal::Held(why)),
            None => installed.custody(self.folders.clone()).await?.claim_for_snapshot(is_stopped).await,
        };
        match claim {
            Ok(claim) => Ok(Self { claim, ..self }),
            Err(Refusal::Held(why)) if self.reason != Reason::Switch => Err(WorkError::Blocked(why)),
            Err(Refusal::Held(_)) => Ok(Self { reason: Reason::BeforeRestore, ..self }),
            Err(Refusal::Failed(error)) => Err(error.into()),
        }
    }

    /// Blocks while another snapshot is made.
    pub(crate) fn draft(self) -> Result<Draft, SnapshotError> {
        let mut draft = self.snapshots.draft(&self.folders, &self.version, self.reason)?;
        draft.set_job(self.job);
        draft.set_migration(self.before_migration);
        draft.set_aside(self.set_aside.filter(|_| self.reason == Reason::BeforeRestore));
        if let Some(claim) = self.claim {
            draft.set_position(claim.dataset, claim.position);
        }
        Ok(draft)
    }
}

/// Returns the whole paths of `state.exclude`.
pub(crate) fn excluded_by(installed: &Installation, definition: &Definition) -> Vec<PathBuf> {
    let root = Folders::of(installed.data(), installed.name()).state;
    definition.state.iter().flat_map(|state| &state.exclude).map(|path| root.join(path)).collect()
}

impl From<SnapshotError> for WorkError {
    fn from(error: SnapshotError) -> Self {
        Self::Failed(format!("no snapshot could be made: {error}"))
    }
}

/// It borrows nothing, so that the component's task can go on meanwhile.
pub(crate) struct LiveSnapshot {
    wanted: Wanted,
    version: Version,
    runner: Arc<dyn Runner>,
    /// The components that may write the state, by name.
    writers: Vec<(String, Definition)>,
    data: PathBuf,
    service_folder: PathBuf,
}

impl LiveSnapshot {
    pub(crate) fn new(
        installed: &Installation,
        processes: &Processes,
        version: &Version,
        wanted: Wanted,
    ) -> Self {
        Self {
            writers: writers_of(installed, version, &wanted.folders),
            wanted,
            version: version.clone(),
            runner: processes.supervisor().runner(version.runner),
            data: installed.data().to_owned(),
            service_folder: installed.service_folder(),
        }
    }

    /// Runs the hook, if there is one, and takes the snapshot.
    pub(crate) async fn take_after_hook(self, stop: CancellationToken) -> Result<Snapshot, WorkError> {
        run_backup_hook(&*self.runner, &self.version, stop.clone()).await?;
        self.take(stop).await
    }

    pub(crate) async fn take(self, stop: CancellationToken) -> Result<Snapshot, WorkError> {
        let limit = self.freeze_limit();
        let wanted = self.wanted.clone();
        let limits = Limits::beside_service(stop.clone());
        let copied = blocking(move || -> Result<Draft, WorkError> {
            let mut draft = wanted.draft()?;
            if draft.copy_ahead(&limits)? > limit {
                return Err(too_slow(limit));
            }
            Ok(draft)
        });
        let mut draft = copied.await??;

        // A failure is handled on the other thread, since dropping a draft blocks.
        let writers = self.find_writers().await;
        let folder = self.service_folder;
        let saved = blocking(move || -> Result<Snapshot, WorkError> {
            let limits = Limits::beside_service(stop);
            capture_frozen(&mut draft, &writers?, &folder, limit, &limits)?;
            Ok(draft.finish(&limits)?)
        });
        saved.await?
    }

    pub(crate) fn has_other_writers(&self) -> bool {
        self.writers.len() > 1
    }

    /// Completes the draft of a stopped service with the other writers frozen. They must not keep an update away, so if
    /// that fails the files are read as they are, and the reason comes with the snapshot.
    pub(crate) async fn complete(self, mut draft: Draft) -> Result<(Snapshot, Option<WorkError>), WorkError> {
        let limit = self.freeze_limit();
        let writers = self.find_writers().await;
        let folder = self.service_folder;
        let saved = blocking(move || -> Result<_, WorkError> {
            let limits = Limits::default();
            let frozen =
                writers.and_then(|writers| capture_frozen(&mut draft, &writers, &folder, limit, &limits));
            if frozen.is_err() {
                draft.capture(&limits)?;
            }
            Ok((draft.finish(&limits)?, frozen.err()))
        });
        saved.await?
    }

    fn freeze_limit(&self) -> Duration {
        let watchdogs = self.writers.iter().filter_map(|(_, definition)| definition.watchdog);
        watchdogs
            .map(|time| time / WATCHDOG_DIVISOR)
            .fold(self.version.definition.freeze_max(), Duration::min)
    }

    async fn find_writers(&self) -> Result<Writers, WorkError> {
        let mut writers = Writers::default();
        for (name, definition) in &self.writers {
            writers.add(name, definition, &self.data).await.map_err(|why| not_frozen(&why))?;
        }
        Ok(writers)
    }
}

/// Runs the backup hook for a routine snapshot. Adds nothing to the history, which those would crowd.
pub(crate) async fn run_backup_hook(
    runner: &dyn Runner,
    version: &Version,
    stop: CancellationToken,
) -> Result<(), WorkError> {
    let Some(hook) = version.hook(Hook::Backup, &version.name, &version.name) else { return Ok(()) };
    version.check_snapshot_permitted()?;
    version.prepare_folders().await?;
    let ran = runner.run_until(Hook::Backup.name(), hook, version.definition.hooks.timeout, stop).await;
    ran.map_err(|failure| WorkError::Failed(format!("`backup` exited with {}", failure.exit)))
}

fn capture_frozen(
    draft: &mut Draft,
    writers: &Writers,
    folder: &Path,
    limit: Duration,
    limits: &Limits,
) -> Result<(), WorkError> {
    if limits.stop.is_cancelled() {
        return Err(SnapshotError::Interrupted.into());
    }
    let freeze =
        Freeze::begin(writers, folder, Path::new(OWN_BINARY), limit).map_err(|error| not_frozen(&error))?;
    let deadline = freeze.deadline();
    let captured = draft.capture_frozen(&Limits { deadline: Some(deadline), ..limits.clone() });
    let left = deadline.saturating_duration_since(Instant::now());
    drop(freeze);

    tracing::debug!("The writers were frozen for {:?}.", limit.saturating_sub(left));
    // The guard may have thawed them during the last read.
    if left.is_zero() {
        return Err(too_slow(limit));
    }
    Ok(captured?)
}

fn not_frozen(why: &dyn std::fmt::Display) -> WorkError {
    WorkError::Failed(format!("the service cannot be frozen: {why}"))
}

fn too_slow(limit: Duration) -> WorkError {
    WorkError::Failed(format!(
        "it would freeze the service for more than {limit:.0?}: raise `state.freeze_max` and any `watchdog`, or use `state.exclude`"
    ))
}

/// Returns the component itself, and the others on this machine that may write to `folders`.
fn writers_of(installed: &Installation, version: &Version, folders: &[PathBuf]) -> Vec<(String, Definition)> {
    let own_name = &installed.config().name;
    let application = version.definition.application.as_ref().unwrap_or(own_name);
    let excluded = excluded_by(installed, &version.definition);
    let is_saved = |path: &PathBuf| {
        let overlaps = folders.iter().any(|folder| folder.starts_with(path) || path.starts_with(folder));
        overlaps && !excluded.iter().any(|excluded| path.starts_with(excluded))
    };

    let mut writers = vec![(installed.name().to_owned(), version.definition.clone())];
    // A writer that is missed here fails the snapshot when it writes.
    for (name, definition) in other_components(own_name, installed.data(), installed.statuses()) {
        // Outside containers, an application's processes share a user, and need not say where they write.
        let is_sibling = definition.container().is_none()
            && definition.application.as_ref().unwrap_or(&name) == application;
        if is_sibling || written_paths(&definition, installed.data()).iter().any(is_saved) {
            writers.push((name.as_str().to_owned(), definition));
        }
    }
    writers
}

/// Returns where a component may write outside its own folders.
fn written_paths(definition: &Definition, data: &Path) -> Vec<PathBuf> {
    let state = definition.state.iter().flat_map(|state| &state.folders);
    let mut paths: Vec<PathBuf> = state.filter(|folder| folder.is_absolute()).cloned().collect();
    let Some(container) = definition.container() else {
        paths.extend_from_slice(&definition.sandbox.writable);
        return paths;
    };
    for volume in container.volumes.iter().filter(|volume| !volume.is_read_only) {
        match &volume.source {
            Source::Shared(owner, name) => {
                paths.push(Folders::of(data, owner.as_str()).state.join("volumes").join(name));
            }
            Source::Machine(path) => paths.push(path.clone()),
            Source::Own(_) | Source::Files(_) | Source::Secret(_) => {}
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_writes_the_volumes_that_it_shares_unless_they_are_read_only() {
        let text = "image = 'worker:1'\ncontainer.volumes = ['shop-web/uploads:/a', 'shop-db/rows:/b:ro']";
        let paths = written_paths(&Definition::parse(text).unwrap(), Path::new("/data"));
        assert_eq!(paths, [PathBuf::from("/data/state/shop-web/volumes/uploads")]);
    }
}

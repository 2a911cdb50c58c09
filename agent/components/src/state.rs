//! Saves a component's state folders in a snapshot, and brings one back: for a switch, or for an operator.
//! `groundswell_storage::snapshots` does the work on the disk.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Hook, SwitchMode};
use groundswell_storage::snapshots::{Reason, SnapshotError};
use rustix::fs::statvfs;

use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::processes::Processes;
use crate::record::{Direction, Purpose};
use crate::version::Version;

/// How long the state may be compared with a snapshot. The machine's vote waits for that.
const COMPARISON_MAX: Duration = Duration::from_secs(10);

/// Works on a component's state. It may stop the service for that, and never starts it.
pub(crate) struct State<'a> {
    installed: &'a mut Installation,
    processes: &'a mut Processes,
}

impl<'a> State<'a> {
    pub(crate) fn new(installed: &'a mut Installation, processes: &'a mut Processes) -> Self {
        Self { installed, processes }
    }

    /// Returns the snapshot of the state as `target` left it, if the definition of the version that leaves asks for
    /// that.
    pub(crate) async fn snapshot_to_restore(
        &self,
        target: &Version,
        direction: Direction,
        purpose: Purpose,
    ) -> Result<Option<u64>, WorkError> {
        let record = self.installed.record();
        let restores = match direction {
            Direction::Back => {
                let leaving = self.installed.current().and_then(|tree| record.released(tree));
                leaving.is_some_and(|leaving| leaving.restores_state())
            }
            // This undoes a rollback that had replaced the state.
            Direction::Forward => {
                purpose == Purpose::Revert && record.switch.is_some_and(|last| last.restore.is_some())
            }
        };
        if !restores {
            return Ok(None);
        }

        let missing = |why: String| {
            WorkError::Failed(format!("the state of version {} cannot be restored: {why}", target.name))
        };
        let id = record.version(target.tree).and_then(|version| version.snapshot);
        let id = id.ok_or_else(|| missing("this machine has no snapshot of it".to_owned()))?;
        if purpose == Purpose::Attempt {
            // Find any damage now, while the service still runs.
            self.verify(id).await?.map_err(|error| missing(error.to_string()))?;
        }
        Ok(Some(id))
    }

    /// Saves the state folders of both versions, and returns the snapshot unless neither has `[state]`. `restore` is
    /// the snapshot that this switch brings back.
    pub(crate) async fn snapshot_for_switch(
        &mut self,
        from: Digest,
        to: &Version,
        restore: Option<u64>,
    ) -> Result<Option<u64>, WorkError> {
        // The old version may be beyond starting, and the new one its cure.
        let old = self.installed.load(from).await.ok();
        let old_state = old.as_ref().and_then(|old| old.definition.state.as_ref());
        let Some(state) = to.definition.state.as_ref().or(old_state) else { return Ok(None) };
        let folders = state_folders_of_both(old.as_ref(), to);

        match &old {
            Some(old) => self.make_consistent(old, to.tree).await?,
            None => self.processes.pause().await,
        }
        let reason = if restore.is_some() { Reason::BeforeRestore } else { Reason::Switch };
        let id = self.snapshot(folders.clone(), from, reason).await?;

        let mut pinned = self.snapshots_of_linked_versions();
        pinned.extend(restore);
        pinned.push(id);
        self.prune_in_background(state.snapshots.into(), pinned);

        if restore.is_none() && to.definition.restores_state() {
            let snapshots = self.installed.snapshots();
            let bytes = blocking(move || snapshots.bytes_to_restore(id)).await?;
            check_room_to_restore(&folders, bytes.unwrap_or(0))?;
        }
        Ok(Some(id))
    }

    fn snapshots_of_linked_versions(&self) -> Vec<u64> {
        let record = self.installed.record();
        self.installed.linked_trees().into_iter().filter_map(|tree| record.version(tree)?.snapshot).collect()
    }

    /// Removes old snapshots without waiting for it, since the service may be down.
    fn prune_in_background(&self, keep: usize, pinned: Vec<u64>) {
        let snapshots = self.installed.snapshots();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = snapshots.prune(keep, &pinned) {
                tracing::warn!("Old snapshots were not removed: {error}.");
            }
        });
    }

    /// Returns the version that was just taken back, if it is certain to have written nothing to the state folders.
    pub(crate) async fn version_that_wrote_nothing(&self) -> Option<Digest> {
        let record = self.installed.record();
        let switch = record.switch?;
        let overlaps = record.released(switch.from?)?.switch_mode() == SwitchMode::Overlap;
        // A restore hides what was written, and a version that ends beside the old one may yet write.
        if !switch.is_revert || switch.restore.is_some() || overlaps {
            return None;
        }

        let id = record.version(switch.to)?.snapshot?;
        let snapshots = self.installed.snapshots();
        match blocking(move || snapshots.is_unchanged_since(id, COMPARISON_MAX)).await {
            Ok(Ok(true)) => switch.from,
            _ => None,
        }
    }

    /// Makes a snapshot for an operator, and then restores `restore`, if given.
    pub(crate) async fn snapshot_for_operator(
        &mut self,
        version: &Version,
        restore: Option<u64>,
    ) -> Result<u64, WorkError> {
        let folders = version.state_folders_or_default();
        let Some(restore) = restore else {
            self.make_consistent(version, version.tree).await?;
            return self.snapshot(folders, version.tree, Reason::Manual).await;
        };
        self.processes.pause().await;
        let snapshot = self.snapshot(folders, version.tree, Reason::BeforeRestore).await?;
        self.restore(restore).await?;
        self.installed.set_warning(None);
        Ok(snapshot)
    }

    /// Makes the state fit for a snapshot: runs the backup hook of a service that runs, and otherwise stops it.
    async fn make_consistent(&mut self, version: &Version, next: Digest) -> Result<(), WorkError> {
        // A version that may run nothing must not keep its successor away.
        let has_hook = version.has_hook(Hook::Backup) && version.base.forbidden.is_none();
        if has_hook && (self.processes.is_running() || !version.definition.has_process()) {
            let mut site = self.processes.site(self.installed);
            return site.run_hook(version, Hook::Backup, Some(version.tree), next).await;
        }
        self.processes.pause().await;
        Ok(())
    }

    /// Runs the backup hook for a routine snapshot. Adds nothing to the history, which those would crowd.
    pub(crate) async fn run_backup_hook(&self, version: &Version) -> Result<(), WorkError> {
        let Some(hook) = version.hook(Hook::Backup, &version.name, &version.name) else { return Ok(()) };
        version.prepare_folders().await?;
        let runner = self.processes.supervisor().runner(version.runner);
        let ran = runner.run_once(Hook::Backup.name(), hook, version.definition.hooks.timeout).await;
        ran.map_err(|failure| WorkError::Failed(format!("`backup` ended with {}", failure.exit)))
    }

    async fn snapshot(
        &mut self,
        folders: Vec<PathBuf>,
        tree: Digest,
        reason: Reason,
    ) -> Result<u64, WorkError> {
        let snapshots = self.installed.snapshots();
        let version = self.installed.record().version_name(tree);
        let snapshot = blocking(move || snapshots.create(&folders, &version, reason)).await?;
        let snapshot =
            snapshot.map_err(|error| WorkError::Failed(format!("no snapshot could be made: {error}")))?;

        let what = format!("saved the state of {} as snapshot {}", snapshot.version, snapshot.id);
        self.installed.note(ServiceStep::Snapshot, what).await;
        if let Some(what) = snapshot.left_out {
            self.installed.warn(format!("snapshot {} is not whole: it lacks {what}", snapshot.id)).await;
        }
        Ok(snapshot.id)
    }

    /// Checks that a snapshot is whole. The inner result is the verdict.
    pub(crate) async fn verify(&self, id: u64) -> Result<Result<(), SnapshotError>, WorkError> {
        let snapshots = self.installed.snapshots();
        blocking(move || snapshots.verify(id).map(drop)).await
    }

    /// Brings a snapshot back, and leaves the service stopped.
    pub(crate) async fn restore(&mut self, id: u64) -> Result<(), WorkError> {
        self.processes.pause().await;
        let was_interrupted = self.installed.record().restoring.is_some();
        self.installed.set_restoring(Some(id));
        self.installed.save_or_warn().await;

        let snapshots = self.installed.snapshots();
        let restored = blocking(move || snapshots.restore(id)).await?;
        // A first attempt that fails changes nothing. After an interrupted one, the state may be half of each.
        if restored.is_ok() || !was_interrupted {
            self.installed.set_restoring(None);
        }
        restored.map_err(|error| WorkError::Failed(format!("snapshot {id} was not restored: {error}")))?;
        self.installed.note(ServiceStep::Restore, format!("restored the state of snapshot {id}")).await;
        Ok(())
    }
}

/// Returns the state folders of both versions, without those that lie within another.
fn state_folders_of_both(old: Option<&Version>, new: &Version) -> Vec<PathBuf> {
    let mut folders = old.map(Version::state_folders).unwrap_or_default();
    folders.extend(new.state_folders());
    folders.sort();
    folders.dedup_by(|inner, outer| inner.starts_with(outer));
    folders
}

/// Checks that a restore could unpack beside the present state. Without room for that, a migration could not be undone.
fn check_room_to_restore(folders: &[PathBuf], needed: u64) -> Result<(), WorkError> {
    let mut free_by_disk = BTreeMap::new();
    for folder in folders {
        if let Ok(metadata) = folder.metadata()
            && let Ok(disk) = statvfs(folder)
        {
            free_by_disk.insert(metadata.dev(), disk.f_bavail.saturating_mul(disk.f_frsize));
        }
    }

    let free = free_by_disk.into_values().fold(0, u64::saturating_add);
    if needed <= free {
        return Ok(());
    }
    Err(WorkError::Failed(format!(
        "restoring its state would need {} kB, and its disk has {} kB free: free some space",
        needed / 1_000,
        free / 1_000
    )))
}

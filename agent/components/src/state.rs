//! Decides when a component's state is snapshotted, and which snapshot comes back.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Hook;
use groundswell_running::service::Folders;
use groundswell_storage::snapshots::{Reason, SnapshotError, Snapshots};
use rustix::fs::{StatVfs, statvfs};

use crate::error::{WorkError, blocking};
use crate::record::{Direction, SwitchStep};
use crate::version::Version;
use crate::worker::Worker;

impl Worker {
    /// The state as `target` left it, if the definition of the version that leaves asks for that.
    pub(super) async fn snapshot_to_restore(
        &self,
        target: &Version,
        direction: Direction,
        is_revert: bool,
    ) -> Result<Option<u64>, WorkError> {
        let restores = match direction {
            Direction::Back => self
                .current()
                .and_then(|tree| self.released(tree))
                .is_some_and(|leaving| leaving.restores_state()),
            // Undoes a rollback that had replaced the state.
            Direction::Forward => is_revert && self.record.switch.is_some_and(|last| last.restore.is_some()),
        };
        if !restores {
            return Ok(None);
        }
        let missing = |why: String| {
            WorkError::Failed(format!("the state of {} cannot be restored: {why}", target.name))
        };
        let id = self.record.version(target.tree).and_then(|version| version.snapshot);
        let id = id.ok_or_else(|| missing("this machine has no snapshot of it".to_owned()))?;
        if !is_revert {
            // While the service still runs.
            self.verify_snapshot(id).await?.map_err(|error| missing(error.to_string()))?;
        }
        Ok(Some(id))
    }

    /// Covers the state folders of both versions. `restore` is about to be needed, so it is not pruned.
    pub(super) async fn snapshot_for_switch(
        &mut self,
        from: Digest,
        to: &Version,
        restore: Option<u64>,
    ) -> Result<Option<u64>, WorkError> {
        // The old version may be beyond starting, and the new one its cure.
        let old = self.load(from).await.ok();
        let versions = || old.iter().chain([to]);
        let Some(keep) =
            versions().filter_map(|version| Some(version.definition.state.as_ref()?.snapshots)).next_back()
        else {
            return Ok(None);
        };
        let mut folders: Vec<PathBuf> = versions().flat_map(Version::state_folders).collect();
        folders.sort();
        folders.dedup_by(|inner, outer| inner.starts_with(outer));
        match &old {
            Some(old) => self.make_state_consistent(old, to.tree).await?,
            None => self.supervisor.pause().await,
        }
        let reason = if restore.is_some() { Reason::BeforeRestore } else { Reason::Switch };
        let id = self.snapshot(folders.clone(), from, reason).await?;
        let of_linked =
            self.linked_trees().into_iter().filter_map(|tree| self.record.version(tree)?.snapshot);
        let pinned: Vec<u64> = of_linked.chain(restore).chain([id]).collect();
        let snapshots = self.snapshots();
        // In the background, since the service may be down.
        tokio::task::spawn_blocking(move || {
            if let Err(error) = snapshots.prune(keep.into(), &pinned) {
                tracing::warn!("Old snapshots were not removed: {error}.");
            }
        });
        if restore.is_none() && to.definition.restores_state() {
            let snapshots = self.snapshots();
            let bytes = blocking(move || snapshots.bytes_to_restore(id)).await?;
            check_room_to_restore(&folders, bytes.unwrap_or(0))?;
        }
        Ok(Some(id))
    }

    /// Runs the backup hook of a service that runs, and otherwise stops it.
    pub(super) async fn make_state_consistent(
        &mut self,
        version: &Version,
        next: Digest,
    ) -> Result<(), WorkError> {
        // A version that may run nothing must not keep its successor away.
        let has_hook = version.has_hook(Hook::Backup) && version.base.forbidden.is_none();
        if has_hook && (self.is_running() || !version.definition.has_process()) {
            return self.run_hook(version, Hook::Backup, Some(version.tree), next).await;
        }
        self.supervisor.pause().await;
        Ok(())
    }

    pub(super) async fn snapshot(
        &mut self,
        folders: Vec<PathBuf>,
        of: Digest,
        reason: Reason,
    ) -> Result<u64, WorkError> {
        let (snapshots, version) = (self.snapshots(), self.record.version_name(of));
        let made = blocking(move || snapshots.create(&folders, &version, reason)).await?;
        let made = made.map_err(|error| WorkError::Failed(format!("no snapshot could be made: {error}")))?;
        self.note(
            ServiceStep::Snapshot,
            format!("saved the state of {} as snapshot {}", made.version, made.id),
        )
        .await;
        if let Some(what) = made.left_out {
            self.warn(format!("snapshot {} is not whole: it lacks {what}", made.id)).await;
        }
        Ok(made.id)
    }

    pub(super) async fn verify_snapshot(&self, id: u64) -> Result<Result<(), SnapshotError>, WorkError> {
        let snapshots = self.snapshots();
        blocking(move || snapshots.verify(id).map(drop)).await
    }

    /// Leaves the service stopped.
    pub(super) async fn restore(&mut self, id: u64) -> Result<(), WorkError> {
        self.supervisor.pause().await;
        let was_interrupted = self.record.restoring.replace(id).is_some();
        self.save_or_warn().await;
        let snapshots = self.snapshots();
        let restored = blocking(move || snapshots.restore(id)).await?;
        // A first attempt that fails changes nothing. After an interrupted one, the state may be half of each.
        if restored.is_ok() || !was_interrupted {
            self.record.restoring = None;
        }
        restored.map_err(|error| WorkError::Failed(format!("snapshot {id} was not restored: {error}")))?;
        self.note(ServiceStep::Restore, format!("restored the state of snapshot {id}")).await;
        Ok(())
    }

    pub(super) fn has_lost_state(&self, version: &Version) -> bool {
        let ran_before = self.record.switch.is_some_and(|switch| switch.next == SwitchStep::Done);
        ran_before
            && version.definition.state.is_some()
            && !Folders::of(&self.context.data, self.name()).state.exists()
    }

    pub(super) fn snapshots(&self) -> Snapshots {
        Snapshots::new(&self.context.data, self.name())
    }
}

/// A restore unpacks beside the present state. Without room for that, a migration could not be undone.
fn check_room_to_restore(folders: &[PathBuf], needed: u64) -> Result<(), WorkError> {
    let disks: BTreeMap<u64, StatVfs> = folders
        .iter()
        .filter_map(|folder| Some((folder.metadata().ok()?.dev(), statvfs(folder).ok()?)))
        .collect();
    let free =
        disks.values().map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)).fold(0, u64::saturating_add);
    if needed <= free {
        return Ok(());
    }
    Err(WorkError::Failed(format!(
        "restoring its state would need {} kB, and its disk has {} kB free: free some space",
        needed / 1_000,
        free / 1_000
    )))
}

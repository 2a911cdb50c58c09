//! Saves a component's state folders in a snapshot, and brings one back: for a switch, or for an operator.
//! `groundswell_state::snapshots` does the work on the disk.

mod migration;
mod replay;

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Hook, SwitchMode};
use groundswell_state::snapshots::{Draft, Limits, Reason, SetAside, Snapshot, SnapshotError};
use rustix::fs::statvfs;
use tokio_util::sync::CancellationToken;

use crate::completion::may_use_state;
use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::live_snapshot::{LiveSnapshot, Wanted, excluded_by, run_backup_hook};
use crate::processes::Processes;
use crate::record::{Direction, Purpose, SwitchStep};
use crate::sharers::StoppedSharers;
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
            let snapshots = self.installed.snapshots();
            if blocking(move || snapshots.get(id)).await??.left_out.is_some() {
                return Err(missing(format!(
                    "snapshot {id} is incomplete; to take it anyway, deploy that version again, and run \
                     `swell snapshot restore {} {id} --accept lost-data` on this machine",
                    self.installed.name()
                )));
            }
        }
        Ok(Some(id))
    }

    /// Returns what a switch saves.
    fn wanted_for_switch(
        &self,
        from: Digest,
        old: Option<&Version>,
        to: &Version,
        restore: Option<u64>,
    ) -> Wanted {
        let mut excluded = excluded_by(self.installed, &to.definition);
        // The restore leaves alone what either version excludes.
        if restore.is_some() || to.definition.state.is_none() {
            excluded.extend(self.excluded_by_version(from));
        }
        let snapshots = self.installed.snapshots().excluding(excluded);
        let reason = if restore.is_some() { Reason::BeforeRestore } else { Reason::Switch };
        Wanted::new(
            snapshots,
            state_folders_of_both(old, to),
            self.installed.record().version_name(from),
            reason,
        )
    }

    fn excluded_by_version(&self, tree: Digest) -> Vec<PathBuf> {
        excluded_by(self.installed, &self.installed.definition_of(tree))
    }

    /// Begins the snapshot of a switch while the old version still serves, if it does and there is state.
    pub(crate) async fn copy_ahead_of_switch(
        &self,
        to: &Version,
        restore: Option<u64>,
        stop: CancellationToken,
    ) -> Result<Option<Draft>, WorkError> {
        let Some(from) = self.installed.current() else { return Ok(None) };
        let has_state = to.definition.state.is_some() || self.installed.definition_of(from).state.is_some();
        if !has_state || !self.processes.is_running() {
            return Ok(None);
        }
        let old = self.installed.load(from).await.ok();
        let wanted = self.wanted_for_switch(from, old.as_ref(), to, restore);
        // Making room for this snapshot must not remove the one that the switch restores.
        let _in_use = restore.map(|id| wanted.snapshots.hold(id)).transpose()?;
        self.copy_ahead(wanted.placed_in_history(self.installed).await?, stop).await.map(Some)
    }

    /// Begins a snapshot, and copies the state if the service runs, so that it is stopped only for what changes.
    async fn copy_ahead(&self, wanted: Wanted, stop: CancellationToken) -> Result<Draft, WorkError> {
        let is_running = self.processes.is_running();
        let copied = blocking(move || -> Result<Draft, WorkError> {
            let mut draft = wanted.draft()?;
            let limits = Limits::beside_service(stop);
            // Once the service is stopped, the snapshot may also use the room that was left to it.
            if is_running && let Err(error) = draft.copy_ahead(&limits) {
                tracing::info!("Not all of the state was copied ahead: {error}.");
            }
            if limits.stop.is_cancelled() {
                return Err(WorkError::rollout_stopped());
            }
            Ok(draft)
        });
        copied.await?
    }

    /// Saves the state folders of both versions, and returns the snapshot unless neither has `[state]`. `restore` is
    /// the snapshot that this switch brings back. With a draft that was copied `ahead`, the service must be stopped.
    pub(crate) async fn snapshot_for_switch(
        &mut self,
        from: Digest,
        to: &Version,
        restore: Option<u64>,
        purpose: Purpose,
        ahead: Option<Draft>,
    ) -> Result<Option<u64>, WorkError> {
        // The old version may be beyond starting, and the new one its cure.
        let old = self.installed.load(from).await.ok();
        let old_state = old.as_ref().and_then(|old| old.definition.state.as_ref());
        let Some(state) = to.definition.state.as_ref().or(old_state) else { return Ok(None) };
        let mut wanted = self.wanted_for_switch(from, old.as_ref(), to, restore);
        let folders = wanted.folders.clone();
        let _in_use = restore.map(|id| wanted.snapshots.hold(id)).transpose()?;
        if let Some(id) = restore.filter(|_| purpose == Purpose::Revert) {
            let has_new_writes = !self.is_unchanged_since(id).await;
            wanted.set_aside = has_new_writes.then_some(SetAside::RolledBack);
        }

        let snapshot = match (ahead, &old) {
            (Some(draft), _) => self.complete_stopped(to, draft).await?,
            (None, Some(old)) if self.uses_hook(old) => self.save(old, wanted, Some(to.tree)).await?,
            (None, _) => self.save_stopped(to, wanted.placed_in_history(self.installed).await?).await?,
        };
        let id = self.note_saved(snapshot).await;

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
        if self.is_unchanged_since(id).await { switch.from } else { None }
    }

    async fn is_unchanged_since(&self, id: u64) -> bool {
        let snapshots = self.installed.snapshots();
        matches!(blocking(move || snapshots.is_unchanged_since(id, COMPARISON_MAX)).await, Ok(Ok(true)))
    }

    pub(crate) async fn snapshot_for_operator(&mut self, version: &Version) -> Result<u64, WorkError> {
        let wanted = Wanted::of(self.installed, version, Reason::Manual);
        let snapshot = self.save(version, wanted, Some(version.tree)).await?;
        Ok(self.note_saved(snapshot).await)
    }

    /// Takes a snapshot in the gentlest way that works: after the `backup` hook, with the service frozen, or with it
    /// stopped. A hook for which the `next` version is named gets its entry in the history; routine ones would crowd that.
    pub(crate) async fn save(
        &mut self,
        version: &Version,
        wanted: Wanted,
        next: Option<Digest>,
    ) -> Result<Snapshot, WorkError> {
        // A version that cannot be frozen must not keep its successor away.
        let is_switch = next.is_some_and(|next| next != version.tree);
        let wanted = wanted.placed_in_history(self.installed).await?;
        let uses_hook = self.uses_hook(version);
        if uses_hook {
            self.run_backup_hook(version, next).await?;
        }

        let is_live = version.definition.has_live_snapshots();
        if uses_hook && !is_live {
            // A release from before 0.4.0 relies on its hook, and is not frozen.
            return complete(blocking(move || wanted.draft()).await??).await;
        }
        if is_live && (uses_hook || self.processes.is_running()) {
            let live = LiveSnapshot::new(self.installed, self.processes, version, wanted.clone());
            match live.take(CancellationToken::new()).await {
                Ok(snapshot) => return Ok(snapshot),
                Err(error) if uses_hook && !is_switch => return Err(error),
                Err(error) => {
                    let what = format!("is stopped for its snapshot, since {error}");
                    self.installed.note(ServiceStep::Snapshot, what).await;
                }
            }
        }
        self.save_stopped(version, wanted).await
    }

    /// Returns the snapshot of what it has replaced, which has the last writes of those that share a volume too.
    pub(crate) async fn restore_for_operator(
        &mut self,
        version: &Version,
        id: u64,
    ) -> Result<u64, WorkError> {
        let _sharers = self.stop_sharers(id).await?;
        self.keep_end_of_log(version).await;
        let replaced = self.save_replaced(version).await?;

        self.replace_folders(id).await?;
        self.installed.set_warning(None);
        self.note_consent(id, version.state_folders()).await?;
        self.save_restored(version).await;
        Ok(replaced)
    }

    /// Gives restored data its first snapshot before the service writes to it, so that every later time has a point to
    /// begin from. After a failure the service must start even so, and the schedule makes up for the snapshot.
    async fn save_restored(&mut self, version: &Version) {
        if let Err(error) = Box::pin(self.begin_generation(version)).await {
            tracing::warn!(component = self.installed.name(), "Its restored data is not saved yet: {error}.");
        }
    }

    async fn begin_generation(&mut self, version: &Version) -> Result<(), WorkError> {
        let custody = self.installed.custody(version.state_folders()).await?;
        let view = custody.fleet.view(&custody.component).await?;
        // Data that a move has brought counts only once the move is complete.
        let is_placed_here = view.placed.is_none_or(|placed| placed.contains(&view.me));
        if version.definition.state.is_none() || !is_placed_here {
            return Ok(());
        }
        self.processes.check_state(self.installed, version).await?;
        // It may be moved while it is stopped.
        self.installed.clearance.is_cleared &= self.installed.record().stopped.is_none();

        let wanted = Wanted::of(self.installed, version, Reason::Scheduled);
        let wanted = wanted.placed_in_history(self.installed).await?;
        self.save_stopped(version, wanted).await.map(drop)
    }

    async fn save_replaced(&mut self, version: &Version) -> Result<u64, WorkError> {
        let wanted = Wanted::of(self.installed, version, Reason::BeforeRestore);
        let snapshot = self.save_stopped(version, wanted).await?;
        Ok(self.note_saved(snapshot).await)
    }

    /// Records that an operator has chosen this snapshot as the data in `folders`.
    pub(crate) async fn note_consent(&mut self, id: u64, folders: Vec<PathBuf>) -> Result<(), WorkError> {
        let custody = self.installed.custody(folders).await?;
        self.installed.clearance.is_cleared = false;
        self.installed.outbox().set_held(None);
        let snapshots = custody.snapshots.clone();
        let snapshot = blocking(move || snapshots.get(id)).await??;
        Ok(custody.note_restore(&snapshot).await?)
    }

    /// Returns whether its backup hook spares the service a stop.
    fn uses_hook(&self, version: &Version) -> bool {
        // A version that may run nothing must not keep its successor away.
        let has_hook = version.has_hook(Hook::Backup) && version.base.forbidden.is_none();
        has_hook && (self.processes.is_running() || !version.definition.has_process())
    }

    async fn run_backup_hook(&mut self, version: &Version, next: Option<Digest>) -> Result<(), WorkError> {
        if let Some(next) = next {
            return self
                .processes
                .site(self.installed)
                .run_hook(version, Hook::Backup, Some(version.tree), next)
                .await;
        }
        let runner = self.processes.supervisor().runner(version.runner);
        run_backup_hook(&*runner, version, CancellationToken::new()).await
    }

    async fn pause(&mut self) {
        if may_use_state(self.installed).await {
            self.processes.pause().await;
        }
    }

    async fn save_stopped(&mut self, version: &Version, wanted: Wanted) -> Result<Snapshot, WorkError> {
        let draft = self.copy_ahead(wanted, CancellationToken::new()).await?;
        self.pause().await;
        self.complete_stopped(version, draft).await
    }

    /// Makes the draft of a stopped service a snapshot. Other components may still write to its folders.
    async fn complete_stopped(&mut self, version: &Version, draft: Draft) -> Result<Snapshot, WorkError> {
        let wanted = Wanted::of(self.installed, version, Reason::Switch);
        let live = LiveSnapshot::new(self.installed, self.processes, version, wanted);
        if !version.definition.has_live_snapshots() || !live.has_other_writers() {
            return complete(draft).await;
        }
        let (snapshot, unfrozen) = live.complete(draft).await?;
        if let Some(why) = unfrozen {
            let what =
                format!("snapshot {} was read while other components could write, since {why}", snapshot.id);
            self.installed.warn(what).await;
        }
        Ok(snapshot)
    }

    /// Adds a snapshot to the history, and returns its id.
    async fn note_saved(&mut self, snapshot: Snapshot) -> u64 {
        let mut what = format!("saved the state of {} as snapshot {}", snapshot.version, snapshot.id);
        if let Some(migration) = &snapshot.before_migration {
            what += &format!(", before the migration of {} {}", migration.component, migration.version);
        }
        self.installed.note(ServiceStep::Snapshot, what).await;
        if let Some(what) = snapshot.left_out {
            self.installed.warn(format!("snapshot {} is incomplete: it lacks {what}", snapshot.id)).await;
        }
        snapshot.id
    }

    /// Checks that a snapshot is whole. The inner result is the verdict.
    pub(crate) async fn verify(&self, id: u64) -> Result<Result<(), SnapshotError>, WorkError> {
        let snapshots = self.installed.snapshots();
        blocking(move || snapshots.verify(id).map(drop)).await
    }

    /// Returns what the snapshot before a restore has left out, and which the restore must therefore not replace.
    fn left_alone(&self) -> Vec<PathBuf> {
        let mut excluded = Vec::new();
        if let Some(current) = self.installed.current() {
            excluded.extend(self.excluded_by_version(current));
        }
        if let Some(switch) = self.installed.record().switch
            && switch.next <= SwitchStep::Restore
            && let Some(from) = switch.from
        {
            excluded.extend(self.excluded_by_version(from));
        }
        excluded
    }

    /// Brings a snapshot back, and leaves the service stopped.
    pub(crate) async fn restore(&mut self, id: u64) -> Result<(), WorkError> {
        let _sharers = self.stop_sharers(id).await?;
        self.replace_folders(id).await
    }

    /// Brings back the state as an older version left it, which begins the dataset's next generation.
    pub(crate) async fn restore_for_rollback(&mut self, id: u64) -> Result<(), WorkError> {
        self.restore(id).await?;
        let snapshots = self.installed.snapshots();
        let (folders, snapshot) = blocking(move || (snapshots.folders_of(id), snapshots.get(id))).await?;
        let position = snapshot.ok().and_then(|snapshot| snapshot.position);
        let custody = self.installed.custody(folders.unwrap_or_default()).await?;
        if let Err(error) = custody.note_rollback(position).await {
            // The older version must serve again, and its snapshots are in order even so.
            tracing::warn!(
                component = self.installed.name(),
                "The restore was not recorded with its data: {error}."
            );
        }
        Ok(())
    }

    /// Fails unless all have stopped, since a restore would drop what they go on writing.
    async fn stop_sharers(&self, id: u64) -> Result<StoppedSharers, WorkError> {
        let installed = &*self.installed;
        let snapshots = installed.snapshots();
        // The restore says what is wrong with a snapshot that cannot be read.
        let folders = blocking(move || snapshots.folders_of(id)).await?.unwrap_or_default();
        let sharers =
            StoppedSharers::of(&installed.config().name, &folders, installed.data(), installed.statuses())
                .await;
        sharers.check().map_err(WorkError::failed)?;
        Ok(sharers)
    }

    async fn replace_folders(&mut self, id: u64) -> Result<(), WorkError> {
        self.pause().await;
        let was_interrupted = self.installed.record().restoring.is_some();
        self.installed.set_restoring(Some(id));
        self.installed.save_or_warn().await;

        let snapshots = self.installed.snapshots().excluding(self.left_alone());
        let restored = blocking(move || snapshots.restore(id)).await?;
        let is_whole = match &restored {
            Ok(()) => true,
            Err(SnapshotError::HalfRestored(_)) => false,
            // This attempt has changed nothing. After an interrupted one, the state may be half of each.
            Err(_) => !was_interrupted,
        };
        if is_whole {
            self.installed.set_restoring(None);
            // Sharers start next, and a restore that is repeated after a power cut would drop what they write.
            self.installed.save_or_warn().await;
        }
        restored.map_err(|error| WorkError::Failed(format!("snapshot {id} was not restored: {error}")))?;
        self.installed.note(ServiceStep::Restore, format!("restored the state of snapshot {id}")).await;
        Ok(())
    }
}

/// Captures the state as it is now, and makes the draft a snapshot.
async fn complete(mut draft: Draft) -> Result<Snapshot, WorkError> {
    let saved = blocking(move || {
        draft.capture(&Limits::default())?;
        draft.finish(&Limits::default())
    });
    Ok(saved.await??)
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
        // A restore creates a folder that is missing.
        if let Some(existing) = folder.ancestors().find(|path| path.exists())
            && let Ok(metadata) = existing.metadata()
            && let Ok(disk) = statvfs(existing)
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

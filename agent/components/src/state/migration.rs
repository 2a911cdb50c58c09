//! The snapshot of a component's own state that precedes its migration, and what a switch makes of it.

use groundswell_api::snapshots::Migration;
use groundswell_state::snapshots::{Reason, Snapshot};
use groundswell_storage::listing::has_files;

use super::State;
use crate::error::{WorkError, blocking};
use crate::live_snapshot::Wanted;
use crate::version::Version;

impl State<'_> {
    /// Saves what the switch to `to` would, unless there is no state. It may leave the service stopped.
    pub(crate) async fn save_for_own_migration(
        &mut self,
        to: &Version,
        migration: Migration,
    ) -> Result<(), WorkError> {
        // The old version may be beyond starting, and the new one its cure.
        let old = match migration.from {
            Some(from) => self.installed.load(from).await.ok(),
            None => None,
        };
        let old_state = old.as_ref().and_then(|old| old.definition.state.as_ref());
        let Some(state) = to.definition.state.as_ref().or(old_state) else { return Ok(()) };

        let mut wanted = match migration.from {
            Some(from) => self.wanted_for_switch(from, old.as_ref(), to, None),
            None => {
                let mut wanted = Wanted::of(self.installed, to, Reason::Switch);
                "none".clone_into(&mut wanted.version);
                wanted
            }
        };
        // Data may have been imported before the first release, or kept since a removal.
        if self.installed.is_vacant() && !wanted.folders.iter().any(|folder| has_files(folder)) {
            return Ok(());
        }
        wanted.before_migration = Some(migration);

        let snapshot = match &old {
            Some(old) => self.save(old, wanted, Some(to.tree)).await?,
            None => self.save_stopped(to, wanted.placed_in_history(self.installed).await?).await?,
        };
        self.keep_for_migration(snapshot, state.snapshots).await
    }

    /// Notes a snapshot from before a migration, and prunes older ones. Fails if it lacks a part of the state.
    pub(crate) async fn keep_for_migration(
        &mut self,
        snapshot: Snapshot,
        keep: u16,
    ) -> Result<(), WorkError> {
        let is_incomplete = snapshot.left_out.is_some();
        let id = self.note_saved(snapshot).await;
        self.prune_in_background(keep.into(), self.snapshots_of_linked_versions());
        if is_incomplete {
            return Err(WorkError::Failed(format!("snapshot {id} is incomplete, as its history explains")));
        }
        Ok(())
    }

    /// Returns the snapshot from before the latest migration from the current version to `to`, if that ran here. Fails
    /// if a restore has followed, since no machine runs a release's migration again.
    pub(crate) async fn snapshot_before_migration_to(&self, to: &Version) -> Result<Option<u64>, WorkError> {
        if !to.definition.migrates() {
            return Ok(None);
        }
        let snapshots = self.installed.snapshots();
        let all = blocking(move || snapshots.list()).await??;
        let mut attempts = Vec::new();
        for snapshot in &all {
            if let Some(migration) = &snapshot.before_migration
                && migration.component == self.installed.config().name
                && migration.from == self.installed.current()
                && migration.to == to.tree
            {
                attempts.push((snapshot.id, migration.order));
            }
        }
        let Some(&(newest, latest_order)) = attempts.last() else { return Ok(None) };

        if all.iter().any(|snapshot| snapshot.id > newest && snapshot.reason == Reason::BeforeRestore) {
            return Err(WorkError::Failed(format!(
                "its data was restored after the migration of {}: `swell deploy --force` migrates it again",
                to.name
            )));
        }
        // A later attempt has saved what an interrupted one wrote.
        Ok(attempts.iter().find(|(_, order)| *order == latest_order).map(|(id, _)| *id))
    }
}

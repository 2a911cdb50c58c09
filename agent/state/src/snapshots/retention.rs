//! Removes the snapshots that are no longer needed, or that the disk has no room for.

use std::fs;
use std::os::unix::fs::MetadataExt;

use groundswell_protocol::state::history::{Point, expired, next_to_thin};

use super::error::{At, SnapshotError};
use super::{KEPT, Reason, Snapshot, Snapshots, pinned_by_migrations, write_durably};
use crate::room::Disk;

/// Has the id of the newest snapshot that was read and found intact.
const VERIFIED: &str = "verified";

impl Snapshots {
    /// Of the snapshots made for switches and migrations, keeps the newest `keep` and pinned ones. Returns
    /// the ids of those removed.
    pub fn prune(&self, keep: usize, pinned: &[u64]) -> Result<Vec<u64>, SnapshotError> {
        let Some(_lock) = self.lock()? else { return Ok(Vec::new()) };
        let all = self.list()?;
        let before_migrations = pinned_by_migrations(&all);
        let automatic = all.into_iter().rev().filter(|snapshot| self.is_of_switch(snapshot));
        let mut ids: Vec<u64> = automatic.skip(keep).map(|old| old.id).collect();
        ids.retain(|id| !pinned.contains(id) && !before_migrations.contains(id) && !self.is_needed(*id));
        self.discard(&ids)?;
        Ok(ids)
    }

    /// Removes the scheduled snapshots that have expired, and more if the disk is short.
    pub fn prune_scheduled(&self) -> Result<(), SnapshotError> {
        let _lock = self.lock()?;
        let mut scheduled = self.list()?;
        scheduled.retain(is_scheduled);
        let mut ids: Vec<u64> =
            expired(&points(&scheduled)).into_iter().map(|index| scheduled[index].id).collect();
        ids.retain(|id| !self.is_needed(*id));
        self.discard(&ids)?;
        self.thin(None)
    }

    /// Keeps the newest snapshots of a maintenance job.
    pub fn prune_of_job(&self, job: &str, keep: usize) -> Result<(), SnapshotError> {
        let _lock = self.lock()?;
        let of_job = self.list()?.into_iter().rev().filter(|snapshot| snapshot.job.as_deref() == Some(job));
        let mut ids: Vec<u64> = of_job.skip(keep).map(|old| old.id).collect();
        ids.retain(|id| !self.is_needed(*id));
        self.discard(&ids)
    }

    /// Thins the history if the disk has become short, and removes what an import or export left before
    /// `started_unix_ms`. It does nothing while a snapshot is made or restored.
    pub fn tidy(&self, started_unix_ms: u64) -> Result<(), SnapshotError> {
        let Ok(root) = fs::File::open(&self.root) else { return Ok(()) };
        if root.try_lock().is_err() {
            return Ok(());
        }
        let is_left = |snapshot: &Snapshot| snapshot.is_temporary() && snapshot.unix_ms < started_unix_ms;
        let mut left: Vec<u64> =
            self.list()?.into_iter().filter(is_left).map(|snapshot| snapshot.id).collect();
        left.retain(|id| !self.is_needed(*id));
        self.discard(&left)?;
        self.thin(None)
    }

    /// Removes history until the disk has room to restore the snapshot `to_restore`, or else the newest.
    pub(super) fn thin(&self, to_restore: Option<u64>) -> Result<(), SnapshotError> {
        let mut history = self.list()?;
        let measure = history.iter().rfind(|snapshot| to_restore.is_none_or(|id| id == snapshot.id));
        let Some(measure) = measure.cloned() else { return Ok(()) };
        // The sum of the files' lengths is a bound that needs no look at the index.
        if !Disk::of(&self.root).at(&self.root)?.is_short(measure.bytes) {
            return Ok(());
        }
        let needed = self.room_needed(&measure);

        let before_migrations = pinned_by_migrations(&history);
        history.retain(|snapshot| is_scheduled(snapshot) || self.is_of_switch(snapshot));
        while Disk::of(&self.root).at(&self.root)?.is_short(needed) {
            let verified = self.newest_verified();
            let is_spared = |id: u64| {
                self.is_needed(id)
                    || before_migrations.contains(&id)
                    || [verified, to_restore].contains(&Some(id))
            };
            let spared: Vec<usize> =
                (0..history.len()).filter(|index| is_spared(history[*index].id)).collect();
            let Some(index) = next_to_thin(&points(&history), &spared) else { break };
            self.discard(&[history.remove(index).id])?;
        }
        Ok(())
    }

    /// Returns how much a restore writes to the disk of the snapshots. If the state has another, that is one snapshot.
    fn room_needed(&self, snapshot: &Snapshot) -> u64 {
        let device = |path: &std::path::Path| path.metadata().ok().map(|found| found.dev());
        let own = device(&self.root);
        let folders = self.folders_of(snapshot.id).unwrap_or_default();
        if !folders.is_empty()
            && folders.iter().all(|folder| device(folder).is_some_and(|other| Some(other) != own))
        {
            return snapshot.added_bytes;
        }
        self.bytes_to_restore(snapshot.id).unwrap_or(snapshot.bytes)
    }

    /// Verifies a snapshot, and spares it from thinning until a later one has been verified.
    pub fn verify_and_remember(&self, id: u64) -> Result<(), SnapshotError> {
        self.verify(id)?;
        let path = self.root.join(VERIFIED);
        write_durably(&path, id.to_string().as_bytes()).at(&path)
    }

    pub fn newest_verified(&self) -> Option<u64> {
        fs::read_to_string(self.root.join(VERIFIED)).ok()?.parse().ok()
    }

    fn is_of_switch(&self, snapshot: &Snapshot) -> bool {
        let is_automatic = matches!(snapshot.reason, Reason::Switch | Reason::BeforeRestore);
        is_automatic && snapshot.set_aside.is_none() && !self.folder(snapshot.id).join(KEPT).exists()
    }

    /// One that is being sent stays, since state that changes faster than it travels would never get a copy otherwise.
    fn is_needed(&self, id: u64) -> bool {
        self.spared.contains(&id) || self.is_in_use(id) || self.interrupted_restore() == Some(id)
    }
}

fn is_scheduled(snapshot: &Snapshot) -> bool {
    snapshot.reason == Reason::Scheduled && snapshot.job.is_none()
}

/// Ids rise on one machine, so a list of snapshots is in the right order already.
fn points(snapshots: &[Snapshot]) -> Vec<Point> {
    let point = |snapshot: &Snapshot| Point {
        unix_ms: snapshot.unix_ms,
        generation: snapshot.position.map_or(0, |position| position.generation),
    };
    snapshots.iter().map(point).collect()
}

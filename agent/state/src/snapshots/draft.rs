//! A snapshot while it is made, in three steps. Only for the second must its writers stand still.
//!
//! 1. [`Draft::copy_ahead`] stores the files while they are in use.
//! 2. [`Draft::capture`] reads those that may have changed since.
//! 3. [`Draft::finish`] makes it all durable, and reads no state.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use groundswell_api::snapshots::Migration;
use groundswell_protocol::state::{DatasetId, Position};
use groundswell_units::clock::unix_ms;

use super::capture::Walk;
use super::error::{At, SnapshotError};
use super::files::Files;
use super::limits::Limits;
use super::tree::{self, Tree};
use super::{Reason, SetAside, Snapshot, Snapshots};
use crate::Format;

/// The first round copies, the second catches up, and the third shows how long a capture takes.
const ROUNDS_MAX: usize = 3;
/// After a round as short as this, another would gain nothing.
const SHORT_ROUND: Duration = Duration::from_millis(200);
/// Some file systems keep times in whole seconds.
const COARSEST_TIME: Duration = Duration::from_secs(2);
/// The clock of file times lags by up to one tick of the kernel, which is at most 10 ms.
const TWO_TICKS: Duration = Duration::from_millis(20);

/// Locks out other writers of snapshots. One that is dropped leaves nothing behind. All methods block.
pub struct Draft {
    snapshots: Snapshots,
    folders: Vec<PathBuf>,
    snapshot: Snapshot,
    files: Files,
    /// What the latest walk has found.
    trees: Vec<Tree>,
    is_captured: bool,
    /// A file whose ctime is no later than this, in Unix seconds, cannot be written without getting another.
    settled: i64,
    _lock: Option<File>,
}

impl Snapshots {
    /// Begins a snapshot of `folders`.
    pub fn draft(&self, folders: &[PathBuf], version: &str, reason: Reason) -> Result<Draft, SnapshotError> {
        let lock = self.lock_to_add()?;
        let ids = self.ids()?;
        let previous = ids.iter().copied().rfind(|id| self.format_of(*id) == Format::Packed);
        let id = self.begin(ids.last().copied()).at(&self.root)?;
        let set_aside = (reason == Reason::BeforeRestore).then_some(SetAside::Replaced);
        Ok(Draft {
            snapshots: self.clone(),
            folders: folders.to_vec(),
            snapshot: Snapshot { id, version: version.to_owned(), reason, set_aside, ..Snapshot::default() },
            files: Files::new(self, id, previous)?,
            trees: Vec::new(),
            is_captured: false,
            settled: unix_seconds_before(self.settle_time),
            _lock: lock,
        })
    }
}

impl Draft {
    /// Names the maintenance job that will remove it.
    pub fn set_job(&mut self, job: Option<String>) {
        self.snapshot.job = job;
    }

    /// Names the migration that it precedes.
    pub fn set_migration(&mut self, migration: Option<Migration>) {
        self.snapshot.before_migration = migration.map(Box::new);
    }

    /// Gives it its place in a dataset's history.
    pub fn set_position(&mut self, dataset: DatasetId, position: Position) {
        self.snapshot.dataset = Some(dataset);
        self.snapshot.position = Some(position);
    }

    /// Says why a snapshot from before a restore must stay. With `None` it is pruned like that of a switch.
    pub fn set_aside(&mut self, why: Option<SetAside>) {
        self.snapshot.set_aside = why;
    }

    /// Stores what it can while the files are in use, and returns about how long a capture will take. After a failure
    /// the draft can still be captured.
    pub fn copy_ahead(&mut self, limits: &Limits) -> Result<Duration, SnapshotError> {
        let mut shortest = Duration::MAX;
        for round in 0..ROUNDS_MAX {
            if round > 0 {
                self.settle().at(&self.snapshots.root)?;
            }
            let began = Instant::now();
            self.walk(limits, None)?;
            shortest = shortest.min(began.elapsed());
            self.files.packer.sync()?;
            if shortest < SHORT_ROUND {
                break;
            }
        }
        Ok(shortest)
    }

    /// Makes the ctime of recent files reliable. A mapped page that was written back is write-protected, so that the
    /// next write to it sets the file's times.
    fn settle(&mut self) -> io::Result<()> {
        let settled = unix_seconds_before(COARSEST_TIME);
        for folder in &self.folders {
            if let Some(folder) = self.snapshots.bounds.folder(folder)? {
                rustix::fs::syncfs(folder.open()?)?;
            }
        }
        self.settled = self.settled.max(settled);
        Ok(())
    }

    /// Records the folders as they are now.
    pub fn capture(&mut self, limits: &Limits) -> Result<(), SnapshotError> {
        self.files.are_final = true;
        self.walk(limits, None)?;
        self.is_captured = true;
        Ok(())
    }

    /// Like [`Self::capture`], but fails if an entry is written before it has been read. So the snapshot is of one
    /// instant, even if a writer was overlooked.
    pub fn capture_frozen(&mut self, limits: &Limits) -> Result<(), SnapshotError> {
        let frozen_at = SystemTime::now();
        std::thread::sleep(TWO_TICKS);
        self.walk(limits, Some(frozen_at))?;
        self.is_captured = true;
        Ok(())
    }

    fn walk(&mut self, limits: &Limits, frozen_at: Option<SystemTime>) -> Result<(), SnapshotError> {
        self.is_captured = false;
        self.snapshot.unix_ms = unix_ms();
        self.files.set_limits(limits);
        let walk = Walk {
            snapshots: &self.snapshots,
            snapshot: &mut self.snapshot,
            files: &mut self.files,
            limits,
            settled: self.settled,
            frozen_at,
        };
        self.trees = walk.run(&self.folders, std::mem::take(&mut self.trees))?;
        Ok(())
    }

    /// Makes what was captured a durable snapshot.
    pub fn finish(mut self, limits: &Limits) -> Result<Snapshot, SnapshotError> {
        if !self.is_captured {
            return Err(SnapshotError::Interrupted);
        }
        self.files.set_limits(limits);
        tree::write(std::mem::take(&mut self.trees), &self.snapshots, &mut self.files, &mut self.snapshot)?;
        self.snapshot.added_bytes = self.files.finish()?;
        if self.snapshot.files == 0 && self.snapshot.left_out.is_none() {
            self.snapshot.set_aside = None;
        }
        self.snapshots.commit(&self.snapshot)?;
        Ok(self.snapshot.clone())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // If this fails, the next writer tries again.
        let _ = self.snapshots.collect_garbage();
    }
}

fn unix_seconds_before(time: Duration) -> i64 {
    (unix_ms() / 1000).saturating_sub(time.as_secs()).cast_signed()
}

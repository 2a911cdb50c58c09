//! When work on a snapshot gives up.

use std::path::Path;
use std::time::Instant;

use tokio_util::sync::CancellationToken;

use super::error::{At, SnapshotError};

/// A service that runs is left a twentieth of its disk, or this much of a large one.
const RESERVE_MAX: u64 = 1 << 30;
const RESERVE_DIVISOR: u64 = 20;

/// The default has no limit.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    pub stop: CancellationToken,
    pub deadline: Option<Instant>,
    /// Fails before the disk is full, which would harm a service that runs.
    pub spares_disk: bool,
}

impl Limits {
    /// Returns the limits of work beside a service that runs.
    pub fn beside_service(stop: CancellationToken) -> Self {
        Self { stop, deadline: None, spares_disk: true }
    }

    pub(super) fn check_time(&self) -> Result<(), SnapshotError> {
        if self.stop.is_cancelled() || self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(SnapshotError::Interrupted);
        }
        Ok(())
    }

    pub(super) fn check_room(&self, folder: &Path) -> Result<(), SnapshotError> {
        if !self.spares_disk {
            return Ok(());
        }
        let disk = rustix::fs::statvfs(folder).at(folder)?;
        let reserve = RESERVE_MAX.min(disk.f_blocks.saturating_mul(disk.f_frsize) / RESERVE_DIVISOR);
        if disk.f_bavail.saturating_mul(disk.f_frsize) < reserve {
            return Err(SnapshotError::Full { path: folder.to_owned() });
        }
        Ok(())
    }
}

//! How much of a disk the history of snapshots and copies may take.

use std::io;
use std::path::Path;

/// A tenth of a large disk would give up all history while there is still plenty of room.
const MARGIN_MAX: u64 = 10 << 30;

/// The size of a file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Disk {
    pub free: u64,
    pub total: u64,
}

impl Disk {
    pub fn of(path: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(path)?;
        Ok(Self {
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            total: disk.f_blocks.saturating_mul(disk.f_frsize),
        })
    }

    /// Whether history must shrink, to leave room for a restore of this size and a tenth of the disk.
    pub fn is_short(self, restore_bytes: u64) -> bool {
        let margin = (self.total / 10).min(MARGIN_MAX.max(restore_bytes / 10));
        self.free < restore_bytes.saturating_add(margin)
    }
}

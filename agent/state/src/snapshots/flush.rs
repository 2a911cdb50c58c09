//! Makes new files of one file system durable together.

use std::fs::File;
use std::io;

/// Up to here, files are synced one by one, since `syncfs` also waits for every other program's data.
const SINGLY_MAX: usize = 32;

/// The files to sync. One more than [`SINGLY_MAX`] means that the whole file system is synced, so no more are held.
#[derive(Default)]
pub(super) struct Flush(Vec<File>);

impl Flush {
    pub(super) fn add(&mut self, file: File) {
        if self.0.len() <= SINGLY_MAX {
            self.0.push(file);
        }
    }

    /// Makes all added files durable.
    pub(super) fn finish(self) -> io::Result<()> {
        if self.0.len() > SINGLY_MAX {
            // Reports write errors since the descriptor was opened, so the oldest is used.
            return Ok(rustix::fs::syncfs(&self.0[0])?);
        }
        self.0.iter().try_for_each(File::sync_all)
    }
}

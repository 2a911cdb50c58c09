//! Counts the memory of an import's tree, and stops the import in time, since a failed allocation ends the agent.

use std::io;

/// The most that a tree may take on any machine.
const BYTES_MAX: u64 = 512 << 20;
/// How much a tree may grow before the limits are read again. A smaller tree is never refused.
const STEP_BYTES: u64 = 1 << 20;

pub(super) struct Footprint {
    bytes: u64,
    checked_bytes: u64,
    /// Returns what this process can still allocate.
    available: fn() -> u64,
}

impl Footprint {
    pub(super) fn new(available: fn() -> u64) -> Self {
        Self { bytes: 0, checked_bytes: 0, available }
    }

    /// Counts `bytes` before they are allocated. A tree must leave as much free as it takes, for the agent's other work.
    pub(super) fn add(&mut self, bytes: usize) -> io::Result<()> {
        self.bytes += bytes as u64;
        if self.bytes < self.checked_bytes + STEP_BYTES {
            return Ok(());
        }
        self.checked_bytes = self.bytes;

        if self.bytes > BYTES_MAX {
            return Err(io::Error::other(
                "it has too many files; import its directories singly, with --folder",
            ));
        }
        if self.bytes > (self.available)() {
            return Err(io::Error::other(format!(
                "it has too many files for the agent's memory, which can spare {} MiB for their list; import its \
                 directories singly, with --folder, or give the agent more memory",
                self.bytes >> 20
            )));
        }
        Ok(())
    }
}

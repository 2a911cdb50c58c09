//! Tells whether an agent uses a data folder, from the lock that it holds on the journal.

#![cfg(target_os = "linux")]

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// How long a data folder may stay in use before that is taken for a running agent.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(3);
const UNLOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn is_in_use(data: &Path) -> bool {
    File::open(data.join("journal"))
        .is_ok_and(|journal| flock(&journal, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK))
}

/// Waits briefly for the data folder to be free. A killed process holds the lock until the kernel has ended it, and
/// can no longer be recognised meanwhile. A child that it had just forked holds the lock until it executes its program.
pub(crate) fn wait_until_unlocked(data: &Path) {
    let began = Instant::now();
    while is_in_use(data) && began.elapsed() < UNLOCK_TIMEOUT {
        std::thread::sleep(UNLOCK_POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use groundswell_storage::store::journal::Journal;

    use super::*;

    #[test]
    fn an_agent_waits_for_a_data_folder_that_is_about_to_be_released() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let journal = Journal::open(&folder.path().join("journal")).expect("a new journal");
        std::thread::scope(|scope| {
            scope.spawn(move || {
                std::thread::sleep(UNLOCK_POLL_INTERVAL * 5);
                drop(journal);
            });
            wait_until_unlocked(folder.path());
            assert!(!is_in_use(folder.path()));
        });
    }
}

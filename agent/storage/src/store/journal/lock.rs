//! Holds `flock` on the journal while it is open.
//!
//! redb itself locks only byte ranges, which `flock` does not see. But launchers and `swell leave` of every version
//! tell by `flock` whether an agent runs, and a self-update replaces neither.

use std::fs::{File, TryLockError};
use std::path::Path;

use redb::{Builder, Database, DatabaseError};

use super::backend::ReservedFile;

#[derive(Debug)]
pub(super) struct LockedDatabase {
    pub(super) database: Database,
    /// Dropped after the database, so whoever finds the file unlocked can open it.
    _lock: Lock,
}

impl LockedDatabase {
    pub(super) fn open(builder: &Builder, path: &Path) -> Result<Self, DatabaseError> {
        let file = File::options().read(true).write(true).open(path)?;
        // Both locks are on one open file, since NFS turns `flock` into a byte range, and they would conflict.
        let database = builder.create_with_backend(ReservedFile::new(&file)?)?;
        // This comes second, since redb refuses a file that has such a lock. Only Linux keeps the two kinds apart.
        if cfg!(target_os = "linux") && matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(DatabaseError::DatabaseAlreadyOpen);
        }
        Ok(Self { database, _lock: Lock(file) })
    }
}

#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a child that was just forked shares the file.
        let _ = self.0.unlock();
    }
}

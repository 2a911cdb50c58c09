//! Why a copy could not be stored, read or moved.

use std::io;

use groundswell_api::calls::CallError;

#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("the list of a copy is missing or damaged")]
    DamagedList,
    #[error("an object of the copy is missing or damaged")]
    DamagedObject,
    #[error("it keeps as much as its `copies_bytes_max` allows")]
    OverBudget,
    #[error("its disk is nearly full")]
    DiskFull,
    #[error("it sends other objects than those asked for")]
    WrongObjects,
    #[error("it has more than two million files and chunks")]
    TooManyObjects,
    #[error("`recovery_key` is not a valid key")]
    BadRecoveryKey,
    #[cfg(target_os = "linux")]
    #[error(transparent)]
    Snapshot(#[from] crate::snapshots::SnapshotError),
    #[error(transparent)]
    Member(#[from] CallError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<CopyError> for io::Error {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::Io(error) => error,
            CopyError::Member(error) => error.into(),
            error => Self::other(error),
        }
    }
}

//! Why a snapshot could not be made, read or restored.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// An error of a snapshot. Paths are quoted, because a service chooses the names of its files.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("there is no snapshot {id}; `swell snapshot list` shows those that exist")]
    NotFound { id: u64 },
    #[error("the source is refused, and the state is as it was: {0}")]
    Import(io::Error),
    #[error(
        "snapshot {id} is damaged: {path:?} is missing or altered; check the disk and use another snapshot"
    )]
    Damaged { id: u64, path: PathBuf },
    #[error("the disk is full at {path:?}; free some space there")]
    Full { path: PathBuf },
    #[error("{0}; it could not be undone, so the state is incomplete until a restore succeeds")]
    HalfRestored(Box<Self>),
    #[error("it was interrupted")]
    Interrupted,
    #[error(
        "another program wrote {path:?} while the service was frozen; stop it, or list that in `state.exclude`"
    )]
    Written { path: PathBuf },
    #[error("cannot use {path:?}: {error}")]
    Io { path: PathBuf, error: io::Error },
}

/// Adds the path to an error.
pub(super) trait At<T> {
    fn at(self, path: &Path) -> Result<T, SnapshotError>;
}

impl<T, E: Into<io::Error>> At<T> for Result<T, E> {
    fn at(self, path: &Path) -> Result<T, SnapshotError> {
        self.map_err(Into::into).map_err(|error| match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                SnapshotError::Full { path: path.to_owned() }
            }
            _ => SnapshotError::Io { path: path.to_owned(), error },
        })
    }
}

//! Tells apart the failures of a file system that are expected: a missing file, and a full disk.

use std::io::{self, ErrorKind};

/// Turns the error that a file does not exist into `None`.
pub fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Whether the error is a full disk, an exceeded quota or the file size limit.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
}

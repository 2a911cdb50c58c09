//! Errors of the journal. All have a local cause: the disk, the operator or a bug.

use std::io;
use std::path::{Path, PathBuf};

use crate::failures::is_full;

/// Why the journal could not be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error("another agent uses the journal {}", path.display())]
    InUse { path: PathBuf },
    #[error(
        "the journal {} has format {found}, and this program knows format {known}: run the newer program that wrote it (no record was changed)",
        path.display()
    )]
    Newer { path: PathBuf, found: u64, known: u64 },
    #[error(
        "the journal {} is damaged: {reason}. No record was changed. Move it away and start again: the agent then asks its peers what it had signed, and fetches what is to run",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    /// Nothing was acknowledged; a later write may succeed.
    #[error("the journal {} could not be written, the disk is full: free some space; the agent goes on by itself: {error}", path.display())]
    DiskFull { path: PathBuf, error: io::Error },
    /// Any other failure of the disk. Nothing was acknowledged; a later write may succeed.
    #[error("could not {doing} the journal {}: {error}", path.display())]
    Disk { doing: &'static str, path: PathBuf, error: io::Error },
    /// A record exceeds the size limits. Nothing was written.
    #[error(
        "BUG: a record with a key of {key_bytes} and a value of {value_bytes} bytes is beyond the journal's bounds; please report this"
    )]
    TooLarge { key_bytes: usize, value_bytes: usize },
    /// The write queue is at the given limits, so the batch was dropped. A later write may succeed.
    #[error(
        "more than {records} records or {bytes} bytes wait for the journal's disk: it is too slow or has stalled"
    )]
    Backlog { records: usize, bytes: usize },
}

impl JournalError {
    pub(super) fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), reason: reason.into() }
    }

    pub(super) fn disk(doing: &'static str, path: &Path, error: io::Error) -> Self {
        if is_full(&error) {
            return Self::DiskFull { path: path.to_owned(), error };
        }
        Self::Disk { doing, path: path.to_owned(), error }
    }

    pub(super) fn redb(doing: &'static str, path: &Path, error: redb::Error) -> Self {
        match error {
            // The locks of an agent with redb 4 look like another protocol.
            redb::Error::DatabaseAlreadyOpen | redb::Error::LockProtocolMismatch => {
                Self::InUse { path: path.to_owned() }
            }
            redb::Error::UpgradeRequired(found) => {
                Self::damaged(path, format!("its container has the unknown format {found}"))
            }
            redb::Error::Io(error) => Self::disk(doing, path, error),
            redb::Error::Corrupted(reason) => Self::damaged(path, reason),
            other => Self::disk(doing, path, io::Error::other(other)),
        }
    }
}

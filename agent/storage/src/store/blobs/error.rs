//! Errors of the blob store.

use std::io;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::PieceHashesError;

/// Why a call of the store failed. The store is unchanged after an error, except that [`StoreError::Damaged`] drops
/// the damaged blob.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The configured size limit would be exceeded.
    #[error(
        "the store needs {needed} more bytes, but holds {total} of its limit of {limit}: raise `store_bytes_max` in agent.toml"
    )]
    Quota {
        needed: u64,
        /// Bytes held or reserved.
        total: u64,
        limit: u64,
    },
    /// The file system is full, or the user's quota is used up.
    #[error(
        "the disk is full while writing {path}: free some space or inodes; nothing was kept of this write"
    )]
    DiskFull {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Any other file system error.
    #[error("cannot {action} {path}: {source}")]
    Disk {
        /// A verb, such as "open" or "write".
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot read the content to import: {0}")]
    Source(#[source] io::Error),
    /// The supplied content does not match its digest or size.
    #[error("the content is not blob {expected:?}: {why}")]
    WrongContent { expected: Digest, why: String },
    #[error("blob {digest:?} was damaged on disk and has been removed; it must be fetched again")]
    Damaged { digest: Digest },
    /// Open the blob as a file instead.
    #[error("blob {digest:?} of {bytes} bytes is too large to be read at once")]
    TooLargeToRead { digest: Digest, bytes: u64 },
    /// The partial blob already has a writer.
    #[error("blob {digest:?} is already being fetched")]
    InUse { digest: Digest },
    /// The announced size or piece hashes are invalid.
    #[error(transparent)]
    PieceHashes(#[from] PieceHashesError),
}

impl StoreError {
    pub fn is_no_space(&self) -> bool {
        matches!(self, Self::Quota { .. } | Self::DiskFull { .. })
    }

    pub fn is_mismatch(&self) -> bool {
        matches!(self, Self::WrongContent { .. })
    }
}

/// Wraps an I/O error, distinguishing a full disk.
pub(super) fn disk_error(action: &'static str, path: &Path, source: io::Error) -> StoreError {
    let path = path.to_owned();
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::DiskFull { path, source },
        _ => StoreError::Disk { action, path, source },
    }
}

/// Adds the action and path to an I/O error.
pub(super) trait IoContext<T> {
    fn during(self, action: &'static str, path: &Path) -> Result<T, StoreError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn during(self, action: &'static str, path: &Path) -> Result<T, StoreError> {
        self.map_err(|source| disk_error(action, path, source))
    }
}

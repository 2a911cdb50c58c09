//! Why a backup could not be written or read.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_http::post::{EndpointError, RequestError, UrlError};
use groundswell_release::problem::Problem;

use crate::copies::CopyError;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{fault}")]
    Folder { path: PathBuf, fault: FolderFault },
    /// `place` is the bucket's address, for people to read.
    #[error("{fault}")]
    Bucket { place: String, fault: BucketFault },
    /// A file on this computer could not be read or written.
    #[error(transparent)]
    File(#[from] Problem),
}

#[derive(Debug, thiserror::Error)]
pub enum FolderFault {
    #[error("it holds something else")]
    Occupied,
    #[error("there is no such directory")]
    Missing,
    #[error("it is not a backup, or was written by a newer version")]
    Unknown,
    #[error("it was never finished")]
    Unfinished,
    #[error("another swell is using it")]
    Locked,
    #[error("{0}")]
    Damaged(String),
}

/// Why one try at a request has got no reply from the storage.
#[derive(Debug, thiserror::Error)]
pub enum AttemptError {
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Body(#[from] io::Error),
    #[error("it took more than {} s", .0.as_secs())]
    Late(Duration),
    #[error("what it sends has no end")]
    Endless,
}

#[derive(Debug, thiserror::Error)]
pub enum BucketFault {
    #[error("there is no key for it")]
    NoKey,
    #[error(transparent)]
    BadName(rusty_s3::BucketError),
    #[error(transparent)]
    BadProxy(UrlError),
    #[error(transparent)]
    NoRuntime(io::Error),
    #[error("{host} does not answer: {why}")]
    Silent { host: String, why: Box<AttemptError> },
    #[error("the storage does not let this key {verb} ({said})")]
    Denied { verb: &'static str, said: String },
    #[error("there is no such bucket ({said})")]
    NoBucket { said: String },
    #[error("the storage failed to {verb} ({said})")]
    Failed { verb: &'static str, said: String },
    #[error("its answer is no list of objects")]
    NoList,
    #[error("`recovery_key` is not a valid key")]
    BadRecoveryKey,
    #[error(transparent)]
    ItemTooLarge(io::Error),
    #[error("the storage has lost a part of this backup")]
    LostPart,
    #[error("{object} is damaged, so it is not known which data it needs")]
    UnknownNeeds { object: String },
    #[error("it has no backup for this recovery key")]
    NoneForKey,
    #[error("it has no finished backup")]
    NoBackup,
    #[error("its newest backup lacks {lack}, which an earlier machine's has")]
    HalfRestored { lack: String, earlier_unix_ms: u64, newest_unix_ms: u64 },
    #[error("{object} is damaged, of a newer swell, or not encrypted for this recovery key")]
    UnreadableRecord { object: String },
    #[error("{object} is missing or damaged")]
    DamagedPack { object: String },
    #[error("the backup lacks a part of what it lists")]
    Incomplete,
}

/// To a transfer, a bucket is one more device that may fail.
impl From<BackupError> for CopyError {
    fn from(error: BackupError) -> Self {
        Self::Io(io::Error::other(error))
    }
}

/// Recovers the error of a bucket that has taken part in a transfer.
impl TryFrom<CopyError> for BackupError {
    type Error = CopyError;

    fn try_from(error: CopyError) -> Result<Self, CopyError> {
        match error {
            CopyError::Io(error) => error.downcast().map_err(CopyError::Io),
            error => Err(error),
        }
    }
}

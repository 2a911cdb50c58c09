//! Where a backup is, as the command line names it: in a folder, or in S3-compatible storage.
//!
//! `copies` lists the state in either, `errors` words what can go wrong, and `time` reads `--at`.

mod copies;
mod errors;
mod time;

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use groundswell_config::backup::{S3Address, S3AddressError};
use groundswell_protocol::identity::KeyPair;
use groundswell_release::problem::Problem;
use groundswell_state::backup::s3::{Bucket, Extent, Reader, RecordName};
use groundswell_state::backup::{BackupError, BackupFolder, BucketFault, Contents};
use groundswell_state::restore_points::At;
use tempfile::TempDir;

pub use self::copies::SavedCopies;
pub(crate) use self::errors::{backup_error, copy_error};
pub(crate) use self::time::at_text;
pub use self::time::{parse_at, timestamp};
use crate::context::Context;
use crate::copies::RecoveryKey;

#[derive(Clone, Debug)]
pub enum Place {
    Folder(PathBuf),
    Bucket(Box<S3Address>),
}

/// A backup that is ready to be read.
pub struct OpenBackup {
    pub folder: BackupFolder,
    pub contents: Contents,
    /// What was fetched goes when this is dropped.
    _fetched: Option<TempDir>,
}

/// Why a text names no backup.
#[derive(Debug, thiserror::Error)]
pub enum BadPlace {
    #[error("name a directory, or an s3:// address")]
    Empty,
    #[error(transparent)]
    Address(#[from] S3AddressError),
}

impl FromStr for Place {
    type Err = BadPlace;

    fn from_str(text: &str) -> Result<Self, BadPlace> {
        // A mistyped address must not become a folder on this disk.
        if text.to_lowercase().starts_with("s3:") || text.contains("://") {
            return Ok(Self::Bucket(Box::new(text.parse::<S3Address>()?)));
        }
        if text.is_empty() {
            return Err(BadPlace::Empty);
        }
        Ok(Self::Folder(text.into()))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => path.display().fmt(f),
            Self::Bucket(address) => address.fmt(f),
        }
    }
}

impl Place {
    /// Opens a finished backup. One in a bucket is first fetched into a folder under `scratch`.
    pub fn open(
        &self,
        at: Option<At>,
        extent: Extent,
        scratch: &Path,
        recovery: &RecoveryKey,
        context: &Context,
    ) -> Result<OpenBackup, Problem> {
        match self {
            Self::Folder(_) if matches!(at, Some(At::UnixMs(_))) => {
                let todo = "leave it out; `swell snapshot restore NAME --at TIME --backup DIRECTORY` brings back \
                    a component's earlier state";
                Err(Problem::usage("cannot use --at", "a directory holds only one backup", todo))
            }
            Self::Folder(path) => {
                let (folder, contents) = BackupFolder::for_reading(path).map_err(backup_error)?;
                Ok(OpenBackup { folder, contents, _fetched: None })
            }
            Self::Bucket(address) => {
                let bucket = Bucket::open(address).map_err(backup_error)?;
                let key = unlock(recovery, context)?;
                let fetched = temporary_folder(scratch)?;
                let reader = Reader::new(&bucket, &key).map_err(backup_error)?;
                let name = reader.choose(at.unwrap_or(At::Newest)).map_err(backup_error)?;
                let path = fetched.path().join("backup");
                let (folder, contents) = download(&reader, name, at, extent, &path, context)
                    .map_err(|error| with_way_out(error, &reader, name, context))?;
                Ok(OpenBackup { folder, contents, _fetched: Some(fetched) })
            }
        }
    }
}

fn download(
    reader: &Reader<'_>,
    name: &RecordName,
    at: Option<At>,
    extent: Extent,
    path: &Path,
    context: &Context,
) -> Result<(BackupFolder, Contents), BackupError> {
    let backup = reader.open(name)?;
    if !matches!(at, Some(At::UnixMs(_))) {
        reader.check_against_other_senders(name, &backup)?;
    }
    context.observer.say(&format!("reading the backup of {}", timestamp(name.unix_ms)));
    let progress = context.observer.meter();
    backup.download(extent, path, &mut |done, total| progress.step("parts fetched", done, total))
}

/// Adds to the error of a damaged backup which earlier one can be read.
fn with_way_out(error: BackupError, reader: &Reader<'_>, name: &RecordName, context: &Context) -> Problem {
    let advice = |damaged_object: Option<&str>| {
        let _spinner = context.observer.spinner("this backup cannot be read; checking earlier ones");
        match reader.newest_readable_before(name, damaged_object) {
            Ok(Some(earlier)) => {
                format!("add --at {} for the newest backup that can be read", timestamp(earlier.unix_ms))
            }
            Ok(None) => "use a backup elsewhere, since no earlier one here can be read".to_owned(),
            Err(error) => format!("try again, since earlier backups were not checked: {error}"),
        }
    };
    let BackupError::Bucket { fault, .. } = &error else { return backup_error(error) };
    let todo = match fault {
        BucketFault::UnreadableRecord { .. } => {
            format!("name its key with --recovery-key, or {}", advice(None))
        }
        BucketFault::DamagedPack { object } => format!("{}; {}", advice(Some(object)), errors::DELETE_PACK),
        BucketFault::Incomplete => advice(None),
        _ => return backup_error(error),
    };
    Problem { todo, ..backup_error(error) }
}

pub fn unlock(recovery: &RecoveryKey, context: &Context) -> Result<KeyPair, Problem> {
    recovery.unlock("cannot use an encrypted backup", "name its key with --recovery-key", context)
}

pub(crate) fn temporary_folder(parent: &Path) -> Result<TempDir, Problem> {
    TempDir::with_prefix_in("swell-backup-", parent).map_err(|error| Problem::writing(parent, &error))
}

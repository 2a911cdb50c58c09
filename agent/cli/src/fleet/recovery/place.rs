//! Where a backup is, as the command line names it: in a folder, or in S3-compatible storage.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use groundswell_config::backup::S3Address;
use groundswell_protocol::identity::KeyPair;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::Screen;
use jiff::Timestamp;
use tempfile::TempDir;

use super::folder::{BackupFolder, Contents};
use super::s3::{Bucket, Extent, download};
use crate::copies::RecoveryKey;

#[derive(Clone, Debug)]
pub(super) enum Place {
    Folder(PathBuf),
    Bucket(Box<S3Address>),
}

/// A backup that is ready to be read.
pub(super) struct OpenBackup {
    pub(super) folder: BackupFolder,
    pub(super) contents: Contents,
    /// What was fetched goes when this is dropped.
    _fetched: Option<TempDir>,
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // A mistyped address must not become a folder on this disk.
        if text.starts_with("s3:") || text.contains("://") {
            return Ok(Self::Bucket(Box::new(text.parse()?)));
        }
        if text.is_empty() {
            return Err("name a directory, or an s3:// address".to_owned());
        }
        Ok(Self::Folder(text.into()))
    }
}

impl Place {
    /// Opens a finished backup. One in a bucket is first fetched into a folder under `scratch`.
    pub(super) fn open(
        &self,
        at: Option<Timestamp>,
        extent: Extent,
        scratch: &Path,
        recovery: &RecoveryKey<'_>,
        screen: Screen,
    ) -> Result<OpenBackup, CliError> {
        match self {
            Self::Folder(_) if at.is_some() => {
                Err(Problem::usage("cannot use --at", "a directory holds only one backup", "leave it out")
                    .into())
            }
            Self::Folder(path) => {
                let (folder, contents) = BackupFolder::for_reading(path)?;
                Ok(OpenBackup { folder, contents, _fetched: None })
            }
            Self::Bucket(address) => {
                let bucket = Bucket::open(address)?;
                let key = unlock(recovery)?;
                let fetched = temporary_folder(scratch)?;
                let (folder, contents) =
                    download(&bucket, &key, at, extent, &fetched.path().join("backup"), screen)?;
                Ok(OpenBackup { folder, contents, _fetched: Some(fetched) })
            }
        }
    }
}

pub(super) fn unlock(recovery: &RecoveryKey<'_>) -> Result<KeyPair, Problem> {
    recovery.unlock("cannot use an encrypted backup", "name its key with --recovery-key")
}

pub(super) fn temporary_folder(parent: &Path) -> Result<TempDir, Problem> {
    TempDir::with_prefix_in("swell-backup-", parent).map_err(|error| Problem::writing(parent, &error))
}

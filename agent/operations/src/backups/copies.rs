//! The copies of state in a backup. Of a bucket, only records are read until a copy is wanted.

use groundswell_protocol::identity::KeyPair;
use groundswell_release::problem::Problem;
use groundswell_state::backup::BackupFolder;
use groundswell_state::backup::s3::{Bucket, Reader, RecordName};
use groundswell_state::copies::store::Source;
use groundswell_state::copies::{CopyStore, StateCopy};

use super::{Place, backup_error, unlock};
use crate::context::Context;
use crate::copies::RecoveryKey;

pub enum SavedCopies {
    Folder {
        copies: CopyStore,
        /// It has the directory's lock, unless the caller does.
        _folder: Option<BackupFolder>,
    },
    Bucket(Box<InBucket>),
}

pub struct InBucket {
    bucket: Bucket,
    key: KeyPair,
    copies: Vec<(StateCopy, RecordName)>,
    unreadable: u64,
}

impl SavedCopies {
    pub fn open(place: &Place, recovery: &RecoveryKey, context: &Context) -> Result<Self, Problem> {
        match place {
            Place::Folder(path) => {
                let (folder, _) = BackupFolder::for_reading(path).map_err(backup_error)?;
                Ok(Self::Folder { copies: folder.copies.clone(), _folder: Some(folder) })
            }
            Place::Bucket(address) => {
                let bucket = Bucket::open(address).map_err(backup_error)?;
                let key = unlock(recovery, context)?;
                let _spinner = context.observer.spinner("reading the list of backups");
                let listed = Reader::new(&bucket, &key).and_then(|reader| reader.copies());
                let (copies, unreadable) = listed.map_err(backup_error)?;
                Ok(Self::Bucket(Box::new(InBucket { bucket, key, copies, unreadable })))
            }
        }
    }

    pub fn of(folder: &BackupFolder) -> Self {
        Self::Folder { copies: folder.copies.clone(), _folder: None }
    }

    pub fn list(&self) -> Vec<StateCopy> {
        match self {
            Self::Folder { copies, .. } => copies.list(),
            Self::Bucket(saved) => saved.copies.iter().map(|(copy, _)| copy.clone()).collect(),
        }
    }

    /// Returns how many backups are damaged or for another key, so that their copies are not listed.
    pub fn unreadable(&self) -> u64 {
        match self {
            Self::Folder { .. } => 0,
            Self::Bucket(saved) => saved.unreadable,
        }
    }

    /// Returns the source of a copy that [`Self::list`] has.
    pub fn source(&self, copy: &StateCopy) -> Result<Box<dyn Source + '_>, Problem> {
        match self {
            Self::Folder { copies, .. } => Ok(Box::new(copies.clone())),
            Self::Bucket(saved) => {
                let (_, name) = saved
                    .copies
                    .iter()
                    .find(|(own, _)| own == copy)
                    .expect("BUG: the copy is from this list");
                let opened = Reader::new(&saved.bucket, &saved.key).and_then(|reader| reader.open(name));
                Ok(Box::new(opened.map_err(backup_error)?))
            }
        }
    }
}

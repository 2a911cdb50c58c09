//! The copies of state in a backup. Of a bucket, only records are read until a copy is wanted.

use groundswell_protocol::identity::KeyPair;
use groundswell_release::problem::Problem;
use groundswell_state::backup::BackupFolder;
use groundswell_state::backup::s3::{Bucket, Reader, RecordName};
use groundswell_state::copies::StateCopy;
use groundswell_state::copies::store::Source;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::Screen;

use super::{Place, backup_error, unlock};
use crate::copies::RecoveryKey;

pub enum SavedCopies {
    Folder(BackupFolder),
    Bucket(Box<InBucket>),
}

pub struct InBucket {
    bucket: Bucket,
    key: KeyPair,
    copies: Vec<(StateCopy, RecordName)>,
    unreadable: u64,
}

impl SavedCopies {
    pub fn open(place: &Place, recovery: &RecoveryKey<'_>, screen: Screen) -> Result<Self, Problem> {
        match place {
            Place::Folder(path) => Ok(Self::Folder(BackupFolder::for_reading(path).map_err(backup_error)?.0)),
            Place::Bucket(address) => {
                let bucket = Bucket::open(address).map_err(backup_error)?;
                let key = unlock(recovery)?;
                let _spinner = spinner("reading the list of backups", screen);
                let listed = Reader::new(&bucket, &key).and_then(|reader| reader.copies());
                let (copies, unreadable) = listed.map_err(backup_error)?;
                Ok(Self::Bucket(Box::new(InBucket { bucket, key, copies, unreadable })))
            }
        }
    }

    pub fn list(&self) -> Vec<StateCopy> {
        match self {
            Self::Folder(folder) => folder.copies.list(),
            Self::Bucket(saved) => saved.copies.iter().map(|(copy, _)| copy.clone()).collect(),
        }
    }

    /// Returns how many backups are damaged or for another key, so that their copies are not listed.
    pub fn unreadable(&self) -> u64 {
        match self {
            Self::Folder(_) => 0,
            Self::Bucket(saved) => saved.unreadable,
        }
    }

    /// Returns the source of a copy that [`Self::list`] has.
    pub fn source(&self, copy: &StateCopy) -> Result<Box<dyn Source + '_>, Problem> {
        match self {
            Self::Folder(folder) => Ok(Box::new(folder.copies.clone())),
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

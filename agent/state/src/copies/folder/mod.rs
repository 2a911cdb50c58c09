//! Copies on a disk: on a member, and in a backup. All methods block.
//!
//! | in `OWNER/COMPONENT` | |
//! |---|---|
//! | `TIME.list` | the names of a copy's objects |
//! | `TIME.head` | written last and removed first |
//! | `arriving.list` | the same for the copy that is being sent |
//! | `verified` | the time of the newest copy whose objects were all read and found intact |
//! | `objects/NAME` | an object and its checksum |
//!
//! The copies of one component share their objects. `thinning` removes old ones, and `scrubbing` finds damage.

mod scrubbing;
mod thinning;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use std::{fs, io};

use groundswell_api::calls::message::{batch_items, decode_names, encode_names, fill_batch};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::wire::codec;
use groundswell_release::disk::{write_atomic, write_many};
use groundswell_storage::failures::optional;
use groundswell_storage::listing::paths_in;

use super::store::{Source, Store};
use super::{Cipher, CopyError, Head, StateCopy};
use crate::order::sort_oldest_first;

const OBJECTS: &str = "objects";
const ARRIVING: &str = "arriving.list";
const VERIFIED: &str = "verified";

/// How much a member keeps for others. It never takes the last of its disk.
#[derive(Clone, Copy, Debug)]
pub enum Budget {
    Bytes(u64),
    HalfTheDisk,
}

/// A folder of copies.
#[derive(Clone)]
pub struct CopyStore {
    root: PathBuf,
    budget: Option<Budget>,
    /// Writers hold the lock.
    books: Arc<Mutex<Books>>,
    /// The last read in each component's folder. So readers keep at most one more copy there.
    readings: Arc<Mutex<BTreeMap<PathBuf, Reading>>>,
}

#[derive(Default)]
struct Books {
    /// The size of all objects, once counted.
    used: Option<u64>,
    /// The average size of the objects in each folder whose latest copy did not fit.
    overflowed: BTreeMap<PathBuf, u64>,
    /// The object in each folder that was sampled last.
    sampled: BTreeMap<PathBuf, Digest>,
}

struct Reading {
    copy_unix_ms: u64,
    at: Instant,
}

impl CopyStore {
    /// A store without a budget checks neither its size nor the disk's.
    pub fn new(root: PathBuf, budget: Option<Budget>) -> Self {
        Self { root, budget, books: Arc::default(), readings: Arc::default() }
    }

    /// Lists the complete copies. Those of one component come the oldest first.
    pub fn list(&self) -> Vec<StateCopy> {
        self.component_folders().flat_map(|folder| FoundCopies::read(&folder).copies).collect()
    }

    /// Decrypts every object. It goes on after damage, so that every bad one is removed.
    pub fn verify(&self, head: &Head, cipher: &Cipher) -> Result<(), CopyError> {
        let cipher = cipher.for_format(head.format());
        let mut first_error = None;
        for name in self.read_list(head)? {
            if let Err(error) = self.decrypt(head, &name, &cipher) {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// `cipher` must be that for the copy's format.
    pub(super) fn decrypt(&self, head: &Head, name: &Digest, cipher: &Cipher) -> Result<Vec<u8>, CopyError> {
        let path = self.object(head, name);
        cipher.decrypt(name, read_object(&path)?).ok_or_else(|| discard(&path))
    }

    fn read_list(&self, head: &Head) -> Result<Vec<Digest>, CopyError> {
        for path in [self.file(head, "list"), self.folder(head).join(ARRIVING)] {
            match fs::read(path) {
                Ok(list) if Digest::of(&list) == head.list => return Ok(decode_names(&list)),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        Err(CopyError::DamagedList)
    }

    fn missing(&self, head: &Head, names: &[Digest]) -> Vec<Digest> {
        let distinct: BTreeSet<Digest> = names.iter().copied().collect();
        distinct.into_iter().filter(|name| !self.object(head, name).exists()).collect()
    }

    fn component_folders(&self) -> impl Iterator<Item = PathBuf> {
        paths_in(&self.root).into_iter().flat_map(|owner| paths_in(&owner))
    }

    fn lock(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn folder(&self, head: &Head) -> PathBuf {
        self.root.join(head.owner.to_string()).join(head.component.as_str())
    }

    fn file(&self, head: &Head, kind: &str) -> PathBuf {
        self.folder(head).join(format!("{}.{kind}", head.unix_ms))
    }

    fn object(&self, head: &Head, name: &Digest) -> PathBuf {
        self.folder(head).join(OBJECTS).join(name.to_string())
    }
}

impl Source for CopyStore {
    fn names(&self, copy: &StateCopy) -> Result<Vec<Digest>, CopyError> {
        self.read_list(&copy.head)
    }

    /// A damaged object is removed, so that it is sent again.
    fn read(&self, StateCopy { head, .. }: &StateCopy, names: &[Digest]) -> Result<Vec<u8>, CopyError> {
        self.note_reading(head);
        Ok(fill_batch(names, |name| Ok(read_object(&self.object(head, name))?))?.0)
    }
}

impl Store for CopyStore {
    fn copies(&self) -> Result<Vec<StateCopy>, CopyError> {
        Ok(self.list())
    }

    /// Objects of an unfinished copy stay if this one has them too.
    fn begin(&self, StateCopy { head, .. }: &StateCopy, names: &[Digest]) -> Result<Vec<Digest>, CopyError> {
        let list = encode_names(names);
        if Digest::of(&list) != head.list {
            return Err(CopyError::DamagedList);
        }
        let folder = self.folder(head);
        let mut books = self.lock();
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder.join(OBJECTS))?;
        let is_resumed = folder.join(ARRIVING).exists();
        write(&folder.join(ARRIVING), &list)?;
        if is_resumed {
            self.remove_unused(&folder, &mut books)?;
        }
        self.check_sample(head, names, &mut books);

        let missing = self.missing(head, names);
        // Without this, every attempt would send all that fits.
        if let Some(average) = books.overflowed.get(&folder).copied().filter(|_| !missing.is_empty()) {
            let estimate = average.saturating_mul(missing.len() as u64).min(head.bytes);
            self.make_room(head, estimate, &mut books)?;
        }
        Ok(missing)
    }

    /// A copy that does not fit is dropped, since its part would keep all others out.
    fn put(&self, StateCopy { head, .. }: &StateCopy, batch: &[u8]) -> Result<(), CopyError> {
        let objects: Vec<_> = batch_items(batch)
            .map(|(name, bytes)| (name.to_string(), [bytes, &Digest::of(bytes).0].concat()))
            .collect();
        let bytes: u64 = objects.iter().map(|(_, bytes)| bytes.len() as u64).sum();
        let folder = self.folder(head);
        let mut books = self.lock();
        if let Err(error) = self.make_room(head, bytes, &mut books) {
            // A repair has no such list.
            let _ = fs::remove_file(folder.join(ARRIVING));
            self.remove_unused(&folder, &mut books)?;
            books.overflowed.insert(folder, bytes / objects.len().max(1) as u64);
            return Err(error);
        }
        write_many(&folder.join(OBJECTS), &objects)?;
        books.used = books.used.map(|used| used + bytes);
        Ok(())
    }

    /// It also removes the copies that have expired.
    fn commit(&self, StateCopy { head, signed }: &StateCopy) -> Result<(), CopyError> {
        let folder = self.folder(head);
        let mut books = self.lock();
        let names = self.read_list(head)?;
        if !self.missing(head, &names).is_empty() {
            return Err(CopyError::DamagedObject);
        }
        // The copy may take the place of the same snapshot in another format. It keeps a list at every moment.
        write(&self.file(head, "head"), &codec::encode(signed))?;
        write(&self.file(head, "list"), &encode_names(&names))?;
        // A repeated commit finds none.
        let _ = fs::remove_file(folder.join(ARRIVING));
        books.overflowed.remove(&folder);
        self.expire(head, &mut books)
    }
}

/// The complete copies in a component's folder.
struct FoundCopies {
    /// The oldest is first.
    copies: Vec<StateCopy>,
    /// No read has failed.
    is_all: bool,
}

impl FoundCopies {
    fn read(folder: &Path) -> Self {
        let paths = paths_in(folder);
        // A folder that cannot be listed looks empty.
        let mut found = Self { copies: Vec::new(), is_all: !paths.is_empty() };
        for path in paths.iter().filter(|path| path.extension().is_some_and(|kind| kind == "head")) {
            match fs::read(path) {
                Ok(bytes) => found.copies.extend(codec::decode(&bytes).ok().and_then(StateCopy::open)),
                Err(_) => found.is_all = false,
            }
        }
        sort_oldest_first(&mut found.copies, |copy| (&copy.head).into());
        found
    }
}

/// Reads an object, still encrypted. A damaged one is removed.
fn read_object(path: &Path) -> Result<Vec<u8>, CopyError> {
    let mut stored = optional(fs::read(path))?.ok_or(CopyError::DamagedObject)?;
    match stored.split_last_chunk() {
        Some((bytes, checksum)) if Digest::of(bytes).0 == *checksum => stored.truncate(bytes.len()),
        _ => return Err(discard(path)),
    }
    Ok(stored)
}

/// Removes a damaged object, and returns the error to report.
fn discard(path: &Path) -> CopyError {
    // A backup may be read-only.
    let _ = fs::remove_file(path);
    CopyError::DamagedObject
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_atomic(path, bytes, 0o600).map_err(io::Error::other)
}

fn parse_stem<T: std::str::FromStr>(path: &Path) -> Option<T> {
    path.file_stem()?.to_str()?.parse().ok()
}

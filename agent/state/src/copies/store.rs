//! Copies on a disk: on a member, and in a backup. All methods block.
//!
//! | in `OWNER/COMPONENT` | |
//! |---|---|
//! | `TIME.list` | the names of a copy's objects |
//! | `TIME.head` | written last and removed first |
//! | `overflowed` | an empty folder: the latest copy did not fit |
//! | `objects/NAME` | an object and its checksum |
//!
//! A copy arrives in three steps: [`CopyStore::begin`], [`CopyStore::put`] for each batch of objects, and
//! [`CopyStore::commit`]. The copies of one component share their objects.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use groundswell_api::calls::message::{batch_items, decode_names};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::wire::codec;
use groundswell_release::disk::{write_atomic, write_many};

use super::{Cipher, Head, StateCopy};
use groundswell_storage::listing::paths_in;

/// How many of a component's newest copies are kept.
const NEWEST_KEPT: usize = 2;
/// Besides those, the last copy of so many days is kept: damage to state is copied too.
const DAYS_KEPT: usize = 3;
const DAY_MS: u64 = 86_400_000;
/// How long a copy stays after a read. A backup on the slowest line that it allows asks again within this time.
const KEEP_READ: Duration = Duration::from_secs(900);
/// How long copies stay once their owner is no member any more.
const KEEP_RETIRED: Duration = Duration::from_secs(30 * 86_400);
/// Others' copies never take the last tenth of a disk, or if that is less, this much.
const RESERVE_MAX: u64 = 2 << 30;
/// The largest chunk of a snapshot.
const OBJECT_BYTES_MAX: u64 = 1 << 20;
/// Marks a component whose latest copy did not fit.
const OVERFLOWED: &str = "overflowed";

/// A folder of copies, with an optional limit on its size.
#[derive(Clone)]
pub struct CopyStore {
    root: PathBuf,
    bytes_max: Option<u64>,
    /// The size of all objects, once counted. Writers hold the lock.
    used: Arc<Mutex<Option<u64>>>,
    /// The last read in each component's folder. So readers keep at most one more copy there.
    readings: Arc<Mutex<BTreeMap<PathBuf, Reading>>>,
}

struct Reading {
    copy_unix_ms: u64,
    at: Instant,
}

impl CopyStore {
    pub fn new(root: PathBuf, bytes_max: Option<u64>) -> Self {
        Self { root, bytes_max, used: Arc::default(), readings: Arc::default() }
    }

    /// Lists the complete copies.
    pub fn copies(&self) -> Vec<StateCopy> {
        self.component_folders().flat_map(|folder| copies_in(&folder)).collect()
    }

    /// Starts or resumes a copy, given the list of its objects' names. Returns the names that are missing. Objects of
    /// an unfinished copy stay if this one has them too.
    pub fn begin(&self, head: &Head, list: &[u8]) -> io::Result<Vec<Digest>> {
        if Digest::of(list) != head.list {
            return Err(damaged("the list of a copy"));
        }
        let mut used = self.lock();
        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.folder(head).join("objects"))?;
        write_atomic(&self.file(head, "list"), list, 0o600).map_err(io::Error::other)?;
        self.prune(head, &mut used, |_, _| true)?;
        let names: BTreeSet<Digest> = decode_names(list).into_iter().collect();
        let missing: Vec<Digest> =
            names.iter().copied().filter(|name| !self.object(head, name).exists()).collect();
        // Without this, every attempt would send all that fits. The estimate is too high for sparse files, so it counts
        // only once a copy has really failed.
        if !missing.is_empty() && self.folder(head).join(OVERFLOWED).exists() {
            let average = (head.bytes / names.len() as u64).min(OBJECT_BYTES_MAX);
            self.make_room(head, average * missing.len() as u64, &mut used)?;
        }
        Ok(missing)
    }

    /// Stores a batch of objects. A copy that does not fit is dropped, since its part would keep all others out.
    pub fn put(&self, head: &Head, batch: &[u8]) -> io::Result<()> {
        let objects: Vec<_> = batch_items(batch)
            .map(|(name, bytes)| (name.to_string(), [bytes, &Digest::of(bytes).0].concat()))
            .collect();
        let bytes = objects.iter().map(|(_, bytes)| bytes.len() as u64).sum();
        let mut used = self.lock();
        if let Err(error) = self.make_room(head, bytes, &mut used) {
            let folder = self.folder(head);
            let found = FoundCopies::read(&folder);
            if found.is_all {
                let complete: Vec<Head> = found.copies.into_iter().map(|copy| copy.head).collect();
                self.remove_unused(&folder, &complete, &mut used)?;
            }
            fs::create_dir_all(folder.join(OVERFLOWED))?;
            return Err(error);
        }
        write_many(&self.folder(head).join("objects"), &objects)?;
        *used = used.map(|used| used + bytes);
        Ok(())
    }

    /// Completes a copy whose objects are all here, and removes old copies.
    pub fn commit(&self, StateCopy { head, signed }: &StateCopy) -> io::Result<()> {
        let mut used = self.lock();
        if !self.names(head)?.iter().all(|name| self.object(head, name).exists()) {
            return Err(damaged("an object of the copy"));
        }
        write_atomic(&self.file(head, "head"), &codec::encode(signed), 0o600).map_err(io::Error::other)?;
        // Mostly there is none.
        let _ = fs::remove_dir(self.folder(head).join(OVERFLOWED));
        let mut days = BTreeSet::new();
        self.prune(head, &mut used, |index, other| {
            let is_last_of_day = days.insert(other.unix_ms / DAY_MS);
            (is_last_of_day && days.len() <= DAYS_KEPT) || index < NEWEST_KEPT || self.is_being_read(other)
        })
    }

    /// Keeps a copy for a while, since newer ones would push it out before a slow reader has all of it.
    pub(super) fn note_reading(&self, head: &Head) {
        if !self.file(head, "head").exists() {
            return;
        }
        let reading = Reading { copy_unix_ms: head.unix_ms, at: Instant::now() };
        self.readings.lock().unwrap_or_else(PoisonError::into_inner).insert(self.folder(head), reading);
    }

    fn is_being_read(&self, head: &Head) -> bool {
        let readings = self.readings.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(reading) = readings.get(&self.folder(head)) else { return false };
        reading.copy_unix_ms == head.unix_ms && reading.at.elapsed() < KEEP_READ
    }

    /// Reads the names of a copy's objects.
    pub fn names(&self, head: &Head) -> io::Result<Vec<Digest>> {
        match fs::read(self.file(head, "list")) {
            Ok(list) if Digest::of(&list) == head.list => Ok(decode_names(&list)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Err(damaged("the list of a copy")),
        }
    }

    /// Reads an object, still encrypted. A damaged object is removed, so that it is sent again.
    pub fn get(&self, head: &Head, name: &Digest) -> io::Result<Vec<u8>> {
        let stored = match fs::read(self.object(head, name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            stored => stored?,
        };
        match stored.split_last_chunk() {
            Some((bytes, checksum)) if Digest::of(bytes).0 == *checksum => Ok(bytes.to_vec()),
            _ => Err(self.discard(head, name)),
        }
    }

    pub(super) fn decrypt(&self, head: &Head, name: &Digest, cipher: &Cipher) -> io::Result<Vec<u8>> {
        cipher.decrypt(name, self.get(head, name)?).ok_or_else(|| self.discard(head, name))
    }

    /// Decrypts every object. It goes on after damage, so that every bad one is removed.
    pub fn verify(&self, head: &Head, cipher: &Cipher) -> io::Result<()> {
        let mut first_error = None;
        for name in self.names(head)? {
            if let Err(error) = self.decrypt(head, &name, cipher) {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Removes the copies of machines that were retired long ago.
    pub fn remove_retired(&self, is_member: impl Fn(&NodeId) -> bool) -> io::Result<()> {
        for folder in paths_in(&self.root) {
            let Some(owner) = parse_stem(&folder) else { continue };
            // The mark's time says when the owner was first found to be no member.
            let mark = folder.join(".retired");
            match mark.metadata().and_then(|found| found.modified()) {
                Ok(_) if is_member(&owner) => fs::remove_file(mark)?,
                Ok(since) if since.elapsed().is_ok_and(|time| time > KEEP_RETIRED) => {
                    *self.lock() = None;
                    fs::remove_dir_all(folder)?;
                }
                Err(_) if !is_member(&owner) => fs::write(mark, [])?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Makes `bytes` more fit. Copies that are being read go last.
    fn make_room(&self, head: &Head, bytes: u64, used: &mut Option<u64>) -> io::Result<()> {
        if self.remove_older(head, bytes, used, |other| self.is_being_read(other)).is_ok() {
            return Ok(());
        }
        self.remove_older(head, bytes, used, |_| false)
    }

    /// Removes older copies until `bytes` more fit: first this component's, then those of others. Each keeps its newest.
    fn remove_older(
        &self,
        head: &Head,
        bytes: u64,
        used: &mut Option<u64>,
        is_spared: impl Fn(&Head) -> bool,
    ) -> io::Result<()> {
        if self.check_space(bytes, used).is_ok() {
            return Ok(());
        }
        let own = self.folder(head);
        // They go singly, since that of an earlier day may be the last from before some damage.
        for kept in (2..copies_in(&own).len()).rev() {
            self.prune(head, used, |index, other| index < kept || is_spared(other))?;
            if self.check_space(bytes, used).is_ok() {
                return Ok(());
            }
        }
        self.prune(head, used, |index, other| index == 0 || is_spared(other))?;

        let folders = self.component_folders().filter(|folder| *folder != own);
        let others: Vec<Vec<StateCopy>> = folders.map(|folder| copies_in(&folder)).collect();
        let newest_sizes = others.iter().filter_map(|copies| copies.first()).map(|copy| copy.head.bytes);
        let least = newest_sizes.fold(head.bytes, u64::saturating_add);
        // Nobody gives up a copy for one that could not fit anyway.
        if self.bytes_max.is_some_and(|limit| least > limit) {
            return self.check_space(bytes, used);
        }
        for copies in &others {
            if let [newest, _, ..] = &copies[..]
                && self.check_space(bytes, used).is_err()
            {
                self.prune(&newest.head, used, |_, other| is_spared(other))?;
            }
        }
        self.check_space(bytes, used)
    }

    /// Keeps `head`, and those copies beside it that `keep` chooses, which sees the newest first.
    fn prune(
        &self,
        head: &Head,
        used: &mut Option<u64>,
        mut keep: impl FnMut(usize, &Head) -> bool,
    ) -> io::Result<()> {
        let folder = self.folder(head);
        let mut kept = vec![head.clone()];
        let found = FoundCopies::read(&folder);
        for (index, other) in found.copies.into_iter().map(|copy| copy.head).enumerate() {
            if keep(index, &other) || other.unix_ms == head.unix_ms {
                kept.push(other);
            } else {
                fs::remove_file(self.file(&other, "head"))?;
            }
        }
        // A copy that cannot be read just now may need any of the objects.
        if !found.is_all {
            return Ok(());
        }
        self.remove_unused(&folder, &kept, used)
    }

    /// Removes the objects and lists in a component's folder that none of the `kept` copies needs.
    fn remove_unused(&self, folder: &Path, kept: &[Head], used: &mut Option<u64>) -> io::Result<()> {
        let mut needed: HashSet<Digest> = HashSet::new();
        for head in kept {
            match self.names(head) {
                Ok(names) => needed.extend(names),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
                // Unlike damage, this may pass.
                Err(_) => return Ok(()),
            }
        }
        for object in paths_in(&folder.join("objects")) {
            if parse_stem(&object).is_some_and(|name| !needed.contains(&name)) {
                *used = used.map(|used| used.saturating_sub(size(&object)));
                fs::remove_file(object)?;
            }
        }

        for path in paths_in(folder) {
            let is_kept = kept.iter().any(|head| parse_stem(&path) == Some(head.unix_ms));
            if path.is_file() && !is_kept {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Checks that `bytes` more fit within the limit and on the disk. A store without a limit checks neither.
    fn check_space(&self, bytes: u64, used: &mut Option<u64>) -> io::Result<()> {
        let Some(limit) = self.bytes_max else { return Ok(()) };
        let used = *used.get_or_insert_with(|| self.count_bytes());
        let disk = rustix::fs::statvfs(&self.root)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let total = disk.f_blocks.saturating_mul(disk.f_frsize);
        if used + bytes > limit {
            Err(io::Error::other("it keeps as much as its `copies_bytes_max` allows"))
        } else if free < bytes + RESERVE_MAX.min(total / 10) {
            Err(io::Error::other("its disk is nearly full"))
        } else {
            Ok(())
        }
    }

    fn count_bytes(&self) -> u64 {
        let objects = self.component_folders().flat_map(|folder| paths_in(&folder.join("objects")));
        objects.map(|object| size(&object)).sum()
    }

    fn component_folders(&self) -> impl Iterator<Item = PathBuf> {
        paths_in(&self.root).into_iter().flat_map(|owner| paths_in(&owner))
    }

    /// Removes a damaged object, and returns the error to report.
    fn discard(&self, head: &Head, name: &Digest) -> io::Error {
        // A backup may be read-only.
        let _ = fs::remove_file(self.object(head, name));
        damaged("an object of the copy")
    }

    fn lock(&self) -> MutexGuard<'_, Option<u64>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn folder(&self, head: &Head) -> PathBuf {
        self.root.join(head.owner.to_string()).join(head.component.as_str())
    }

    fn file(&self, head: &Head, kind: &str) -> PathBuf {
        self.folder(head).join(format!("{}.{kind}", head.unix_ms))
    }

    fn object(&self, head: &Head, name: &Digest) -> PathBuf {
        self.folder(head).join("objects").join(name.to_string())
    }
}

/// The complete copies in a component's folder.
struct FoundCopies {
    /// The newest is first.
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
        found.copies.sort_by_key(|copy| std::cmp::Reverse(copy.head.unix_ms));
        found
    }
}

fn copies_in(folder: &Path) -> Vec<StateCopy> {
    FoundCopies::read(folder).copies
}

fn parse_stem<T: std::str::FromStr>(path: &Path) -> Option<T> {
    path.file_stem()?.to_str()?.parse().ok()
}

fn size(path: &Path) -> u64 {
    path.metadata().map_or(0, |found| found.len())
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} is missing or damaged"))
}

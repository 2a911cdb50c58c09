//! Chooses a backup in a bucket. Reads one of its copies, or writes all of it into a folder like any other.

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use groundswell_api::calls::message::{batch_items, decode_names, fill_batch};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;

use super::bucket::Bucket;
use super::series::{Record, RecordName, Series};
use crate::backup::{BackupError, BackupFolder, BucketFault, Contents};
use crate::copies::store::{Source, Store};
use crate::copies::{CopyError, StateCopy};
use crate::restore_points::At;

/// How much of a backup is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Documents,
    All,
}

/// The backups in a bucket.
pub struct Reader<'a> {
    bucket: &'a Bucket,
    recovery: &'a KeyPair,
    /// The oldest is first.
    names: Vec<RecordName>,
}

impl<'a> Reader<'a> {
    pub fn new(bucket: &'a Bucket, recovery: &'a KeyPair) -> Result<Self, BackupError> {
        Ok(Self { bucket, recovery, names: RecordName::list(bucket)? })
    }

    /// Returns the newest backup up to that time.
    pub fn choose(&self, at: At) -> Result<&RecordName, BackupError> {
        let chosen = self.names.iter().rfind(|name| at.includes(name.unix_ms));
        chosen.ok_or_else(|| self.bucket.error(BucketFault::NoBackup))
    }

    /// Reads a backup's record.
    pub fn open(&self, name: &RecordName) -> Result<StoredBackup<'a>, BackupError> {
        let opened = self.open_if_readable(name)?;
        opened.ok_or_else(|| self.bucket.error(BucketFault::UnreadableRecord { object: name.object() }))
    }

    fn open_if_readable(&self, name: &RecordName) -> Result<Option<StoredBackup<'a>>, BackupError> {
        let Some(series) = Series::of(self.bucket, name, self.recovery)? else { return Ok(None) };
        let Some(record) = series.read_record(name)? else { return Ok(None) };
        Ok(Some(StoredBackup { series, record, places: RefCell::default(), latest: RefCell::default() }))
    }

    fn before(&self, name: &RecordName) -> &[RecordName] {
        &self.names[..self.names.partition_point(|other| other < name)]
    }

    /// Lists the copies in all backups, each with the newest backup that has it. It reads only records, and also returns
    /// how many of those it could not read.
    pub fn copies(&self) -> Result<(Vec<(StateCopy, RecordName)>, u64), BackupError> {
        let newest = self.choose(At::Newest)?;
        let mut opened = BTreeMap::new();
        let mut copies = BTreeMap::new();
        let mut unreadable = 0;
        for name in &self.names {
            if let Entry::Vacant(entry) = opened.entry(&name.series)
                && let Some(series) = Series::of(self.bucket, name, self.recovery)?
            {
                entry.insert(series);
            }
            let record = opened.get(&name.series).map(|series| series.read_record(name)).transpose()?;
            let Some(record) = record.flatten() else {
                unreadable += 1;
                continue;
            };
            for copy in record.opened_copies() {
                let head = &copy.head;
                copies.insert(
                    (head.owner, head.component.clone(), head.unix_ms, head.list),
                    (copy, name.clone()),
                );
            }
        }
        if unreadable == self.names.len() as u64 {
            return Err(self.bucket.error(BucketFault::UnreadableRecord { object: newest.object() }));
        }
        Ok((copies.into_values().collect(), unreadable))
    }

    /// Refuses the backup of a fleet that was only half restored, although that is the newest.
    pub fn check_against_other_senders(
        &self,
        name: &RecordName,
        backup: &StoredBackup<'_>,
    ) -> Result<(), BackupError> {
        let mut seen = BTreeSet::from([&name.series]);
        for other in self.before(name).iter().rev() {
            if !seen.insert(&other.series) {
                continue;
            }
            let Some(older) = self.open_if_readable(other)? else { continue };
            if let Some(lack) = first_lack(&backup.record, &older.record) {
                return Err(self.bucket.error(BucketFault::HalfRestored {
                    lack,
                    earlier_unix_ms: other.unix_ms,
                    newest_unix_ms: name.unix_ms,
                }));
            }
        }
        Ok(())
    }

    /// Finds what to take in the place of a damaged backup. Backups share packs, so the one before is often damaged too.
    /// It reads each pack at most once.
    pub fn newest_readable_before(
        &self,
        name: &RecordName,
        damaged_object: Option<&str>,
    ) -> Result<Option<&RecordName>, BackupError> {
        let mut damaged: BTreeSet<String> = damaged_object.map(str::to_owned).into_iter().collect();
        let mut sound = BTreeSet::new();
        'backups: for name in self.before(name).iter().rev() {
            let Some(StoredBackup { series, record, .. }) = self.open_if_readable(name)? else { continue };
            let packs = record.document_packs.union(&record.data_packs);
            if packs.clone().any(|pack| damaged.contains(&series.pack_object(pack))) {
                continue;
            }
            for pack in packs {
                let object = series.pack_object(pack);
                if !sound.contains(&object) && series.read_pack(pack)?.is_none() {
                    damaged.insert(object);
                    continue 'backups;
                }
                sound.insert(object);
            }
            return Ok(Some(name));
        }
        Ok(None)
    }
}

fn first_lack(newer: &Record, older: &Record) -> Option<String> {
    let newest_order = |record: &Record, component: &ComponentName| {
        let releases = record.contents.releases.iter().filter(|release| release.is_completed());
        releases.filter(|release| release.component == *component).map(|release| release.order).max()
    };
    let with_state = |record: &Record| -> BTreeSet<ComponentName> {
        record.opened_copies().into_iter().map(|copy| copy.head.component).collect()
    };
    for release in older.contents.releases.iter().filter(|release| release.is_completed()) {
        if newest_order(newer, &release.component).is_none() {
            return Some(release.name());
        }
    }
    for component in with_state(older).difference(&with_state(newer)) {
        // A later release may have removed the component, or its state.
        if newest_order(newer, component) <= newest_order(older, component) {
            return Some(format!("the state of {component}"));
        }
    }
    None
}

type Documents = BTreeMap<Digest, Vec<u8>>;

/// One backup in a bucket. As a [`Source`] it fetches only the packs that a copy needs, and each of them once.
pub struct StoredBackup<'a> {
    series: Series<'a>,
    record: Record,
    /// For each item, the position of its pack among [`Self::packs`]. It is empty until a copy is read.
    places: RefCell<BTreeMap<Digest, usize>>,
    /// The position and the items of the pack that was read last.
    latest: RefCell<Option<(usize, Vec<u8>)>>,
}

impl StoredBackup<'_> {
    /// Fetches it into the new folder `path`. `progress` is told how many packs have arrived, and of how many.
    pub fn download(
        &self,
        extent: Extent,
        path: &Path,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(BackupFolder, Contents), BackupError> {
        let folder = BackupFolder::for_writing(path)?;
        let mut documents = Documents::new();
        for pack in &self.record.document_packs {
            documents.extend(batch_items(&self.read_pack(pack)?).map(|(name, bytes)| (name, bytes.to_vec())));
        }
        for digest in self.record.contents.documents() {
            folder.add_blob(self.document(&documents, &digest)?)?;
        }
        let history = serde_json::from_slice(self.document(&documents, &self.record.history)?);
        if extent == Extent::All {
            self.fetch_data(&documents, &folder, progress)?;
        }
        let contents = Contents { history: history.unwrap_or_default(), ..self.record.contents.clone() };
        folder.finish(&contents)?;
        Ok((folder, contents))
    }

    fn document<'d>(&self, documents: &'d Documents, digest: &Digest) -> Result<&'d [u8], BackupError> {
        documents.get(digest).map(Vec::as_slice).ok_or_else(|| self.incomplete())
    }

    /// Fills all copies in one pass. A pack has the changes of many, so a transfer for each would fetch it many times.
    fn fetch_data(
        &self,
        documents: &Documents,
        folder: &BackupFolder,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), BackupError> {
        let writing = |error: CopyError| Problem::writing(folder.path(), &error.into());
        let store: &dyn Store = &folder.copies;
        let mut chunks = folder.all_chunks(&self.record.contents.releases)?;
        let mut arrivals = Vec::new();
        for head in &self.record.copies {
            let copy = StateCopy::open(head.clone()).ok_or_else(|| self.incomplete())?;
            let names = decode_names(self.document(documents, &copy.head.list)?);
            let missing = store.begin(&copy, &names).map_err(writing)?;
            arrivals.push(Arrival { copy, missing: missing.into_iter().collect() });
        }

        for (done, pack) in self.record.data_packs.iter().enumerate() {
            progress(done as u64, self.record.data_packs.len() as u64);
            let items = self.read_pack(pack)?;
            let mut blobs = Vec::new();
            for (name, bytes) in batch_items(&items) {
                if chunks.remove(&name).is_some() {
                    blobs.push(bytes);
                }
            }
            folder.add_blobs(blobs)?;
            for arrival in &mut arrivals {
                arrival.take_from(&items, store).map_err(writing)?;
            }
        }

        if !chunks.is_empty() || arrivals.iter().any(|arrival| !arrival.missing.is_empty()) {
            return Err(self.incomplete());
        }
        for arrival in &arrivals {
            store.commit(&arrival.copy).map_err(writing)?;
        }
        Ok(())
    }

    fn packs(&self) -> impl Iterator<Item = &String> {
        self.record.document_packs.union(&self.record.data_packs)
    }

    fn read_indexes(&self) -> Result<BTreeMap<Digest, usize>, BackupError> {
        let mut places = BTreeMap::new();
        for (place, pack) in self.packs().enumerate() {
            let names = match self.series.read_index(pack)? {
                Some(index) => decode_names(&index),
                // The pack can stand in for its index. If it is damaged too, it may be one that only other copies need.
                None => {
                    let items = self.series.read_pack(pack)?.unwrap_or_default();
                    batch_items(&items).map(|(name, _)| name).collect()
                }
            };
            places.extend(names.into_iter().map(|name| (name, place)));
        }
        Ok(places)
    }

    /// Returns a batch with the first of these items, and with those that follow it in the same pack.
    fn read_items(&self, names: &[Digest]) -> Result<Vec<u8>, CopyError> {
        let Some(first) = names.first() else { return Ok(Vec::new()) };
        let mut places = self.places.borrow_mut();
        if places.is_empty() {
            *places = self.read_indexes()?;
        }
        let place = *places.get(first).ok_or_else(|| self.incomplete())?;

        let items = match self.latest.take() {
            Some((latest, items)) if latest == place => items,
            _ => self.read_pack(self.packs().nth(place).expect("BUG: a place is that of a pack"))?,
        };
        let batch = leading_items(&items, names);
        self.latest.replace(Some((place, items)));
        batch
    }

    fn read_pack(&self, pack: &str) -> Result<Vec<u8>, BackupError> {
        let damaged = || BucketFault::DamagedPack { object: self.series.pack_object(pack) };
        self.series.read_pack(pack)?.ok_or_else(|| self.series.bucket.error(damaged()))
    }

    fn incomplete(&self) -> BackupError {
        self.series.bucket.error(BucketFault::Incomplete)
    }
}

impl Source for StoredBackup<'_> {
    fn names(&self, copy: &StateCopy) -> Result<Vec<Digest>, CopyError> {
        let batch = self.read_items(&[copy.head.list])?;
        let list = batch_items(&batch).next().map(|(_, list)| list);
        list.filter(|list| Digest::of(list) == copy.head.list).map(decode_names).ok_or(CopyError::DamagedList)
    }

    fn read(&self, _copy: &StateCopy, names: &[Digest]) -> Result<Vec<u8>, CopyError> {
        self.read_items(names)
    }

    fn sort_for_reading(&self, names: &mut [Digest]) {
        let places = self.places.borrow();
        names.sort_by_cached_key(|name| places.get(name).copied());
    }
}

/// Returns a batch of `names`, up to the first that is not among the `items` of a pack.
pub(super) fn leading_items(items: &[u8], names: &[Digest]) -> Result<Vec<u8>, CopyError> {
    let items: BTreeMap<Digest, &[u8]> = batch_items(items).collect();
    if names.first().is_some_and(|first| !items.contains_key(first)) {
        return Err(CopyError::DamagedObject);
    }
    let read =
        |name: &Digest| items.get(name).map(|item| item.to_vec()).ok_or(io::ErrorKind::NotFound.into());
    Ok(fill_batch(names, read)?.0)
}

/// A copy of state whose objects are being collected.
struct Arrival {
    copy: StateCopy,
    missing: BTreeSet<Digest>,
}

impl Arrival {
    fn take_from(&mut self, items: &[u8], store: &dyn Store) -> Result<(), CopyError> {
        let mut batch = Vec::new();
        for (name, bytes) in batch_items(items) {
            if self.missing.remove(&name) {
                batch.extend(fill_batch(&[name], |_| Ok(bytes.to_vec()))?.0);
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        store.put(&self.copy, &batch)
    }
}

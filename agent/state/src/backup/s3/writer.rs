//! Sends one backup. Files and state pass through memory, so the sender needs no disk for them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use groundswell_api::calls::message::{batch_items, decode_names, encode_names, fill_batch};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::Claim;
use groundswell_units::clock::unix_ms;

use super::reader::leading_items;
use super::retention;
use super::series::{Record, RecordName, Series};
use crate::backup::{BackupError, BackupFolder, BucketFault, Contents};
use crate::copies::store::{Source, Store};
use crate::copies::{CopyError, Head, StateCopy};
use crate::order::Made;
use crate::restore_points::{is_newer, is_undone};

/// Storage charges for each request, and an interrupted run loses one pack.
const PACK_BYTES: usize = 8 << 20;
/// A pack is sparse if a backup needs fewer than one in so many of its items.
const SPARSE_BELOW: usize = 4;

/// A backup that is being sent. It is a [`Store`], whose copies readers see after [`Writer::finish`].
pub struct Writer<'a> {
    series: Series<'a>,
    keep_days: NonZeroU16,
    unix_ms: u64,
    /// The series has no backup yet.
    pub is_first: bool,
    /// The copies of the backup before.
    earlier: Vec<StateCopy>,
    packs: RefCell<Packs>,
    /// The copies of this backup, one for each owner and component.
    copies: RefCell<Vec<StateCopy>>,
    /// The objects of every copy that this run has begun to send or has kept, by the digest of their list.
    lists: RefCell<BTreeMap<Digest, Vec<Digest>>>,
}

/// What the series has, and what is about to be sent.
#[derive(Default)]
struct Packs {
    closed: Vec<Pack>,
    /// For each item, the position of the newest pack that has it. The open pack comes after all that are `closed`.
    places: BTreeMap<Digest, usize>,
    open_items: Vec<u8>,
    open_names: Vec<Digest>,
}

struct Pack {
    name: String,
    items: usize,
    is_sparse: bool,
}

impl<'a> Writer<'a> {
    /// Finds out what the storage has. Whatever has gone missing there is therefore sent again.
    pub fn open(series: Series<'a>, keep_days: NonZeroU16) -> Result<Self, BackupError> {
        let records = series.records()?;
        let stored = series.packs()?;
        series.trim_cache(&retention::kept(&records, keep_days), &stored);
        let before = records.last().map(|name| series.read_record(name)).transpose()?.flatten();

        let mut packs = Packs::default();
        for name in stored {
            let items = decode_names(&series.read_index(&name)?.unwrap_or_default());
            packs.places.extend(items.iter().map(|item| (*item, packs.closed.len())));
            let is_sparse = before.as_ref().is_some_and(|record| record.sparse_packs.contains(&name));
            packs.closed.push(Pack { name, items: items.len(), is_sparse });
        }
        Ok(Self {
            series,
            keep_days,
            // The newest must come last, also after the clock was set back.
            unix_ms: unix_ms().max(records.last().map_or(0, |name| name.unix_ms.saturating_add(1))),
            is_first: records.is_empty(),
            earlier: before.as_ref().map(Record::opened_copies).unwrap_or_default(),
            packs: RefCell::new(packs),
            copies: RefCell::default(),
            lists: RefCell::default(),
        })
    }

    pub fn has(&self, item: &Digest) -> bool {
        self.packs.borrow().places.contains_key(item)
    }

    /// Whether the item is missing, or should move out of a sparse pack.
    pub fn wants(&self, item: &Digest) -> bool {
        let packs = self.packs.borrow();
        packs.places.get(item).is_none_or(|place| packs.closed.get(*place).is_some_and(|pack| pack.is_sparse))
    }

    pub fn add_blob(&self, bytes: &[u8]) -> Result<Digest, BackupError> {
        let digest = Digest::of(bytes);
        self.add(digest, bytes)?;
        Ok(digest)
    }

    fn add(&self, name: Digest, bytes: &[u8]) -> Result<(), BackupError> {
        if !self.wants(&name) {
            return Ok(());
        }
        let (item, _) = fill_batch(&[name], |_| Ok(bytes.to_vec()))
            .map_err(|error| self.series.bucket.error(BucketFault::ItemTooLarge(error)))?;
        let mut packs = self.packs.borrow_mut();
        packs.open_items.extend_from_slice(&item);
        packs.open_names.push(name);
        let place = packs.closed.len();
        packs.places.insert(name, place);
        if packs.open_items.len() >= PACK_BYTES {
            self.close_pack(&mut packs)?;
        }
        Ok(())
    }

    fn close_pack(&self, packs: &mut Packs) -> Result<(), BackupError> {
        if packs.open_names.is_empty() {
            return Ok(());
        }
        let name =
            self.series.write_pack(self.unix_ms, &packs.open_items, &encode_names(&packs.open_names))?;
        packs.closed.push(Pack { name, items: packs.open_names.len(), is_sparse: false });
        packs.open_items.clear();
        packs.open_names.clear();
        Ok(())
    }

    /// Keeps the earlier copies of `members` for which nobody has delivered one as new. Returns the heads of all copies.
    pub fn complete_state(&self, members: &[NodeId], claims: &[Claim]) -> Result<Vec<Head>, BackupError> {
        let mut copies = self.copies.borrow_mut();
        for copy in &self.earlier {
            let head = &copy.head;
            let is_better = |other: &Head| !is_newer(head, other) || is_undone(Made::from(head), claims);
            let is_replaced =
                copies.iter().any(|other| is_same_state(&other.head, head) && is_better(&other.head));
            if is_replaced || !members.contains(&head.owner) {
                continue;
            }
            let Some(names) = self.list_of(head)? else { continue };
            if names.iter().all(|name| self.has(name)) {
                self.lists.borrow_mut().insert(head.list, names);
                copies.retain(|other| !is_same_state(&other.head, head));
                copies.push(copy.clone());
            }
        }
        Ok(copies.iter().map(|copy| copy.head.clone()).collect())
    }

    fn list_of(&self, head: &Head) -> Result<Option<Vec<Digest>>, BackupError> {
        if let Some(names) = self.lists.borrow().get(&head.list) {
            return Ok(Some(names.clone()));
        }
        let items = self.items_beside(&head.list)?;
        Ok(batch_items(&items).find(|(name, _)| *name == head.list).map(|(_, list)| decode_names(list)))
    }

    /// Returns the items of the pack that has this one. There are none if it is missing or damaged.
    fn items_beside(&self, item: &Digest) -> Result<Vec<u8>, BackupError> {
        let packs = self.packs.borrow();
        let Some(place) = packs.places.get(item) else { return Ok(Vec::new()) };
        match packs.closed.get(*place) {
            Some(pack) => Ok(self.series.read_pack(&pack.name)?.unwrap_or_default()),
            None => Ok(packs.open_items.clone()),
        }
    }

    /// Sends the documents in `folder`, and then the record that makes all this a backup.
    pub fn finish(&self, folder: &BackupFolder, contents: &Contents) -> Result<(), BackupError> {
        // Documents get packs of their own, since a reader needs them first.
        self.close_pack(&mut self.packs.borrow_mut())?;
        let mut contents = contents.clone();
        let history =
            serde_json::to_vec(&std::mem::take(&mut contents.history)).expect("BUG: history is plain data");
        let history = self.add_blob(&history)?;
        let mut documents = BTreeSet::from([history]);
        for digest in contents.documents() {
            documents.insert(self.add_blob(&folder.read(&digest)?)?);
        }
        let mut data: BTreeSet<Digest> = folder.all_chunks(&contents.releases)?.into_keys().collect();
        let lists = self.lists.borrow();
        let mut copies = Vec::new();
        for copy in self.copies.borrow().iter() {
            let names = &lists[&copy.head.list];
            documents.insert(self.add_blob(&encode_names(names))?);
            data.extend(names);
            copies.push(copy.signed.clone());
        }
        self.close_pack(&mut self.packs.borrow_mut())?;

        let name = RecordName {
            unix_ms: self.unix_ms,
            series: self.series.id.clone(),
            has_gaps: !contents.gaps.is_empty(),
        };
        // Somebody may have pruned meanwhile.
        let stored = self.series.packs()?;
        let begun = lists.values().flatten().copied();
        let unfinished: BTreeSet<Digest> =
            begun.filter(|item| !data.contains(item) && self.has(item)).collect();
        let record = Record {
            contents,
            history,
            copies,
            document_packs: self.packs_with(&documents, &stored)?,
            data_packs: self.packs_with(&data, &stored)?,
            sparse_packs: self.sparse_packs(documents.union(&data)),
            unfinished_packs: self.packs_with(&unfinished, &stored)?,
        };
        self.series.write_record(&name, &record)
    }

    /// Returns the packs that hold `items`. Fails unless all are among the `stored`.
    fn packs_with(
        &self,
        items: &BTreeSet<Digest>,
        stored: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, BackupError> {
        let packs = self.packs.borrow();
        let places: BTreeSet<Option<&usize>> = items.iter().map(|item| packs.places.get(item)).collect();
        let names: Option<BTreeSet<String>> =
            places.into_iter().map(|place| stored.get(&packs.closed[*place?].name).cloned()).collect();
        names.ok_or_else(|| self.series.bucket.error(BucketFault::LostPart))
    }

    fn sparse_packs<'i>(&self, needed: impl Iterator<Item = &'i Digest>) -> BTreeSet<String> {
        let packs = self.packs.borrow();
        let mut uses = vec![0_usize; packs.closed.len()];
        for place in needed.filter_map(|item| packs.places.get(item)) {
            uses[*place] += 1;
        }
        let sparse = packs
            .closed
            .iter()
            .zip(uses)
            .filter(|(pack, uses)| *uses > 0 && uses * SPARSE_BELOW < pack.items);
        sparse.map(|(pack, _)| pack.name.clone()).collect()
    }

    pub fn prune(&self) -> Result<u64, BackupError> {
        retention::prune(&self.series, self.keep_days)
    }
}

fn is_same_state(head: &Head, other: &Head) -> bool {
    head.owner == other.owner && head.component == other.component
}

impl Source for Writer<'_> {
    fn names(&self, copy: &StateCopy) -> Result<Vec<Digest>, CopyError> {
        self.list_of(&copy.head)?.ok_or(CopyError::DamagedList)
    }

    fn read(&self, _copy: &StateCopy, names: &[Digest]) -> Result<Vec<u8>, CopyError> {
        let Some(first) = names.first() else { return Ok(Vec::new()) };
        leading_items(&self.items_beside(first)?, names)
    }

    fn sort_for_reading(&self, names: &mut [Digest]) {
        let packs = self.packs.borrow();
        names.sort_by_cached_key(|name| packs.places.get(name).copied());
    }
}

impl Store for Writer<'_> {
    fn copies(&self) -> Result<Vec<StateCopy>, CopyError> {
        let mut copies = self.copies.borrow().clone();
        copies.retain(|copy| !self.earlier.contains(copy));
        Ok([self.earlier.clone(), copies].concat())
    }

    fn begin(&self, copy: &StateCopy, names: &[Digest]) -> Result<Vec<Digest>, CopyError> {
        if Digest::of(&encode_names(names)) != copy.head.list {
            return Err(CopyError::DamagedList);
        }
        self.lists.borrow_mut().insert(copy.head.list, names.to_vec());
        let mut seen = BTreeSet::new();
        Ok(names.iter().copied().filter(|name| self.wants(name) && seen.insert(*name)).collect())
    }

    fn put(&self, _copy: &StateCopy, batch: &[u8]) -> Result<(), CopyError> {
        for (name, bytes) in batch_items(batch) {
            self.add(name, bytes)?;
        }
        Ok(())
    }

    fn commit(&self, copy: &StateCopy) -> Result<(), CopyError> {
        let lists = self.lists.borrow();
        let names = lists.get(&copy.head.list).ok_or(CopyError::DamagedList)?;
        if !names.iter().all(|name| self.has(name)) {
            return Err(CopyError::DamagedObject);
        }
        let mut copies = self.copies.borrow_mut();
        copies.retain(|other| !is_same_state(&other.head, &copy.head));
        copies.push(copy.clone());
        Ok(())
    }
}

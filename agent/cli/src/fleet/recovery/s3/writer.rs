//! Sends one backup. Files and state pass through memory, so the sender needs no disk for them.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use groundswell_api::calls::message::{batch_items, decode_names, encode_names, fill_batch};
use groundswell_api::calls::{BATCH_ITEMS, CopyStep, request};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_release::signed::Signed;
use groundswell_state::copies::{Head, StateCopy};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::clock::unix_ms;

use super::retention;
use super::series::{Record, RecordName, Series};
use crate::daemon::Daemon;
use crate::fleet::recovery::folder::{BackupFolder, Contents};

/// Storage charges for each request, and an interrupted run loses one pack.
const PACK_BYTES: usize = 8 << 20;
/// A pack is sparse if a backup needs fewer than one in so many of its items.
const SPARSE_BELOW: usize = 4;

pub(crate) struct Writer<'a> {
    series: Series<'a>,
    keep_days: NonZeroU16,
    unix_ms: u64,
    /// The series has no backup yet.
    pub(crate) is_first: bool,
    packs: Vec<Pack>,
    /// For each item, the position of the newest pack that has it. The open pack comes after all in `packs`.
    places: BTreeMap<Digest, usize>,
    open_items: Vec<u8>,
    open_names: Vec<Digest>,
    /// The copies of the backup before.
    earlier: Vec<Signed>,
    /// The copies of this backup, each with the list of its objects.
    copies: Vec<(StateCopy, Vec<u8>)>,
    /// The objects of every copy that this run has begun to send.
    begun: BTreeSet<Digest>,
}

struct Pack {
    name: String,
    items: usize,
    is_sparse: bool,
}

impl<'a> Writer<'a> {
    /// Finds out what the storage has. Whatever has gone missing there is therefore sent again.
    pub(crate) fn begin(series: Series<'a>, keep_days: NonZeroU16) -> Result<Self, CliError> {
        let records = series.records()?;
        let stored = series.packs()?;
        series.trim_cache(&retention::kept(&records, keep_days), &stored);
        let before = records.last().map(|name| series.read_record(name)).transpose()?.flatten();

        let mut packs = Vec::new();
        let mut places = BTreeMap::new();
        for name in stored {
            let items = decode_names(&series.read_index(&name)?.unwrap_or_default());
            places.extend(items.iter().map(|item| (*item, packs.len())));
            let is_sparse = before.as_ref().is_some_and(|record| record.sparse_packs.contains(&name));
            packs.push(Pack { name, items: items.len(), is_sparse });
        }
        Ok(Self {
            series,
            keep_days,
            // The newest must come last, also after the clock was set back.
            unix_ms: unix_ms().max(records.last().map_or(0, |name| name.unix_ms.saturating_add(1))),
            is_first: records.is_empty(),
            packs,
            places,
            open_items: Vec::new(),
            open_names: Vec::new(),
            earlier: before.map(|record| record.copies).unwrap_or_default(),
            copies: Vec::new(),
            begun: BTreeSet::new(),
        })
    }

    pub(crate) fn has(&self, item: &Digest) -> bool {
        self.places.contains_key(item)
    }

    /// Whether the item is missing, or should move out of a sparse pack.
    pub(crate) fn wants(&self, item: &Digest) -> bool {
        self.places.get(item).is_none_or(|place| self.packs.get(*place).is_some_and(|pack| pack.is_sparse))
    }

    pub(crate) fn add_blob(&mut self, bytes: &[u8]) -> Result<Digest, CliError> {
        let digest = Digest::of(bytes);
        self.add(digest, bytes)?;
        Ok(digest)
    }

    fn add(&mut self, name: Digest, bytes: &[u8]) -> Result<(), CliError> {
        if !self.wants(&name) {
            return Ok(());
        }
        let (item, _) = fill_batch(&[name], |_| Ok(bytes.to_vec())).map_err(|error| {
            self.series.bucket.error(Code::Local, error.to_string(), "back up to a directory")
        })?;
        self.open_items.extend_from_slice(&item);
        self.open_names.push(name);
        self.places.insert(name, self.packs.len());
        if self.open_items.len() >= PACK_BYTES {
            self.close_pack()?;
        }
        Ok(())
    }

    fn close_pack(&mut self) -> Result<(), CliError> {
        if self.open_names.is_empty() {
            return Ok(());
        }
        let name = self.series.write_pack(self.unix_ms, &self.open_items, &encode_names(&self.open_names))?;
        self.packs.push(Pack { name, items: self.open_names.len(), is_sparse: false });
        self.open_items.clear();
        self.open_names.clear();
        Ok(())
    }

    /// Passes a copy on from `holder`. The outer error is the storage's, and the inner one the holder's.
    pub(crate) fn add_copy(
        &mut self,
        daemon: &Daemon,
        holder: NodeId,
        copy: &StateCopy,
        received: impl Fn(usize),
    ) -> Result<Result<(), String>, CliError> {
        let ask = |step, bytes| {
            daemon.ask_for_bytes(holder, &request::MoveCopy { head: copy.signed.clone(), step, bytes })
        };
        let list = match ask(CopyStep::List, Vec::new()) {
            Ok(list) if Digest::of(&list) == copy.head.list => list,
            Ok(_) => return Ok(Err("the list of its objects is damaged".to_owned())),
            Err(error) => return Ok(Err(error.to_string())),
        };
        let mut wanted = decode_names(&list);
        self.begun.extend(wanted.iter().copied());
        wanted.retain(|name| self.wants(name));

        let mut rest = &wanted[..];
        while !rest.is_empty() {
            let batch = match ask(CopyStep::Get, encode_names(&rest[..rest.len().min(BATCH_ITEMS)])) {
                Ok(batch) => batch,
                Err(error) => return Ok(Err(error.to_string())),
            };
            let names: Vec<Digest> = batch_items(&batch).map(|(name, _)| name).collect();
            if names.is_empty() || !rest.starts_with(&names) {
                return Ok(Err("it sends other objects than those asked for".to_owned()));
            }
            for (name, bytes) in batch_items(&batch) {
                self.add(name, bytes)?;
            }
            rest = &rest[names.len()..];
            received(batch.len());
        }
        self.copies.push((copy.clone(), list));
        Ok(Ok(()))
    }

    /// Keeps the earlier copies of `members` for which nobody has delivered one as new. Returns the heads of all copies.
    pub(crate) fn complete_state(&mut self, members: &[NodeId]) -> Result<Vec<Head>, CliError> {
        for copy in std::mem::take(&mut self.earlier).into_iter().filter_map(StateCopy::open) {
            let head = &copy.head;
            let is_same_state =
                |other: &StateCopy| other.head.owner == head.owner && other.head.component == head.component;
            let is_replaced = self
                .copies
                .iter()
                .any(|(other, _)| is_same_state(other) && other.head.unix_ms >= head.unix_ms);
            if is_replaced || !members.contains(&head.owner) {
                continue;
            }
            let Some(list) = self.read_item(&head.list)? else { continue };
            if decode_names(&list).iter().all(|name| self.has(name)) {
                self.copies.retain(|(other, _)| !is_same_state(other));
                self.copies.push((copy, list));
            }
        }
        Ok(self.copies.iter().map(|(copy, _)| copy.head.clone()).collect())
    }

    fn read_item(&self, wanted: &Digest) -> Result<Option<Vec<u8>>, CliError> {
        let Some(pack) = self.places.get(wanted).and_then(|place| self.packs.get(*place)) else {
            return Ok(None);
        };
        let items = self.series.read_pack(&pack.name)?.unwrap_or_default();
        Ok(batch_items(&items).find(|(name, _)| name == wanted).map(|(_, bytes)| bytes.to_vec()))
    }

    /// Sends the documents in `folder`, and then the record that makes all this a backup.
    pub(crate) fn finish(&mut self, folder: &BackupFolder, contents: &Contents) -> Result<(), CliError> {
        // Documents get packs of their own, since a reader needs them first.
        self.close_pack()?;
        let mut contents = contents.clone();
        let history =
            serde_json::to_vec(&std::mem::take(&mut contents.history)).expect("BUG: history is plain data");
        let history = self.add_blob(&history)?;
        let mut documents = BTreeSet::from([history]);
        for digest in contents.documents() {
            documents.insert(self.add_blob(&folder.read(&digest)?)?);
        }
        let mut data: BTreeSet<Digest> = folder.all_chunks(&contents.releases)?.into_keys().collect();
        let mut copies = Vec::new();
        for (copy, list) in std::mem::take(&mut self.copies) {
            documents.insert(self.add_blob(&list)?);
            data.extend(decode_names(&list));
            copies.push(copy.signed);
        }
        self.close_pack()?;

        let name = RecordName {
            unix_ms: self.unix_ms,
            series: self.series.id.clone(),
            has_gaps: !contents.gaps.is_empty(),
        };
        // Somebody may have pruned meanwhile.
        let stored = self.series.packs()?;
        let unfinished: BTreeSet<Digest> =
            self.begun.difference(&data).copied().filter(|item| self.has(item)).collect();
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
    ) -> Result<BTreeSet<String>, CliError> {
        let places: BTreeSet<Option<&usize>> = items.iter().map(|item| self.places.get(item)).collect();
        let names: Option<BTreeSet<String>> =
            places.into_iter().map(|place| stored.get(&self.packs[*place?].name).cloned()).collect();
        names.ok_or_else(|| {
            self.series.bucket.error(
                Code::BadInput,
                "the storage has lost a part of this backup",
                "run the command again",
            )
        })
    }

    fn sparse_packs<'i>(&self, needed: impl Iterator<Item = &'i Digest>) -> BTreeSet<String> {
        let mut uses = vec![0_usize; self.packs.len()];
        for place in needed.filter_map(|item| self.places.get(item)) {
            uses[*place] += 1;
        }
        let sparse =
            self.packs.iter().zip(uses).filter(|(pack, uses)| *uses > 0 && uses * SPARSE_BELOW < pack.items);
        sparse.map(|(pack, _)| pack.name.clone()).collect()
    }

    pub(crate) fn prune(&self) -> Result<u64, CliError> {
        retention::prune(&self.series, self.keep_days)
    }
}

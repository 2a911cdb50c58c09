//! The objects of one sender: their names, their encryption, and a cache of the small ones.
//!
//! An object is [`MAGIC`], the series' secret as sealed for the recovery key, a keyed hash of the content, and the
//! compressed content. That is encrypted under the hash and the object's name, so no object can stand in for another.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, NodeId, PublicKey};
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::sealing::{seal, unseal};
use groundswell_release::signed::Signed;
use serde::{Deserialize, Serialize};

use super::bucket::Bucket;
use crate::backup::{BackupError, BucketFault, Contents};
use crate::copies::StateCopy;

const MAGIC: &[u8] = b"swellb1\n";
const SEALED_BYTES: usize = 80;
const HASH_DIGITS: usize = 64;
/// How many digits of a hash go into a name.
const NAME_DIGITS: usize = 24;
const RECORDS: &str = "backups";

/// One backup.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    /// Its history is empty. That is an item, since it is large and rarely changes.
    pub(super) contents: Contents,
    pub(super) history: Digest,
    /// The heads of its copies of state.
    pub(super) copies: Vec<Signed>,
    /// The packs with the fleet's documents, the history, the indexes of releases and the lists of copies.
    pub(super) document_packs: BTreeSet<String>,
    /// The packs with the files of releases, and with state.
    pub(super) data_packs: BTreeSet<String>,
    /// The packs of which it needs little. The next backup sends that again, so that they can go in time.
    pub(super) sparse_packs: BTreeSet<String>,
    /// The packs with what has arrived of copies that were cut off. On a slow line, it takes many runs to complete one.
    #[serde(default)]
    pub(super) unfinished_packs: BTreeSet<String>,
}

impl Record {
    pub(super) fn opened_copies(&self) -> Vec<StateCopy> {
        self.copies.iter().cloned().filter_map(StateCopy::open).collect()
    }
}

/// Names one backup in a bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordName {
    pub unix_ms: u64,
    pub(super) series: String,
    pub(super) has_gaps: bool,
}

impl RecordName {
    /// Lists the backups of all series, the oldest first.
    pub(super) fn list(bucket: &Bucket) -> Result<Vec<Self>, BackupError> {
        let mut names: Vec<Self> =
            bucket.list(RECORDS)?.keys().filter_map(|name| Self::parse(name)).collect();
        names.sort();
        Ok(names)
    }

    fn parse(name: &str) -> Option<Self> {
        let parts: Vec<&str> = name.split('-').collect();
        let [time, series, kind @ ("whole" | "gaps")] = parts[..] else { return None };
        Some(Self { unix_ms: time.parse().ok()?, series: series.to_owned(), has_gaps: kind == "gaps" })
    }

    pub(super) fn object(&self) -> String {
        format!("{RECORDS}/{}-{}-{}", self.unix_ms, self.series, if self.has_gaps { "gaps" } else { "whole" })
    }
}

pub struct Series<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) id: String,
    key: DataKey,
    sealed_secret: Vec<u8>,
    /// A folder for records and indexes, which every run reads.
    cache: Option<PathBuf>,
}

impl<'a> Series<'a> {
    /// Opens the series that the holder of `sender` makes through `agent`.
    pub fn for_writing(
        bucket: &'a Bucket,
        sender: &KeyPair,
        agent: NodeId,
        recovery_key: PublicKey,
        cache: PathBuf,
    ) -> Result<Self, BackupError> {
        let secret =
            Digest::of_parts("groundswell 2026 backup secret", &[&sender.seed(), &agent.0, &recovery_key.0])
                .0;
        let sealed_secret =
            seal(&secret, &recovery_key).ok_or_else(|| bucket.error(BucketFault::BadRecoveryKey))?;
        Ok(Self { cache: Some(cache), ..Self::new(bucket, &secret, sealed_secret) })
    }

    /// Opens the series of a backup. Returns `None` if that is damaged, or for another key.
    pub(super) fn of(
        bucket: &'a Bucket,
        name: &RecordName,
        recovery: &KeyPair,
    ) -> Result<Option<Self>, BackupError> {
        let object = bucket.get(&name.object())?.unwrap_or_default();
        let Some(sealed) = object.strip_prefix(MAGIC).and_then(|rest| rest.get(..SEALED_BYTES)) else {
            return Ok(None);
        };
        Ok(unseal(sealed, recovery).map(|secret| Self::new(bucket, &secret, sealed.to_vec())))
    }

    fn new(bucket: &'a Bucket, secret: &[u8; 32], sealed_secret: Vec<u8>) -> Self {
        let key = DataKey::derive(&KeyPair::from_seed(secret), "groundswell 2026 backup key");
        Self { bucket, id: key.name_of(b"series")[..NAME_DIGITS].to_owned(), key, sealed_secret, cache: None }
    }

    /// Lists its backups, the oldest first.
    pub(super) fn records(&self) -> Result<Vec<RecordName>, BackupError> {
        let mut names = RecordName::list(self.bucket)?;
        names.retain(|name| name.series == self.id);
        Ok(names)
    }

    /// Lists the packs that have their full size and an index, the oldest first.
    pub(super) fn packs(&self) -> Result<BTreeSet<String>, BackupError> {
        let objects: BTreeMap<String, Option<u64>> = self.bucket.list(&self.id)?;
        let mut packs = BTreeSet::new();
        for (name, size) in &objects {
            let Some(pack) = name.strip_suffix(".pack") else { continue };
            let written = pack.split('-').nth(1).and_then(|size| size.parse::<u64>().ok());
            if written == *size && objects.contains_key(&format!("{pack}.index")) {
                packs.insert(pack.to_owned());
            }
        }
        Ok(packs)
    }

    /// Returns `None` if the record is missing or damaged, as do the two that follow.
    pub(super) fn read_record(&self, name: &RecordName) -> Result<Option<Record>, BackupError> {
        Ok(self.read_cached(&name.object())?.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    pub(super) fn read_index(&self, pack: &str) -> Result<Option<Vec<u8>>, BackupError> {
        self.read_cached(&self.index_object(pack))
    }

    pub(super) fn read_pack(&self, pack: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let name = self.pack_object(pack);
        Ok(self.bucket.get(&name)?.and_then(|object| self.decrypt(&name, &object)))
    }

    pub(super) fn write_record(&self, name: &RecordName, record: &Record) -> Result<(), BackupError> {
        let json = serde_json::to_vec(record).expect("BUG: a record is plain data");
        self.write(&name.object(), compress(&json))
    }

    /// Writes a pack and its index, and returns the pack's name.
    pub(super) fn write_pack(&self, unix_ms: u64, items: &[u8], index: &[u8]) -> Result<String, BackupError> {
        let compressed = compress(items);
        let overhead = self.encrypt("", Vec::new()).len();
        let pack =
            format!("{unix_ms}-{}-{}", overhead + compressed.len(), &self.key.name_of(index)[..NAME_DIGITS]);
        self.write(&self.pack_object(&pack), compressed)?;
        self.write(&self.index_object(&pack), compress(index))?;
        Ok(pack)
    }

    pub(super) fn pack_object(&self, pack: &str) -> String {
        format!("{}/{pack}.pack", self.id)
    }

    fn index_object(&self, pack: &str) -> String {
        format!("{}/{pack}.index", self.id)
    }

    /// Empties the cache of all but these records, and the indexes of these packs.
    pub(super) fn trim_cache(&self, records: &[RecordName], packs: &BTreeSet<String>) {
        let Some(Ok(entries)) = self.cache.as_ref().map(fs::read_dir) else { return };
        let names =
            records.iter().map(RecordName::object).chain(packs.iter().map(|pack| self.index_object(pack)));
        let kept: BTreeSet<PathBuf> = names.filter_map(|name| self.cache_path(&name)).collect();
        for entry in entries.flatten().filter(|entry| !kept.contains(&entry.path())) {
            // The next run tries again.
            let _ = fs::remove_file(entry.path());
        }
    }

    fn cache_path(&self, name: &str) -> Option<PathBuf> {
        Some(self.cache.as_ref()?.join(Digest::of(name.as_bytes()).to_string()))
    }

    fn read_cached(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let cached = self.cache_path(name).and_then(|path| fs::read(path).ok());
        if let Some(content) = cached.and_then(|object| self.decrypt(name, &object)) {
            return Ok(Some(content));
        }
        let Some(object) = self.bucket.get(name)? else { return Ok(None) };
        if let Some(folder) = &self.cache
            && let Some(path) = self.cache_path(name)
        {
            // What is not cached, or only half, is fetched again.
            let _ = fs::create_dir_all(folder).and_then(|()| fs::write(path, &object));
        }
        Ok(self.decrypt(name, &object))
    }

    fn write(&self, name: &str, compressed: Vec<u8>) -> Result<(), BackupError> {
        self.bucket.put(name, &self.encrypt(name, compressed))
    }

    fn encrypt(&self, name: &str, compressed: Vec<u8>) -> Vec<u8> {
        let hash = self.key.name_of(&compressed);
        let encrypted = self.key.encrypt(&[hash.as_bytes(), name.as_bytes()].concat(), compressed);
        [MAGIC, &self.sealed_secret[..], hash.as_bytes(), &encrypted[..]].concat()
    }

    fn decrypt(&self, name: &str, object: &[u8]) -> Option<Vec<u8>> {
        let (hash, encrypted) =
            object.strip_prefix(MAGIC)?.get(SEALED_BYTES..)?.split_at_checked(HASH_DIGITS)?;
        let compressed = self.key.decrypt(&[hash, name.as_bytes()].concat(), encrypted.to_vec())?;
        zstd::decode_all(&compressed[..]).ok()
    }
}

fn compress(content: &[u8]) -> Vec<u8> {
    zstd::encode_all(content, 1).expect("BUG: compressing in memory cannot fail")
}

/// Returns the time of the backup for which a pack was written.
pub(super) fn time_of_pack(pack: &str) -> Option<u64> {
    pack.split_once('-')?.0.parse().ok()
}

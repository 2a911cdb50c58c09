//! A compact sorted map of records. Size matters: a run may have 100,000 disks with 100 records each.

use std::cmp::Ordering;

use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::node::Record;

const CAPACITY_STEP: usize = 8;
const FACT_PREFIX: &str = "fact/";

/// A compact record key that sorts like its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordKey {
    /// A fact's short key: see `Record::fact_key`.
    Fact(u64),
    Other(Box<Vec<u8>>),
}

impl From<Vec<u8>> for RecordKey {
    fn from(key: Vec<u8>) -> Self {
        let short = std::str::from_utf8(&key).ok().and_then(|text| text.strip_prefix(FACT_PREFIX));
        match short.and_then(|short| u64::from_str_radix(short, 16).ok()) {
            Some(short) if format!("{FACT_PREFIX}{short:016x}").as_bytes() == key => Self::Fact(short),
            _ => Self::Other(Box::new(key)),
        }
    }
}

impl Ord for RecordKey {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Fact(one), Self::Fact(other)) => one.cmp(other),
            (Self::Other(one), Self::Other(other)) => one.cmp(other),
            (Self::Fact(_), Self::Other(other)) => FACT_PREFIX.as_bytes().cmp(other),
            (Self::Other(one), Self::Fact(_)) => one.as_slice().cmp(FACT_PREFIX.as_bytes()),
        }
    }
}

impl PartialOrd for RecordKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A record with the rare, large variants boxed.
#[derive(Clone, Debug)]
pub enum StoredRecord {
    Fact(SignedFact),
    Other(Box<Record>),
}

impl From<Record> for StoredRecord {
    fn from(record: Record) -> Self {
        match record {
            Record::Fact(signed) => Self::Fact(signed),
            other => Self::Other(Box::new(other)),
        }
    }
}

impl StoredRecord {
    fn record(&self) -> Record {
        match self {
            Self::Fact(signed) => Record::Fact(signed.clone()),
            Self::Other(record) => Record::clone(record),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Records(Vec<(RecordKey, StoredRecord)>);

impl Records {
    fn search(&self, key: &RecordKey) -> Result<usize, usize> {
        self.0.binary_search_by(|(held, _)| held.cmp(key))
    }

    /// Returns the record that was replaced.
    pub fn insert(&mut self, key: RecordKey, record: StoredRecord) -> Option<StoredRecord> {
        match self.search(&key) {
            Ok(index) => Some(std::mem::replace(&mut self.0[index].1, record)),
            Err(index) => {
                if self.0.len() == self.0.capacity() {
                    self.0.reserve_exact(CAPACITY_STEP);
                }
                self.0.insert(index, (key, record));
                None
            }
        }
    }

    pub fn remove(&mut self, key: &RecordKey) -> Option<StoredRecord> {
        self.search(key).ok().map(|index| self.0.remove(index).1)
    }

    pub fn contains(&self, key: &RecordKey) -> bool {
        self.search(key).is_ok()
    }

    /// All records in key order.
    pub fn all(&self) -> Vec<Record> {
        self.0.iter().map(|(_, record)| record.record()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn keys_sort_like_their_bytes() {
        let keys = [
            "binding/x",
            "boot",
            "fact/0000000000000007",
            "fact/00000000000000ff",
            "installed/app",
            "unread/z",
        ];
        let names: Vec<RecordKey> = keys.iter().map(|key| RecordKey::from(key.as_bytes().to_vec())).collect();
        assert!(names.is_sorted_by(|one, other| one < other));
        assert_eq!(names[3], RecordKey::Fact(255));
        for odd in ["fact/7", "fact/00000000000000FF", "fact/+000000000000007"] {
            assert_matches!(RecordKey::from(odd.as_bytes().to_vec()), RecordKey::Other(_), "{odd}");
        }
    }

    #[test]
    fn the_last_write_to_a_key_wins() {
        let mut records = Records::default();
        let name = || RecordKey::from(b"boot".to_vec());
        assert!(records.insert(name(), Record::Boot(1).into()).is_none());
        records.insert(RecordKey::Fact(3), Record::Boot(9).into());
        assert!(records.insert(name(), Record::Boot(2).into()).is_some());
        assert_eq!(records.all(), [Record::Boot(2), Record::Boot(9)]);
        assert!(
            records.remove(&RecordKey::Fact(3)).is_some()
                && !records.contains(&RecordKey::Fact(3))
                && records.contains(&name())
        );
    }
}

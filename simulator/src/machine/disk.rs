//! A simulated record store with ordered group commits.
//!
//! One commit runs at a time, and writes submitted meanwhile join the next. A crash loses queued writes and keeps an
//! arbitrary prefix of the running commit, often none or all of it. A [`DiskFault`] makes the disk fail, fill up, slow
//! down or lose acknowledged writes.

use groundswell_protocol::node::Record;
use groundswell_protocol::node::input::WriteId;

use super::records::{RecordKey, Records, StoredRecord};
use crate::generator::Generator;
use crate::scenario::DiskFault;

#[derive(Clone, Debug)]
pub enum Write {
    Put { id: WriteId, key: RecordKey, record: Record },
    Delete(RecordKey),
}

impl Write {
    fn id(&self) -> Option<WriteId> {
        match self {
            Self::Put { id, .. } => Some(*id),
            Self::Delete(_) => None,
        }
    }
}

#[derive(Default)]
pub struct Disk {
    stored: Records,
    committing: Option<Vec<Write>>,
    waiting: Vec<Write>,
    broken: bool,
    faults: Vec<DiskFault>,
    /// Values overwritten during a `Forgets` fault, oldest first. A crash restores them.
    undo: Vec<(RecordKey, Option<StoredRecord>)>,
}

/// How a commit ended.
pub enum Commit {
    /// All writes up to this one are durable; these records are new.
    Done(Option<WriteId>, Vec<Record>),
    /// This write and all later ones failed, including queued ones.
    Failed(WriteId),
}

impl Disk {
    /// Stores a record immediately, to set up a machine before the run.
    pub fn install(&mut self, key: RecordKey, record: Record) {
        self.stored.insert(key, record.into());
    }

    /// Queues a write. Returns true if this began a commit, which the caller must schedule.
    pub fn write(&mut self, write: Write) -> bool {
        self.waiting.push(write);
        self.begin()
    }

    /// Begins a commit of the queued writes unless one is in progress. Returns whether it did.
    pub fn begin(&mut self) -> bool {
        if self.committing.is_some() || self.waiting.is_empty() {
            return false;
        }
        self.committing = Some(std::mem::take(&mut self.waiting));
        true
    }

    /// Finishes the commit in progress.
    pub fn commit(&mut self) -> Option<Commit> {
        let writes = self.committing.take()?;
        if self.rejects_records()
            && let Some(first) = writes.iter().chain(&self.waiting).find_map(Write::id)
        {
            self.waiting.clear();
            return Some(Commit::Failed(first));
        }
        let last = writes.iter().filter_map(Write::id).max();
        Some(Commit::Done(last, self.apply(writes)))
    }

    fn apply(&mut self, writes: impl IntoIterator<Item = Write>) -> Vec<Record> {
        let forgets = self.faults.contains(&DiskFault::Forgets);
        let mut durable = Vec::new();
        for write in writes {
            let (undone, before) = match write {
                Write::Put { key, record, .. } => {
                    durable.push(record.clone());
                    let undone = forgets.then(|| key.clone());
                    (undone, self.stored.insert(key, record.into()))
                }
                Write::Delete(key) => {
                    let before = self.stored.remove(&key);
                    (forgets.then_some(key), before)
                }
            };
            if let Some(key) = undone {
                self.undo.push((key, before));
            }
        }
        durable
    }

    /// Simulates a power failure. Returns the records that became durable without being acknowledged.
    pub fn crash(&mut self, generator: &mut Generator) -> Vec<Record> {
        self.waiting.clear();
        let mode = generator.below(3);
        let draw = generator.draw();
        let writes = self.committing.take().filter(|_| !self.rejects_records()).unwrap_or_default();
        let survive = match mode {
            0 => 0,
            1 => writes.len(),
            _ => usize::try_from(draw % (writes.len() as u64 + 1)).unwrap_or(0),
        };
        let durable = self.apply(writes.into_iter().take(survive));
        if self.undo.is_empty() {
            return durable;
        }
        while let Some((key, before)) = self.undo.pop() {
            match before {
                Some(record) => self.stored.insert(key, record),
                None => self.stored.remove(&key),
            };
        }
        Vec::new()
    }

    pub fn is_idle(&self) -> bool {
        self.committing.is_none() && self.waiting.is_empty()
    }

    /// The number of records submitted but not yet acknowledged.
    pub fn pending_writes(&self) -> usize {
        let writes = self.committing.iter().flatten().chain(&self.waiting);
        writes.filter(|write| write.id().is_some()).count()
    }

    /// A broken disk fails every write.
    pub fn set_broken(&mut self, broken: bool) {
        self.broken = broken;
    }

    pub fn inject_fault(&mut self, fault: DiskFault) {
        self.faults.push(fault);
    }

    /// Ending the last `Forgets` fault makes the writes since its start durable.
    pub fn clear_fault(&mut self, fault: DiskFault) {
        if let Some(index) = self.faults.iter().position(|one| *one == fault) {
            self.faults.remove(index);
        }
        if !self.faults.contains(&DiskFault::Forgets) {
            self.undo.clear();
        }
    }

    pub fn clear_all_faults(&mut self) {
        self.faults.clear();
        self.undo.clear();
    }

    /// Whether a crash would lose acknowledged writes.
    pub fn loses_writes(&self) -> bool {
        self.faults.contains(&DiskFault::Forgets)
    }

    /// Records have space reserved, so a full disk still takes them (L13).
    pub fn rejects_records(&self) -> bool {
        self.broken || self.faults.contains(&DiskFault::Refuses)
    }

    pub fn rejects_files(&self) -> bool {
        self.rejects_records() || self.is_full()
    }

    pub fn is_full(&self) -> bool {
        self.faults.contains(&DiskFault::Full)
    }

    /// The factor by which every operation is slowed.
    pub fn slowdown(&self) -> u64 {
        let slow = |fault: &DiskFault| match fault {
            DiskFault::Slow(times) => u64::from(*times),
            _ => 1,
        };
        self.faults.iter().map(slow).max().unwrap_or(1).max(1)
    }

    /// All committed records.
    pub fn records(&self) -> Vec<Record> {
        self.stored.all()
    }

    /// Replaces the disk's contents. Injected faults stay.
    pub fn replace(&mut self, records: impl IntoIterator<Item = (RecordKey, Record)>) {
        self.committing = None;
        self.undo = Vec::new();
        self.waiting.clear();
        self.stored = Records::default();
        for (key, record) in records {
            self.stored.insert(key, record.into());
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn boot(id: WriteId, number: u32) -> Write {
        Write::Put { id, key: b"boot".to_vec().into(), record: Record::Boot(number) }
    }

    #[test]
    fn a_crash_loses_queued_writes_and_keeps_acknowledged_ones() {
        let mut generator = Generator::new(1);
        for _ in 0..32 {
            let mut disk = Disk::default();
            assert!(disk.write(boot(1, 1)));
            assert!(!disk.write(boot(2, 2)), "a commit is in progress");
            assert!(matches!(disk.commit(), Some(Commit::Done(Some(1), _))));
            assert!(disk.begin());
            disk.write(boot(3, 3));
            disk.crash(&mut generator);
            let kept = disk.records();
            assert!(kept == [Record::Boot(1)] || kept == [Record::Boot(2)], "{kept:?}");
        }
    }

    #[test]
    fn a_broken_disk_fails_all_pending_writes() {
        let mut disk = Disk::default();
        disk.set_broken(true);
        disk.write(boot(1, 1));
        disk.write(boot(2, 2));
        assert!(matches!(disk.commit(), Some(Commit::Failed(1))));
        assert!(!disk.begin());
        assert!(disk.records().is_empty());
    }

    #[test]
    fn a_crash_keeps_a_prefix_of_the_commit() {
        let mut seen = [0; 4];
        for seed in 0..400 {
            let mut disk = Disk::default();
            disk.write(boot(1, 1));
            let key = |n: u64| RecordKey::from(format!("key {n}").into_bytes());
            for id in 2..5 {
                disk.write(Write::Put { id, key: key(id), record: Record::Boot(0) });
            }
            disk.commit();
            disk.begin();
            let durable = disk.crash(&mut Generator::new(seed));
            let kept: Vec<bool> = (2..5).map(|n| disk.stored.contains(&key(n))).collect();
            assert!(kept.is_sorted_by(|before, after| before >= after), "never a hole: {kept:?}");
            assert_eq!(durable.len(), kept.iter().filter(|k| **k).count());
            seen[durable.len()] += 1;
        }
        assert!(seen.iter().all(|times| *times > 10), "{seen:?}");
    }

    #[test]
    fn a_forgetful_disk_loses_acknowledged_writes_in_a_crash() {
        let mut disk = Disk::default();
        disk.write(boot(1, 1));
        disk.commit();
        disk.inject_fault(DiskFault::Forgets);
        for (id, number) in [(2, 2), (3, 3)] {
            disk.write(boot(id, number));
            assert!(matches!(disk.commit(), Some(Commit::Done(..))));
        }
        assert_eq!(disk.records(), [Record::Boot(3)]);
        assert!(disk.crash(&mut Generator::new(1)).is_empty());
        assert_eq!(disk.records(), [Record::Boot(1)]);
        disk.write(boot(4, 4));
        disk.commit();
        disk.clear_fault(DiskFault::Forgets);
        disk.crash(&mut Generator::new(1));
        assert_eq!(disk.records(), [Record::Boot(4)]);
    }

    #[test]
    fn full_and_slow_faults_apply_until_cleared() {
        let mut disk = Disk::default();
        disk.inject_fault(DiskFault::Full);
        disk.inject_fault(DiskFault::Slow(50));
        disk.write(boot(1, 1));
        assert!(matches!(disk.commit(), Some(Commit::Done(Some(1), _))), "records have space reserved");
        assert_eq!((disk.rejects_files(), disk.slowdown()), (true, 50));
        disk.clear_fault(DiskFault::Full);
        disk.clear_fault(DiskFault::Slow(50));
        assert_eq!((disk.rejects_files(), disk.slowdown()), (false, 1));
    }
}

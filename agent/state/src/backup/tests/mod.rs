//! One suite for every store: a directory, a member and a bucket. Then what only a bucket does.

mod storage;

use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU16;

use groundswell_api::calls::message::{batch_items, fill_batch};
use groundswell_api::calls::request;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_release::signed::Signed;
use tempfile::TempDir;

use self::storage::Storage;
use super::s3::{Bucket, Extent, Reader, Series, Writer};
use super::{BackupError, BackupFolder, BucketFault, Contents};
use crate::copies::member::{Line, Member, serve};
use crate::copies::store::{Source, Store, TransferError, transfer};
use crate::copies::{CopyError, CopyStore, StateCopy};
use crate::restore_points::At;
use crate::restore_points::samples::{copy_with, key, node, stamp};

/// A copy in memory, which hands out one object at a time.
struct Original {
    copy: StateCopy,
    objects: BTreeMap<Digest, Vec<u8>>,
    /// After so many more reads its line is cut.
    reads_left: Cell<usize>,
    sent: RefCell<Vec<Digest>>,
}

impl Original {
    fn new(counter: u64, numbers: std::ops::Range<u8>) -> Self {
        Self::made_at(counter * 1_000, counter, numbers)
    }

    fn made_at(unix_ms: u64, counter: u64, numbers: std::ops::Range<u8>) -> Self {
        let objects: BTreeMap<_, _> =
            numbers.map(|number| (Digest::of(&[number]), vec![number; 100])).collect();
        let names: Vec<Digest> = objects.keys().copied().collect();
        let copy = copy_with(1, unix_ms, stamp(1, 1, counter), &names);
        Self { copy, objects, reads_left: Cell::new(usize::MAX), sent: RefCell::default() }
    }

    fn send_to(&self, store: &dyn Store) -> Result<(), TransferError> {
        transfer(&self.copy, self, store, &mut |_| {})
    }

    #[track_caller]
    fn assert_is_in(&self, source: &dyn Source) {
        let mut names = source.names(&self.copy).unwrap();
        source.sort_for_reading(&mut names);
        let mut objects = BTreeMap::new();
        while objects.len() < names.len() {
            let batch = source.read(&self.copy, &names[objects.len()..]).unwrap();
            assert!(!batch.is_empty());
            objects.extend(batch_items(&batch).map(|(name, bytes)| (name, bytes.to_vec())));
        }
        assert_eq!(objects, self.objects);
    }
}

impl Source for Original {
    fn names(&self, _copy: &StateCopy) -> Result<Vec<Digest>, CopyError> {
        Ok(self.objects.keys().copied().collect())
    }

    fn read(&self, _copy: &StateCopy, names: &[Digest]) -> Result<Vec<u8>, CopyError> {
        let left = self.reads_left.get().checked_sub(1).ok_or(io::Error::other("the line is cut"))?;
        self.reads_left.set(left);
        self.sent.borrow_mut().push(names[0]);
        Ok(fill_batch(&names[..1], |name| Ok(self.objects[name].clone()))?.0)
    }
}

/// A member that answers from its directory.
struct DirectLine(CopyStore);

impl Line for DirectLine {
    fn copies(&self, _node: NodeId) -> Result<Vec<Signed>, CopyError> {
        Ok(self.0.list().into_iter().map(|copy| copy.signed).collect())
    }

    fn step(&self, _node: NodeId, request: request::MoveCopy) -> Result<Vec<u8>, CopyError> {
        serve(&self.0, &StateCopy::open(request.head).unwrap(), request.step, &request.bytes)
    }
}

fn directory(parent: &TempDir, name: &str) -> CopyStore {
    CopyStore::new(parent.path().join(name), None)
}

fn writer<'a>(bucket: &'a Bucket, work: &TempDir) -> Writer<'a> {
    let series = Series::for_writing(bucket, &key(1), node(1), node(0), work.path().join("cache")).unwrap();
    Writer::open(series, NonZeroU16::MAX).unwrap()
}

/// Runs a test on an empty store of each kind.
fn in_every_store(test: impl Fn(&dyn Store)) {
    let work = TempDir::new().unwrap();
    println!("in a directory");
    test(&directory(&work, "directory"));
    println!("on a member");
    test(&Member { line: &DirectLine(directory(&work, "member")), node: node(2) });
    println!("in a bucket");
    test(&writer(&Storage::start().bucket(), &work));
}

#[test]
fn a_copy_arrives_whole() {
    in_every_store(|store| {
        let original = Original::new(1, 0..10);
        original.send_to(store).unwrap();
        assert_eq!(store.copies().unwrap(), std::slice::from_ref(&original.copy));
        original.assert_is_in(store);
    });
}

#[test]
fn a_copy_that_is_cut_off_is_not_listed_and_resumes() {
    in_every_store(|store| {
        let original = Original::new(1, 0..10);
        original.reads_left.set(4);
        assert_matches!(original.send_to(store), Err(TransferError::Source(_)));
        assert_eq!(store.copies().unwrap(), []);

        original.reads_left.set(6);
        original.send_to(store).unwrap();
        assert_eq!(store.copies().unwrap(), std::slice::from_ref(&original.copy));
        original.assert_is_in(store);
    });
}

#[test]
fn only_what_is_missing_travels() {
    in_every_store(|store| {
        Original::new(1, 0..10).send_to(store).unwrap();
        let changed = Original::new(2, 1..11);
        changed.send_to(store).unwrap();
        assert_eq!(*changed.sent.borrow(), [Digest::of(&[10])]);
        changed.assert_is_in(store);
    });
}

#[test]
fn a_copy_that_lacks_an_object_cannot_be_committed() {
    in_every_store(|store| {
        let original = Original::new(1, 0..2);
        let copy = &original.copy;
        let missing = store.begin(copy, &original.names(copy).unwrap()).unwrap();
        store.put(copy, &original.read(copy, &missing).unwrap()).unwrap();
        assert_matches!(store.commit(copy), Err(CopyError::DamagedObject));
        assert_eq!(store.copies().unwrap(), []);
    });
}

#[test]
fn a_list_that_its_head_does_not_vouch_for_is_refused() {
    in_every_store(|store| {
        let begun = store.begin(&Original::new(1, 0..2).copy, &[Digest::of(b"other")]);
        assert_matches!(begun, Err(CopyError::DamagedList));
    });
}

/// Makes one backup with these copies, as far as they arrive. Returns the times of the copies that it has.
fn back_up(bucket: &Bucket, originals: &[&Original]) -> Vec<u64> {
    let work = TempDir::new().unwrap();
    let writer = writer(bucket, &work);
    for original in originals {
        assert!(!matches!(original.send_to(&writer), Err(TransferError::Target(_))));
    }
    let heads = writer.complete_state(&[node(1)], &[]).unwrap();
    let folder = BackupFolder::for_writing(&work.path().join("documents")).unwrap();
    let contents = Contents {
        unix_ms: 1,
        bundle: folder.add_blob(b"bundle").unwrap(),
        inventory: None,
        releases: Vec::new(),
        history: Vec::new(),
        machines: Default::default(),
        exported: BTreeMap::new(),
        gaps: Vec::new(),
        orders: super::SavedOrders::default(),
        uncopied: Vec::new(),
        unused: Vec::new(),
        claims: Vec::new(),
    };
    writer.finish(&folder, &contents).unwrap();
    heads.iter().map(|head| head.unix_ms).collect()
}

#[test]
fn a_bucket_lists_copies_from_its_records_and_reads_each_pack_once() {
    let storage = Storage::start();
    let bucket = storage.bucket();
    let second = Original::new(2, 5..20);
    back_up(&bucket, &[&Original::new(1, 0..10)]);
    back_up(&bucket, &[&second]);
    storage.take_packs_read();

    let recovery = key(0);
    let reader = Reader::new(&bucket, &recovery).unwrap();
    let (copies, unreadable) = reader.copies().unwrap();
    assert_eq!((copies.len(), unreadable), (2, 0));
    assert!(storage.take_packs_read().is_empty());

    second.assert_is_in(&reader.open(&copies[1].1).unwrap());
    let mut read = storage.take_packs_read();
    // One pack has its list, and two have its objects.
    assert_eq!(read.len(), 3);
    read.sort();
    read.dedup();
    assert_eq!(read.len(), 3);
}

#[test]
fn a_bucket_resumes_in_the_next_backup_and_keeps_the_newest_copy_by_position() {
    let storage = Storage::start();
    let bucket = storage.bucket();
    let ahead = Original::made_at(9_000, 1, 0..5);
    let later = Original::new(2, 5..15);
    assert_eq!(back_up(&bucket, &[&ahead]), [9_000]);
    later.reads_left.set(4);
    assert_eq!(back_up(&bucket, &[&later]), [9_000]);
    later.reads_left.set(6);
    assert_eq!(back_up(&bucket, &[&later]), [2_000]);
    assert_eq!(back_up(&bucket, &[&ahead]), [2_000]);

    let recovery = key(0);
    let reader = Reader::new(&bucket, &recovery).unwrap();
    let newest = reader.open(reader.choose(At::Newest).unwrap()).unwrap();
    let work = TempDir::new().unwrap();
    let (folder, _) = newest.download(Extent::All, &work.path().join("backup"), &mut |_, _| {}).unwrap();
    later.assert_is_in(&folder.copies);
}

#[test]
fn a_damaged_pack_is_named_through_a_transfer() {
    let storage = Storage::start();
    let bucket = storage.bucket();
    let original = Original::new(1, 0..5);
    back_up(&bucket, &[&original]);
    storage.damage_packs();

    let recovery = key(0);
    let reader = Reader::new(&bucket, &recovery).unwrap();
    let backup = reader.open(reader.choose(At::Newest).unwrap()).unwrap();
    let work = TempDir::new().unwrap();
    let moved = transfer(&original.copy, &backup, &directory(&work, "copies"), &mut |_| {});
    let Err(TransferError::Source(error)) = moved else { panic!("{moved:?}") };
    let error = BackupError::try_from(error).unwrap();
    assert_matches!(error, BackupError::Bucket { fault: BucketFault::DamagedPack { .. }, .. });
}

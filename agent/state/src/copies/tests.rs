//! Sends snapshots to stores in this process, and fetches them into another data folder.

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::{fs, io};

use groundswell_api::calls::{Answers, Call, Transport, message};
use groundswell_protocol::identity::{KeyPair, PublicKey};
use groundswell_protocol::state::{DatasetId, Position};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::sealing::unseal;

use super::sending::{Owner, Sending, Sent};
use super::store::{Source as _, TransferError};
use super::*;
use crate::Format;
use crate::snapshots::{Reason, Snapshot, Snapshots};

const HOLDERS: [NodeId; 2] = [PublicKey([0; 32]), PublicKey([1; 32])];

struct Fleet {
    folder: tempfile::TempDir,
    stores: [CopyStore; 2],
    sent: AtomicUsize,
    /// Whether its snapshots have a place in their dataset's history.
    has_positions: bool,
}

impl Transport for Fleet {
    fn deliver(
        &self,
        node: NodeId,
        message: Vec<u8>,
    ) -> Pin<Box<dyn Future<Output = io::Result<Answers>> + Send + '_>> {
        Box::pin(self.answer(node, message))
    }
}

impl Fleet {
    async fn answer(&self, node: NodeId, bytes: Vec<u8>) -> io::Result<Answers> {
        self.sent.fetch_add(bytes.len(), Relaxed);
        let (Call::Copy { head, step }, bytes) =
            message::read(&mut &bytes[..], &mut groundswell_http::budget::Budget::new(usize::MAX, 0).share())
                .await?
        else {
            panic!("another call")
        };
        let store = &self.stores[usize::from(node.0[0])];
        let bytes = member::serve(store, &StateCopy::open(head).unwrap(), step, &bytes)?;
        Ok(Box::new(io::Cursor::new(message::answer((), &bytes)?)))
    }

    fn new(bytes_max: Option<u64>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("old/state/db")).unwrap();
        Self {
            stores: ["0", "1"]
                .map(|name| CopyStore::new(folder.path().join(name), bytes_max.map(Budget::Bytes))),
            folder,
            sent: 0.into(),
            has_positions: true,
        }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    async fn copy(&self, content: &[u8], unix_ms: u64) -> (StateCopy, Sent) {
        self.copy_of(1, content, unix_ms).await
    }

    async fn copy_of(&self, machine: u8, content: &[u8], unix_ms: u64) -> (StateCopy, Sent) {
        fs::write(self.path("old/state/db/customers"), content).unwrap();
        let snapshots = Snapshots::new(&self.path("old"), "db");
        let made = snapshots.create(&[self.path("old/state/db")], "1", Reason::Manual).unwrap();
        let position = self.has_positions.then_some(Position { tenure: 1, generation: 1, counter: made.id });
        let snapshot = Snapshot { unix_ms, dataset: Some(DatasetId(machine.into())), position, ..made };
        let owner = Owner {
            identity: KeyPair::from_seed(&[machine; 32]),
            name: "old".to_owned(),
            recovery_key: recovery_key().public(),
        };
        let sending = Sending {
            owner,
            component: ComponentName::new("db").unwrap(),
            snapshots,
            snapshot,
            candidates: HOLDERS.to_vec(),
            wanted: 2,
            bytes_per_second: None,
        };
        let sent = sending.run(self).await.unwrap();
        (sent.copy.clone(), sent)
    }

    async fn restore(&self, copy: &StateCopy) -> Vec<u8> {
        let cipher = Cipher::new(&unseal(&copy.head.sealed_secret, &recovery_key()).unwrap());
        let fetch = fetching::Fetch {
            data: self.path("new"),
            snapshots: Snapshots::new(&self.path("new"), "db"),
            copy: copy.clone(),
            holders: HOLDERS.to_vec(),
            cipher,
            allowed: Vec::new(),
        };
        let id = fetch.run(self).await.unwrap();
        Snapshots::new(&self.path("new"), "db").restore(id).unwrap();
        fs::read(self.path("new/state/db/customers")).unwrap()
    }
}

fn recovery_key() -> KeyPair {
    KeyPair::from_seed(&[2; 32])
}

fn noise(seed: u8, bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut noise);
    noise
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> =
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

#[tokio::test]
async fn holders_see_neither_names_nor_content() {
    let fleet = Fleet::new(None);
    let (copy, _) = fleet.copy(b"all customers", 1).await;
    assert!(
        files(&fleet.path("0"))
            .iter()
            .all(|file| !String::from_utf8_lossy(&fs::read(file).unwrap()).contains("customers"))
    );
    assert_eq!(fleet.restore(&copy).await, b"all customers");
}

#[tokio::test]
async fn only_changes_travel_and_two_damaged_holders_make_one_whole() {
    let fleet = Fleet::new(None);
    let mut content = noise(0, 6 << 20);
    let (first, _) = fleet.copy(&content, 1).await;
    for (holder, object) in [("0", 5), ("1", 9)] {
        fs::write(&files(&fleet.path(holder))[object], b"rot").unwrap();
    }
    assert!(fleet.restore(&first).await == content);
    let whole = fleet.sent.swap(0, Relaxed);
    content[3 << 20] ^= 1;
    let (second, _) = fleet.copy(&content, 2).await;
    assert!(fleet.sent.load(Relaxed) < whole / 3);
    assert!(fleet.restore(&second).await == content);
}

#[tokio::test]
async fn a_patched_snapshot_without_a_position_goes_plain_and_sends_only_changed_chunks() {
    let mut fleet = Fleet::new(None);
    fleet.has_positions = false;
    let mut content = noise(0, 6 << 20);
    fleet.copy(&content, 1).await;
    let whole = fleet.sent.swap(0, Relaxed);
    content[3 << 20] ^= 1;
    let (plain, _) = fleet.copy(&content, 2).await;
    assert!(plain.head.position.is_none() && fleet.sent.load(Relaxed) < whole / 3);
    assert!(fleet.restore(&plain).await == content);

    // No object of one format may stand in for one of the other.
    fleet.has_positions = true;
    let (packed, _) = fleet.copy(&content, 3).await;
    let plain_names = fleet.stores[0].names(&plain).unwrap();
    assert!(fleet.stores[0].names(&packed).unwrap().iter().all(|name| !plain_names.contains(name)));
    assert!(fleet.restore(&packed).await == content);
}

#[tokio::test]
async fn a_holder_keeps_a_history_in_the_order_of_positions() {
    let fleet = Fleet::new(None);
    for (number, minute) in [(0, 1), (1, 5), (2, 10), (3, 130), (4, 500), (5, 140), (6, 145)] {
        fleet.copy(&[number], minute * 60_000).await;
    }
    let mut kept = Vec::new();
    for copy in fleet.stores[0].list() {
        kept.extend(fleet.restore(&copy).await);
    }
    assert_eq!(kept, [0, 2, 3, 4, 5, 6]);
}

#[tokio::test]
async fn a_damaged_object_spoils_no_later_copy_and_is_repaired_from_another_holder() {
    let fleet = Fleet::new(None);
    let [own, other] = &fleet.stores;
    let damage_largest = || {
        let largest = files(&fleet.path("0")).into_iter().max_by_key(|file| file.metadata().unwrap().len());
        fs::write(largest.unwrap(), b"rot").unwrap();
    };
    let damaged = || own.scrub(|_| std::ops::ControlFlow::Continue(()));
    let (first, _) = fleet.copy(&noise(1, 50_000), 1).await;
    damage_largest();
    fleet.copy(&noise(1, 50_000), 2).await;
    assert_eq!(damaged(), []);

    fleet.copy(b"little", 3).await;
    damage_largest();
    assert_eq!(damaged().len(), 2);
    own.repair(&first, other).unwrap();
    assert_eq!(damaged(), []);
}

#[test]
fn a_scheduled_snapshot_stays_for_as_long_as_it_is_being_sent() {
    let fleet = Fleet::new(None);
    let snapshots = Snapshots::new(&fleet.path("old"), "db");
    let take = |seed: u8| {
        fs::write(fleet.path("old/state/db/customers"), noise(seed, 100_000)).unwrap();
        let mut draft = snapshots.draft(&[fleet.path("old/state/db")], "1", Reason::Scheduled).unwrap();
        draft.set_job(Some("nightly".to_owned()));
        draft.capture(&Default::default()).unwrap();
        let snapshot = draft.finish(&Default::default()).unwrap();
        snapshots.prune_of_job("nightly", 2).unwrap();
        snapshot.id
    };
    let export = snapshots.export(take(0), Format::Packed).unwrap();
    for seed in 1..=3 {
        take(seed);
    }
    assert_eq!(snapshots.list().unwrap().len(), 3);
    assert!(export.digests().all(|digest| export.read(&digest).is_ok()));

    drop(export);
    take(4);
    assert_eq!(snapshots.list().unwrap().len(), 2);
}

#[tokio::test]
async fn a_copy_that_is_being_read_stays_unless_it_keeps_new_ones_out() {
    for (bytes_max, stays) in [(None, true), (Some(350_000), true), (Some(250_000), false)] {
        let fleet = Fleet::new(bytes_max);
        let store = &fleet.stores[0];
        let (first, _) = fleet.copy(&noise(1, 100_000), 1).await;
        store.read(&first, &store.names(&first).unwrap()).unwrap();
        for time in 2..=5 {
            assert_eq!(fleet.copy(&noise(time, 100_000), time.into()).await.1.holders, HOLDERS);
        }
        assert_eq!(store.names(&first).is_ok(), stays);
        if stays {
            assert!(fleet.restore(&first).await == noise(1, 100_000));
        }
    }
}

#[tokio::test]
async fn a_full_holder_drops_older_copies_but_never_the_newest() {
    let fleet = Fleet::new(Some(250_000));
    for time in 1..=3 {
        assert_eq!(fleet.copy(&noise(time, 100_000), time.into()).await.1.holders, HOLDERS);
    }
    let failure = fleet.copy(&noise(4, 200_000), 4).await.1.failure;
    assert_matches!(failure, Some((_, TransferError::Target(error))) if error.to_string().contains("copies_bytes_max"));
    assert!(fleet.restore(&fleet.stores[0].list().pop().unwrap()).await == noise(3, 100_000));
}

#[tokio::test]
async fn older_copies_of_others_make_way_only_for_one_that_can_fit() {
    let fleet = Fleet::new(Some(250_000));
    for time in 1..=2 {
        fleet.copy(&noise(time, 100_000), time.into()).await;
    }
    assert!(fleet.copy_of(3, &noise(3, 200_000), 3).await.1.failure.is_some());
    assert_eq!(fleet.stores[0].list().len(), 2);
    assert_eq!(fleet.copy_of(3, &noise(4, 100_000), 4).await.1.holders, HOLDERS);
    assert!(fleet.stores[0].list().iter().any(|copy| copy.head.unix_ms == 2));
}

#[tokio::test]
async fn a_copy_that_is_too_large_neither_travels_again_nor_keeps_others_out() {
    let fleet = Fleet::new(Some(7 << 19));
    let large = noise(0, 5 << 20);
    assert!(fleet.copy(&large, 1).await.1.failure.is_some());
    fleet.sent.store(0, Relaxed);
    assert!(fleet.copy(&large, 2).await.1.failure.is_some());
    assert!(fleet.sent.load(Relaxed) < 100_000);
    assert_eq!(fleet.copy_of(3, &noise(1, 2 << 20), 3).await.1.holders, HOLDERS);
}

#[tokio::test]
async fn a_holder_with_room_for_four_copies_keeps_its_history_long() {
    const HOUR_MS: u64 = 3_600_000;
    let fleet = Fleet::new(Some(450_000));
    for hour in [1, 25, 49, 50, 51, 52] {
        fleet.copy(&noise(hour, 100_000), u64::from(hour) * HOUR_MS).await;
    }
    let hours: Vec<u64> = fleet.stores[0].list().iter().map(|copy| copy.head.unix_ms / HOUR_MS).collect();
    assert_eq!((hours.len(), hours[0], hours[3]), (4, 1, 52));
}

#[tokio::test]
async fn a_copy_outlasts_a_time_in_which_it_cannot_be_read() {
    for name in ["1.head", "1.list"] {
        let fleet = Fleet::new(None);
        let (first, _) = fleet.copy(&noise(1, 100_000), 1).await;
        let file = fleet.path(&format!("0/{}/db/{name}", first.head.owner));
        fs::rename(&file, fleet.path("aside")).unwrap();
        // Not even root can read a folder.
        fs::create_dir(&file).unwrap();
        assert_eq!(fleet.copy(&noise(2, 100_000), 2).await.1.holders, HOLDERS);
        fleet.stores[0].abandon(&fleet.copy(b"little", 3).await.0.head).unwrap();
        fs::remove_dir(&file).unwrap();
        fs::rename(fleet.path("aside"), &file).unwrap();

        let store = &fleet.stores[0];
        for object in store.names(&first).unwrap() {
            store.read(&first, &[object]).unwrap();
        }
    }
}

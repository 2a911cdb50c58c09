//! Tests of the blob store: quota, corruption, resuming and crash safety.

use std::assert_matches;
use std::fs;
use std::path::PathBuf;

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;

const PIECE: usize = groundswell_protocol::transfer::PIECE_BYTES as usize;
const LARGE_LIMIT: StoreLimits = StoreLimits { total_bytes: 1 << 30 };

fn content(bytes: usize, seed: u8) -> Vec<u8> {
    let mut content = vec![0; bytes];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut content);
    content
}

fn store(folder: &TempDir) -> BlobStore {
    BlobStore::open(folder.path(), LARGE_LIMIT).unwrap()
}

fn file_of(folder: &TempDir, content: &[u8]) -> PathBuf {
    let digest = Digest::of(content);
    Folder::open(folder.path()).unwrap().complete_path(&digest, content.len() as u64)
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

#[test]
fn blobs_of_all_sizes_survive_reopening() {
    let folder = TempDir::new().unwrap();
    let blobs: Vec<_> =
        [0, 1, PIECE - 1, PIECE, PIECE + 1, 5 * PIECE + 77].map(|bytes| content(bytes, 1)).into();
    let first = store(&folder);
    for blob in &blobs {
        assert_eq!(first.insert(blob).unwrap(), Digest::of(blob));
        first.import(blob.as_slice(), Digest::of(blob), blob.len() as u64).unwrap();
    }
    drop(first);
    let again = store(&folder);
    assert_eq!(again.total_bytes(), blobs.iter().map(|blob| blob.len() as u64).sum::<u64>());
    for blob in &blobs {
        let digest = Digest::of(blob);
        assert_eq!(again.read(&digest).unwrap().as_deref(), Some(blob.as_slice()));
        let mut through_file = Vec::new();
        again.open_blob(&digest).unwrap().unwrap().read_to_end(&mut through_file).unwrap();
        assert_eq!(&through_file, blob);
        let pieces = again.piece_hashes(&digest).unwrap().unwrap().pieces();
        let by_piece: Vec<u8> =
            (0..pieces).flat_map(|piece| again.read_piece(&digest, piece).unwrap().unwrap()).collect();
        assert_eq!(&by_piece, blob);
        assert_eq!(again.read_piece(&digest, pieces).unwrap(), None);
    }
}

#[test]
fn import_of_wrong_content_leaves_nothing() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder);
    let right = content(3 * PIECE, 1);
    let digest = Digest::of(&right);
    let bytes = right.len() as u64;
    let mut longer = right.clone();
    longer.push(0);
    for wrong in [&right[..right.len() - 1], &longer, &content(3 * PIECE, 2), &[]] {
        assert_matches!(store.import(wrong, digest, bytes), Err(StoreError::WrongContent { .. }));
    }
    assert_matches!(store.import(&right[..], digest, u64::MAX), Err(StoreError::Quota { .. }));
    assert!(!store.query(&digest) && store.total_bytes() == 0);
    assert_eq!(files_below(folder.path()), Vec::<PathBuf>::new());
}

#[test]
fn many_blobs_are_imported_all_or_none() {
    let folder = TempDir::new().unwrap();
    let named = |seed| (Digest::of(&content(1_000, seed)), content(1_000, seed));
    let mut blobs: Vec<_> = (0..50).chain([3]).map(named).collect();
    let narrow = BlobStore::open(folder.path(), StoreLimits { total_bytes: 40_000 }).unwrap();
    assert!(narrow.import_many(&blobs).unwrap_err().is_no_space());
    let roomy = store(&folder);
    blobs[49].1[0] ^= 1;
    assert!(roomy.import_many(&blobs).unwrap_err().is_mismatch());
    assert!(files_below(folder.path()).is_empty());
    blobs[49].1[0] ^= 1;
    roomy.import_many(&blobs).unwrap();
    assert_eq!(roomy.total_bytes(), 50_000);
    let reopened = store(&folder);
    assert!(blobs.iter().all(|(digest, blob)| reopened.read(digest).unwrap().as_ref() == Some(blob)));
}

#[test]
fn one_damaged_chunk_triggers_a_check_of_all_others() {
    let folder = TempDir::new().unwrap();
    let chunks = [1, 2, 3, 4].map(|seed| content(1_000, seed));
    for chunk in &chunks {
        store(&folder).insert_unsynced(Digest::of(chunk), chunk).unwrap();
    }
    for (chunk, length) in chunks.iter().zip([1_000, 1_000, 0]) {
        fs::write(file_of(&folder, chunk), vec![0; length]).unwrap();
    }
    let store = store(&folder);
    assert!(store.read_chunk(&Digest::of(&chunks[0])).is_err());
    assert_eq!(store.digests(), [Digest::of(&chunks[3])]);
}

#[test]
fn exceeding_the_quota_fails_and_keeps_existing_blobs() {
    let folder = TempDir::new().unwrap();
    let store = BlobStore::open(folder.path(), StoreLimits { total_bytes: 100_000 }).unwrap();
    let kept = store.insert(&content(60_000, 1)).unwrap();
    let refused = store.insert(&content(60_000, 2)).unwrap_err();
    assert!(refused.to_string().contains("60000 of its limit of 100000"), "{refused}");
    let large = content(2 * PIECE, 3);
    assert!(matches!(store.partial(Digest::of(&large), large.len() as u64), Err(StoreError::Quota { .. })));
    assert_eq!(store.total_bytes(), 60_000);
    assert!(store.read(&kept).unwrap().is_some());
    store.retain(&BTreeSet::new()).unwrap();
    store.insert(&content(60_000, 2)).unwrap();
    assert!(!store.query(&kept));
}

#[test]
fn stray_and_truncated_files_are_not_served_and_block_nothing() {
    let folder = TempDir::new().unwrap();
    let good = content(2 * PIECE, 1);
    let truncated = content(3 * PIECE, 2);
    let first = store(&folder);
    first.insert(&good).unwrap();
    first.insert(&truncated).unwrap();
    drop(first);
    fs::write(file_of(&folder, &truncated), &truncated[..PIECE]).unwrap();
    for junk in ["whole/readme", "whole/ab/x-1", "partial/junk", "outlines/junk", "incoming/half"] {
        let path = folder.path().join(junk);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, b"junk").unwrap();
    }
    fs::create_dir_all(folder.path().join("incoming/folder")).unwrap();
    let misplaced = folder.path().join("whole/zz").join(file_of(&folder, &good).file_name().unwrap());
    fs::create_dir_all(misplaced.parent().unwrap()).unwrap();
    fs::write(misplaced, &good).unwrap();
    let again = store(&folder);
    assert!(!again.query(&Digest::of(&truncated)));
    assert_eq!(files_below(&folder.path().join("outlines")).len(), 2, "the good blob's, and the junk");
    assert_eq!(again.total_bytes(), good.len() as u64);
    assert_eq!(again.read(&Digest::of(&good)).unwrap(), Some(good));
    assert!(!folder.path().join("incoming/half").exists());
    again.insert(&truncated).unwrap();
}

#[test]
fn a_blob_changed_on_disk_is_never_handed_out() {
    type Reading = fn(&BlobStore, &Digest) -> Option<StoreError>;
    let readings: [Reading; 3] = [
        |store, digest| store.read(digest).err(),
        |store, digest| store.open_blob(digest).err(),
        |store, digest| store.read_piece(digest, 1).err(),
    ];
    for reading in readings {
        let folder = TempDir::new().unwrap();
        let blob = content(2 * PIECE, 1);
        let digest = store(&folder).insert(&blob).unwrap();
        let mut changed = blob.clone();
        changed[PIECE + 5] ^= 1;
        fs::write(file_of(&folder, &blob), changed).unwrap();
        let again = store(&folder);
        assert_matches!(reading(&again, &digest), Some(StoreError::Damaged { .. }));
        assert!(!again.query(&digest) && again.total_bytes() == 0);
    }
}

#[test]
fn corrupt_piece_hashes_are_recomputed() {
    let folder = TempDir::new().unwrap();
    let blob = content(4 * PIECE, 1);
    let digest = store(&folder).insert(&blob).unwrap();
    for hashes in files_below(&folder.path().join("outlines")) {
        let mut values = fs::read(&hashes).unwrap();
        values[40] ^= 1;
        fs::write(hashes, values).unwrap();
    }
    assert_eq!(store(&folder).read_piece(&digest, 3).unwrap().unwrap(), blob[3 * PIECE..]);
}

#[test]
fn an_unfinished_blob_resumes_with_the_pieces_that_verify() {
    let folder = TempDir::new().unwrap();
    let blob = content(6 * PIECE + 9, 1);
    let digest = Digest::of(&blob);
    let bytes = blob.len() as u64;
    let piece = |number: usize| blob[number * PIECE..blob.len().min((number + 1) * PIECE)].to_vec();
    let first = store(&folder);
    let partial = first.partial(digest, bytes).unwrap();
    assert!(matches!(first.partial(digest, bytes), Err(StoreError::InUse { .. })));
    assert!(partial.write(0, piece(0)).is_err(), "nothing can be written before the piece hashes are known");
    partial.set_piece_hashes(Arc::new(PieceHashes::of(&blob).unwrap())).unwrap();
    for number in [0, 3, 6] {
        partial.write(number, piece(number as usize)).unwrap();
    }
    assert_matches!(partial.write(1, piece(2)), Err(StoreError::WrongContent { .. }));
    assert!(partial.finish().is_err() && !first.query(&digest));
    drop((partial, first));

    let path = Folder::open(folder.path()).unwrap().partial_path(&digest, bytes);
    let mut on_disk = fs::read(&path).unwrap();
    on_disk[3 * PIECE] ^= 1;
    fs::write(&path, &on_disk[..on_disk.len() - 4]).unwrap();

    let again = store(&folder);
    assert_eq!(again.total_bytes(), bytes);
    let partial = again.partial(digest, bytes).unwrap();
    assert_eq!(partial.held().iter().collect::<Vec<_>>(), [0], "3 was changed and 6 cut off");
    for number in 1..7 {
        partial.write(number, piece(number as usize)).unwrap();
    }
    assert_eq!(partial.read(3).unwrap(), Some(piece(3)));
    partial.finish().unwrap();
    assert_eq!(partial.read(6).unwrap(), Some(piece(6)), "still served after it moved");
    assert_eq!(again.total_bytes(), bytes);
    drop((partial, again));
    let last = store(&folder);
    assert_eq!((last.read(&digest).unwrap(), last.total_bytes()), (Some(blob), bytes));
    assert!(files_below(&folder.path().join("partial")).is_empty());
}

#[test]
fn single_piece_and_empty_blobs_can_be_written_by_piece() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder);
    for blob in [content(500, 1), Vec::new()] {
        let partial = store.partial(Digest::of(&blob), blob.len() as u64).unwrap();
        assert!(partial.write(0, b"no".to_vec()).is_err());
        partial.write(0, blob.clone()).unwrap();
        assert_eq!(partial.read(0).unwrap(), Some(blob.clone()));
        partial.finish().unwrap();
        assert_eq!(store.read(&Digest::of(&blob)).unwrap(), Some(blob));
    }
}

#[test]
fn full_or_unwritable_disk_is_reported_before_fetching() {
    let folder = TempDir::new().unwrap();
    let store = BlobStore::open(folder.path(), StoreLimits { total_bytes: u64::MAX }).unwrap();
    let disk = rustix::fs::statvfs(folder.path()).unwrap();
    let free = disk.f_bavail * disk.f_frsize;
    store.check_space(1 << 20).unwrap();
    assert!(store.check_space(free.saturating_mul(2)).unwrap_err().is_no_space());
    let small = BlobStore::open(&folder.path().join("small"), StoreLimits { total_bytes: 1000 }).unwrap();
    assert_matches!(small.check_space(1001), Err(StoreError::Quota { needed: 1001, .. }));
    // As on a read-only disk, and unlike permissions, this stops the superuser too.
    fs::remove_dir(folder.path().join("incoming")).unwrap();
    let refused = store.check_space(1).unwrap_err();
    assert!(matches!(refused, StoreError::Disk { .. }) && !refused.is_no_space(), "{refused}");
    assert!(store.partial(Digest::of(b"a blob"), 1 << 20).is_err());
    assert_eq!(store.total_bytes(), 0, "nothing is set aside for it");
}

#[test]
fn retain_keeps_what_is_wanted_and_what_is_being_written() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder);
    let kept = store.insert(&content(10, 1)).unwrap();
    let dropped = store.insert(&content(3 * PIECE, 2)).unwrap();
    let writing = content(2 * PIECE, 3);
    let left = content(2 * PIECE, 4);
    let open = store.partial(Digest::of(&writing), writing.len() as u64).unwrap();
    drop(store.partial(Digest::of(&left), left.len() as u64).unwrap());
    store.retain(&BTreeSet::from([kept])).unwrap();
    assert!(store.query(&kept) && !store.query(&dropped));
    assert_eq!(store.total_bytes(), 10 + writing.len() as u64);
    assert_eq!(files_below(&folder.path().join("partial")).len(), 1);
    drop(open);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn any_bytes_in_any_file_never_yield_wrong_content(
        at: prop::sample::Index, bytes in prop::collection::vec(any::<u8>(), 0..200), cut in any::<bool>(),
    ) {
        let folder = TempDir::new().unwrap();
        let blob = content(2 * PIECE + 100, 1);
        let digest = store(&folder).insert(&blob).unwrap();
        let files = files_below(folder.path());
        let path = &files[at.index(files.len())];
        let mut corrupted = fs::read(path).unwrap();
        let from = at.index(corrupted.len());
        if cut { corrupted.truncate(from); }
        corrupted.splice(from..corrupted.len().min(from + bytes.len()), bytes);
        fs::write(path, corrupted).unwrap();
        let again = store(&folder);
        for piece in 0..3 {
            if let Ok(Some(data)) = again.read_piece(&digest, piece) {
                prop_assert_eq!(data, &blob[piece as usize * PIECE..blob.len().min((piece as usize + 1) * PIECE)]);
            }
        }
        if let Ok(Some(read)) = again.read(&digest) { prop_assert_eq!(read, blob); }
    }
}

/// Passes the store's folder to [`a_child_that_writes_until_it_is_killed`].
const CHILD_FOLDER: &str = "GROUNDSWELL_TEST_CHILD_FOLDER";

/// Not a test itself: the child process that the next test kills. Prints a line per completed write.
#[test]
fn a_child_that_writes_until_it_is_killed() {
    let Some(folder) = std::env::var_os(CHILD_FOLDER) else { return };
    let store = BlobStore::open(Path::new(&folder), LARGE_LIMIT).unwrap();
    let large = content(200 * PIECE, 1);
    let partial = store.partial(Digest::of(&large), large.len() as u64).unwrap();
    partial.set_piece_hashes(Arc::new(PieceHashes::of(&large).unwrap())).unwrap();
    for number in 0_u8..199 {
        let at = usize::from(number) * PIECE;
        partial.write(u32::from(number), large[at..at + PIECE].to_vec()).unwrap();
        println!("\npiece {number}");
        store.insert(&content(usize::from(number) * 1500, number)).unwrap();
        println!("\nblob {number}");
    }
    std::thread::park();
}

#[test]
fn acknowledged_writes_survive_sigkill() {
    use std::io::BufRead;
    for lines_before in [1, 2, 7, 40, 111] {
        let folder = TempDir::new().unwrap();
        let mut child = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "store::blobs::tests::a_child_that_writes_until_it_is_killed", "--nocapture"])
            .env(CHILD_FOLDER, folder.path())
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let lines = std::io::BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let acknowledged: Vec<(bool, u8)> = lines
            .filter_map(|line| {
                let (what, number) = line.split_once(' ')?;
                let is_piece = what == "piece";
                (is_piece || what == "blob").then(|| number.parse().ok()).flatten().map(|n| (is_piece, n))
            })
            .take(lines_before)
            .collect();
        child.kill().unwrap();
        child.wait().unwrap();

        assert_eq!(acknowledged.len(), lines_before, "the child wrote until it was killed");
        let store = store(&folder);
        let large = content(200 * PIECE, 1);
        let held = store.partial(Digest::of(&large), large.len() as u64).unwrap().held();
        for (is_piece, number) in acknowledged {
            if is_piece {
                assert!(held.contains(u32::from(number)), "piece {number} of {held:?}");
            } else {
                let blob = content(usize::from(number) * 1500, number);
                assert_eq!(store.read(&Digest::of(&blob)).unwrap(), Some(blob));
            }
        }
        assert!(files_below(&folder.path().join("incoming")).is_empty());
        assert!(!store.query(&Digest::of(&large)));
    }
}

#[test]
fn a_blob_that_is_removed_after_its_lookup_is_absent_and_not_damaged() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder);
    let digest = store.insert(&content(10, 1)).unwrap();
    let bytes = store.bytes(&digest).unwrap();
    store.retain(&BTreeSet::new()).unwrap();
    assert!(store.open_file(&digest, bytes).unwrap().is_none());
}

//! Tests of large files: their way through the store, and their sharing between slots.

use std::collections::BTreeSet;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::{Arc, LazyLock};

use groundswell_delta::{ChunkRef, Entry, EntryKind, Private, Tree, TreePath};
use groundswell_protocol::transfer::{PIECE_BYTES, PieceHashes};
use tempfile::TempDir;

use super::injection::{Failure, with_failure};
use super::*;
use crate::LARGE_BYTES;
use crate::slots::FileAccess::{ReadOnly, Writable};
use crate::store::blobs::{BlobStore, PartialBlob, StoreLimits};

static WEIGHTS: LazyLock<Vec<u8>> = LazyLock::new(|| noise(1, LARGE_BYTES.try_into().unwrap()));
static CHUNKS: LazyLock<Vec<(Digest, &[u8])>> =
    LazyLock::new(|| WEIGHTS.chunks(CHUNK_BYTES_MAX).map(|chunk| (Digest::of(chunk), chunk)).collect());

/// Returns a version that has only the weights, under this name.
fn tree(name: &str, private: Option<Private>) -> Tree {
    let bytes = CHUNK_BYTES_MAX.try_into().unwrap();
    let chunks = CHUNKS.iter().map(|(chunk, _)| ChunkRef { digest: chunk.0.into(), bytes }).collect();
    let kind =
        EntryKind::File { executable: false, bytes: LARGE_BYTES, digest: blake3::hash(&WEIGHTS), chunks };
    Tree::new(vec![Entry { path: TreePath::new(name).unwrap(), kind, private }]).unwrap()
}

fn inode(path: &Path) -> u64 {
    path.metadata().unwrap().ino()
}

fn damage(path: &Path) {
    fs::File::options().write(true).open(path).unwrap().write_all_at(b"damage", 0).unwrap();
}

struct Machine {
    slots: Slots,
    store: BlobStore,
}

impl Machine {
    fn start(dir: &TempDir) -> Self {
        let store = BlobStore::open(&dir.path().join("blobs"), StoreLimits { total_bytes: 1 << 30 }).unwrap();
        let slots = Slots::open(&dir.path().join("components")).unwrap();
        slots.component("web").unwrap();
        Self { slots, store }
    }

    /// Uploads the index and these chunks. Returns the path of the assembly.
    fn upload(&self, chunks: &[(Digest, &[u8])]) -> PathBuf {
        for file in self.store.files_to_assemble(&tree("one", None), |_| false) {
            self.store.begin_assembly(file).unwrap();
        }
        self.store.import_many(chunks).unwrap();
        self.store.assembly_path(&Digest::of(&WEIGHTS)).unwrap()
    }

    /// Returns the path of the weights in the new slot.
    fn stage(&self, component: &str, tree: &Tree, access: FileAccess) -> Result<PathBuf, StageError> {
        let index = tree.encode();
        let blobs = |chunk: &Digest| self.store.read(chunk).map_err(io::Error::other);
        let source = StagingSource::Chunks { index: &index, blobs: &blobs };
        let sharing = Sharing { access, slots: &self.slots, store: &self.store };
        let slots = self.slots.component(component)?;
        let staged = slots.stage_sharing(&Digest::of(&index), tree.bytes(), source, sharing, &|_| {
            ControlFlow::Continue(())
        })?;
        Ok(staged.path.join(&tree.entries()[0].path))
    }
}

#[test]
fn weights_are_stored_once_unless_a_program_could_write_to_them() {
    let dir = tempdir().unwrap();
    let machine = Machine::start(&dir);
    let uploaded = inode(&machine.upload(&CHUNKS));
    let [one, two] = ["one", "two"].map(|name| tree(name, None));
    let first = machine.stage("web", &one, ReadOnly).unwrap();
    let second = machine.stage("web", &two, ReadOnly).unwrap();
    let worker = machine.stage("worker", &two, ReadOnly).unwrap();
    assert_eq!([&first, &second, &worker].map(|path| inode(path)), [uploaded; 3]);
    assert_eq!(machine.store.total_bytes(), 0);
    let web = machine.slots.component("web").unwrap();
    assert_eq!(web.missing_chunks(&one), [], "a new link does not count as a change");

    damage(&machine.stage("root", &one, Writable).unwrap());
    damage(&machine.stage("private", &tree("one", Private::of_file(0o600)), ReadOnly).unwrap());
    machine.slots.component("worker").unwrap().stop_sharing(&Digest::of(&two.encode())).unwrap();
    assert!(fs::read(&worker).unwrap() == *WEIGHTS);
    damage(&worker);
    assert!(fs::read(&first).unwrap() == *WEIGHTS);

    // Root can still write to them. Each version that shares them then knows, and no new one gets them.
    damage(&second);
    assert!(web.scan_for_changes().iter().all(|(_, changes)| changes.altered.len() == 1));
    assert!(machine.stage("web", &tree("three", None), ReadOnly).unwrap_err().lacks_chunk());
}

#[test]
fn a_version_that_can_write_leaves_the_upload_for_peers_and_is_never_linked() {
    let dir = tempdir().unwrap();
    let machine = Machine::start(&dir);
    let assembly = machine.upload(&CHUNKS);
    let writable = inode(&machine.stage("web", &tree("one", None), Writable).unwrap());
    assert_ne!(writable, inode(&assembly));
    machine.store.retain(&BTreeSet::new()).unwrap();
    assert_ne!(writable, inode(&machine.stage("web", &tree("two", None), ReadOnly).unwrap()));
}

#[test]
fn a_transfer_resumes_after_a_crash_and_fetches_only_what_was_damaged() {
    let dir = tempdir().unwrap();
    let (early, late) = CHUNKS.split_at(50);
    damage(&Machine::start(&dir).upload(early));

    let machine = Machine::start(&dir);
    assert_eq!((machine.store.digests().len(), machine.store.total_bytes()), (50, LARGE_BYTES));
    machine.upload(late);
    assert!(machine.stage("web", &tree("one", None), ReadOnly).unwrap_err().lacks_chunk());

    let machine = Machine::start(&dir);
    assert_eq!(machine.store.digests().len(), CHUNKS.len() - 1);
    machine.store.import_unsynced(early[0].0, early[0].1).unwrap();
    assert!(fs::read(machine.stage("web", &tree("one", None), ReadOnly).unwrap()).unwrap() == *WEIGHTS);
}

fn write_pieces(partial: &PartialBlob, pieces: impl Iterator<Item = u32>) {
    for piece in pieces {
        let data = WEIGHTS.chunks(PIECE_BYTES as usize).nth(piece as usize).unwrap();
        partial.write(piece, data.to_vec()).unwrap();
    }
}

#[test]
fn pieces_and_chunks_fill_one_file_and_neither_is_lost_in_a_restart() {
    let dir = tempdir().unwrap();
    let hashes = Arc::new(PieceHashes::of(&WEIGHTS).unwrap());
    let file = hashes.blob();
    let machine = Machine::start(&dir);
    let assembly = inode(&machine.upload(&CHUNKS[..1]));
    assert!(machine.store.is_worth_fetching_whole(&file, LARGE_BYTES - CHUNK_BYTES_MAX as u64));
    assert!(!machine.store.is_worth_fetching_whole(&file, LARGE_BYTES / 2));
    assert_eq!(machine.store.servable_pieces(&file), None, "nobody could verify them");

    let partial = machine.store.partial(file, LARGE_BYTES).unwrap();
    partial.set_piece_hashes(Arc::clone(&hashes)).unwrap();
    write_pieces(&partial, 4..9);
    assert!(machine.store.read(&CHUNKS[1].0).unwrap().is_some() && !machine.store.is_complete(&CHUNKS[2].0));
    drop((partial, machine));

    let machine = Machine::start(&dir);
    let partial = machine.store.partial(file, LARGE_BYTES).unwrap();
    assert!(partial.held().iter().eq(0..9));
    write_pieces(&partial, 9..hashes.pieces());
    partial.finish().unwrap();
    assert_eq!(machine.store.total_bytes(), LARGE_BYTES);
    let path = machine.stage("web", &tree("one", None), ReadOnly).unwrap();
    assert!(inode(&path) == assembly && fs::read(&path).unwrap() == *WEIGHTS);
    assert_eq!(machine.slots.locate_file(&file).unwrap().path, path);
    assert_eq!(fs::read_dir(dir.path().join("blobs/outlines")).unwrap().count(), 0);
}

#[test]
fn a_damaged_piece_of_an_assembly_is_neither_served_nor_staged() {
    let dir = tempdir().unwrap();
    let machine = Machine::start(&dir);
    let assembly = machine.upload(&CHUNKS);
    let file = Digest::of(&WEIGHTS);
    let hashes = machine.store.assembly_hashes(&file).unwrap().unwrap();
    damage(&assembly);
    // Its table vouches for the pieces, so only the hash of the file can tell.
    machine.store.partial(file, LARGE_BYTES).unwrap().finish().unwrap();
    assert!(machine.stage("web", &tree("one", None), ReadOnly).unwrap_err().lacks_chunk());

    machine.upload(&CHUNKS[..1]);
    damage(&assembly);
    assert!(machine.store.read_assembled_piece(&hashes, 4).unwrap().is_some());
    assert!(machine.store.read_assembled_piece(&hashes, 0).is_err());
    assert!(machine.store.assembled_pieces(&file).unwrap().1.iter().eq(4..hashes.pieces()));
    assert!(!machine.store.is_complete(&CHUNKS[0].0));
}

#[test]
fn a_few_wanted_chunks_outlive_their_assembly() {
    let dir = tempdir().unwrap();
    let machine = Machine::start(&dir);
    let assembly = machine.upload(&CHUNKS[..4]);
    let keep =
        |count| machine.store.retain(&CHUNKS.iter().take(count).map(|(chunk, _)| *chunk).collect()).unwrap();
    keep(2);
    assert!(assembly.exists());
    keep(1);
    assert!(!assembly.exists());
    assert_eq!(machine.store.total_bytes(), CHUNK_BYTES_MAX as u64);
    assert!(machine.store.read(&CHUNKS[0].0).unwrap().unwrap() == CHUNKS[0].1);
}

#[test]
fn the_only_copy_survives_failure_at_any_step_of_its_move_into_a_slot() {
    let one = tree("one", None);
    for failure in [Failure::Crash, Failure::Full] {
        let dir = tempdir().unwrap();
        let uploaded = inode(&Machine::start(&dir).upload(&CHUNKS));
        let attempt = |at| {
            let machine = Machine::start(&dir);
            with_failure(Some((at, failure)), || machine.stage("web", &one, ReadOnly)).0.ok()
        };
        let path = (0..100).find_map(attempt).expect("an attempt gets through");
        assert_eq!(inode(&path), uploaded);
        assert!(fs::read(path).unwrap() == *WEIGHTS);
    }
}

//! A partial blob: written piece by piece, readable at once, and resumable after a crash.
//!
//! There is no log of written pieces. Resuming verifies each piece on disk against its hash, which also catches torn
//! writes. A single piece, or a chunk of an assembly, stays in memory until finished, and so costs one write.
//! The file of an assembly is written in place.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{
    BLOB_BYTES_MAX, PIECE_BYTES, PieceHashes, PieceHashesError, PieceSet, piece_count,
};
use rustix::fs::SeekFrom;

use super::assembly::Assembly;
use super::error::{IoContext, StoreError};
use super::{BlobStore, Inner, SMALL_BYTES_MAX, read_verified};

/// After so many pieces, a blob is synced. The disk then works while the rest arrives, and not only at the end.
const SYNCED_EVERY: u32 = 1024;

/// An unfinished blob. Dropping it keeps what is on disk for the next [`BlobStore::partial`].
pub struct PartialBlob {
    store: Arc<Inner>,
    digest: Digest,
    bytes: u64,
    state: Mutex<PartialState>,
}

struct PartialState {
    piece_hashes: Option<Arc<PieceHashes>>,
    held: PieceSet,
    /// Some of those are held on the word of an assembly's table.
    has_unverified: bool,
    storage: Storage,
}

enum Storage {
    /// The pieces, in order. Those that have not arrived are empty.
    Memory(Vec<Vec<u8>>),
    Disk(Arc<PartialFile>),
    /// Finished: the store has it.
    Stored,
}

struct PartialFile {
    file: File,
    path: PathBuf,
    /// Set if this is the file of an assembly. It comes with its open table.
    assembly: Option<(Arc<Assembly>, File)>,
}

impl PartialFile {
    /// Tells an assembly of a piece that is in its file.
    fn note_piece(&self, store: &Inner, piece: u32) -> Result<(), StoreError> {
        let Some((assembly, table)) = &self.assembly else { return Ok(()) };
        let completed = store.index().insert_piece(assembly, piece);
        for place in completed.ok_or(StoreError::Damaged { digest: assembly.digest })? {
            place.mark(table).during("write the table of", &self.path)?;
        }
        Ok(())
    }
}

impl BlobStore {
    /// Whether [`Self::partial`] would keep this blob in memory.
    pub fn stays_in_memory(&self, digest: &Digest, bytes: u64) -> bool {
        self.inner.stays_in_memory(digest, bytes)
    }
}

impl Inner {
    fn stays_in_memory(&self, digest: &Digest, bytes: u64) -> bool {
        bytes <= u64::from(PIECE_BYTES)
            || self.index().place_for(digest).is_some_and(|place| place.bytes() == bytes)
    }
}

impl PartialBlob {
    pub(super) fn open(store: Arc<Inner>, digest: Digest, bytes: u64) -> Result<Self, StoreError> {
        if bytes > BLOB_BYTES_MAX {
            return Err(PieceHashesError::TooLarge(bytes).into());
        }
        store.index().begin_write(digest)?;
        match PartialState::open(&store, digest, bytes) {
            Ok(state) => Ok(Self { store, digest, bytes, state: Mutex::new(state) }),
            Err(error) => {
                store.index().end_write(&digest);
                Err(error)
            }
        }
    }

    /// Whether it touches the disk only when it is finished.
    pub fn is_in_memory(&self) -> bool {
        matches!(self.state().storage, Storage::Memory(_))
    }

    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// The blob's size when complete.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the piece hashes, or `None` until they are known.
    pub fn piece_hashes(&self) -> Option<Arc<PieceHashes>> {
        self.state().piece_hashes.clone()
    }

    /// The pieces that are here and verified.
    pub fn held(&self) -> PieceSet {
        self.state().held.clone()
    }

    /// Saves the piece hashes, which are needed to write pieces and to verify them after a restart.
    pub fn set_piece_hashes(&self, hashes: Arc<PieceHashes>) -> Result<(), StoreError> {
        if hashes.blob() != self.digest || hashes.bytes() != self.bytes {
            let why =
                format!("the piece hashes belong to blob {:?} of {} bytes", hashes.blob(), hashes.bytes());
            return Err(StoreError::WrongContent { expected: self.digest, why });
        }
        if !self.is_in_memory() {
            self.store.folder.save_piece_hashes(&hashes)?;
        }
        self.state().piece_hashes = Some(hashes);
        Ok(())
    }

    /// Writes one piece, if it verifies. It can be read and served at once.
    pub fn write(&self, piece: u32, data: Vec<u8>) -> Result<(), StoreError> {
        let wrong = |why: &str| StoreError::WrongContent { expected: self.digest, why: why.to_owned() };
        let hashes = self.piece_hashes().ok_or_else(|| wrong("its piece hashes are not known yet"))?;
        if !hashes.verify(piece, &data) {
            return Err(wrong(&format!("piece {piece} does not verify")));
        }
        // The lock is not held while the disk is written.
        let target = match &self.state().storage {
            Storage::Disk(target) => Some(Arc::clone(target)),
            Storage::Memory(_) | Storage::Stored => None,
        };
        if let Some(target) = target {
            let offset = u64::from(piece) * u64::from(PIECE_BYTES);
            target.file.write_all_at(&data, offset).during("write", &target.path)?;
            target.note_piece(&self.store, piece)?;
            let mut state = self.state();
            let is_due = state.held.insert(piece) && state.held.held().is_multiple_of(SYNCED_EVERY);
            drop(state);
            if is_due {
                target.file.sync_data().during("sync", &target.path)?;
            }
            return Ok(());
        }
        let mut state = self.state();
        if let Storage::Memory(pieces) = &mut state.storage {
            pieces[piece as usize] = data;
            state.held.insert(piece);
        }
        Ok(())
    }

    /// Reads and verifies a piece; `None` if absent. A corrupt piece is dropped and reported as
    /// [`StoreError::Damaged`].
    pub fn read(&self, piece: u32) -> Result<Option<Vec<u8>>, StoreError> {
        let (source, hashes) = {
            let state = self.state();
            if !state.held.contains(piece) {
                return Ok(None);
            }
            match (&state.storage, &state.piece_hashes) {
                (Storage::Memory(pieces), _) => return Ok(pieces.get(piece as usize).cloned()),
                (Storage::Disk(source), Some(piece_hashes)) => (Arc::clone(source), piece_hashes.clone()),
                (Storage::Disk(_), None) => return Ok(None),
                (Storage::Stored, _) => {
                    drop(state);
                    return BlobStore { inner: self.store.clone() }.read_piece(&self.digest, piece);
                }
            }
        };
        if let Some(data) = read_verified(&source.file, &hashes, piece) {
            return Ok(Some(data));
        }
        self.state().held.remove(piece);
        match &source.assembly {
            Some((assembly, _)) => {
                Err(BlobStore { inner: self.store.clone() }.discard_piece(assembly, piece))
            }
            None => Err(StoreError::Damaged { digest: self.digest }),
        }
    }

    /// Publishes the blob as complete, or leaves it in its assembly. Fails if pieces are missing, and may be retried
    /// after any error.
    pub fn finish(&self) -> Result<(), StoreError> {
        let mut state = self.state();
        if !state.held.is_full() {
            let why = format!("only {:?} pieces are here", state.held);
            return Err(StoreError::WrongContent { expected: self.digest, why });
        }
        match &state.storage {
            Storage::Stored => return Ok(()),
            Storage::Memory(pieces) => {
                BlobStore { inner: self.store.clone() }.insert_unsynced(self.digest, &pieces.concat())?;
            }
            Storage::Disk(target) if target.assembly.is_some() => {
                if !state.has_unverified {
                    self.store.index().set_verified(self.digest);
                }
            }
            Storage::Disk(target) => {
                self.store.folder.promote(&target.file, &self.digest, self.bytes)?;
                self.store.index().complete_partial(self.digest, self.bytes);
            }
        }
        state.storage = Storage::Stored;
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, PartialState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PartialBlob {
    fn drop(&mut self) {
        self.store.index().end_write(&self.digest);
    }
}

impl PartialState {
    /// Reserves space for a new blob, or finds the pieces that an earlier run has left.
    fn open(store: &Inner, digest: Digest, bytes: u64) -> Result<Self, StoreError> {
        let held = PieceSet::none(piece_count(bytes));
        if store.stays_in_memory(&digest, bytes) {
            let storage = Storage::Memory(vec![Vec::new(); held.pieces() as usize]);
            return Ok(Self {
                piece_hashes: PieceHashes::single(digest, bytes).map(Arc::new),
                held,
                has_unverified: false,
                storage,
            });
        }
        let assembly = store.index().assembly(&digest).filter(|assembly| assembly.bytes == bytes);
        if let Some(assembly) = assembly {
            return Self::open_assembly(store, assembly);
        }
        let path = store.folder.partial_path(&digest, bytes);
        if !store.index().has_partial(digest, bytes) {
            if bytes > SMALL_BYTES_MAX {
                store.folder.check_space(bytes)?;
            }
            store.index().reserve(bytes)?;
            store.index().insert_partial(digest, bytes);
        }
        let file = open_sized(&path, bytes).inspect_err(|_| {
            if !path.exists() {
                store.index().forget_partial(digest, bytes);
            }
        })?;
        let hashes = store.folder.load_piece_hashes(&digest, bytes).map(Arc::new);
        let found = hashes.as_deref().map(|hashes| pieces_on_disk(&file, hashes, &held));
        let storage = Storage::Disk(Arc::new(PartialFile { file, path, assembly: None }));
        Ok(Self { piece_hashes: hashes, held: found.unwrap_or(held), has_unverified: false, storage })
    }

    /// Begins with the pieces that chunks have filled, and those that an earlier run has left between them.
    fn open_assembly(store: &Inner, assembly: Arc<Assembly>) -> Result<Self, StoreError> {
        let Assembly { digest, bytes, .. } = *assembly;
        let path = assembly.path.clone();
        let file = OpenOptions::new().read(true).write(true).open(&path).during("open", &path)?;
        let table = assembly.open_table().during("open the table of", &path)?;
        let target = PartialFile { file, path, assembly: Some((assembly, table)) };

        let known = store.index().assembled_pieces(&digest).cloned();
        let mut held = known.ok_or(StoreError::Damaged { digest })?;
        let has_unverified = held.held() > 0;
        let hashes = store.folder.load_piece_hashes(&digest, bytes).map(Arc::new);
        if let Some(hashes) = &hashes {
            for piece in pieces_on_disk(&target.file, hashes, &held).iter() {
                target.note_piece(store, piece)?;
                held.insert(piece);
            }
        }
        Ok(Self { piece_hashes: hashes, held, has_unverified, storage: Storage::Disk(Arc::new(target)) })
    }
}

fn open_sized(path: &std::path::Path, bytes: u64) -> Result<File, StoreError> {
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path);
    let file = file.during("open", path)?;
    file.set_len(bytes).during("size", path)?;
    Ok(file)
}

/// The pieces that verify, beyond the `known` ones. Holes of the sparse file are skipped unread.
fn pieces_on_disk(file: &File, hashes: &PieceHashes, known: &PieceSet) -> PieceSet {
    let mut held = PieceSet::none(hashes.pieces());
    let mut at = 0;
    // A file system without `SEEK_DATA` support reports everything as data.
    while let Ok(data) = rustix::fs::seek(file, SeekFrom::Data(at)) {
        let first = data / u64::from(PIECE_BYTES);
        let Ok(piece) = u32::try_from(first) else { break };
        if piece >= hashes.pieces() {
            break;
        }
        if !known.contains(piece) && read_verified(file, hashes, piece).is_some() {
            held.insert(piece);
        }
        at = (first + 1) * u64::from(PIECE_BYTES);
    }
    held
}

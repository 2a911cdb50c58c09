//! [`Journal`]: a crash-safe key-value file for the core's records, which are opaque here.
//!
//! [`Journal::commit`] writes a batch atomically, and [`Writer`] groups batches that queue up while the disk is busy.
//! The file is a redb database with two tables:
//! - `about`: `format` → 1, and `writer` → the newest agent version that wrote to it.
//! - `records`: key → 16 bytes of BLAKE3 over key and value, then the value.
//!
//! Opening verifies all pages; the checksum catches later corruption.
//!
//! Commits are two-phase. With one phase, a peer that supplies values and can predict a power cut could make a torn
//! commit look complete. A damaged last commit would also be rolled back silently, forgetting a signature (S10).
//!
//! A damaged journal is rejected, never repaired: a node must not guess what it has signed.

mod backend;
mod error;
mod lock;
mod writer;

use std::fs::{self, File};
use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use redb::backends::InMemoryBackend;
use redb::{
    Builder, Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, StorageBackend,
    TableDefinition, TableError,
};

pub use error::JournalError;
use lock::LockedDatabase;

use crate::failures::optional;
pub use writer::{Outcomes, QUEUE_BYTES_MAX, QUEUE_RECORDS_MAX, WriteOutcome, Writer};

pub const KEY_BYTES_MAX: usize = 128;
/// The largest value. It is enough for a full census and its envelope.
pub const VALUE_BYTES_MAX: usize = 5 << 20;

/// The format that this program writes and reads.
const FORMAT: u64 = 1;
/// Pages that redb may keep in memory. Records are read once, at the start; writing needs few.
const CACHE_BYTES: usize = 2 << 20;
const COPY_BUFFER_BYTES: usize = 1 << 20;
/// The first bytes of a redb file.
const MAGIC: [u8; 9] = *b"redb\x1a\x0a\xa9\x0d\x0a";
const CHECKSUM_BYTES: usize = 16;

const ABOUT: TableDefinition<'_, &str, u64> = TableDefinition::new("about");
const FORMAT_KEY: &str = "format";
const WRITER_KEY: &str = "writer";
const RECORDS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("records");

/// One record to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// At most [`KEY_BYTES_MAX`] bytes.
    pub key: Vec<u8>,
    /// At most [`VALUE_BYTES_MAX`] bytes; `None` deletes the record.
    pub value: Option<Vec<u8>>,
}

/// A key and its value.
pub type StoredRecord = (Vec<u8>, Vec<u8>);

/// The core's records on disk. Only one process has a journal open.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    /// `None` after a failure: redb is unusable after an I/O error, so the next use reopens the file.
    database: Mutex<Option<LockedDatabase>>,
}

impl Journal {
    /// Opens or creates the journal. Its directory must exist. A file that is in use, damaged, foreign or of a newer
    /// format is rejected and left unchanged.
    pub fn open(path: &Path) -> Result<Self, JournalError> {
        if !path.try_exists().map_err(|error| JournalError::disk("open", path, error))? {
            create(path)?;
        }
        let database = open_checked(path)?;
        Ok(Self { path: path.to_owned(), database: Mutex::new(Some(database)) })
    }

    /// All records, verified and sorted by key.
    pub fn read_all(&self) -> Result<Vec<StoredRecord>, JournalError> {
        self.with_database(|database, path| {
            let failed = |error: redb::Error| JournalError::redb("read", path, error);
            let reading = database.begin_read().map_err(|error| failed(error.into()))?;
            let table = reading.open_table(RECORDS).map_err(|error| failed(error.into()))?;
            let mut records = Vec::new();
            for record in table.iter().map_err(|error| failed(error.into()))? {
                let (key, stored) = record.map_err(|error| failed(error.into()))?;
                let value = verify_checksum(key.value(), stored.value())
                    .ok_or_else(|| JournalError::damaged(path, "a record fails its checksum"))?;
                records.push((key.value().to_vec(), value.to_vec()));
            }
            Ok(records)
        })
    }

    /// The highest version passed to [`Journal::record_writer`], or 0.
    pub fn latest_writer(&self) -> Result<u64, JournalError> {
        self.with_database(|database, path| {
            let failed = |error: redb::Error| JournalError::redb("read", path, error);
            let reading = database.begin_read().map_err(|error| failed(error.into()))?;
            let about = reading.open_table(ABOUT).map_err(|error| failed(error.into()))?;
            let writer = about.get(WRITER_KEY).map_err(|error| failed(error.into()))?;
            Ok(writer.map_or(0, |writer| writer.value()))
        })
    }

    /// Records that this agent version is about to write, so that an older one can name it after a downgrade.
    pub fn record_writer(&self, version: u64) -> Result<(), JournalError> {
        if self.latest_writer()? >= version {
            return Ok(());
        }
        self.with_database(|database, path| {
            record_writer_in(database, version).map_err(|error| JournalError::redb("write", path, error))
        })
    }

    /// Durably writes a batch, in order, in one transaction.
    ///
    /// # Errors
    /// If a record is too large, nothing is written. After an I/O error the batch is on disk entirely or not at all,
    /// and the next call may succeed.
    pub fn commit(&self, batch: &[Write]) -> Result<(), JournalError> {
        for write in batch {
            check_bounds(write)?;
        }
        self.with_database(|database, path| {
            commit_to(database, batch).map_err(|error| JournalError::redb("write", path, error))
        })
    }

    /// Runs `work` on the database, reopening it if an earlier failure closed it.
    fn with_database<T>(
        &self,
        work: impl FnOnce(&Database, &Path) -> Result<T, JournalError>,
    ) -> Result<T, JournalError> {
        let mut held = self.database.lock().unwrap_or_else(PoisonError::into_inner);
        let locked = match held.take() {
            Some(locked) => locked,
            None => open_checked(&self.path)?,
        };
        let done = catch_corruption(&self.path, || work(&locked.database, &self.path));
        if done.is_ok() {
            *held = Some(locked);
        }
        done
    }
}

fn check_bounds(write: &Write) -> Result<(), JournalError> {
    let value_bytes = write.value.as_ref().map_or(0, Vec::len);
    if write.key.len() > KEY_BYTES_MAX || value_bytes > VALUE_BYTES_MAX {
        return Err(JournalError::TooLarge { key_bytes: write.key.len(), value_bytes });
    }
    Ok(())
}

fn commit_to(database: &Database, batch: &[Write]) -> Result<(), redb::Error> {
    let mut writing = database.begin_write()?;
    writing.set_durability(Durability::Immediate)?;
    writing.set_two_phase_commit(true);
    {
        let mut table = writing.open_table(RECORDS)?;
        for Write { key, value } in batch {
            match value {
                Some(value) => table.insert(key.as_slice(), add_checksum(key, value).as_slice())?,
                None => table.remove(key.as_slice())?,
            };
        }
    }
    writing.commit()?;
    Ok(())
}

fn record_writer_in(database: &Database, version: u64) -> Result<(), redb::Error> {
    let mut writing = database.begin_write()?;
    writing.set_durability(Durability::Immediate)?;
    writing.set_two_phase_commit(true);
    writing.open_table(ABOUT)?.insert(WRITER_KEY, version)?;
    writing.commit()?;
    Ok(())
}

/// Creates an empty journal under a temporary name first, so that an existing journal always has its tables.
fn create(path: &Path) -> Result<(), JournalError> {
    let failed = |error| JournalError::disk("create", path, error);
    let temporary = path.with_extension("new");
    optional(fs::remove_file(&temporary)).map_err(failed)?;
    let filled = create_tables(&temporary);
    filled.map_err(|error| JournalError::redb("create", path, error))?;

    // Unlike a rename, a link never replaces a journal that has appeared meanwhile.
    if let Err(error) = fs::hard_link(&temporary, path)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(failed(error));
    }
    fs::remove_file(&temporary).map_err(failed)?;
    sync_parent(path).map_err(failed)
}

fn create_tables(path: &Path) -> Result<(), redb::Error> {
    let database = builder().create(path)?;
    let mut writing = database.begin_write()?;
    writing.set_two_phase_commit(true);
    writing.open_table(ABOUT)?.insert(FORMAT_KEY, FORMAT)?;
    writing.open_table(RECORDS)?;
    writing.commit()?;
    Ok(())
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

/// Opens an existing journal after checking an in-memory copy. redb modifies a file on opening, and a rejected journal
/// must stay unchanged.
fn open_checked(path: &Path) -> Result<LockedDatabase, JournalError> {
    check_magic(path)?;
    let failed = |error: DatabaseError| JournalError::redb("open", path, error.into());
    catch_corruption(path, || {
        // A copy of a file that is being written would look damaged.
        if let Err(error @ JournalError::InUse { .. }) = builder().open_read_only(path).map_err(failed) {
            return Err(error);
        }
        let copy = copy_to_memory(path).map_err(|error| JournalError::disk("read", path, error))?;
        // The copy cannot have I/O errors, so any error means damage.
        let damaged = |error: DatabaseError| JournalError::damaged(path, error.to_string());
        let mut copy = builder().create_with_backend(copy).map_err(damaged)?;
        copy.check_integrity().map_err(damaged)?;
        check_format(&copy, path)?;
        LockedDatabase::open(&builder(), path).map_err(failed)
    })
}

/// Loads the file, typically a few megabytes.
fn copy_to_memory(path: &Path) -> io::Result<InMemoryBackend> {
    let copy = InMemoryBackend::new();
    let mut file = File::open(path)?;
    copy.set_len(file.metadata()?.len())?;
    let mut part = vec![0; COPY_BUFFER_BYTES];
    let mut offset = 0;
    loop {
        let read = file.read(&mut part)?;
        if read == 0 {
            return Ok(copy);
        }
        copy.write(offset, &part[..read])?;
        offset += read as u64;
    }
}

/// Reports a panic in `work` as damage: redb sometimes panics on inconsistent pages.
fn catch_corruption<T>(
    path: &Path,
    work: impl FnOnce() -> Result<T, JournalError>,
) -> Result<T, JournalError> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(JournalError::damaged(path, "its pages are inconsistent")))
}

fn check_format(database: &impl ReadableDatabase, path: &Path) -> Result<(), JournalError> {
    match format_of(database) {
        Ok(Some(FORMAT)) => Ok(()),
        Ok(Some(found)) => Err(JournalError::Newer { path: path.to_owned(), found, known: FORMAT }),
        Ok(None) => Err(JournalError::damaged(path, "it is another program's database")),
        Err(error) => Err(JournalError::redb("open", path, error)),
    }
}

fn check_magic(path: &Path) -> Result<(), JournalError> {
    let mut begin = [0; MAGIC.len()];
    match File::open(path).and_then(|mut file| file.read_exact(&mut begin)) {
        Ok(()) if begin == MAGIC => Ok(()),
        Ok(()) => Err(JournalError::damaged(path, "it does not begin like a journal")),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(JournalError::damaged(path, "it is cut short"))
        }
        Err(error) => Err(JournalError::disk("open", path, error)),
    }
}

fn format_of(database: &impl ReadableDatabase) -> Result<Option<u64>, redb::Error> {
    match database.begin_read()?.open_table(ABOUT) {
        Ok(about) => Ok(about.get(FORMAT_KEY)?.map(|format| format.value())),
        Err(TableError::TableDoesNotExist(_) | TableError::TableTypeMismatch(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn checksum(key: &[u8], value: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(key.len() as u64).to_le_bytes());
    hasher.update(key);
    hasher.update(value);
    let mut sum = [0; CHECKSUM_BYTES];
    hasher.finalize_xof().fill(&mut sum);
    sum
}

fn add_checksum(key: &[u8], value: &[u8]) -> Vec<u8> {
    [&checksum(key, value)[..], value].concat()
}

fn verify_checksum<'a>(key: &[u8], stored: &'a [u8]) -> Option<&'a [u8]> {
    let (sum, value) = stored.split_first_chunk()?;
    (*sum == checksum(key, value)).then_some(value)
}

#[cfg(test)]
mod tests;

//! A snapshot's index: records with their lengths, then the digest of all that. It is streamed both ways.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use wincode::{SchemaRead, SchemaWrite};

use super::Snapshots;
use super::attributes::Attributes;
use super::error::{At, SnapshotError, optional};

const FILE: &str = "index";
const RECORD_MAX: u32 = 4 << 20;

/// A record of the index. This is the stored form: add variants at the end, and change none.
#[derive(SchemaRead, SchemaWrite)]
pub(super) enum Record {
    /// A state folder, absolute or relative to the agent's data. Its entries follow. No attributes: it was missing.
    Root { path: Vec<u8>, attributes: Option<Attributes> },
    /// An entry, with its path from the root. A folder comes before its entries.
    Entry { path: Vec<u8>, attributes: Attributes, kind: Kind },
    /// Content of the file before it. What no part covers is a hole.
    Part(Part),
    /// A path from the root before it that was left out, and that a restore leaves alone.
    Excluded { path: Vec<u8> },
}

/// The type of an entry.
#[derive(SchemaRead, SchemaWrite)]
pub(super) enum Kind {
    Folder,
    /// It has a stamp if any later write would change that.
    File {
        length: u64,
        stamp: Option<Stamp>,
    },
    Symlink {
        target: Vec<u8>,
    },
    HardLink {
        first: Vec<u8>,
    },
    Pipe,
}

/// A part of a file's content: a chunk of it, or a copy-on-write clone of all of it.
#[derive(Clone, Copy, SchemaRead, SchemaWrite)]
pub(super) enum Part {
    Chunk { offset: u64, length: u64, digest: Digest },
    Reflink { number: u64, length: u64 },
}

/// A file and its last change. Unlike the mtime, a program cannot set the ctime.
#[derive(Clone, Copy, PartialEq, Eq, Hash, SchemaRead, SchemaWrite)]
pub(super) struct Stamp {
    device: u64,
    inode: u64,
    length: u64,
    ctime: [i64; 2],
}

impl Stamp {
    pub(super) fn of(file: &Metadata) -> Self {
        Self {
            device: file.dev(),
            inode: file.ino(),
            length: file.len(),
            ctime: [file.ctime(), file.ctime_nsec()],
        }
    }
}

pub(super) fn to_bytes(path: &Path) -> Vec<u8> {
    path.as_os_str().as_bytes().to_vec()
}

pub(super) fn to_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Writes a new index, record by record.
pub(super) struct Writer {
    path: PathBuf,
    file: BufWriter<File>,
    hasher: blake3::Hasher,
}

impl Writer {
    pub(super) fn create(snapshots: &Snapshots, id: u64) -> Result<Self, SnapshotError> {
        let path = snapshots.folder(id).join(FILE);
        Ok(Self {
            file: BufWriter::new(File::create_new(&path).at(&path)?),
            path,
            hasher: blake3::Hasher::new(),
        })
    }

    pub(super) fn push(&mut self, record: &Record) -> Result<(), SnapshotError> {
        let bytes = encode(record).at(&self.path)?;
        self.hasher.update(&bytes);
        self.file.write_all(&bytes).at(&self.path)
    }

    /// Appends the digest. Returns the file, not yet synced.
    pub(super) fn finish(mut self) -> Result<File, SnapshotError> {
        self.file.write_all(self.hasher.finalize().as_bytes()).at(&self.path)?;
        self.file.into_inner().at(&self.path)
    }
}

/// Reads a snapshot's records. Checks the whole index before it yields a record.
pub(super) fn read(
    snapshots: &Snapshots,
    id: u64,
) -> Result<impl Iterator<Item = Result<Record, SnapshotError>>, SnapshotError> {
    let path = snapshots.folder(id).join(FILE);
    let Some(mut records) = open_intact(&path).at(&path)? else {
        return Err(SnapshotError::Damaged { id, path });
    };
    Ok(std::iter::from_fn(move || (records.limit() > 0).then(|| read_record(&mut records).at(&path))))
}

/// Returns a reader of the records, or `None` if the index is missing or does not match its digest.
fn open_intact(path: &Path) -> io::Result<Option<io::Take<BufReader<File>>>> {
    let Some(mut file) = optional(File::open(path))? else { return Ok(None) };
    let mut stored = [0; blake3::OUT_LEN];
    let Some(length) = file.metadata()?.len().checked_sub(stored.len() as u64) else { return Ok(None) };
    let digest = blake3::Hasher::new().update_reader((&file).take(length))?.finalize();
    file.read_exact(&mut stored)?;
    file.rewind()?;
    Ok((digest == stored).then(|| BufReader::new(file).take(length)))
}

/// Encodes a record, with its length before it.
pub(super) fn encode(record: &Record) -> io::Result<Vec<u8>> {
    let bytes = wincode::serialize(record).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len()).ok().filter(|length| *length <= RECORD_MAX);
    let length =
        length.ok_or_else(|| io::Error::other("a file has more than 4 MiB of extended attributes"))?;
    Ok([&length.to_le_bytes()[..], &bytes].concat())
}

pub(super) fn read_record(records: &mut impl Read) -> io::Result<Record> {
    let mut length = [0; 4];
    records.read_exact(&mut length)?;
    let mut bytes = vec![0; u32::from_le_bytes(length).min(RECORD_MAX) as usize];
    records.read_exact(&mut bytes)?;
    wincode::deserialize(&bytes).map_err(|_| io::Error::other("a newer agent wrote it; update this one"))
}

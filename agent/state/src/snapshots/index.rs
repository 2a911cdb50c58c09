//! A snapshot's index: records with their lengths, then the digest of all that. It is streamed both ways.
//!
//! In the packed format that file lists only pieces, which hold the records and are shared between snapshots.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_storage::failures::optional;
use rustix::fs::{AtFlags, StatxFlags, makedev, statx};
use wincode::{SchemaRead, SchemaWrite};

use super::Snapshots;
use super::attributes::Attributes;
use super::content::Content;
use super::error::{At, SnapshotError};
use crate::Format;

const FILE: &str = "index";
/// Which of the two files a snapshot has tells its format.
pub(super) const PACKED_FILE: &str = "pieces";
/// The size at which a piece of the index is cut at the latest.
const PIECE_MAX: usize = 1 << 20;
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
    /// Like a `Part`. Only the packed format has it.
    Segment(Segment),
}

/// A range of a file: chunks one after the other, and then patches on all of that, the oldest first.
#[derive(Clone, SchemaRead, SchemaWrite)]
pub(super) struct Segment {
    pub(super) offset: u64,
    /// The digest of the range as it results.
    pub(super) digest: Digest,
    pub(super) chunks: Vec<Piece>,
    pub(super) patches: Vec<Piece>,
}

/// Something in the content store. Its length and digest are those before compression.
#[derive(Clone, Copy, SchemaRead, SchemaWrite)]
pub(super) struct Piece {
    pub(super) length: u64,
    pub(super) digest: Digest,
}

impl Piece {
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self { length: bytes.len() as u64, digest: Digest::of(bytes) }
    }

    pub(super) fn at(self, offset: u64) -> Part {
        Part::Chunk { offset, length: self.length, digest: self.digest }
    }
}

impl Segment {
    pub(super) fn of_chunk(offset: u64, chunk: Piece) -> Self {
        Self { offset, digest: chunk.digest, chunks: vec![chunk], patches: Vec::new() }
    }

    pub(super) fn length(&self) -> u64 {
        self.chunks.iter().fold(0, |sum, chunk| sum.saturating_add(chunk.length))
    }

    pub(super) fn end(&self) -> u64 {
        self.offset.saturating_add(self.length())
    }

    pub(super) fn pieces(&self) -> impl Iterator<Item = Piece> {
        self.chunks.iter().chain(&self.patches).copied()
    }

    /// Returns the shortest record for it.
    pub(super) fn into_record(self) -> Record {
        match self.chunks[..] {
            [chunk] if self.patches.is_empty() => Record::Part(chunk.at(self.offset)),
            _ => Record::Segment(self),
        }
    }
}

impl Record {
    /// Returns the content that it names, unless that is a reflink.
    pub(super) fn segment(&self) -> Option<Segment> {
        match self {
            Self::Part(Part::Chunk { offset, length, digest }) => {
                Some(Segment::of_chunk(*offset, Piece { length: *length, digest: *digest }))
            }
            Self::Segment(segment) => Some(segment.clone()),
            _ => None,
        }
    }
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

    /// Returns the stamp of an entry of `folder` with a single system call, and without following a link.
    pub(super) fn of_entry(folder: &File, name: &OsStr) -> Option<Self> {
        let wanted = StatxFlags::INO | StatxFlags::SIZE | StatxFlags::CTIME;
        let found = statx(folder, name, AtFlags::SYMLINK_NOFOLLOW, wanted).ok()?;
        Some(Self {
            device: makedev(found.stx_dev_major, found.stx_dev_minor),
            inode: found.stx_ino,
            length: found.stx_size,
            ctime: [found.stx_ctime.tv_sec, found.stx_ctime.tv_nsec.into()],
        })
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
    pub(super) fn at(path: PathBuf) -> Result<Self, SnapshotError> {
        Ok(Self { file: BufWriter::new(File::create(&path).at(&path)?), path, hasher: blake3::Hasher::new() })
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

/// Cuts encoded records into pieces. It does so after one record in 256, chosen by its content, so that most pieces recur
/// in the next snapshot.
#[derive(Default)]
pub(super) struct Cutter {
    pending: Vec<u8>,
}

impl Cutter {
    /// Adds a record, and returns the piece that it completes.
    pub(super) fn push(&mut self, record: &Record) -> io::Result<Option<Vec<u8>>> {
        let bytes = encode(record)?;
        self.pending.extend_from_slice(&bytes);
        let is_boundary = Digest::of(&bytes).0[0] == 0 || self.pending.len() >= PIECE_MAX;
        Ok(is_boundary.then(|| self.rest()))
    }

    pub(super) fn rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.pending)
    }
}

type Records = Box<dyn Iterator<Item = Result<Record, SnapshotError>>>;

/// Reads a snapshot's records. None is yielded before it has been checked.
pub(super) fn read(snapshots: &Snapshots, id: u64) -> Result<Records, SnapshotError> {
    if snapshots.format_of(id) == Format::Plain {
        return read_file(snapshots.folder(id).join(FILE), id);
    }
    let content = Content::of(snapshots, id);
    let records =
        pieces(snapshots, id)?.into_iter().flat_map(move |piece| match records_in(&content, piece) {
            Ok(records) => records.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        });
    Ok(Box::new(records))
}

/// Lists the pieces of an index in the packed format.
pub(super) fn pieces(snapshots: &Snapshots, id: u64) -> Result<Vec<Piece>, SnapshotError> {
    let mut pieces = Vec::new();
    for record in read_file(snapshots.folder(id).join(PACKED_FILE), id)? {
        pieces.extend(record?.segment().into_iter().flat_map(|segment| segment.chunks));
    }
    Ok(pieces)
}

pub(super) fn records_in(content: &Content, piece: Piece) -> Result<Vec<Record>, SnapshotError> {
    let bytes = content.read(piece)?;
    let mut rest = &bytes[..];
    let mut records = Vec::new();
    while !rest.is_empty() {
        records.push(read_record(&mut rest).at(content.store())?);
    }
    Ok(records)
}

fn read_file(path: PathBuf, id: u64) -> Result<Records, SnapshotError> {
    let Some(mut records) = open_intact(&path).at(&path)? else {
        return Err(SnapshotError::Damaged { id, path });
    };
    let next = move || (records.limit() > 0).then(|| read_record(&mut records).at(&path));
    Ok(Box::new(std::iter::from_fn(next)))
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
fn encode(record: &Record) -> io::Result<Vec<u8>> {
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

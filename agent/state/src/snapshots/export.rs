//! A snapshot as pieces that are named by their digests, and that depend on nothing of this machine's disk.
//!
//! This is the form in which `copies` sends a snapshot to other members. `import` is the way back.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use groundswell_protocol::digest::Digest;

use super::Snapshots;
use super::content::{Content, for_each_block};
use super::error::{At, SnapshotError};
use super::index::{self, Kind, Part, Record};

/// The size at which a piece of the index is cut at the latest.
const INDEX_PIECE_MAX: usize = 1 << 20;

/// Knows a snapshot's pieces, and reads them on demand.
pub(crate) struct Export {
    /// The pieces of the index, in order. Each holds whole records.
    pub index: Vec<Digest>,
    pieces: BTreeMap<Digest, Source>,
    content: Content,
    root: PathBuf,
    /// Holds the pieces of the index.
    scratch: File,
    scratch_bytes: u64,
    /// The records of the index since the last cut.
    pending: Vec<u8>,
    /// A shared lock on the snapshot's folder, which tells pruning that it is in use.
    _in_use: File,
}

/// Where a piece's bytes are.
enum Source {
    Chunk(Part),
    Reflink { part: Part, offset: u64, length: usize },
    Scratch { offset: u64, length: usize },
}

impl Snapshots {
    /// Divides a snapshot into pieces. Reads the index and reflinked files, but no chunks.
    pub(crate) fn export(&self, id: u64) -> Result<Export, SnapshotError> {
        let folder = self.folder(id);
        let in_use = File::open(&folder).at(&folder)?;
        in_use.lock_shared().at(&folder)?;
        let mut export = Export {
            index: Vec::new(),
            pieces: BTreeMap::new(),
            content: Content::of(self, id),
            root: self.root.clone(),
            scratch: tempfile::tempfile_in(&self.root).at(&self.root)?,
            scratch_bytes: 0,
            pending: Vec::new(),
            _in_use: in_use,
        };
        for record in index::read(self, id)? {
            export.add(record?)?;
        }
        export.cut().at(&self.root)?;
        Ok(export)
    }

    /// Whether an [`Export`] of this snapshot exists.
    pub(super) fn is_being_sent(&self, id: u64) -> bool {
        let Ok(folder) = File::open(self.folder(id)) else { return false };
        matches!(folder.try_lock(), Err(TryLockError::WouldBlock))
    }
}

impl Export {
    pub(crate) fn digests(&self) -> impl Iterator<Item = Digest> {
        self.pieces.keys().copied()
    }

    /// Returns the piece with this digest.
    pub(crate) fn read(&self, digest: &Digest) -> Result<Vec<u8>, SnapshotError> {
        match self.pieces.get(digest).ok_or(std::io::ErrorKind::NotFound).at(&self.root)? {
            Source::Chunk(part) => self.content.read_chunk(part, digest),
            Source::Reflink { part, offset, length } => {
                self.read_range(&self.content.open(part)?, *offset, *length)
            }
            Source::Scratch { offset, length } => self.read_range(&self.scratch, *offset, *length),
        }
    }

    fn read_range(&self, file: &File, offset: u64, length: usize) -> Result<Vec<u8>, SnapshotError> {
        let mut bytes = vec![0; length];
        file.read_exact_at(&mut bytes, offset).at(&self.root)?;
        Ok(bytes)
    }

    /// Adds a record without what ties it to this disk: a reflink becomes chunks, and a file loses its stamp.
    fn add(&mut self, mut record: Record) -> Result<(), SnapshotError> {
        match record {
            Record::Part(part @ Part::Reflink { .. }) => {
                return for_each_block(&self.content.open_reflink(&part)?, |offset, block| {
                    let digest = Digest::of(block);
                    self.pieces.insert(digest, Source::Reflink { part, offset, length: block.len() });
                    self.push(&Record::Part(Part::Chunk { offset, length: block.len() as u64, digest }))
                })
                .at(&self.root);
            }
            Record::Part(part @ Part::Chunk { digest, .. }) => {
                self.pieces.insert(digest, Source::Chunk(part));
            }
            Record::Entry { kind: Kind::File { ref mut stamp, .. }, .. } => *stamp = None,
            _ => {}
        }
        self.push(&record).at(&self.root)
    }

    fn push(&mut self, record: &Record) -> std::io::Result<()> {
        let bytes = index::encode(record)?;
        self.pending.extend_from_slice(&bytes);
        // The index is cut after one record in 256, chosen by its content, so that most pieces recur in the next snapshot.
        let is_boundary = Digest::of(&bytes).0[0] == 0;
        if is_boundary || self.pending.len() >= INDEX_PIECE_MAX {
            self.cut()?;
        }
        Ok(())
    }

    /// Makes the pending records a piece of the index.
    fn cut(&mut self) -> std::io::Result<()> {
        let piece = std::mem::take(&mut self.pending);
        self.scratch.write_all_at(&piece, self.scratch_bytes)?;
        let digest = Digest::of(&piece);
        self.index.push(digest);
        self.pieces.insert(digest, Source::Scratch { offset: self.scratch_bytes, length: piece.len() });
        self.scratch_bytes += piece.len() as u64;
        Ok(())
    }
}

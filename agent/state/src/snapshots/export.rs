//! A snapshot as pieces that are named by their digests, and that depend on nothing of this machine's disk.
//!
//! This is the form in which `copies` sends a snapshot to other members. `import` is the way back.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use groundswell_protocol::digest::Digest;

use super::content::{Content, for_each_block};
use super::error::{At, SnapshotError};
use super::index::{self, Cutter, Kind, Part, Piece, Record, Segment};
use super::{InUse, Snapshots};
use crate::Format;

/// Knows a snapshot's pieces, and reads them on demand.
pub(crate) struct Export {
    /// The pieces of the index, in order. Each holds whole records.
    pub index: Vec<Digest>,
    pieces: BTreeMap<Digest, Source>,
    format: Format,
    content: Content,
    root: PathBuf,
    /// Holds the pieces of the index.
    scratch: File,
    scratch_bytes: u64,
    cutter: Cutter,
    /// The segments with patches, which the plain format lacks.
    patched: Vec<Segment>,
    /// The one of those that was read last.
    cached: RefCell<Option<(usize, Vec<u8>)>>,
    _in_use: InUse,
}

/// Where a piece's bytes are.
enum Source {
    Stored(Piece),
    Patched { segment: usize, range: Range<usize> },
    Reflink { part: Part, offset: u64, length: usize },
    Scratch { offset: u64, length: usize },
}

impl Snapshots {
    /// Divides a snapshot into the pieces of a copy in `format`.
    pub(crate) fn export(&self, id: u64, format: Format) -> Result<Export, SnapshotError> {
        let mut export = Export {
            _in_use: self.hold(id)?,
            index: Vec::new(),
            pieces: BTreeMap::new(),
            format,
            content: Content::of(self, id),
            root: self.root.clone(),
            scratch: tempfile::tempfile_in(&self.root).at(&self.root)?,
            scratch_bytes: 0,
            cutter: Cutter::default(),
            patched: Vec::new(),
            cached: RefCell::default(),
        };
        for record in index::read(self, id)? {
            export.add(record?)?;
        }
        let rest = export.cutter.rest();
        export.add_to_index(&rest).at(&self.root)?;
        Ok(export)
    }
}

impl Export {
    pub(crate) fn digests(&self) -> impl Iterator<Item = Digest> {
        self.pieces.keys().copied()
    }

    /// Returns a key by which pieces are best read, so that each segment is patched only once.
    pub(crate) fn reading_order(&self, digest: &Digest) -> Option<usize> {
        match self.pieces.get(digest)? {
            Source::Patched { segment, .. } => Some(*segment),
            _ => None,
        }
    }

    /// Returns the piece with this digest.
    pub(crate) fn read(&self, digest: &Digest) -> Result<Vec<u8>, SnapshotError> {
        match self.pieces.get(digest).ok_or(io::ErrorKind::NotFound).at(&self.root)? {
            Source::Stored(piece) => self.content.read(*piece),
            Source::Patched { segment, range } => self.read_patched(*segment, range.clone()),
            Source::Reflink { part, offset, length } => {
                self.read_range(&self.content.open(part)?, *offset, *length)
            }
            Source::Scratch { offset, length } => self.read_range(&self.scratch, *offset, *length),
        }
    }

    fn read_patched(&self, segment: usize, range: Range<usize>) -> Result<Vec<u8>, SnapshotError> {
        let bytes = match self.cached.take() {
            Some((cached, bytes)) if cached == segment => bytes,
            _ => self.content.read_segment(&self.patched[segment])?,
        };
        let piece = bytes[range].to_vec();
        self.cached.replace(Some((segment, bytes)));
        Ok(piece)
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
                    let piece = Piece::of(block);
                    self.pieces.insert(piece.digest, Source::Reflink { part, offset, length: block.len() });
                    self.push(&Record::Part(piece.at(offset)))
                })
                .at(&self.root);
            }
            Record::Segment(segment) if self.format == Format::Plain => return self.add_as_chunks(&segment),
            Record::Entry { kind: Kind::File { ref mut stamp, .. }, .. } => *stamp = None,
            _ => {}
        }
        if let Some(segment) = record.segment() {
            self.pieces.extend(segment.pieces().map(|piece| (piece.digest, Source::Stored(piece))));
        }
        self.push(&record).at(&self.root)
    }

    /// It cuts where the segment's chunks end, so those that no patch has touched keep their names.
    fn add_as_chunks(&mut self, segment: &Segment) -> Result<(), SnapshotError> {
        let mut patched = None;
        if !segment.patches.is_empty() {
            patched = Some(self.content.read_segment(segment)?);
            self.patched.push(segment.clone());
        }
        let mut start = 0;
        for chunk in &segment.chunks {
            let range =
                start..start + usize::try_from(chunk.length).map_err(io::Error::other).at(&self.root)?;
            let piece = patched.as_ref().map_or(*chunk, |bytes| Piece::of(&bytes[range.clone()]));
            self.push(&Record::Part(piece.at(segment.offset + start as u64))).at(&self.root)?;
            start = range.end;
            let source = if piece.digest == chunk.digest {
                Source::Stored(piece)
            } else {
                Source::Patched { segment: self.patched.len() - 1, range }
            };
            self.pieces.insert(piece.digest, source);
        }
        Ok(())
    }

    fn push(&mut self, record: &Record) -> io::Result<()> {
        match self.cutter.push(record)? {
            Some(piece) => self.add_to_index(&piece),
            None => Ok(()),
        }
    }

    fn add_to_index(&mut self, piece: &[u8]) -> io::Result<()> {
        self.scratch.write_all_at(piece, self.scratch_bytes)?;
        let digest = Digest::of(piece);
        self.index.push(digest);
        self.pieces.insert(digest, Source::Scratch { offset: self.scratch_bytes, length: piece.len() });
        self.scratch_bytes += piece.len() as u64;
        Ok(())
    }
}

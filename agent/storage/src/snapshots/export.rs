//! A snapshot as pieces that are named by their digests, and that depend on nothing of this machine's disk.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use groundswell_protocol::digest::Digest;

use super::Snapshots;
use super::content::{Content, for_each_block};
use super::error::{At, SnapshotError};
use super::index::{self, Kind, Part, Record};

/// The index is cut after one record in 256, chosen by its content, so that most pieces recur in the next snapshot.
const INDEX_PIECE_MAX: usize = 1 << 20;

pub(crate) struct Export {
    /// The pieces of the index, in order. Each holds whole records.
    pub index: Vec<Digest>,
    pieces: BTreeMap<Digest, Source>,
    content: Content,
    root: PathBuf,
    /// Holds the pieces of the index.
    scratch: File,
    scratch_bytes: u64,
    pending: Vec<u8>,
}

enum Source {
    Chunk(Part),
    /// In a reflink, or else in the scratch file.
    Range {
        of: Option<Part>,
        offset: u64,
        length: usize,
    },
}

impl Snapshots {
    /// Reads the index and reflinked files, but no chunks.
    pub(crate) fn export(&self, id: u64) -> Result<Export, SnapshotError> {
        let mut export = Export {
            index: Vec::new(),
            pieces: BTreeMap::new(),
            content: Content::of(self, id),
            root: self.root.clone(),
            scratch: tempfile::tempfile_in(&self.root).at(&self.root)?,
            scratch_bytes: 0,
            pending: Vec::new(),
        };
        for record in index::read(self, id)? {
            export.add(record?)?;
        }
        export.cut().at(&self.root)?;
        Ok(export)
    }
}

impl Export {
    pub(crate) fn digests(&self) -> impl Iterator<Item = Digest> {
        self.pieces.keys().copied()
    }

    pub(crate) fn read(&self, digest: &Digest) -> Result<Vec<u8>, SnapshotError> {
        match self.pieces.get(digest).ok_or(std::io::ErrorKind::NotFound).at(&self.root)? {
            Source::Chunk(part) => self.content.read_chunk(part, digest),
            Source::Range { of, offset, length } => {
                let reflink = of.map(|part| self.content.open(&part)).transpose()?;
                let mut bytes = vec![0; *length];
                reflink.as_ref().unwrap_or(&self.scratch).read_exact_at(&mut bytes, *offset).at(&self.root)?;
                Ok(bytes)
            }
        }
    }

    fn add(&mut self, mut record: Record) -> Result<(), SnapshotError> {
        match record {
            Record::Part(part @ Part::Reflink { .. }) => {
                return for_each_block(&self.content.open_reflink(&part)?, |offset, block| {
                    let digest = Digest::of(block);
                    self.pieces.insert(digest, Source::Range { of: Some(part), offset, length: block.len() });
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
        if Digest::of(&bytes).0[0] == 0 || self.pending.len() >= INDEX_PIECE_MAX {
            self.cut()
        } else {
            Ok(())
        }
    }

    fn cut(&mut self) -> std::io::Result<()> {
        let piece = std::mem::take(&mut self.pending);
        self.scratch.write_all_at(&piece, self.scratch_bytes)?;
        self.index.push(Digest::of(&piece));
        self.pieces.insert(
            Digest::of(&piece),
            Source::Range { of: None, offset: self.scratch_bytes, length: piece.len() },
        );
        self.scratch_bytes += piece.len() as u64;
        Ok(())
    }
}

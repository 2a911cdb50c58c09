//! An assembly on disk: a large file of a release, in which each chunk is stored at its final offset.
//!
//! ```text
//! assemblies/<hex>-<bytes>          the file, allocated at its full size
//! assemblies/<hex>-<bytes>.chunks   for each chunk: its digest, its size (4 bytes, little-endian), and 1 if it is here
//! ```
//! The file may also arrive as one blob, piece by piece. A chunk is then marked once all of its pieces are here.
//!
//! The table is written after the file and removed before it. Every read is verified, so a wrong mark costs a fetch.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{PIECE_BYTES, piece_range};
use groundswell_release::disk::{parent, sync_directory};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::SMALL_BYTES_MAX;
use crate::failures::optional;

const TABLE_EXTENSION: &str = "chunks";
const ROW_BYTES: usize = 32 + 4 + 1;

pub(super) struct Assembly {
    /// The digest of the whole file.
    pub(super) digest: Digest,
    pub(super) bytes: u64,
    pub(super) path: PathBuf,
    pub(super) since: Instant,
    chunks: Vec<(Digest, u32)>,
    /// Where each chunk begins.
    offsets: Vec<u64>,
}

/// Where a chunk belongs in an assembly.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) assembly: Arc<Assembly>,
    pub(super) offset: u64,
    row: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    Synced,
    Unsynced,
}

impl Assembly {
    pub(super) fn new(path: PathBuf, digest: Digest, chunks: Vec<(Digest, u32)>) -> Self {
        let mut offsets = Vec::with_capacity(chunks.len());
        let mut bytes = 0;
        for (_, chunk_bytes) in &chunks {
            offsets.push(bytes);
            bytes += u64::from(*chunk_bytes);
        }
        Self { digest, bytes, path, since: Instant::now(), chunks, offsets }
    }

    /// Creates its files. Chunks arrive in any order, and would scatter a sparse file all over the disk.
    pub(super) fn allocate(&self) -> io::Result<()> {
        // A leftover may have a link in a slot, so it is never opened.
        self.remove()?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(&self.path)?;
        match fallocate(&file, FallocateFlags::empty(), 0, self.bytes) {
            Err(Errno::OPNOTSUPP) => file.set_len(self.bytes)?,
            outcome => outcome?,
        }

        let mut table = Vec::with_capacity(self.chunks.len() * ROW_BYTES);
        for (chunk, bytes) in &self.chunks {
            table.extend(chunk.0);
            table.extend(bytes.to_le_bytes());
            table.push(0);
        }
        fs::write(self.table_path(), table)
    }

    /// Reads what an earlier run has left, and which chunks are here. Returns `None` if it was not fully created.
    pub(super) fn load(path: PathBuf, digest: Digest, bytes: u64) -> io::Result<Option<(Self, Vec<bool>)>> {
        let Some(table) = optional(fs::read(path.with_extension(TABLE_EXTENSION)))? else { return Ok(None) };
        let mut chunks = Vec::new();
        let mut marks = Vec::new();
        for &[chunk @ .., a, b, c, d, mark] in table.as_chunks::<ROW_BYTES>().0 {
            chunks.push((Digest(chunk), u32::from_le_bytes([a, b, c, d])));
            marks.push(mark == 1);
        }
        let has_valid_sizes = chunks.iter().all(|(_, bytes)| u64::from(*bytes) <= SMALL_BYTES_MAX);
        let assembly = Self::new(path, digest, chunks);
        if !has_valid_sizes || assembly.bytes != bytes || fs::metadata(&assembly.path)?.len() != bytes {
            return Ok(None);
        }
        Ok(Some((assembly, marks)))
    }

    /// Returns the places of its chunks, in order.
    pub(super) fn places(self: &Arc<Self>) -> impl Iterator<Item = Place> {
        self.places_in(0..self.bytes)
    }

    /// Returns the places that have a part of this piece of the file.
    pub(super) fn places_of_piece(self: &Arc<Self>, piece: u32) -> impl Iterator<Item = Place> {
        let (offset, length) = piece_range(self.bytes, piece).unwrap_or_default();
        self.places_in(offset..offset + u64::from(length))
    }

    fn places_in(self: &Arc<Self>, bytes: Range<u64>) -> impl Iterator<Item = Place> {
        let first = self.offsets.partition_point(|offset| *offset <= bytes.start).saturating_sub(1);
        let end = self.offsets.partition_point(|offset| *offset < bytes.end);
        (first..end).map(|row| Place { assembly: Arc::clone(self), offset: self.offsets[row], row })
    }

    /// Writes chunks, and then marks them.
    pub(super) fn write(&self, chunks: &[(Place, &[u8])], durability: Durability) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        for (place, content) in chunks {
            file.write_all_at(content, place.offset)?;
        }
        if durability == Durability::Synced {
            // A publisher never sends a marked chunk again.
            file.sync_data()?;
        }

        let table = self.open_table()?;
        for (place, _) in chunks {
            place.mark(&table)?;
        }
        if durability == Durability::Synced {
            table.sync_data()?;
            sync_directory(parent(&self.path))?;
        }
        Ok(())
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        for path in [&self.table_path(), &self.path] {
            optional(fs::remove_file(path))?;
        }
        Ok(())
    }

    pub(super) fn open_table(&self) -> io::Result<File> {
        File::options().write(true).open(self.table_path())
    }

    fn table_path(&self) -> PathBuf {
        self.path.with_extension(TABLE_EXTENSION)
    }
}

impl Place {
    pub(super) fn chunk(&self) -> Digest {
        self.assembly.chunks[self.row].0
    }

    pub(super) fn bytes(&self) -> u64 {
        self.assembly.chunks[self.row].1.into()
    }

    /// Returns the pieces of the file that have a part of it.
    pub(super) fn pieces(&self) -> Range<u32> {
        let piece_bytes = u64::from(PIECE_BYTES);
        let number = |piece: u64| u32::try_from(piece).unwrap_or(u32::MAX);
        number(self.offset / piece_bytes)..number((self.offset + self.bytes()).div_ceil(piece_bytes))
    }

    pub(super) fn mark(&self, table: &File) -> io::Result<()> {
        table.write_all_at(&[1], self.mark_offset())
    }

    pub(super) fn unmark(&self) -> io::Result<()> {
        self.assembly.open_table()?.write_all_at(&[0], self.mark_offset())
    }

    fn mark_offset(&self) -> u64 {
        ((self.row + 1) * ROW_BYTES - 1) as u64
    }
}

impl PartialEq for Place {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.assembly, &other.assembly) && self.row == other.row
    }
}

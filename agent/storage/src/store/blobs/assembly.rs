//! An assembly on disk: a large file of a release, in which each chunk is stored at its final offset.
//!
//! ```text
//! assemblies/<hex>-<bytes>          the file, allocated at its full size
//! assemblies/<hex>-<bytes>.chunks   for each chunk: its digest, its size (4 bytes, little-endian), and 1 if it is here
//! ```
//! The table is written after the file and removed before it. Every read is verified, so a wrong mark costs a fetch.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use groundswell_protocol::digest::Digest;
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
        let bytes = chunks.iter().map(|(_, bytes)| u64::from(*bytes)).sum();
        Self { digest, bytes, path, since: Instant::now(), chunks }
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
        let mut offset = 0;
        self.chunks.iter().enumerate().map(move |(row, (_, bytes))| {
            let place = Place { assembly: Arc::clone(self), offset, row };
            offset += u64::from(*bytes);
            place
        })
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

        let table = File::options().write(true).open(self.table_path())?;
        for (place, _) in chunks {
            table.write_all_at(&[1], place.mark_offset())?;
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

    pub(super) fn unmark(&self) -> io::Result<()> {
        File::options().write(true).open(self.assembly.table_path())?.write_all_at(&[0], self.mark_offset())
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

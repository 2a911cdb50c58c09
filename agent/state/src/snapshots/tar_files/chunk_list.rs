//! Lists the chunks of a stream's files on the disk, so that an import's memory does not grow with its data.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;

use crate::snapshots::error::{At, SnapshotError};
use crate::snapshots::index::Part;

/// A record has a chunk's offset, its length and its digest.
const RECORD_BYTES: u64 = 8 + 8 + 32;

/// Chunks, numbered in the order of their arrival. Its file has no name, so a crash leaves nothing behind.
pub(super) struct ChunkList {
    file: File,
    /// Where the file is, for errors.
    folder: PathBuf,
    count: u32,
}

impl ChunkList {
    pub(super) fn create(folder: &Path) -> Result<Self, SnapshotError> {
        Ok(Self { file: tempfile::tempfile_in(folder).at(folder)?, folder: folder.to_owned(), count: 0 })
    }

    /// Returns the number that the next chunk gets.
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    pub(super) fn push(&mut self, offset: u64, length: u64, digest: Digest) -> Result<(), SnapshotError> {
        let record = [&offset.to_le_bytes()[..], &length.to_le_bytes(), &digest.0].concat();
        self.file.write_all_at(&record, u64::from(self.count) * RECORD_BYTES).at(&self.folder)?;
        self.count = self.count.checked_add(1).ok_or(io::ErrorKind::FileTooLarge).at(&self.folder)?;
        Ok(())
    }

    pub(super) fn parts(&self, numbers: Range<u32>) -> impl Iterator<Item = Result<Part, SnapshotError>> {
        numbers.map(|number| self.read(number).at(&self.folder))
    }

    fn read(&self, number: u32) -> io::Result<Part> {
        let mut words = [[0; 8]; 2];
        let mut digest = [0; 32];
        let start = u64::from(number) * RECORD_BYTES;
        self.file.read_exact_at(words.as_flattened_mut(), start)?;
        self.file.read_exact_at(&mut digest, start + size_of_val(&words) as u64)?;
        let [offset, length] = words.map(u64::from_le_bytes);
        Ok(Part::Chunk { offset, length, digest: Digest(digest) })
    }
}

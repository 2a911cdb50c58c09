//! The contents of a snapshot's files: chunks that snapshots share, and reflinks.
//!
//! A reflink is a copy-on-write clone of a whole file. It is made without reading the file, so its digest is computed
//! later and kept beside it.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_release::disk::sync_directory;
use rustix::fs::{SeekFrom, ioctl_ficlone, seek};
use rustix::io::Errno;

use super::error::{At, SnapshotError, optional};
use super::flush::Flush;
use super::index::Part;
use super::{Snapshots, write_durably};

/// Reflinks are hashed in blocks of this size, without those of zeros, so that holes need not be read.
const BLOCK: usize = 64 * 1024;
static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// Stores and reads the parts of one snapshot.
pub(super) struct Content {
    id: u64,
    folder: PathBuf,
    chunks: PathBuf,
}

impl Content {
    pub(super) fn of(snapshots: &Snapshots, id: u64) -> Self {
        Self { id, folder: snapshots.folder(id), chunks: snapshots.chunks() }
    }

    fn path(&self, part: &Part) -> PathBuf {
        match part {
            Part::Chunk { digest, .. } => self.chunks.join(digest.to_string()),
            Part::Reflink { number, .. } => self.folder.join(number.to_string()),
        }
    }

    fn digest_path(&self, reflink: &Part) -> PathBuf {
        self.path(reflink).with_extension("sum")
    }

    /// Whether the part's file exists with the right length. Its content is not checked.
    pub(super) fn has(&self, part: &Part) -> bool {
        let (Part::Chunk { length, .. } | Part::Reflink { length, .. }) = part;
        self.path(part).metadata().is_ok_and(|found| found.len() == *length)
    }

    pub(super) fn lacks_digest(&self, part: &Part) -> bool {
        matches!(part, Part::Reflink { .. }) && !self.digest_path(part).exists()
    }

    pub(super) fn add_chunk(
        &self,
        part: &Part,
        bytes: &[u8],
        flush: &mut Flush,
    ) -> Result<(), SnapshotError> {
        let file = File::create(self.path(part)).at(&self.chunks)?;
        file.write_all_at(bytes, 0).at(&self.chunks)?;
        flush.add(file);
        Ok(())
    }

    /// Clones `source` into the snapshot. Returns `None` if the file system cannot do it.
    pub(super) fn add_reflink(
        &self,
        source: &File,
        number: u64,
        flush: &mut Flush,
    ) -> io::Result<Option<Part>> {
        let path = self.path(&Part::Reflink { number, length: 0 });
        let file = File::create_new(&path)?;
        if ioctl_ficlone(&file, source).is_err() {
            return fs::remove_file(path).map(|()| None);
        }
        let length = file.metadata()?.len();
        flush.add(file);
        Ok(Some(Part::Reflink { number, length }))
    }

    /// Shares a part of an earlier snapshot, if it is still there.
    pub(super) fn adopt(&self, earlier: &Self, part: Part, number: u64) -> Option<Part> {
        if !earlier.has(&part) {
            return None;
        }
        let Part::Reflink { length, .. } = part else { return Some(part) };
        let own = Part::Reflink { number, length };
        fs::hard_link(earlier.path(&part), self.path(&own)).ok()?;
        // Without it, the file is hashed again.
        let _ = fs::hard_link(earlier.digest_path(&part), self.digest_path(&own));
        Some(own)
    }

    /// Removes a part that no snapshot names.
    pub(super) fn remove(&self, part: &Part) -> io::Result<()> {
        optional(fs::remove_file(self.path(part))).map(drop)
    }

    /// Verifies a part against its digest.
    pub(super) fn check(&self, part: &Part) -> Result<(), SnapshotError> {
        match part {
            Part::Chunk { digest, .. } => self.read_chunk(part, digest).map(drop),
            Part::Reflink { .. } => self.open_reflink(part).map(drop),
        }
    }

    /// Verifies a part and writes it into `target`, which errors call `shown`.
    pub(super) fn unpack(&self, part: &Part, target: &File, shown: &Path) -> Result<(), SnapshotError> {
        match part {
            Part::Chunk { offset, digest, .. } => {
                target.write_all_at(&self.read_chunk(part, digest)?, *offset)
            }
            Part::Reflink { length, .. } => {
                let source = self.open_reflink(part)?;
                target.set_len(*length).at(shown)?;
                ioctl_ficlone(target, &source)
                    .or_else(|_| for_each_block(&source, |offset, block| target.write_all_at(block, offset)))
            }
        }
        .at(shown)
    }

    /// Opens a part, and checks only its length.
    pub(super) fn open(&self, part: &Part) -> Result<File, SnapshotError> {
        let path = self.path(part);
        let file = optional(File::open(&path)).at(&path)?;
        match file {
            Some(file) if self.has(part) => Ok(file),
            _ => Err(SnapshotError::Damaged { id: self.id, path }),
        }
    }

    pub(super) fn read_chunk(&self, part: &Part, digest: &Digest) -> Result<Vec<u8>, SnapshotError> {
        let mut bytes = Vec::new();
        self.open(part)?.read_to_end(&mut bytes).at(&self.chunks)?;
        if Digest::of(&bytes) == *digest { Ok(bytes) } else { Err(self.set_aside(part)) }
    }

    /// Opens and verifies a reflink. The first reader records the digest.
    pub(super) fn open_reflink(&self, part: &Part) -> Result<File, SnapshotError> {
        let file = self.open(part)?;
        let path = self.digest_path(part);
        let mut hasher = blake3::Hasher::new();
        let hashed = for_each_block(&file, |offset, block| {
            hasher.update(&offset.to_le_bytes()).update(block);
            Ok(())
        });
        hashed.at(&self.path(part))?;
        match optional(fs::read(&path)).at(&path)? {
            Some(stored) if hasher.finalize() != stored[..] => return Err(self.set_aside(part)),
            Some(_) => {}
            // On a full disk, the next reader does it.
            None => {
                let _ = write_durably(&path, hasher.finalize().as_bytes());
            }
        }
        Ok(file)
    }

    /// Keeps later snapshots from sharing a damaged part.
    fn set_aside(&self, part: &Part) -> SnapshotError {
        let path = self.path(part);
        let _ = fs::rename(&path, path.with_extension("damaged"));
        SnapshotError::Damaged { id: self.id, path }
    }
}

/// Removes the chunks that are not `used`.
pub(super) fn retain_chunks(chunks: &Path, used: &HashSet<Digest>) -> io::Result<()> {
    for entry in fs::read_dir(chunks)? {
        let path = entry?.path();
        let digest = path.file_stem().and_then(|stem| stem.to_str()?.parse::<Digest>().ok());
        if digest.is_some_and(|digest| !used.contains(&digest)) {
            optional(fs::remove_file(path))?;
        }
    }
    sync_directory(chunks)
}

/// The first range within `rest` that is not a hole.
pub(super) fn next_data(file: &File, rest: Range<u64>) -> io::Result<Option<Range<u64>>> {
    if rest.is_empty() {
        return Ok(None);
    }
    let up_to_hole = |start| Ok(start..seek(file, SeekFrom::Hole(start))?.max(start + 1).min(rest.end));
    match seek(file, SeekFrom::Data(rest.start)).and_then(up_to_hole) {
        // Only a hole is left.
        Err(Errno::NXIO) => Ok(None),
        // The file system does not report holes.
        Err(Errno::INVAL | Errno::NOTSUP) => Ok(Some(rest)),
        data => Ok(Some(data?).filter(|data| !data.is_empty())),
    }
}

/// Calls `visit` with the offset and the bytes of each block that is not all zeros.
pub(super) fn for_each_block(
    file: &File,
    mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let length = file.metadata()?.len();
    let mut offset = 0;
    let mut buffer = vec![0; BLOCK];
    while let Some(data) = next_data(file, offset..length)? {
        offset = data.start - data.start % BLOCK as u64;
        while offset < data.end {
            let block = &mut buffer[..usize::try_from(length - offset).unwrap_or(BLOCK).min(BLOCK)];
            file.read_exact_at(block, offset)?;
            if *block != ZEROS[..block.len()] {
                visit(offset, block)?;
            }
            offset += BLOCK as u64;
        }
    }
    Ok(())
}

//! The contents of a snapshot's files: pieces that snapshots share, and reflinks.
//!
//! A reflink is a copy-on-write clone of a whole file. It is made without reading the file, so its digest is computed
//! later and kept beside it.

use std::collections::HashSet;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{io, panic, thread};

use groundswell_protocol::digest::Digest;
use groundswell_release::disk::sync_directory;
use groundswell_storage::failures::optional;
use rustix::fs::{SeekFrom, ioctl_ficlone, seek};
use rustix::io::Errno;

use super::error::{At, SnapshotError};
use super::flush::Flush;
use super::index::{Part, Piece, Segment};
use super::{Snapshots, patch, write_durably};
use crate::Format;
use crate::compression::{compress, decompress};

/// Reflinks are hashed in blocks of this size, without those of zeros, so that holes need not be read.
const BLOCK: usize = 64 * 1024;
static ZEROS: [u8; BLOCK] = [0; BLOCK];
/// A segment is patched in memory. A larger one would make fewer patches, and a smaller one would need less memory.
pub(super) const SEGMENT_MAX: usize = 8 << 20;
/// Each thread has one segment in memory.
const THREADS_MAX: usize = 4;

/// Stores and reads the parts of one snapshot.
pub(super) struct Content {
    id: u64,
    folder: PathBuf,
    format: Format,
    store: PathBuf,
}

impl Content {
    /// Opens that of a snapshot whose index exists.
    pub(super) fn of(snapshots: &Snapshots, id: u64) -> Self {
        Self::in_format(snapshots, id, snapshots.format_of(id))
    }

    pub(super) fn in_format(snapshots: &Snapshots, id: u64, format: Format) -> Self {
        Self { id, folder: snapshots.folder(id), format, store: snapshots.store(format) }
    }

    /// Returns the folder of its pieces.
    pub(super) fn store(&self) -> &Path {
        &self.store
    }

    fn path(&self, part: &Part) -> PathBuf {
        match part {
            Part::Chunk { digest, .. } => self.store.join(digest.to_string()),
            Part::Reflink { number, .. } => self.folder.join(number.to_string()),
        }
    }

    fn digest_path(&self, reflink: &Part) -> PathBuf {
        self.path(reflink).with_extension("sum")
    }

    /// Whether the part's file exists, and its length is plausible. Its content is not checked.
    pub(super) fn has(&self, part: &Part) -> bool {
        let Ok(found) = self.path(part).metadata() else { return false };
        match part {
            Part::Chunk { .. } if self.format == Format::Packed => found.len() > 0,
            Part::Chunk { length, .. } | Part::Reflink { length, .. } => found.len() == *length,
        }
    }

    pub(super) fn has_all(&self, segment: &Segment) -> bool {
        segment.pieces().all(|piece| self.has(&piece.at(0)))
    }

    pub(super) fn lacks_digest(&self, part: &Part) -> bool {
        matches!(part, Part::Reflink { .. }) && !self.digest_path(part).exists()
    }

    /// Stores a piece in the packed format, and returns how many bytes it takes.
    pub(super) fn add_chunk(
        &self,
        part: &Part,
        bytes: &[u8],
        flush: &mut Flush,
    ) -> Result<u64, SnapshotError> {
        let stored = compress(bytes).at(&self.store)?;
        let file = File::create(self.path(part)).at(&self.store)?;
        if let Err(error) = file.write_all_at(&stored, 0) {
            // The draft may go on, and would take the half for the whole.
            let _ = self.remove(part);
            return Err(error).at(&self.store);
        }
        flush.add(file);
        Ok(stored.len() as u64)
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

    /// Removes a part that no snapshot names.
    pub(super) fn remove(&self, part: &Part) -> io::Result<()> {
        if matches!(part, Part::Reflink { .. }) {
            optional(fs::remove_file(self.digest_path(part)))?;
        }
        optional(fs::remove_file(self.path(part))).map(drop)
    }

    /// Verifies a reflink and writes it into `target`, which errors call `shown`.
    pub(super) fn unpack_reflink(
        &self,
        part: &Part,
        target: &File,
        shown: &Path,
    ) -> Result<(), SnapshotError> {
        let source = self.open_reflink(part)?;
        target.set_len(source.metadata().at(shown)?.len()).at(shown)?;
        if ioctl_ficlone(target, &source).is_ok() {
            return Ok(());
        }
        for_each_block(&source, |offset, block| target.write_all_at(block, offset)).at(shown)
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

    /// Reads and verifies a piece.
    pub(super) fn read(&self, piece: Piece) -> Result<Vec<u8>, SnapshotError> {
        let bytes = self.read_unverified(piece)?;
        if Digest::of(&bytes) == piece.digest { Ok(bytes) } else { Err(self.set_aside(&piece.at(0))) }
    }

    fn read_unverified(&self, piece: Piece) -> Result<Vec<u8>, SnapshotError> {
        let path = self.path(&piece.at(0));
        let Some(stored) = optional(fs::read(&path)).at(&path)? else {
            return Err(SnapshotError::Damaged { id: self.id, path });
        };
        let bytes = match self.format {
            Format::Plain => Some(stored),
            Format::Packed => decompress(&stored),
        };
        bytes.filter(|bytes| bytes.len() as u64 == piece.length).ok_or_else(|| self.set_aside(&piece.at(0)))
    }

    /// Reads and verifies a segment.
    pub(super) fn read_segment(&self, segment: &Segment) -> Result<Vec<u8>, SnapshotError> {
        if let Ok(Some(bytes)) = self.assemble(segment)
            && Digest::of(&bytes) == segment.digest
        {
            return Ok(bytes);
        }
        // This goes on after damage, so that every bad piece is set aside.
        let mut first_error = None;
        for piece in segment.pieces() {
            first_error = first_error.or(self.read(piece).err());
        }
        Err(first_error.unwrap_or(SnapshotError::Damaged { id: self.id, path: self.folder.clone() }))
    }

    /// Returns `None` if the segment is malformed.
    fn assemble(&self, segment: &Segment) -> Result<Option<Vec<u8>>, SnapshotError> {
        let length = usize::try_from(segment.length()).unwrap_or(usize::MAX);
        if length > SEGMENT_MAX {
            return Ok(None);
        }
        let mut bytes = Vec::with_capacity(length);
        for chunk in &segment.chunks {
            bytes.extend_from_slice(&self.read_unverified(*chunk)?);
        }
        for piece in &segment.patches {
            if patch::apply(&self.read_unverified(*piece)?, &mut bytes).is_none() {
                return Ok(None);
            }
        }
        Ok(Some(bytes))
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

/// Works on the segments of the file `shown` in several threads, since a service waits. Returns the results in order.
pub(super) fn side_by_side<T: Send>(
    segments: &[Segment],
    shown: &Path,
    work: impl Fn(&Segment) -> Result<T, SnapshotError> + Sync,
) -> Result<Vec<T>, SnapshotError> {
    let work_on = |share: &[Segment]| share.iter().map(&work).collect::<Result<Vec<T>, SnapshotError>>();
    if segments.len() < 2 {
        return work_on(segments);
    }
    let threads = thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let per_thread = segments.len().div_ceil(threads);
    let (own, others) = segments.split_at(per_thread);
    thread::scope(|scope| {
        let mut workers = Vec::new();
        for share in others.chunks(per_thread) {
            workers.push(thread::Builder::new().spawn_scoped(scope, move || work_on(share)).at(shown)?);
        }
        let mut results = work_on(own)?;
        for worker in workers {
            results.extend(worker.join().unwrap_or_else(|payload| panic::resume_unwind(payload))?);
        }
        Ok(results)
    })
}

/// Removes the pieces that are not `used`.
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

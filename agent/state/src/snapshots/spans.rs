//! Follows the changes of a large file that is already stored in chunks.
//!
//! Nothing tells which pages a database has written, so its file must be read again. Scattered writes touch most
//! chunks, and storing those anew would make a frozen service wait for the disk. So only the blocks that differ are put
//! aside, in the *spill*, and chunks are made of them afterwards.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use groundswell_protocol::digest::Digest;

use super::content::Content;
use super::error::{At, SnapshotError};
use super::index::Part;
use super::limits::Limits;

/// The least that BLAKE3 hashes with all of a processor's lanes.
const BLOCK: usize = 16 * 1024;
const THREADS_MAX: usize = 8;
const SPANS_PER_THREAD_MIN: usize = 16;

/// A range of a file: a stored chunk, and the blocks in which the file has differed from it since.
pub(super) struct Span {
    pub(super) offset: u64,
    pub(super) length: u64,
    digest: Digest,
    /// Empty where no change was expected.
    blocks: Vec<Block>,
}

#[derive(Clone, Default)]
struct Block {
    digest: Option<Digest>,
    spilled_at: Option<u64>,
}

impl Span {
    pub(super) fn new(offset: u64, length: u64, digest: Digest) -> Self {
        Self { offset, length, digest, blocks: Vec::new() }
    }

    /// Remembers each block of the chunk, so that a change costs only its block.
    pub(super) fn expect_changes(&mut self, bytes: &[u8]) {
        let remember = |block: &[u8]| Block { digest: Some(Digest::of(block)), spilled_at: None };
        self.blocks = bytes.chunks(BLOCK).map(remember).collect();
    }

    pub(super) fn end(&self) -> u64 {
        self.offset + self.length
    }

    pub(super) fn chunk(&self) -> Part {
        Part::Chunk { offset: self.offset, length: self.length, digest: self.digest }
    }
}

/// A file without a name that holds changed blocks. It need not survive a crash.
pub(super) struct Spill {
    file: File,
    length: AtomicU64,
    folder: PathBuf,
}

impl Spill {
    pub(super) fn create(folder: &Path) -> Result<Self, SnapshotError> {
        let file = tempfile::tempfile_in(folder).at(folder)?;
        Ok(Self { file, length: AtomicU64::new(0), folder: folder.to_owned() })
    }

    /// Brings the spans up to date with `file`, on several cores. Drops those that it no longer has.
    pub(super) fn follow(
        &self,
        file: &File,
        spans: &mut Vec<Span>,
        limits: &Limits,
        shown: &Path,
    ) -> Result<(), SnapshotError> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
        let per_thread = spans.len().div_ceil(threads).max(SPANS_PER_THREAD_MIN);
        let shares = spans.chunks_mut(per_thread);
        std::thread::scope(|scope| -> Result<(), SnapshotError> {
            let mut workers = Vec::new();
            for share in shares {
                let work = move || self.follow_share(file, share, limits, shown);
                workers.push(std::thread::Builder::new().spawn_scoped(scope, work).at(shown)?);
            }
            for worker in workers {
                worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            }
            Ok(())
        })?;
        spans.retain(|span| span.length > 0);
        Ok(())
    }

    fn follow_share(
        &self,
        file: &File,
        spans: &mut [Span],
        limits: &Limits,
        shown: &Path,
    ) -> Result<(), SnapshotError> {
        let mut buffer = Vec::new();
        for span in spans {
            limits.check_time()?;
            limits.check_room(&self.folder)?;
            let length = usize::try_from(span.length).map_err(io::Error::other).at(shown)?;
            if buffer.len() < length {
                buffer = vec![0_u8; length];
            }
            match file.read_exact_at(&mut buffer[..length], span.offset) {
                Ok(()) => self.keep_differences(span, &buffer[..length]).at(&self.folder)?,
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => span.length = 0,
                Err(error) => return Err(error).at(shown),
            }
        }
        Ok(())
    }

    fn keep_differences(&self, span: &mut Span, bytes: &[u8]) -> io::Result<()> {
        if span.blocks.is_empty() {
            if Digest::of(bytes) == span.digest {
                return Ok(());
            }
            span.blocks = vec![Block::default(); bytes.len().div_ceil(BLOCK)];
        }
        for (block, present) in span.blocks.iter_mut().zip(bytes.chunks(BLOCK)) {
            let digest = Some(Digest::of(present));
            if digest != block.digest {
                let allocate = || self.length.fetch_add(BLOCK as u64, Ordering::Relaxed);
                self.file.write_all_at(present, *block.spilled_at.get_or_insert_with(allocate))?;
                block.digest = digest;
            }
        }
        Ok(())
    }

    /// Returns a span's bytes as they were last read, or `None` if its chunk has them.
    pub(super) fn changed_bytes(
        &self,
        span: &Span,
        content: &Content,
    ) -> Result<Option<Vec<u8>>, SnapshotError> {
        if span.blocks.iter().all(|block| block.spilled_at.is_none()) {
            return Ok(None);
        }
        let mut bytes = content.read_chunk(&span.chunk(), &span.digest)?;
        for (block, target) in span.blocks.iter().zip(bytes.chunks_mut(BLOCK)) {
            if let Some(offset) = block.spilled_at {
                self.file.read_exact_at(target, offset).at(&self.folder)?;
            }
        }
        Ok(Some(bytes))
    }

    /// Forgets all blocks, so that no sync waits for them.
    pub(super) fn clear(&self) -> Result<(), SnapshotError> {
        self.file.set_len(0).at(&self.folder)
    }
}

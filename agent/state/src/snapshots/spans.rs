//! Follows the changes of a large file that is already stored in segments.
//!
//! Nothing tells which pages a database has written, so its file must be read again. Scattered writes touch most
//! segments, and patching those would make a frozen service wait. So only the blocks that differ are put aside, in the
//! *spill*, and patches are made of them afterwards.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use groundswell_protocol::digest::Digest;

use super::content::Content;
use super::error::{At, SnapshotError};
use super::index::Segment;
use super::limits::Limits;

/// The least that BLAKE3 hashes with all of a processor's lanes.
const BLOCK: usize = 16 * 1024;
const THREADS_MAX: usize = 8;
/// It fits into a processor's cache.
const READ_AT_ONCE: usize = 16 * BLOCK;

/// A range of a file: a stored segment, and the blocks in which the file has differed from it since.
pub(super) struct Span {
    pub(super) segment: Segment,
    /// Empty where no change was expected.
    blocks: Vec<Block>,
    /// The file has become too short for it.
    is_gone: bool,
}

#[derive(Clone, Default)]
struct Block {
    digest: Option<Digest>,
    spilled_at: Option<u64>,
}

impl Span {
    pub(super) fn new(segment: Segment) -> Self {
        Self { segment, blocks: Vec::new(), is_gone: false }
    }

    /// Returns a copy that can be followed without changing what this one stands for.
    pub(super) fn without_spill(&self) -> Self {
        let unspilled =
            |block: &Block| if block.spilled_at.is_some() { Block::default() } else { block.clone() };
        Self { blocks: self.blocks.iter().map(unspilled).collect(), ..Self::new(self.segment.clone()) }
    }

    /// Remembers each block of the segment, so that a change costs only its block.
    pub(super) fn expect_changes(&mut self, bytes: &[u8]) {
        let remember = |block: &[u8]| Block { digest: Some(Digest::of(block)), spilled_at: None };
        self.blocks = bytes.chunks(BLOCK).map(remember).collect();
    }

    pub(super) fn end(&self) -> u64 {
        self.segment.end()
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
        let per_thread = spans.len().div_ceil(threads).max(1);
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
        spans.retain(|span| !span.is_gone);
        Ok(())
    }

    fn follow_share(
        &self,
        file: &File,
        spans: &mut [Span],
        limits: &Limits,
        shown: &Path,
    ) -> Result<(), SnapshotError> {
        let mut buffer = vec![0_u8; READ_AT_ONCE];
        for span in spans {
            limits.check_time()?;
            limits.check_room(&self.folder)?;
            match self.follow_span(file, span, &mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => span.is_gone = true,
                followed => followed.at(shown)?,
            }
        }
        Ok(())
    }

    fn follow_span(&self, file: &File, span: &mut Span, buffer: &mut [u8]) -> io::Result<()> {
        if span.blocks.is_empty() {
            let mut hasher = blake3::Hasher::new();
            read_in_parts(file, &span.segment, buffer, |_, bytes| {
                hasher.update(bytes);
                Ok(())
            })?;
            if Digest(hasher.finalize().into()) == span.segment.digest {
                return Ok(());
            }
            let length = usize::try_from(span.segment.length()).map_err(io::Error::other)?;
            span.blocks = vec![Block::default(); length.div_ceil(BLOCK)];
        }
        let blocks = &mut span.blocks;
        read_in_parts(file, &span.segment, buffer, |start, bytes| {
            self.keep_differences(&mut blocks[start / BLOCK..], bytes)
        })
    }

    fn keep_differences(&self, blocks: &mut [Block], bytes: &[u8]) -> io::Result<()> {
        for (block, present) in blocks.iter_mut().zip(bytes.chunks(BLOCK)) {
            let digest = Some(Digest::of(present));
            if digest != block.digest {
                let allocate = || self.length.fetch_add(BLOCK as u64, Ordering::Relaxed);
                self.file.write_all_at(present, *block.spilled_at.get_or_insert_with(allocate))?;
                block.digest = digest;
            }
        }
        Ok(())
    }

    /// Returns a span's bytes as they were last read, or `None` if its segment has them.
    pub(super) fn changed_bytes(
        &self,
        span: &Span,
        content: &Content,
    ) -> Result<Option<Vec<u8>>, SnapshotError> {
        if span.blocks.iter().all(|block| block.spilled_at.is_none()) {
            return Ok(None);
        }
        let mut bytes = content.read_segment(&span.segment)?;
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

/// Reads the range of a segment from `file`, and gives `visit` each part with its distance from the start.
fn read_in_parts(
    file: &File,
    segment: &Segment,
    buffer: &mut [u8],
    mut visit: impl FnMut(usize, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let length = usize::try_from(segment.length()).map_err(io::Error::other)?;
    for start in (0..length).step_by(READ_AT_ONCE) {
        let part = &mut buffer[..READ_AT_ONCE.min(length - start)];
        file.read_exact_at(part, segment.offset + start as u64)?;
        visit(start, part)?;
    }
    Ok(())
}

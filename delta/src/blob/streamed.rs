//! The files of a tree whose bodies are streamed: their sources, the size that they will have, and their verification.

use std::cell::RefCell;
use std::io::{self, Write};

use super::files::{File, changed_files, files};
use super::make::DiffError;
use crate::access::{ReadAt, ReadTree, load};
use crate::formats::streaming::{STREAMED_BYTES_MIN, Streamer};
use crate::limits::{BUFFER_BYTES, LOADED_BYTES_MAX, WORK_FACTOR};
use crate::tree::Tree;

/// How many old files are sampled for one that has a new path.
const CANDIDATES_MAX: usize = 8;
const NO_SOURCE: &Vec<u8> = &Vec::new();

pub(super) struct StreamedFile<'a> {
    pub(super) new: File<'a>,
    pub(super) source: Option<File<'a>>,
    streamer: Streamer,
}

/// Estimates how many bytes the [streamed](crate::is_streamed) files add to the delta between two trees. It reads only
/// headers and samples, about 16 MiB of a file.
pub fn forecast(
    old: &Tree,
    old_files: &impl ReadTree,
    new: &Tree,
    new_files: &impl ReadTree,
) -> Result<u64, DiffError> {
    let streamed = find(old, old_files, &changed_files(old, new), new_files)?;
    streamed.iter().map(|file| file.estimate(old_files, new_files)).sum()
}

/// Returns those of the `changed` files that are streamed, each with the old file that predicts it best.
pub(super) fn find<'a>(
    old: &'a Tree,
    old_files: &impl ReadTree,
    changed: &[File<'a>],
    new_files: &impl ReadTree,
) -> Result<Vec<StreamedFile<'a>>, DiffError> {
    let mut found = Vec::new();
    for &new in changed.iter().filter(|file| file.bytes >= STREAMED_BYTES_MIN) {
        let Some(streamer) = Streamer::of(&open(new_files, &new)?, LOADED_BYTES_MAX) else { continue };
        let from = |source| StreamedFile { new, source, streamer };
        let mut sources = candidates(old, old_files, &new)?;
        if sources.len() > 1 {
            sources.sort_by_cached_key(|source| {
                from(Some(*source)).estimate(old_files, new_files).unwrap_or(u64::MAX)
            });
        }
        found.push(from(sources.first().copied()));
    }
    Ok(found)
}

/// Returns the old weights at the same path, or else those that are nearest in name and size.
fn candidates<'a>(
    old: &'a Tree,
    old_files: &impl ReadTree,
    new: &File<'_>,
) -> Result<Vec<File<'a>>, DiffError> {
    let path = &new.entry.path;
    // A larger source could exceed the work budget.
    let sizes = new.bytes / WORK_FACTOR..=new.bytes * WORK_FACTOR;
    let mut nearest: Vec<_> = files(old).filter(|file| sizes.contains(&file.bytes)).collect();
    nearest.sort_by_key(|file| {
        (file.entry.path != *path, file.entry.path.name() != path.name(), file.bytes.abs_diff(new.bytes))
    });
    let mut found = Vec::new();
    for file in nearest.into_iter().take(CANDIDATES_MAX) {
        if Streamer::of(&open(old_files, &file)?, 0).is_none() {
            continue;
        }
        found.push(file);
        if file.entry.path == *path {
            break;
        }
    }
    Ok(found)
}

impl StreamedFile<'_> {
    fn estimate(&self, old_files: &impl ReadTree, new_files: &impl ReadTree) -> Result<u64, DiffError> {
        let new = open(new_files, &self.new)?;
        let estimate = match &self.source {
            Some(source) => self.streamer.estimate(&open(old_files, source)?, &new),
            None => self.streamer.estimate(NO_SOURCE, &new),
        };
        estimate.map_err(|error| unreadable(&self.new, error))
    }

    /// Writes the body, and verifies both files against their trees in the same pass.
    pub(super) fn write(
        &self,
        old_files: &impl ReadTree,
        new_files: &impl ReadTree,
        threads: usize,
        on_progress: &mut dyn FnMut(u64),
        out: &mut dyn Write,
    ) -> Result<(), DiffError> {
        let new = HashedFile::open(new_files, self.new)?;
        let source = self.source.map(|source| HashedFile::open(old_files, source)).transpose()?;
        let old: &dyn ReadAt = match &source {
            Some(source) => source,
            None => NO_SOURCE,
        };
        let written = self.streamer.write(old, &new, threads, on_progress, out);
        written.map_err(|error| error.downcast().unwrap_or_else(DiffError::Write))?;
        if let Some(source) = source {
            source.verify()?;
        }
        new.verify()
    }
}

/// Hashes a file as far as it has been read.
struct HashedFile<'a, F> {
    expected: File<'a>,
    file: F,
    hasher: RefCell<blake3::Hasher>,
}

impl<'a, F: ReadAt> HashedFile<'a, F> {
    fn open(files: &impl ReadTree<File = F>, expected: File<'a>) -> Result<Self, DiffError> {
        Ok(Self { expected, file: open(files, &expected)?, hasher: RefCell::default() })
    }

    /// Hashes what the reader has skipped before `end`.
    fn catch_up(&self, end: u64) -> io::Result<()> {
        let mut hasher = self.hasher.borrow_mut();
        for at in (hasher.count()..end).step_by(BUFFER_BYTES) {
            hasher.update(&load(&self.file, at..end.min(at + BUFFER_BYTES as u64))?);
        }
        Ok(())
    }

    fn read_and_hash(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)?;
        self.catch_up(offset)?;
        let mut hasher = self.hasher.borrow_mut();
        let hashed = usize::try_from(hasher.count() - offset).unwrap_or(usize::MAX);
        hasher.update(buffer.get(hashed..).unwrap_or_default());
        Ok(())
    }

    fn verify(self) -> Result<(), DiffError> {
        self.catch_up(self.file.size()).map_err(|error| unreadable(&self.expected, error))?;
        if self.hasher.into_inner().finalize() != *self.expected.digest {
            return Err(DiffError::Changed { file: self.expected.entry.path.clone() });
        }
        Ok(())
    }
}

impl<F: ReadAt> ReadAt for HashedFile<'_, F> {
    fn size(&self) -> u64 {
        self.file.size()
    }

    /// An error holds a [`DiffError`], which tells it from one of writing.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_and_hash(buffer, offset)
            .map_err(|error| io::Error::other(unreadable(&self.expected, error)))
    }
}

fn open<T: ReadTree>(files: &T, file: &File<'_>) -> Result<T::File, DiffError> {
    files.open(&file.entry.path).map_err(|error| unreadable(file, error))
}

fn unreadable(file: &File<'_>, error: io::Error) -> DiffError {
    DiffError::Read { file: file.entry.path.clone(), error }
}

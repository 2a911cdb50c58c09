//! Traits for file access. This crate opens no file itself.
//!
//! The implementer decides what a path refers to (a slot directory, an archive, memory), and must not follow the tree's
//! symbolic links when resolving it.

use std::borrow::Cow;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use crate::tree::{Entry, EntryKind, Private, TreePath};

/// An entry returned by [`ReadTree::list`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    pub path: TreePath,
    pub kind: ListedKind,
    /// Permissions, if not world-readable.
    pub private: Option<Private>,
}

/// An entry's type, as known without reading its content.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListedKind {
    Directory,
    Symlink {
        target: String,
    },
    File {
        /// Whether its owner may execute it.
        executable: bool,
    },
}

/// Read access to a tree of files.
pub trait ReadTree {
    type File: ReadAt;

    /// Lists all directories (except the root), links and files, in any order. Fails on any other file type.
    fn list(&self) -> io::Result<Vec<Listed>>;

    /// Fails if the path is not a regular file.
    fn open(&self, path: &TreePath) -> io::Result<Self::File>;

    /// Returns a file's entry if that is known already, so that [`scan`](crate::scan()) need not read the file.
    fn indexed(&self, _path: &TreePath) -> Option<EntryKind> {
        None
    }
}

/// The destination of a new tree. A directory is always created before its contents.
pub trait WriteTree {
    /// If dropped without [`finish`](Self::finish), it must never appear as a complete file.
    type File: Write;

    /// Creates a directory whose parent exists. Private permissions must hold from creation.
    fn directory(&mut self, path: &TreePath, private: Option<Private>) -> io::Result<()>;

    /// Makes a symbolic link, whose target has been checked to stay inside the tree.
    fn symlink(&mut self, path: &TreePath, target: &str) -> io::Result<()>;

    /// Creates a file that does not exist yet. Private permissions must hold from creation.
    fn create(
        &mut self,
        path: &TreePath,
        executable: bool,
        private: Option<Private>,
    ) -> io::Result<Self::File>;

    /// Called once the file is fully written and its digest verified.
    fn finish(&mut self, file: Self::File) -> io::Result<()>;

    /// Offers to make a file from an identical one that the destination has. If it returns true, the file is finished,
    /// and the destination answers for its content.
    fn reuse(&mut self, _file: &Entry) -> io::Result<bool> {
        Ok(false)
    }
}

/// Random access to bytes of known size: an old file, a delta, scratch space.
///
/// Files are read rather than mapped, so truncation gives an error instead of a signal and memory use stays bounded.
pub trait ReadAt {
    fn size(&self) -> u64;

    /// Fails with [`UnexpectedEof`](io::ErrorKind::UnexpectedEof) if the buffer cannot be filled.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// The full content if it is already in memory, which saves a copy.
    fn in_memory(&self) -> Option<&[u8]> {
        None
    }
}

impl<T: ReadAt + ?Sized> ReadAt for &T {
    fn in_memory(&self) -> Option<&[u8]> {
        (**self).in_memory()
    }

    fn size(&self) -> u64 {
        (**self).size()
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        (**self).read_exact_at(buffer, offset)
    }
}

impl<T: ReadAt + ?Sized> ReadAt for Box<T> {
    fn in_memory(&self) -> Option<&[u8]> {
        (**self).in_memory()
    }

    fn size(&self) -> u64 {
        (**self).size()
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        (**self).read_exact_at(buffer, offset)
    }
}

impl ReadAt for [u8] {
    fn in_memory(&self) -> Option<&[u8]> {
        Some(self)
    }

    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let start = usize::try_from(offset).ok();
        let part = start.and_then(|start| self.get(start..)?.get(..buffer.len()));
        buffer.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

impl ReadAt for Vec<u8> {
    fn in_memory(&self) -> Option<&[u8]> {
        Some(self)
    }

    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.as_slice().read_exact_at(buffer, offset)
    }
}

/// A regular file, with the size that it had when it was opened.
#[derive(Debug)]
pub struct OpenFile {
    file: std::fs::File,
    bytes: u64,
}

impl OpenFile {
    pub fn new(file: std::fs::File) -> io::Result<Self> {
        let bytes = file.metadata()?.len();
        Ok(Self { file, bytes })
    }
}

impl ReadAt for OpenFile {
    fn size(&self) -> u64 {
        self.bytes
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }
}

/// Temporary storage for decompressed containers and files of intermediate versions.
pub trait Scratch {
    /// Creates an empty file that is deleted on drop.
    fn file(&self) -> io::Result<Box<dyn ScratchFile>>;
}

/// A file that is written sequentially, then read at random.
pub trait ScratchFile: Write + ReadAt {}

impl<F: Write + ReadAt> ScratchFile for F {}

/// Scratch files in memory: for small files and tests.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScratchMemory;

impl Scratch for ScratchMemory {
    fn file(&self) -> io::Result<Box<dyn ScratchFile>> {
        Ok(Box::new(Vec::new()))
    }
}

/// Reads a range into memory.
pub(crate) fn load(source: &dyn ReadAt, range: Range<u64>) -> io::Result<Vec<u8>> {
    let bytes = range.end.checked_sub(range.start).and_then(|bytes| usize::try_from(bytes).ok());
    let mut loaded = vec![0; bytes.ok_or(io::ErrorKind::UnexpectedEof)?];
    source.read_exact_at(&mut loaded, range.start)?;
    Ok(loaded)
}

/// Borrows the range if it is in memory; otherwise loads it.
pub(crate) fn view(source: &dyn ReadAt, range: Range<u64>) -> io::Result<Cow<'_, [u8]>> {
    let Some(all) = source.in_memory() else { return load(source, range).map(Cow::Owned) };
    let to_index = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
    let part = all.get(to_index(range.start)..to_index(range.end));
    part.map(Cow::Borrowed).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

//! Caches files of intermediate versions until the next delta has read them: in memory up to a limit, then in scratch
//! space.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};

use crate::access::{Listed, ReadAt, ReadTree, Scratch, ScratchFile, WriteTree};
use crate::blob::{FilesByDigest, file};
use crate::limits::BUFFER_BYTES;
use crate::tree::{EntryKind, Private, Tree, TreePath};

const EMPTY: &Vec<u8> = &Vec::new();

pub(super) type Digests = BTreeSet<[u8; 32]>;

/// Keyed by digest.
pub(super) struct FileCache<S> {
    files: BTreeMap<[u8; 32], CachedFile<S>>,
    in_memory: u64,
}

enum CachedFile<S> {
    Memory(Vec<u8>),
    Scratch(S),
}

impl<S> FileCache<S> {
    pub(super) fn new() -> Self {
        Self { files: BTreeMap::new(), in_memory: 0 }
    }

    /// The unused part of the limit `memory`.
    pub(super) fn free_memory(&self, memory: u64) -> u64 {
        memory.saturating_sub(self.in_memory)
    }

    pub(super) fn merge(&mut self, more: Self) {
        self.files.extend(more.files);
        self.in_memory += more.in_memory;
    }

    /// Drops all files that are not wanted any more.
    pub(super) fn retain(&mut self, wanted: &Digests) {
        let in_memory = &mut self.in_memory;
        self.files.retain(|digest, kept| {
            let stays = wanted.contains(digest);
            if let (false, CachedFile::Memory(bytes)) = (stays, kept) {
                *in_memory -= bytes.len() as u64;
            }
            stays
        });
    }
}

/// Reads an intermediate version: from the old files where possible, otherwise from the cache.
pub(super) struct VersionView<'a, O, S> {
    pub(super) tree: &'a Tree,
    pub(super) old: &'a FilesByDigest<'a>,
    pub(super) old_files: &'a O,
    pub(super) cache: &'a FileCache<S>,
}

pub(super) enum ViewFile<'a, F, S> {
    Old(F),
    Memory(&'a Vec<u8>),
    Scratch(&'a S),
}

impl<'a, O: ReadTree, S: ReadAt> ReadTree for VersionView<'a, O, S> {
    type File = ViewFile<'a, O::File, S>;

    fn list(&self) -> io::Result<Vec<Listed>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn open(&self, path: &TreePath) -> io::Result<Self::File> {
        let entry = self.tree.get(path).ok_or(io::ErrorKind::NotFound)?;
        let EntryKind::File { bytes, digest, .. } = &entry.kind else {
            return Err(io::ErrorKind::NotFound.into());
        };
        if *bytes == 0 {
            return Ok(ViewFile::Memory(EMPTY));
        }
        if let Some(old) = self.old.get(digest) {
            return self.old_files.open(&old.entry.path).map(ViewFile::Old);
        }
        match self.cache.files.get(digest.as_bytes()) {
            Some(CachedFile::Memory(bytes)) => Ok(ViewFile::Memory(bytes)),
            Some(CachedFile::Scratch(file)) => Ok(ViewFile::Scratch(file)),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

impl<F: ReadAt, S: ReadAt> ReadAt for ViewFile<'_, F, S> {
    fn size(&self) -> u64 {
        match self {
            Self::Old(file) => file.size(),
            Self::Memory(bytes) => bytes.size(),
            Self::Scratch(file) => file.size(),
        }
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            Self::Old(file) => file.read_exact_at(buffer, offset),
            Self::Memory(bytes) => bytes.read_exact_at(buffer, offset),
            Self::Scratch(file) => file.read_exact_at(buffer, offset),
        }
    }
}

/// Receives an intermediate version and caches the wanted files.
pub(super) struct CacheWriter<'a> {
    tree: &'a Tree,
    wanted: &'a Digests,
    scratch: &'a dyn Scratch,
    free_memory: u64,
    pub(super) cache: FileCache<Box<dyn ScratchFile>>,
}

pub(super) enum PendingFile<S: Write> {
    Discard,
    Memory([u8; 32], Vec<u8>),
    Scratch([u8; 32], BufWriter<S>),
}

impl<'a> CacheWriter<'a> {
    pub(super) fn new(
        tree: &'a Tree,
        wanted: &'a Digests,
        scratch: &'a dyn Scratch,
        free_memory: u64,
    ) -> Self {
        Self { tree, wanted, scratch, free_memory, cache: FileCache::new() }
    }
}

impl WriteTree for CacheWriter<'_> {
    type File = PendingFile<Box<dyn ScratchFile>>;

    fn directory(&mut self, _: &TreePath, _: Option<Private>) -> io::Result<()> {
        Ok(())
    }

    fn symlink(&mut self, _: &TreePath, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn create(&mut self, path: &TreePath, _: bool, _: Option<Private>) -> io::Result<Self::File> {
        let at = self.tree.entries().binary_search_by(|entry| entry.path.cmp(path));
        let at = at.ok().and_then(|at| u32::try_from(at).ok());
        let file = at.and_then(|at| file(self.tree, at)).ok_or(io::ErrorKind::NotFound)?;
        let digest = *file.digest.as_bytes();
        if !self.wanted.contains(&digest) || self.cache.files.contains_key(&digest) {
            return Ok(PendingFile::Discard);
        }
        if let Some(remaining) = self.free_memory.checked_sub(file.bytes) {
            self.free_memory = remaining;
            return Ok(PendingFile::Memory(digest, Vec::new()));
        }
        let out = BufWriter::with_capacity(BUFFER_BYTES, self.scratch.file()?);
        Ok(PendingFile::Scratch(digest, out))
    }

    fn finish(&mut self, file: Self::File) -> io::Result<()> {
        let (digest, kept) = match file {
            PendingFile::Discard => return Ok(()),
            PendingFile::Memory(digest, bytes) => {
                self.cache.in_memory += bytes.len() as u64;
                (digest, CachedFile::Memory(bytes))
            }
            PendingFile::Scratch(digest, out) => {
                (digest, CachedFile::Scratch(out.into_inner().map_err(io::IntoInnerError::into_error)?))
            }
        };
        self.cache.files.insert(digest, kept);
        Ok(())
    }
}

impl<S: Write> Write for PendingFile<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Discard => Ok(bytes.len()),
            Self::Memory(_, held) => held.write(bytes),
            Self::Scratch(_, out) => out.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Discard | Self::Memory(..) => Ok(()),
            Self::Scratch(_, out) => out.flush(),
        }
    }
}

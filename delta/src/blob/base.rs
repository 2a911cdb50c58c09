//! Reads a group's source files as one concatenated file.

use std::io;

use crate::access::{ReadAt, ReadTree};
use crate::error::Reason;
use crate::hashing::hash_reader;
use crate::limits::{BASE_LOADED_BYTES_MAX, SOURCES_MAX};
use crate::reading::Reading;
use crate::tree::Tree;

use super::files::{File, file};

/// The old side of a group's patch.
pub(super) enum Base<F> {
    /// Small files in memory, all verified.
    Loaded(Vec<u8>),
    /// Up to [`SOURCES_MAX`] files of any size.
    Open(Concatenated<F>),
}

impl<F: ReadAt> Base<F> {
    /// Opens the files at these entries of the old tree.
    pub(super) fn open(
        old: &Tree,
        old_files: &impl ReadTree<File = F>,
        sources: &[u32],
    ) -> Result<Self, Reason> {
        let sources = resolve_sources(old, sources)?;
        let bytes = sources.iter().try_fold(0_u64, |sum, source| sum.checked_add(source.bytes));
        if bytes.is_some_and(|bytes| bytes <= BASE_LOADED_BYTES_MAX) {
            return load(old_files, &sources).map(Self::Loaded);
        }
        if sources.len() > SOURCES_MAX {
            return Err(Reason::Malformed("a group is made from too many old files"));
        }
        let opened: Result<_, _> = sources.iter().map(|source| open(old_files, source)).collect();
        Ok(Self::Open(Concatenated::new(opened?)))
    }

    /// Called after a patch produced wrong bytes. Fails if a source file has changed.
    pub(super) fn verify_sources(&self, old: &Tree, sources: &[u32]) -> Result<(), Reason> {
        let Self::Open(joined) = self else { return Ok(()) };
        for (source, (_, opened)) in resolve_sources(old, sources)?.iter().zip(&joined.parts) {
            let found = hash_reader(Reading::new(opened)).map_err(Reason::from_old)?;
            if found != (source.bytes, *source.digest) {
                return Err(Reason::OldChanged);
            }
        }
        Ok(())
    }
}

impl<F: ReadAt> ReadAt for Base<F> {
    fn size(&self) -> u64 {
        match self {
            Self::Loaded(bytes) => bytes.size(),
            Self::Open(joined) => joined.size(),
        }
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            Self::Loaded(bytes) => bytes.read_exact_at(buffer, offset),
            Self::Open(joined) => joined.read_exact_at(buffer, offset),
        }
    }

    fn in_memory(&self) -> Option<&[u8]> {
        match self {
            Self::Loaded(bytes) => bytes.in_memory(),
            Self::Open(_) => None,
        }
    }
}

fn resolve_sources<'a>(old: &'a Tree, sources: &[u32]) -> Result<Vec<File<'a>>, Reason> {
    let files = sources.iter().map(|at| file(old, *at));
    files.collect::<Option<_>>().ok_or(Reason::Malformed("it names an old file that does not exist"))
}

/// Opens an old file and checks its size against the tree.
pub(super) fn open<F: ReadAt>(old_files: &impl ReadTree<File = F>, old: &File<'_>) -> Result<F, Reason> {
    let file = old_files.open(&old.entry.path).map_err(Reason::OldUnreadable)?;
    if file.size() != old.bytes {
        return Err(Reason::OldChanged);
    }
    Ok(file)
}

/// Loads and verifies files. The caller has bounded their total size.
fn load(old_files: &impl ReadTree, sources: &[File<'_>]) -> Result<Vec<u8>, Reason> {
    let mut loaded = Vec::new();
    for source in sources {
        let file = open(old_files, source)?;
        let start = loaded.len();
        loaded.resize(start + usize::try_from(source.bytes).unwrap_or(usize::MAX), 0);
        let part = loaded.get_mut(start..).unwrap_or_default();
        file.read_exact_at(part, 0).map_err(Reason::from_old)?;
        if blake3::hash(part) != *source.digest {
            return Err(Reason::OldChanged);
        }
    }
    Ok(loaded)
}

pub(super) struct Concatenated<F> {
    /// Each file with its end offset.
    parts: Vec<(u64, F)>,
}

impl<F: ReadAt> Concatenated<F> {
    fn new(files: Vec<F>) -> Self {
        let mut end = 0_u64;
        let parts = files.into_iter().map(|file| {
            end = end.saturating_add(file.size());
            (end, file)
        });
        Self { parts: parts.collect() }
    }
}

impl<F: ReadAt> ReadAt for Concatenated<F> {
    fn size(&self) -> u64 {
        self.parts.last().map_or(0, |(end, _)| *end)
    }

    fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            let at = self.parts.partition_point(|(end, _)| *end <= offset);
            let (end, file) = self.parts.get(at).ok_or(io::ErrorKind::UnexpectedEof)?;
            let left = end - offset;
            let length = usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
            let (now, later) = buffer.split_at_mut(length);
            file.read_exact_at(now, file.size() - left)?;
            buffer = later;
            offset += length as u64;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::memory::MemoryTree;
    use crate::scan;

    #[test]
    fn concatenated_files_read_as_one() {
        let row = Concatenated::new(vec![vec![1, 2], vec![], vec![3], vec![4, 5, 6]]);
        assert_eq!(row.size(), 6);
        for start in 0..6_u8 {
            for end in start..=6 {
                let mut buffer = vec![0; usize::from(end - start)];
                row.read_exact_at(&mut buffer, u64::from(start)).unwrap();
                assert_eq!(buffer, (start + 1..=end).collect::<Vec<_>>());
            }
        }
        assert!(row.read_exact_at(&mut [0; 2], 5).is_err());
        assert!(row.read_exact_at(&mut [0], u64::MAX).is_err());
    }

    #[test]
    fn small_sources_are_verified_on_load_and_large_ones_on_request() {
        let half = usize::try_from(BASE_LOADED_BYTES_MAX / 2).unwrap();
        for (bytes, is_loaded) in [(half, true), (half + 1, false)] {
            let files = MemoryTree::default().with("a", vec![1; bytes]).with("b", vec![2; bytes]);
            let tree = scan(&files).unwrap();
            let base = Base::open(&tree, &files, &[1, 0]).unwrap();
            assert_eq!(matches!(base, Base::Loaded(_)), is_loaded);
            let mut middle = [0; 2];
            base.read_exact_at(&mut middle, bytes as u64 - 1).unwrap();
            assert_eq!(middle, [2, 1]);
            base.verify_sources(&tree, &[1, 0]).unwrap();
            let changed = files.with("b", vec![3; bytes]);
            let opened = Base::open(&tree, &changed, &[1, 0]);
            let outcome = opened.and_then(|base| base.verify_sources(&tree, &[1, 0]));
            assert_matches!(outcome, Err(Reason::OldChanged));
            assert!(Base::open(&tree, &changed, &[0; 9]).is_err());
        }
    }
}

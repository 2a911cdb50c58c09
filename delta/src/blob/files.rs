//! Looks up a tree's files by entry index or by digest.

use std::collections::BTreeMap;

use blake3::Hash;

use crate::tree::{ChunkRef, Entry, EntryKind, Tree};

#[derive(Clone, Copy)]
pub(crate) struct File<'a> {
    /// Index into the tree's entries.
    pub(crate) at: u32,
    pub(crate) entry: &'a Entry,
    pub(crate) executable: bool,
    pub(crate) bytes: u64,
    pub(crate) digest: &'a Hash,
    pub(crate) chunks: &'a [ChunkRef],
}

/// `None` if the entry is missing or is not a file.
pub(crate) fn file(tree: &Tree, at: u32) -> Option<File<'_>> {
    let entry = tree.entries().get(at as usize)?;
    match &entry.kind {
        EntryKind::File { executable, bytes, digest, chunks } => {
            Some(File { at, entry, executable: *executable, bytes: *bytes, digest, chunks })
        }
        EntryKind::Directory | EntryKind::Symlink { .. } => None,
    }
}

/// All files, in the tree's order.
pub(crate) fn files(tree: &Tree) -> impl Iterator<Item = File<'_>> {
    (0..).zip(tree.entries()).filter_map(|(at, _)| file(tree, at))
}

/// The files of `new` with content that `old` lacks, in the tree's order.
pub(super) fn changed_files<'a>(old: &Tree, new: &'a Tree) -> Vec<File<'a>> {
    let known = FilesByDigest::new(old);
    files(new).filter(|file| file.bytes > 0 && known.get(file.digest).is_none()).collect()
}

pub(crate) struct FilesByDigest<'a> {
    first: BTreeMap<[u8; 32], File<'a>>,
}

impl<'a> FilesByDigest<'a> {
    pub(crate) fn new(tree: &'a Tree) -> Self {
        let mut first = BTreeMap::new();
        for file in files(tree) {
            first.entry(*file.digest.as_bytes()).or_insert(file);
        }
        Self { first }
    }

    /// The first file with this content.
    pub(crate) fn get(&self, digest: &Hash) -> Option<File<'a>> {
        self.first.get(digest.as_bytes()).copied()
    }
}

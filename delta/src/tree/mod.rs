//! [`Tree`]: the canonical index of a version's files, identified by its digest.
//!
//! Every `Tree`, built or decoded, has passed the checks in `rules`. It deliberately omits owners, times, hard links,
//! devices and all permissions but "executable" and [`Private`], so the digest does not depend on how the files were
//! unpacked.

mod encoding;
mod error;
mod path;
mod private;
mod rules;

use blake3::Hash;

pub use encoding::{TREE_MAGIC, TREE_VERSION, TREE_VERSION_PRIVATE};
pub use error::TreeError;
pub use path::{PathError, TreePath};
pub use private::Private;

/// A version's files. Entries are strictly sorted by path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tree {
    entries: Vec<Entry>,
    /// Cached, because progress reporting reads it for every file.
    bytes: u64,
}

/// A file, directory or symbolic link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub path: TreePath,
    pub kind: EntryKind,
    /// Permissions, if not world-readable.
    pub private: Option<Private>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// Every directory has an entry, empty or not.
    Directory,
    Symlink {
        /// Relative and inside the tree, with `../` only at the start.
        target: String,
    },
    File {
        executable: bool,
        /// Its size; the sum of its chunks' sizes.
        bytes: u64,
        /// BLAKE3 of its content.
        digest: Hash,
        /// In file order; empty for an empty file.
        chunks: Vec<ChunkRef>,
    },
}

/// A reference to a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkRef {
    /// BLAKE3 of its bytes.
    pub digest: Hash,
    /// Its size, 1 to [`CHUNK_BYTES_MAX`](crate::CHUNK_BYTES_MAX).
    pub bytes: u32,
}

impl Tree {
    /// Sorts and validates the entries.
    pub fn new(mut entries: Vec<Entry>) -> Result<Self, TreeError> {
        entries.sort_by(|one, other| one.path.cmp(&other.path));
        Self::checked(entries)
    }

    fn checked(entries: Vec<Entry>) -> Result<Self, TreeError> {
        rules::check(&entries)?;
        Ok(Self { bytes: entries.iter().map(Entry::bytes).sum(), entries })
    }

    #[must_use]
    pub fn empty() -> Self {
        Self { entries: Vec::new(), bytes: 0 }
    }

    /// Two trees have the same encoding if and only if they are equal.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encoding::encode(&self.entries)
    }

    /// Parses and validates untrusted bytes. Accepts only the canonical encoding.
    pub fn decode(bytes: &[u8]) -> Result<Self, TreeError> {
        Self::checked(encoding::decode(bytes)?)
    }

    /// BLAKE3 of the encoding.
    #[must_use]
    pub fn digest(&self) -> Hash {
        blake3::hash(&self.encode())
    }

    /// Whether any entry is private. Version 0.1 cannot read such a tree.
    #[must_use]
    pub fn has_private(&self) -> bool {
        self.entries.iter().any(|entry| entry.private.is_some())
    }

    /// The sum of the files' sizes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// All entries, sorted by path.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    #[must_use]
    pub fn get(&self, path: &TreePath) -> Option<&Entry> {
        let at = self.entries.binary_search_by(|entry| entry.path.cmp(path)).ok()?;
        self.entries.get(at)
    }
}

impl Entry {
    /// The size of a file; 0 for anything else.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        match self.kind {
            EntryKind::File { bytes, .. } => bytes,
            EntryKind::Directory | EntryKind::Symlink { .. } => 0,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;

//! Builds a tree from files, and verifies files against a tree.

use std::io;

use blake3::Hasher;

use crate::access::{Listed, ListedKind, ReadAt, ReadTree};
use crate::chunk::{CHUNK_BYTES_MIN, chunks};
use crate::hashing::hash_reader;
use crate::reading::Reading;
use crate::tree::{ChunkRef, Entry, EntryKind, Tree, TreeError, TreePath};

#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error("the files could not be listed: {0}")]
    List(io::Error),
    #[error("{file} could not be read: {error}")]
    Read { file: TreePath, error: io::Error },
    /// The files break a tree rule, such as an escaping link or a size limit.
    #[error("these files cannot be a version: {0}")]
    Tree(#[from] TreeError),
}

/// Reads all files once and makes their tree. Holds the tree and one chunk in memory.
pub fn scan(files: &impl ReadTree) -> Result<Tree, ScanError> {
    let mut entries = Vec::new();
    for Listed { path, kind, private } in files.list().map_err(ScanError::List)? {
        let kind = match kind {
            ListedKind::Directory => EntryKind::Directory,
            ListedKind::Symlink { target } => EntryKind::Symlink { target },
            ListedKind::File { executable } => scan_file(files, &path, executable)
                .map_err(|error| ScanError::Read { file: path.clone(), error })?,
        };
        entries.push(Entry { path, kind, private });
    }
    Ok(Tree::new(entries)?)
}

fn scan_file(files: &impl ReadTree, path: &TreePath, executable: bool) -> io::Result<EntryKind> {
    match files.indexed(path) {
        Some(known) => Ok(known),
        None => index_file(files.open(path)?, executable),
    }
}

/// Reads one file, and returns what a tree says of it.
pub fn index_file(file: impl ReadAt, executable: bool) -> io::Result<EntryKind> {
    // Most files of packages are too short to be cut. They need neither the chunker's buffer nor a second digest.
    if let Ok(bytes) = u32::try_from(file.size())
        && (1..=CHUNK_BYTES_MIN).contains(&(bytes as usize))
    {
        let mut content = vec![0; bytes as usize];
        file.read_exact_at(&mut content, 0)?;
        let digest = blake3::hash(&content);
        return Ok(EntryKind::File {
            executable,
            bytes: bytes.into(),
            digest,
            chunks: vec![ChunkRef { digest, bytes }],
        });
    }

    let mut hasher = Hasher::new();
    let mut total = 0;
    let mut refs = Vec::new();
    for chunk in chunks(Reading::new(file)) {
        let chunk = chunk?;
        hasher.update(&chunk.bytes);
        let bytes =
            u32::try_from(chunk.bytes.len()).expect("BUG: a chunk longer than CHUNK_BYTES_MAX was cut");
        total += u64::from(bytes);
        refs.push(ChunkRef { digest: chunk.digest, bytes });
    }
    Ok(EntryKind::File { executable, bytes: total, digest: hasher.finalize(), chunks: refs })
}

/// A difference between local files and their tree. Always a local fault.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("the files could not be listed: {0}")]
    List(io::Error),
    #[error("{file} could not be read: {error}")]
    Read { file: TreePath, error: io::Error },
    #[error("{0} is missing on this disk")]
    Missing(TreePath),
    #[error("{0} is on this disk and not in the version")]
    Unexpected(TreePath),
    /// The entry type, link target or permissions differ.
    #[error("{0} is of another kind on this disk (or another link, or has other permissions)")]
    Kind(TreePath),
    #[error("the content of {0} on this disk is not that of the version")]
    Content(TreePath),
}

/// Checks that the files match the tree exactly, with none missing or extra. Reports the first difference.
pub fn verify(tree: &Tree, files: &impl ReadTree) -> Result<(), VerifyError> {
    let mut listed = files.list().map_err(VerifyError::List)?;
    listed.sort();
    let mut listed = listed.into_iter().peekable();
    for entry in tree.entries() {
        if let Some(early) = listed.next_if(|listed| listed.path < entry.path) {
            return Err(VerifyError::Unexpected(early.path));
        }
        let Some(found) = listed.next_if(|listed| listed.path == entry.path) else {
            return Err(VerifyError::Missing(entry.path.clone()));
        };
        verify_entry(entry, &found, files)?;
    }
    match listed.next() {
        Some(late) => Err(VerifyError::Unexpected(late.path)),
        None => Ok(()),
    }
}

fn verify_entry(entry: &Entry, found: &Listed, files: &impl ReadTree) -> Result<(), VerifyError> {
    let same_kind = match (&entry.kind, &found.kind) {
        (EntryKind::Directory, ListedKind::Directory) => true,
        (EntryKind::Symlink { target }, ListedKind::Symlink { target: on_disk }) => target == on_disk,
        (EntryKind::File { executable, .. }, ListedKind::File { executable: on_disk }) => {
            executable == on_disk
        }
        _ => false,
    };
    if !same_kind || entry.private != found.private {
        return Err(VerifyError::Kind(entry.path.clone()));
    }
    let EntryKind::File { bytes, digest, .. } = &entry.kind else {
        return Ok(());
    };
    let on_disk = files
        .open(&entry.path)
        .and_then(|file| hash_reader(Reading::new(file)))
        .map_err(|error| VerifyError::Read { file: entry.path.clone(), error })?;
    if on_disk != (*bytes, *digest) {
        return Err(VerifyError::Content(entry.path.clone()));
    }
    Ok(())
}

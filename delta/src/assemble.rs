//! Builds a tree from chunks. This fallback needs no old version.

use std::io::{self, Write};

use crate::access::WriteTree;
use crate::error::{ApplyError, Reason};
use crate::hashing::HashingWriter;
use crate::tree::{ChunkRef, Entry, EntryKind, Tree};

/// Builds a tree, asking for each chunk in order (one that occurs twice is asked for twice). Every chunk is verified
/// before it is written and every file before it is finished. Holds one chunk in memory.
pub fn build_from_chunks(
    new: &Tree,
    chunk: &mut dyn FnMut(&ChunkRef) -> io::Result<Vec<u8>>,
    new_files: &mut impl WriteTree,
) -> Result<(), ApplyError> {
    for entry in new.entries() {
        let done = match &entry.kind {
            EntryKind::Directory => new_files.directory(&entry.path, entry.private).map_err(Reason::Write),
            EntryKind::Symlink { target } => new_files.symlink(&entry.path, target).map_err(Reason::Write),
            EntryKind::File { .. } => write_file(entry, chunk, new_files),
        };
        done.map_err(|reason| reason.at(&entry.path))?;
    }
    Ok(())
}

fn write_file(
    entry: &Entry,
    chunk: &mut dyn FnMut(&ChunkRef) -> io::Result<Vec<u8>>,
    new_files: &mut impl WriteTree,
) -> Result<(), Reason> {
    let EntryKind::File { executable, digest, chunks, .. } = &entry.kind else { return Ok(()) };
    if new_files.reuse(entry).map_err(Reason::Write)? {
        return Ok(());
    }
    let file = new_files.create(&entry.path, *executable, entry.private).map_err(Reason::Write)?;
    let mut out = HashingWriter::new(file);
    write_chunks(chunks, chunk, &mut out)?;
    if out.digest() != *digest {
        return Err(Reason::Content { made: out.digest(), promised: *digest });
    }
    new_files.finish(out.into_inner()).map_err(Reason::Write)
}

fn write_chunks(
    chunks: &[ChunkRef],
    chunk: &mut dyn FnMut(&ChunkRef) -> io::Result<Vec<u8>>,
    out: &mut impl Write,
) -> Result<(), Reason> {
    for wanted in chunks {
        let digest = wanted.digest;
        let bytes = chunk(wanted).map_err(|error| Reason::ChunkMissing { digest, error })?;
        if bytes.len() != wanted.bytes as usize || blake3::hash(&bytes) != digest {
            return Err(Reason::ChunkOther { digest });
        }
        out.write_all(&bytes).map_err(Reason::Write)?;
    }
    Ok(())
}

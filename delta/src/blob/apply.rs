//! Applies a tree delta to the old tree.

use blake3::Hash;

use crate::access::{ReadAt, ReadTree, Scratch, WriteTree};
use crate::error::{ApplyError, Reason};
use crate::hashing::{CopyError, HashingWriter, copy_exact};
use crate::limits::Limits;
use crate::reading::{Reading, Subrange};
use crate::tree::{EntryKind, Tree, TreePath};

use super::base::{self, Base};
use super::body;
use super::budget::WorkBudget;
use super::files::{File, FilesByDigest};
use super::framing::ParsedDelta;
use super::plan::PlannedGroup;
use super::splitter::FileSplitter;

/// Builds and returns the tree with digest `expected`. Each file is verified before it is finished, but the caller must
/// not expose the tree unless this succeeds.
///
/// Directories and links are written first, then files in the delta's order. For memory use, see
/// [`APPLY_MEMORY_BYTES`](crate::APPLY_MEMORY_BYTES).
///
/// # Errors
/// A delta between other trees, or over the limits, is rejected before anything is written.
pub fn apply_tree(
    old: &Tree,
    old_files: &impl ReadTree,
    delta: &(impl ReadAt + ?Sized),
    expected: &Hash,
    new_files: &mut impl WriteTree,
    scratch: &dyn Scratch,
    limits: &Limits,
) -> Result<Tree, ApplyError> {
    let opened = ParsedDelta::read(old, delta, expected, limits)?;
    write_tree(&opened, old, old_files, new_files, scratch)?;
    Ok(opened.new)
}

pub(crate) fn write_tree<D: ReadAt + ?Sized>(
    opened: &ParsedDelta<'_, D>,
    old: &Tree,
    old_files: &impl ReadTree,
    new_files: &mut impl WriteTree,
    scratch: &dyn Scratch,
) -> Result<(), ApplyError> {
    write_directories_and_links(&opened.new, new_files)?;
    write_copies(opened, old, old_files, new_files)?;
    write_groups(opened, old, old_files, new_files, scratch, &|_| true)
}

fn write_directories_and_links(new: &Tree, new_files: &mut impl WriteTree) -> Result<(), ApplyError> {
    for entry in new.entries() {
        let result = match &entry.kind {
            EntryKind::Directory => new_files.directory(&entry.path, entry.private),
            EntryKind::Symlink { target } => new_files.symlink(&entry.path, target),
            EntryKind::File { .. } => Ok(()),
        };
        result.map_err(|error| Reason::Write(error).at(&entry.path))?;
    }
    Ok(())
}

/// Writes the files that are in no group: copies of old files, and empty files.
fn write_copies<D: ReadAt + ?Sized>(
    opened: &ParsedDelta<'_, D>,
    old: &Tree,
    old_files: &impl ReadTree,
    new_files: &mut impl WriteTree,
) -> Result<(), ApplyError> {
    let sources = FilesByDigest::new(old);
    for new in opened.copies() {
        let source = sources.get(new.digest);
        copy(source, &new, old_files, new_files).map_err(|reason| reason.at(&new.entry.path))?;
    }
    Ok(())
}

fn copy(
    source: Option<File<'_>>,
    new: &File<'_>,
    old_files: &impl ReadTree,
    new_files: &mut impl WriteTree,
) -> Result<(), Reason> {
    if new_files.reuse(new.entry).map_err(Reason::Write)? {
        return Ok(());
    }
    let from = match source {
        _ if new.bytes == 0 => None,
        Some(source) => Some(Reading::new(base::open(old_files, &source)?)),
        None => return Err(Reason::Malformed("a new file is in neither the delta nor the old tree")),
    };
    let out = new_files.create(&new.entry.path, new.executable, new.entry.private).map_err(Reason::Write)?;
    let mut out = HashingWriter::new(out);
    if let Some(mut from) = from {
        copy_exact(&mut from, &mut out, new.bytes).map_err(|error| match error {
            CopyError::Read(error) => Reason::from_old(error),
            CopyError::Write(error) => Reason::Write(error),
        })?;
    }
    if out.digest() != *new.digest {
        let empty = Reason::Content { made: out.digest(), promised: *new.digest };
        return Err(source.map_or(empty, |_| Reason::OldChanged));
    }
    new_files.finish(out.into_inner()).map_err(Reason::Write)
}

/// Writes every group that contains a wanted file.
pub(crate) fn write_groups<D: ReadAt + ?Sized>(
    opened: &ParsedDelta<'_, D>,
    old: &Tree,
    old_files: &impl ReadTree,
    new_files: &mut impl WriteTree,
    scratch: &dyn Scratch,
    is_wanted: &dyn Fn(&Hash) -> bool,
) -> Result<(), ApplyError> {
    let wanted = |group: &PlannedGroup| opened.makes_any(group, is_wanted);
    let mut work = WorkBudget::new(old, &opened.new);
    for group in opened.plan.iter().filter(|group| wanted(group)) {
        work.spend(group.source_bytes(old))?;
    }
    for (group, body) in opened.groups().filter(|(group, _)| wanted(group)) {
        write_group(opened, (group, &body), old, old_files, new_files, scratch, &mut work)
            .map_err(|(file, reason)| ApplyError { file, reason })?;
    }
    Ok(())
}

type GroupError = (Option<TreePath>, Reason);

fn write_group<D: ReadAt + ?Sized>(
    opened: &ParsedDelta<'_, D>,
    (group, body): (&PlannedGroup, &Subrange<&D>),
    old: &Tree,
    old_files: &impl ReadTree,
    new_files: &mut impl WriteTree,
    scratch: &dyn Scratch,
    work: &mut WorkBudget,
) -> Result<(), GroupError> {
    let first = || group.files(&opened.new).next().map(|file| file.entry.path.clone());
    let mut files = group.files(&opened.new);
    if let (Some(only), None) = (files.next(), files.next())
        && new_files.reuse(only.entry).map_err(|error| (first(), Reason::Write(error)))?
    {
        return Ok(());
    }

    let base = Base::open(old, old_files, group.sources()).map_err(|reason| (first(), reason))?;
    let bytes = group.files(&opened.new).map(|file| file.bytes).sum();
    let mut out = FileSplitter::new(group.files(&opened.new), new_files);
    let outcome = body::apply(&base, body, scratch, opened.container_memory_bytes, work, &mut out, bytes);

    let path = out.path().cloned();
    out.end(outcome).map_err(|reason| {
        let reason = match reason {
            Reason::Content { .. } => base.verify_sources(old, group.sources()).err().unwrap_or(reason),
            _ => reason,
        };
        (path.or_else(first), reason)
    })
}

//! Makes a delta between two trees.

use std::io::{self, Write};

use super::base::Base;
use super::budget::WorkBudget;
use super::files::{File, changed_files, files};
use super::groups::{FileGroup, group_files};
use super::plan::{GroupKind, PlannedGroup};
use super::sources::choose;
use super::streamed::{self, StreamedFile};
use super::{body, framing};
use crate::access::{ReadAt, ReadTree};
use crate::hashing::{CopyError, HashingWriter, at_end, copy_exact, hash_reader};
use crate::limits::LOADED_BYTES_MAX;
use crate::options::{Effort, Options};
use crate::reading::Reading;
use crate::tree::{Tree, TreePath};

/// Magic numbers of formats that the engine may transform. Such files are never grouped, however small.
const FORMAT_MAGICS: [&[u8]; 7] =
    [b"\x7fELF", b"\0asm", b"PK\x03\x04", b"\x1f\x8b", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"!<arch>"];

/// Size and file counts of a finished delta.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeltaSummary {
    /// The delta's size.
    pub bytes: u64,
    /// Files of the new tree that are empty, or whose bytes are those of an old file.
    pub reused_files: u64,
    /// Files made from old files or their chunks.
    pub patched_files: u64,
    /// Files encoded without a source.
    pub new_files: u64,
}

/// Why [`diff_trees`] failed. Discard any partial output.
#[derive(Debug, thiserror::Error)]
pub enum DiffError {
    #[error("{file} could not be read: {error}")]
    Read { file: TreePath, error: io::Error },
    /// A file does not match its tree.
    #[error("{file} has changed since its tree was made: leave the files alone until the release is built")]
    Changed { file: TreePath },
    #[error("the delta could not be written: {0}")]
    Write(io::Error),
}

/// Writes the delta from `old` to `new`. A delta from [`Tree::empty`] contains every file. Calls `progress` with the
/// bytes of the new tree done so far. Deterministic; uses as much memory as [`diff`](crate::diff).
///
/// [Streamed](crate::is_streamed) files come last, so a caller that gives up on the others has spent nothing on them.
pub fn diff_trees(
    old: &Tree,
    old_files: &impl ReadTree,
    new: &Tree,
    new_files: &impl ReadTree,
    options: &Options,
    out: impl Write,
    progress: &mut dyn FnMut(u64),
) -> Result<DeltaSummary, DiffError> {
    let mut out = HashingWriter::new(out);
    framing::write_header(old, new, &mut out).map_err(DiffError::Write)?;
    let mut changed = changed_files(old, new);
    let reused_files = (files(new).count() - changed.len()) as u64;
    let mut done = new.bytes() - changed.iter().map(|file| file.bytes).sum::<u64>();
    progress(done);
    let streamed = streamed::find(old, old_files, &changed, new_files)?;
    changed.retain(|file| streamed.iter().all(|streamed| streamed.new.at != file.at));
    let choices = choose(old, old_files, new, new_files, &changed)?;
    let groups = group_files(choices, &|file| has_known_format(new_files, file))?;
    let mut writer = DeltaWriter {
        old,
        old_files,
        new_files,
        options,
        out,
        plan: Vec::new(),
        summary: DeltaSummary { reused_files, ..Default::default() },
        work: WorkBudget::new(old, new),
    };
    for source in streamed.iter().filter_map(|file| file.source) {
        writer.work.spend(source.bytes).map_err(|reason| DiffError::Write(reason.into_io()))?;
    }
    for group in groups {
        writer.write_group(&group, &mut |bytes| progress(done + bytes))?;
        done += group.files.iter().map(|file| file.bytes).sum::<u64>();
        progress(done);
    }
    for file in &streamed {
        writer.write_streamed(file, &mut |bytes| progress(done + bytes))?;
        done += file.new.bytes;
    }
    let DeltaWriter { mut out, plan, summary, .. } = writer;
    // The index of changed weights is megabytes of new digests, which no effort compresses.
    let effort = if streamed.is_empty() { options.effort } else { Effort::Fast };
    framing::write_trailer(old, new, &plan, &Options { effort, ..*options }, &mut out)
        .map_err(DiffError::Write)?;
    out.flush().map_err(DiffError::Write)?;
    Ok(DeltaSummary { bytes: out.bytes(), ..summary })
}

struct DeltaWriter<'a, O, N, W> {
    old: &'a Tree,
    old_files: &'a O,
    new_files: &'a N,
    options: &'a Options,
    out: HashingWriter<W>,
    plan: Vec<PlannedGroup>,
    summary: DeltaSummary,
    work: WorkBudget,
}

impl<O: ReadTree, N: ReadTree, W: Write> DeltaWriter<'_, O, N, W> {
    fn write_group(
        &mut self,
        row: &FileGroup<'_>,
        on_progress: &mut dyn FnMut(u64),
    ) -> Result<(), DiffError> {
        let mut body = self.body(row, &row.sources, on_progress)?;
        let is_new = row.sources.is_empty() || !self.try_charge(row, &body)?;
        if is_new && !row.sources.is_empty() {
            body = self.body(row, &[], on_progress)?;
        }
        self.out.write_all(&body).map_err(DiffError::Write)?;
        let sources = row.sources.iter().map(|source| source.at).collect();
        let patched = if is_new { 0 } else { row.patched };
        self.summary.patched_files += patched;
        self.summary.new_files += row.files.len() as u64 - patched;
        let kind = if is_new { GroupKind::Whole } else { GroupKind::Patch { sources } };
        let files = row.files.iter().map(|file| file.at).collect();
        self.plan.push(PlannedGroup { kind, files, bytes: body.len() as u64 });
        Ok(())
    }

    fn write_streamed(
        &mut self,
        file: &StreamedFile<'_>,
        on_progress: &mut dyn FnMut(u64),
    ) -> Result<(), DiffError> {
        let start = self.out.bytes();
        file.write(self.old_files, self.new_files, self.options.threads, on_progress, &mut self.out)?;
        let kind = if let Some(source) = file.source {
            self.summary.patched_files += 1;
            GroupKind::Patch { sources: vec![source.at] }
        } else {
            self.summary.new_files += 1;
            GroupKind::Whole
        };
        self.plan.push(PlannedGroup { kind, files: vec![file.new.at], bytes: self.out.bytes() - start });
        Ok(())
    }

    /// Charges the body to the work budget. Returns false, charging nothing, if it does not fit.
    fn try_charge(&mut self, group: &FileGroup<'_>, body: &[u8]) -> Result<bool, DiffError> {
        let sum = |files: &[File<'_>]| files.iter().map(|file| file.bytes).sum::<u64>();
        let old = sum(&group.sources);
        let new = sum(&group.files);
        let plain = body::plain_bytes(body, old, new).map_err(|reason| DiffError::Write(reason.into_io()))?;
        Ok(self.work.spend(old.saturating_add(plain)).is_ok())
    }

    fn body(
        &self,
        group: &FileGroup<'_>,
        sources: &[File<'_>],
        on_progress: &mut dyn FnMut(u64),
    ) -> Result<Vec<u8>, DiffError> {
        let encoded = match &group.files[..] {
            [alone] if alone.bytes > LOADED_BYTES_MAX => {
                let new = self.open_verified(alone)?;
                for source in sources {
                    copy(self.old_files, source, &mut io::sink())?;
                }
                let sources: Vec<_> = sources.iter().map(|source| source.at).collect();
                let old = Base::open(self.old, self.old_files, &sources)
                    .map_err(|_| DiffError::Changed { file: alone.entry.path.clone() })?;
                body::make(&old, &new, self.options, on_progress)
            }
            _ => {
                let old = load(self.old_files, sources)?;
                body::make(&old, &load(self.new_files, &group.files)?, self.options, on_progress)
            }
        };
        encoded.map_err(DiffError::Write)
    }

    /// Opens a new file and verifies it against its tree.
    fn open_verified(&self, file: &File<'_>) -> Result<N::File, DiffError> {
        let read = |error| DiffError::Read { file: file.entry.path.clone(), error };
        let opened = self.new_files.open(&file.entry.path).map_err(read)?;
        let found = hash_reader(Reading::new(&opened)).map_err(read)?;
        if found != (file.bytes, *file.digest) {
            return Err(DiffError::Changed { file: file.entry.path.clone() });
        }
        Ok(opened)
    }
}

fn has_known_format(files: &impl ReadTree, file: &File<'_>) -> Result<bool, DiffError> {
    let read = |error| DiffError::Read { file: file.entry.path.clone(), error };
    let opened = files.open(&file.entry.path).map_err(read)?;
    let mut start = [0; 8];
    let length = usize::try_from(opened.size()).map_or(start.len(), |size| size.min(start.len()));
    let start = start.get_mut(..length).unwrap_or_default();
    opened.read_exact_at(start, 0).map_err(read)?;
    Ok(FORMAT_MAGICS.iter().any(|magic| start.starts_with(magic)))
}

/// Concatenates files in memory.
fn load(files: &impl ReadTree, row: &[File<'_>]) -> Result<Vec<u8>, DiffError> {
    let size = row.iter().map(|file| file.bytes).sum::<u64>();
    let size = usize::try_from(size).expect("BUG: files beyond LOADED_BYTES_MAX");
    let mut bytes = Vec::with_capacity(size);
    for file in row {
        copy(files, file, &mut bytes)?;
    }
    Ok(bytes)
}

/// Copies a file and verifies it against its tree.
fn copy(files: &impl ReadTree, file: &File<'_>, to: &mut impl Write) -> Result<(), DiffError> {
    let path = &file.entry.path;
    let read = |error| DiffError::Read { file: path.clone(), error };
    let changed = || DiffError::Changed { file: path.clone() };
    let mut from = Reading::new(files.open(path).map_err(read)?);
    let mut to = HashingWriter::new(to);
    copy_exact(&mut from, &mut to, file.bytes).map_err(|error| match error {
        CopyError::Read(error) if error.kind() == io::ErrorKind::UnexpectedEof => changed(),
        CopyError::Read(error) => read(error),
        CopyError::Write(error) => DiffError::Write(error),
    })?;
    if to.digest() != *file.digest || !at_end(&mut from).map_err(read)? {
        return Err(changed());
    }
    Ok(())
}

//! Runs the delta crate on file paths for `swell delta`, and turns its errors into [`Problem`]s.

use std::cell::Cell;
use std::fs;
use std::io::{self, BufWriter, Read, Write};
use std::ops::ControlFlow;
use std::path::Path;

use groundswell_delta::inspect::{self, Inspection};
use groundswell_delta::{
    ApplyError, DELTA_MAGIC, DiffError, Fault, Hash, Limits, OpenFile, Options, PATCH_MAGIC, Progress,
    ReadAt, Reason, ScanError, TREE_BYTES_MAX, Tree, scan,
};
use groundswell_release::disk::{open_regular, parent};
use groundswell_release::files::ProgressTree;
use groundswell_release::memory::{self, DiffWorkload};
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::Directory;
use groundswell_storage::slots::NewFiles;
use groundswell_storage::slots::scratch::ScratchSpace;

use groundswell_operations::new_file::NewFile;

/// Whether a delta is between two files or two directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeltaKind {
    Files,
    Directories,
}

/// For directories, the old and new sizes are totals over all files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DiffSizes {
    pub old_bytes: u64,
    pub new_bytes: u64,
    pub delta_bytes: u64,
}

/// Receives a label, the bytes done, and the total if known.
pub(super) type ProgressFn<'a> = &'a dyn Fn(&str, u64, Option<u64>);

/// Detects a delta's kind from its magic bytes.
pub(super) fn detect_kind(delta: &Path) -> Result<DeltaKind, Problem> {
    let mut magic = [0; 6];
    let mut file = open_regular(delta)?;
    match file.read_exact(&mut magic) {
        Ok(()) if magic.starts_with(&PATCH_MAGIC) => Ok(DeltaKind::Files),
        Ok(()) if magic == DELTA_MAGIC => Ok(DeltaKind::Directories),
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(Problem::reading(delta, &error)),
        _ => Err(apply_problem(delta, delta, delta, &Reason::NotADelta.into())),
    }
}

/// Writes the delta between two files to `out`. `delta` is its path for error messages.
pub(super) fn diff_files(
    old: &Path,
    new: &Path,
    options: &Options,
    out: &mut NewFile,
    delta: &Path,
    on_progress: ProgressFn<'_>,
) -> Result<DiffSizes, Problem> {
    let old = open(old)?;
    let new = open(new)?;
    check_memory(DiffWorkload::of_file(old.size(), &new), options)?;
    let mut progress =
        |progress: Progress| on_progress("making the delta", progress.done, Some(progress.total));
    let delta_bytes = groundswell_delta::diff(&old, &new, options, &mut progress, out)
        .map_err(|error| Problem::writing(delta, &error))?;
    Ok(DiffSizes { old_bytes: old.size(), new_bytes: new.size(), delta_bytes })
}

fn check_memory(load: DiffWorkload, options: &Options) -> Result<(), Problem> {
    let need = load.estimated_peak_bytes(options);
    let free = memory::available();
    if need <= free {
        return Ok(());
    }
    let fast = Options { effort: groundswell_delta::Effort::Fast, ..*options };
    let todo = if load.estimated_peak_bytes(&fast) <= free {
        "use --fast, which needs less"
    } else {
        "free some memory, or raise the limit (`ulimit -v`, or the container's)"
    };
    Err(Problem::local("cannot make the delta", memory::describe_shortage(need, free), todo))
}

/// Opens a regular file for random access.
fn open(path: &Path) -> Result<OpenFile, Problem> {
    OpenFile::new(open_regular(path)?).map_err(|error| Problem::reading(path, &error))
}

/// Writes the delta between two directories to `out`. `delta` is its path for error messages.
pub(super) fn diff_directories(
    old: &Path,
    new: &Path,
    options: &Options,
    out: &mut NewFile,
    delta: &Path,
    on_progress: ProgressFn<'_>,
) -> Result<DiffSizes, Problem> {
    let old_files = open_directory(old)?;
    let new_files = open_directory(new)?;
    let old_tree = scan_directory(&old_files, "reading the old files", on_progress)?;
    let new_tree = scan_directory(&new_files, "reading the new files", on_progress)?;
    let total = new_tree.bytes();
    let mut progress = |done| on_progress("making the delta", done, Some(total));
    check_memory(DiffWorkload::of_trees(&old_tree, &new_tree, &new_files), options)?;
    let summary = groundswell_delta::diff_trees(
        &old_tree,
        &old_files,
        &new_tree,
        &new_files,
        options,
        out,
        &mut progress,
    )
    .map_err(|error| match error {
        DiffError::Write(error) => Problem::writing(delta, &error),
        error => Problem::bad_input(
            format!("cannot make a delta from {} to {}", old.display(), new.display()),
            error.to_string(),
            "leave the files alone until the delta is made",
        ),
    })?;
    Ok(DiffSizes { old_bytes: old_tree.bytes(), new_bytes: total, delta_bytes: summary.bytes })
}

fn open_directory(path: &Path) -> Result<Directory, Problem> {
    Directory::open(path).map_err(|error| Problem::reading(path, &error))
}

fn scan_directory(directory: &Directory, label: &str, on_progress: ProgressFn<'_>) -> Result<Tree, Problem> {
    let path = directory.path();
    let on_read = |done| on_progress(label, done, None);
    scan(&ProgressTree { files: directory, read: &Cell::new(0), report: &on_read }).map_err(|error| {
        match error {
            ScanError::List(error) => Problem::reading(path, &error),
            ScanError::Read { file, error } => Problem::reading(&path.join(file.as_str()), &error),
            ScanError::Tree(error) => {
                Problem::of_tree(format!("cannot make a delta of {}", path.display()), &error)
            }
        }
    })
}

/// Applies a file delta and returns the new size. On error, discard `out`.
pub(super) fn apply_file(
    old: &Path,
    delta: &Path,
    new: &Path,
    out: &mut NewFile,
    on_progress: ProgressFn<'_>,
) -> Result<u64, Problem> {
    let old_file = open(old)?;
    let delta_file = open(delta)?;
    let scratch = ScratchSpace::in_directory(parent(new));
    let out = ProgressWriter { out: BufWriter::new(out), bytes: 0, on_progress };
    groundswell_delta::apply(&old_file, &delta_file, out, &scratch, &limits())
        .map(|applied| applied.bytes)
        .map_err(|error| apply_problem(old, delta, new, &error))
}

/// Builds the new version in the empty directory `staging`, flushes it, and returns its total size. On error, discard
/// `staging`. `new` is the path for error messages.
pub(super) fn apply_directory(
    old: &Path,
    delta: &Path,
    new: &Path,
    staging: &Path,
    on_progress: ProgressFn<'_>,
) -> Result<u64, Problem> {
    let old_files = open_directory(old)?;
    let delta_file = open(delta)?;
    let expected = target_digest(old, delta, &delta_file)?;
    let scratch = ScratchSpace::in_directory(staging);
    let old_tree = scan_directory(&old_files, "reading the old files", on_progress)?;
    let progress = |written| {
        on_progress("building", written, None);
        ControlFlow::Continue(())
    };
    let mut files = NewFiles::new(open_directory(staging)?, &progress);
    let tree = groundswell_delta::apply_tree(
        &old_tree,
        &old_files,
        &delta_file,
        &expected,
        &mut files,
        &scratch,
        &limits(),
    )
    .map_err(|error| apply_problem(old, delta, new, &error))?;
    files.complete().map_err(|error| Problem::writing(new, &error))?;
    Ok(tree.bytes())
}

/// Reads the new tree's digest from the delta's header.
fn target_digest(old: &Path, delta: &Path, file: &OpenFile) -> Result<Hash, Problem> {
    /// Skips the magic, the format version and the old tree's digest.
    const OFFSET: u64 = 6 + 2 + 32;
    let mut digest = [0; 32];
    match file.read_exact_at(&mut digest, OFFSET) {
        Ok(()) => Ok(Hash::from_bytes(digest)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(apply_problem(old, delta, delta, &Reason::Truncated.into()))
        }
        Err(error) => Err(Problem::reading(delta, &error)),
    }
}

/// Describes a delta. A directory delta requires `old`.
pub(super) fn inspect(delta: &Path, old: Option<&Path>) -> Result<Inspection, Problem> {
    let kind = detect_kind(delta)?;
    let delta_file = open(delta)?;
    let found = match (kind, old) {
        (DeltaKind::Files, None) => inspect::inspect(&delta_file, None),
        (DeltaKind::Files, Some(old)) => inspect::inspect(&delta_file, Some(&open(old)?)),
        (DeltaKind::Directories, Some(old)) => {
            let old_files = open_directory(old)?;
            let old_tree = scan_directory(&old_files, "reading the old files", &|_, _, _| {})?;
            inspect::inspect_tree(&delta_file, &old_tree, &old_files)
        }
        (DeltaKind::Directories, None) => {
            return Err(Problem::bad_input(
                format!("cannot inspect {}", delta.display()),
                "it is a delta between directories, and can be read only with the old one",
                "name the old directory with `--old`",
            ));
        }
    };
    found.map_err(|error| apply_problem(old.unwrap_or(delta), delta, delta, &error))
}

/// A file's permission bits.
pub(super) fn mode_of(path: &Path) -> Result<u32, Problem> {
    use std::os::unix::fs::PermissionsExt;
    let metadata = fs::metadata(path).map_err(|error| Problem::reading(path, &error))?;
    Ok(metadata.permissions().mode() & 0o777)
}

/// The user chose this delta, so only the format's own limits apply.
fn limits() -> Limits {
    Limits { delta_bytes: TREE_BYTES_MAX, new_bytes: TREE_BYTES_MAX, ..Limits::default() }
}

struct ProgressWriter<'a, W: Write> {
    out: BufWriter<W>,
    bytes: u64,
    on_progress: ProgressFn<'a>,
}

impl<W: Write> Write for ProgressWriter<'_, W> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let written = self.out.write(buffer)?;
        self.bytes += written as u64;
        (self.on_progress)("writing", self.bytes, None);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Names the file at fault and adds a hint.
fn apply_problem(old: &Path, delta: &Path, new: &Path, error: &ApplyError) -> Problem {
    let file = error.file.as_ref().map(|file| format!("{file}: ")).unwrap_or_default();
    let why = format!("{file}{}", error.reason);
    let what = format!("cannot use the delta {}", delta.display());
    match (&error.reason, error.fault()) {
        (Reason::Write(error), _) => Problem::writing(new, error),
        (Reason::OldUnreadable(error), _) => Problem::reading(old, error),
        (Reason::OtherOld { .. } | Reason::OtherOldFile { .. }, _) => Problem::bad_input(
            what,
            format!("{} is not what it was made from: {why}", old.display()),
            "name the old version that it was made from, or make a delta from this one",
        ),
        (_, Fault::Old) => Problem::bad_input(
            what,
            format!("{}: {why}", old.display()),
            "leave the old version alone until the new one is made",
        ),
        (Reason::NotADelta, _) => Problem::bad_input(what, why, "name a file that `swell delta diff` made"),
        (Reason::Version(_), _) => {
            Problem::bad_input(what, why, "use the version of swell that made it, or a later one")
        }
        (Reason::Truncated, _) => Problem::bad_input(what, why, "get a complete copy of it"),
        _ => Problem::bad_input(what, why, "get an undamaged copy of it"),
    }
}

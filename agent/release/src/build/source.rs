//! Reads the folder that a release is built from: checks it, scans it into an index, and splits it into chunks.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use groundswell_delta::{EntryKind, ReadAt, ReadTree, ScanError, Tree, scan};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::BLOB_BYTES_MAX;

use super::{BuildProgress, BuildStep, ProgressFn, write_file};
use crate::compression::{Effort, LARGE_BYTES};
use crate::directory::{ReleaseDirectory, ReleasePaths};
use crate::files::ProgressTree;
use crate::problem::Problem;
use crate::tree_files::{Directory, Privilege};

/// Opens a folder of files, without the entries that stay out of a release.
pub(crate) fn open_directory(path: &Path) -> Result<Directory, Problem> {
    Directory::open_source(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Problem::not_found(
            format!("cannot read the files in {}", path.display()),
            if path.exists() { "it is not a directory" } else { "there is no such directory" },
            "name the directory that holds the version's files",
        ),
        _ => Problem::reading(path, &error),
    })
}

/// Rejects a release directory given in place of a directory of files.
pub fn reject_release_as_tree(tree: &Path) -> Result<(), Problem> {
    let Ok(release) = ReleaseDirectory::open(tree) else { return Ok(()) };
    let manifest = release.manifest();
    Err(Problem::usage(
        format!("cannot make a version of {}", tree.display()),
        format!("it is already a built release of {}, {}", manifest.component, manifest.version),
        "pass its source directory as --tree, and this release as --from",
    ))
}

/// Rejects files with setuid, setgid or capabilities, which would be lost on the nodes.
pub(crate) fn check_privileges(files: &Directory) -> Result<(), Problem> {
    let found = files.privileged().map_err(|error| Problem::reading(files.path(), &error))?;
    let Some((path, privilege)) = found.first() else { return Ok(()) };
    let full_path = files.path().join(path.as_str());
    let (why, remedy) = match privilege {
        Privilege::OtherUser => ("runs as its owner or group (setuid, setgid)", "chmod ug-s"),
        Privilege::Capabilities => ("has capabilities of its own", "setcap -r"),
    };
    Err(Problem::refused(
        format!("cannot make a version of {}", files.path().display()),
        format!(
            "{path} {why}, and on the fleet's machines it would not: files belong to the agent's user there"
        ),
        format!(
            "if it works without, `{remedy} {}`; otherwise grant the privileges outside the release",
            full_path.display()
        ),
    ))
}

/// Reads all files into an index. `step` and `number` only label the progress reports.
pub(crate) fn scan_with_progress(
    directory: &Directory,
    step: BuildStep,
    number: usize,
    report: ProgressFn<'_>,
) -> Result<Tree, Problem> {
    let path = directory.path();
    let read = Cell::new(0);
    let on_read = |done| report(BuildProgress { step, number, done, total: None });
    let files = ProgressTree { files: directory, read: &read, report: &on_read };
    scan(&files).map_err(|error| scan_problem(path, error))
}

pub(super) fn scan_problem(path: &Path, error: ScanError) -> Problem {
    match error {
        ScanError::List(error) => Problem::reading(path, &error),
        ScanError::Read { file, error } => Problem::reading(&path.join(file.as_str()), &error),
        ScanError::Tree(error) => {
            Problem::of_tree(format!("cannot make a version of {}", path.display()), &error)
        }
    }
}

/// Writes each distinct chunk of the new tree, and returns their number.
pub(crate) fn write_chunks(
    paths: &ReleasePaths<'_>,
    new: &Tree,
    path: &Path,
    files: &Directory,
    report: ProgressFn<'_>,
) -> Result<usize, Problem> {
    let mut written = BTreeSet::new();
    let mut buffer = Vec::new();
    let mut done = 0;
    for entry in new.entries() {
        let EntryKind::File { chunks, bytes, .. } = &entry.kind else { continue };
        let reading = |error: io::Error| Problem::reading(&path.join(entry.path.as_str()), &error);
        let file = files.open(&entry.path).map_err(reading)?;
        if file.size() != *bytes {
            return Err(files_changed_problem(path));
        }
        let start = done;
        for chunk in chunks {
            buffer.resize(chunk.bytes as usize, 0);
            file.read_exact_at(&mut buffer, done - start).map_err(reading)?;
            if blake3::hash(&buffer) != chunk.digest {
                return Err(files_changed_problem(path));
            }
            let digest = Digest(*chunk.digest.as_bytes());
            if written.insert(digest) {
                write_file(&paths.blob(&digest), &buffer)?;
            }
            done += u64::from(chunk.bytes);
            report(BuildProgress { step: BuildStep::Chunk, number: 0, done, total: Some(new.bytes()) });
        }
    }
    Ok(written.len())
}

/// Returns the large files that would gain too little from travelling compressed.
pub(super) fn whole_files(tree: &Tree, files: &Directory) -> Result<Vec<Digest>, Problem> {
    let effort = Effort::for_total(tree.bytes());
    let mut found = Vec::new();
    for entry in tree.entries() {
        let EntryKind::File { digest, bytes: LARGE_BYTES..=BLOB_BYTES_MAX, .. } = entry.kind else {
            continue;
        };
        let shrinks = files.open(&entry.path).and_then(|file| effort.shrinks_file(&file));
        if !shrinks.map_err(|error| Problem::reading(&files.path().join(&entry.path), &error))? {
            found.push(Digest(*digest.as_bytes()));
        }
    }
    Ok(found)
}

pub(crate) fn files_changed_problem(path: &Path) -> Problem {
    Problem::bad_input(
        format!("cannot build a release of {}", path.display()),
        "its files changed while they were read",
        "leave the files alone until the release is built, or copy them first",
    )
}

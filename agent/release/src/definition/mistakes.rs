//! A mistake in a definition, and the checks of names, paths, times and files that all its parts share.

use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use crate::ignoring::{IGNORE_FILE, Ignoring};
use crate::nearest::nearest;
use crate::tree_files::is_executable;

const NAME_BYTES_MAX: usize = 128;
/// How much of a program is read to find its `#!` line.
const SHEBANG_BYTES_MAX: u64 = 256;
const TIME_MAX: Duration = Duration::from_secs(86_400);

/// A dotted key, and what is wrong with it.
pub type Mistake = (String, String);

/// Why a release could not use a file or program that its definition names.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadFile {
    #[error("the tree has no file {0}")]
    Missing(PathBuf),
    #[error("the tree has no file {file}: did you mean {near}?")]
    Misspelt { file: PathBuf, near: String },
    #[error("{file} leads out of the tree, to {real}: put the file there, or name it by its absolute path")]
    Outside { file: PathBuf, real: PathBuf },
    #[error("{0} would be left out of the release: take it out of {IGNORE_FILE}")]
    Ignored(PathBuf),
    #[error("{0} would be looked up in PATH: write ./{0} for the file in the tree")]
    LookedUp(String),
    #[error("{0} is not executable: run `chmod +x` on it")]
    NotExecutable(String),
    #[error("{0} has Windows line endings, so its interpreter would not be found")]
    WindowsLineEndings(String),
    #[error("{name}: {error}")]
    Unreadable { name: String, error: io::Error },
}

/// Turns a table of checks into mistakes. Each row has a condition that is true if something is wrong, the key at
/// fault, and the message.
pub(super) fn mistakes_if(checks: &[(bool, &str, &str)]) -> Vec<Mistake> {
    checks
        .iter()
        .filter(|(is_wrong, ..)| *is_wrong)
        .map(|(_, key, why)| ((*key).to_owned(), (*why).to_owned()))
        .collect()
}

/// Returns whether `name` has only letters, digits and the given `punctuation`, and begins with no dot or dash.
pub(super) fn is_name(name: &str, punctuation: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.starts_with(['.', '-'])
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
}

pub(super) fn goes_up(path: &Path) -> bool {
    path.components().any(|part| part == Component::ParentDir)
}

/// Returns whether the path, as it is written, could lead out of the release's tree.
pub(super) fn is_outside(file: &Path) -> bool {
    file.is_absolute() || goes_up(file)
}

/// Returns a mistake for each key whose time is zero or longer than a day.
pub(super) fn bad_times(times: &[(&str, Option<Duration>)]) -> Vec<Mistake> {
    let bad = times.iter().filter(|(_, time)| time.is_some_and(|time| time.is_zero() || time > TIME_MAX));
    bad.map(|(key, _)| ((*key).to_owned(), "the time must be from 1 ms to a day".to_owned())).collect()
}

pub(super) fn missing_file(key: &str, tree: &Path, file: &Path) -> Option<Mistake> {
    Some((key.to_owned(), check_file(tree, file).err()?.to_string()))
}

/// Checks that a program in `tree` could be started. Programs of the machine are not checked.
pub(super) fn check_program(tree: &Path, program: &str) -> Result<(), BadFile> {
    let name = program.trim_start_matches("${SWELL_SLOT}/");
    let file = |name| tree.join(name);
    if !program.contains('/') && file(name).is_file() {
        return Err(BadFile::LookedUp(name.to_owned()));
    }
    if !program.contains('/') || name.starts_with(['/', '$']) {
        return Ok(());
    }

    check_file(tree, Path::new(name))?;
    if !file(name).metadata().is_ok_and(|found| is_executable(found.permissions().mode())) {
        return Err(BadFile::NotExecutable(name.to_owned()));
    }

    let mut head = Vec::new();
    std::fs::File::open(file(name))
        .and_then(|file| file.take(SHEBANG_BYTES_MAX).read_to_end(&mut head))
        .map_err(|error| BadFile::Unreadable { name: name.to_owned(), error })?;
    match head.split(|byte| *byte == b'\n').next() {
        Some([b'#', b'!', .., b'\r']) => Err(BadFile::WindowsLineEndings(name.to_owned())),
        _ => Ok(()),
    }
}

/// Checks that `file` exists, and that a release of `tree` would carry it.
fn check_file(tree: &Path, file: &Path) -> Result<(), BadFile> {
    let path = tree.join(file);
    let Ok(real) = path.canonicalize() else { return Err(describe_missing(tree, file)) };
    if crate::lent::at(&real).is_some() {
        return Ok(());
    }

    if let Ok(root) = tree.canonicalize() {
        let is_absolute_link = path.read_link().is_ok_and(|target| target.is_absolute());
        if !real.starts_with(&root) || is_absolute_link {
            return Err(BadFile::Outside { file: file.to_owned(), real });
        }
        let link_target = real.strip_prefix(&root).unwrap_or(file);
        let is_ignored = |path: &Path| Ignoring::new(tree).hides(path);
        if is_ignored(file) || is_ignored(link_target) {
            return Err(BadFile::Ignored(file.to_owned()));
        }
    }
    if real.is_file() { Ok(()) } else { Err(describe_missing(tree, file)) }
}

/// Says that the tree lacks `file`, and suggests a similar name from the same folder.
fn describe_missing(tree: &Path, file: &Path) -> BadFile {
    let names = tree.join(file).parent().map(file_names_in).unwrap_or_default();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let near = nearest(&file.file_name().unwrap_or_default().to_string_lossy(), &names);
    match near {
        Some(near) => BadFile::Misspelt { file: file.to_owned(), near: near.to_owned() },
        None => BadFile::Missing(file.to_owned()),
    }
}

fn file_names_in(folder: &Path) -> Vec<String> {
    let Ok(entries) = folder.read_dir() else { return Vec::new() };
    let files = entries.filter_map(Result::ok).filter(|entry| entry.path().is_file());
    files.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

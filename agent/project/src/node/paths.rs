//! Helpers for paths, links and the folders of packages.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use groundswell_release::problem::Problem;

use super::MODULES;
use crate::files::make_folder;

pub(super) fn real(path: &Path) -> Result<PathBuf, Problem> {
    path.canonicalize().map_err(|error| Problem::reading(path, &error))
}

/// Returns the way from `folder` to `target`. Both are absolute, and without `..`.
pub(super) fn relative(folder: &Path, target: &Path) -> PathBuf {
    let shared = folder.components().zip(target.components()).take_while(|(from, to)| from == to).count();
    let up = folder.components().skip(shared).map(|_| Component::ParentDir);
    up.chain(target.components().skip(shared)).collect()
}

/// Returns the place below `to` that `path` has below `from`.
pub(super) fn moved(path: &Path, from: &Path, to: &Path) -> PathBuf {
    to.join(relative(from, path)).components().collect()
}

pub(super) fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

pub(super) fn is_plain_folder(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
}

/// Returns whether `path` holds what a manager or git keeps, and so no source.
pub(super) fn is_store(path: &Path) -> bool {
    path.ends_with(MODULES) || path.ends_with(".git")
}

/// Returns the entries of a folder in order, and none if it is no folder.
pub(super) fn entries(folder: &Path) -> Result<Vec<PathBuf>, Problem> {
    Ok(entries_with_kinds(folder)?.into_iter().map(|(path, _)| path).collect())
}

fn entries_with_kinds(folder: &Path) -> Result<Vec<(PathBuf, fs::FileType)>, Problem> {
    let mut found = Vec::new();
    if !folder.is_dir() {
        return Ok(found);
    }
    let failed = |error| Problem::reading(folder, &error);
    for entry in fs::read_dir(folder).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        found.push((entry.path(), entry.file_type().map_err(failed)?));
    }
    found.sort_by(|(left, _), (right, _)| left.as_os_str().cmp(right.as_os_str()));
    Ok(found)
}

/// Returns the files and links below `folder` in order, without what `skips` names.
pub(super) fn files_below(folder: &Path, skips: &dyn Fn(&Path) -> bool) -> Result<Vec<PathBuf>, Problem> {
    Ok(files_with_kinds(folder, skips)?.into_iter().map(|(path, _)| path).collect())
}

/// Like [`files_below`], and tells files from links without a system call for each.
pub(super) fn files_with_kinds(
    folder: &Path,
    skips: &dyn Fn(&Path) -> bool,
) -> Result<Vec<(PathBuf, fs::FileType)>, Problem> {
    let mut found = Vec::new();
    for (path, kind) in entries_with_kinds(folder)? {
        if skips(&path) {
            continue;
        }
        if kind.is_dir() {
            found.extend(files_with_kinds(&path, skips)?);
        } else {
            found.push((path, kind));
        }
    }
    Ok(found)
}

/// Returns the packages in a `node_modules`, those of scopes included.
pub(super) fn packages_in(modules: &Path) -> Result<Vec<PathBuf>, Problem> {
    let mut found = Vec::new();
    for path in entries(modules)? {
        if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"@")) {
            found.extend(entries(&path)?);
        } else {
            found.push(path);
        }
    }
    found.retain(|path| !is_hidden(path) && path.is_dir());
    Ok(found)
}

/// Removes a file, link or folder, if it is there.
pub(super) fn remove(path: &Path) -> Result<(), Problem> {
    let Ok(metadata) = path.symlink_metadata() else { return Ok(()) };
    let removed = if metadata.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed.map_err(|error| Problem::writing(path, &error))
}

/// Makes a relative link at `path`, unless something is there.
pub(super) fn link(path: &Path, target: &Path) -> Result<(), Problem> {
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    let folder = path.parent().unwrap_or(path);
    make_folder(folder)?;
    symlink(relative(folder, target), path).map_err(|error| Problem::writing(path, &error))
}

/// Copies a file or link, in place of what is there.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), Problem> {
    make_folder(to.parent().unwrap_or(to))?;
    remove(to)?;
    let copied = match fs::read_link(from) {
        Ok(target) => symlink(target, to),
        Err(_) => fs::copy(from, to).map(drop),
    };
    copied.map_err(|error| Problem::writing(to, &error))
}

/// Like [`copy`], but makes a hard link if it can.
pub(super) fn link_or_copy(from: &Path, to: &Path) -> Result<(), Problem> {
    if fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    make_folder(to.parent().unwrap_or(to))?;
    fs::hard_link(from, to).or_else(|_| copy(from, to))
}

pub(super) fn copy_folder(from: &Path, to: &Path) -> Result<(), Problem> {
    for file in files_below(from, &|_| false)? {
        copy(&file, &moved(&file, from, to))?;
    }
    Ok(())
}

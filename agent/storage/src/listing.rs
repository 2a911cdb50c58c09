//! Lists directories.

use std::ffi::OsString;
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

/// Returns the entries of a folder, as far as it can be read.
pub(crate) fn entries_in(folder: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(folder).into_iter().flat_map(|listing| listing.filter_map(Result::ok))
}

/// Returns the paths of those entries, in no particular order.
pub fn paths_in(folder: &Path) -> Vec<PathBuf> {
    entries_in(folder).map(|entry| entry.path()).collect()
}

/// Whether a directory has anything that a program may have put there. One that cannot be read may.
pub fn has_files(folder: &Path) -> bool {
    match fs::read_dir(folder) {
        Ok(mut entries) => entries.any(|entry| !entry.is_ok_and(|entry| entry.file_name() == "lost+found")),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Lists all names in a directory, sorted, and each once even if the directory is changing.
pub fn sorted_names(folder: &Path) -> io::Result<Vec<OsString>> {
    let mut names =
        fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

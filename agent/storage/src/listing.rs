//! Lists folders for callers to whom an unreadable folder or entry is the same as none.

use std::fs::{self, DirEntry};
use std::path::{Path, PathBuf};

/// Returns the entries of a folder, as far as it can be read.
pub(crate) fn entries_in(folder: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(folder).into_iter().flat_map(|listing| listing.filter_map(Result::ok))
}

/// Returns the paths of those entries, in no particular order.
pub(crate) fn paths_in(folder: &Path) -> Vec<PathBuf> {
    entries_in(folder).map(|entry| entry.path()).collect()
}

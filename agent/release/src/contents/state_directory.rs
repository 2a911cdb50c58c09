//! Finds a program that seems to rely on `$STATE_DIRECTORY`. Many do not say which path they failed to write to.

use std::path::Path;

use groundswell_delta::ListedKind;

use super::credentials::is_of_installed_package;
use crate::definition::STATE_VARIABLE;
use crate::disk::read_bounded;
use crate::tree_files::{DEFINITION_FILE, Directory};

/// Larger files are hardly source code.
const FILE_BYTES_MAX: usize = 256 << 10;
const FILES_MAX: usize = 2_000;

/// Returns the path of one of the tree's own source files that names the variable.
pub fn file_with_state_variable(tree: &Path) -> Option<String> {
    let listing = Directory::open_source(tree).ok()?.listing().ok()?;
    let files = listing.found.iter().filter(|entry| matches!(entry.kind, ListedKind::File { .. }));
    let own = files
        .map(|entry| entry.path.as_str())
        .filter(|path| *path != DEFINITION_FILE && !is_of_installed_package(Path::new(path)));
    own.take(FILES_MAX).find(|path| names_variable(&tree.join(path))).map(str::to_owned)
}

fn names_variable(file: &Path) -> bool {
    let Ok(bytes) = read_bounded(file, FILE_BYTES_MAX) else { return false };
    str::from_utf8(&bytes).is_ok_and(|text| text.contains(STATE_VARIABLE))
}

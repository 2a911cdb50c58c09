//! Lists folders that may be missing, or may change while they are read, such as those in `/proc` and `/run`.

use std::fs::{self, DirEntry};
use std::path::Path;

/// Returns the entries that can be read. A folder that cannot be opened has none.
pub fn readable_entries(folder: impl AsRef<Path>) -> impl Iterator<Item = DirEntry> {
    fs::read_dir(folder).into_iter().flat_map(|entries| entries.filter_map(Result::ok))
}

//! Finds a program that seems to rely on `$STATE_DIRECTORY`. Many do not say which path they failed to write to.

use std::path::Path;

use groundswell_delta::{ListedKind, ReadAt, ReadTree};

use super::credentials::is_of_installed_package;
use crate::definition::STATE_VARIABLE;
use crate::tree_files::{DEFINITION_FILE, SourceFolder};

/// Larger files are hardly source code.
const FILE_BYTES_MAX: usize = 256 << 10;
const FILES_MAX: usize = 2_000;

/// Returns the path of one of the tree's own source files that names the variable. A folder with a definition is another
/// project, such as the application's database.
pub fn file_with_state_variable<'a>(tree: impl Into<SourceFolder<'a>>) -> Option<String> {
    let files = tree.into().open().ok()?;
    let listed = files.list().ok()?;
    let paths = listed.iter().map(|entry| Path::new(entry.path.as_str()));
    let inner: Vec<&Path> = paths.filter(|path| is_inner_definition(path)).filter_map(Path::parent).collect();
    let is_own = |path: &Path| is_own_source(path) && !inner.iter().any(|folder| path.starts_with(folder));
    let own = listed
        .iter()
        .filter(|entry| matches!(entry.kind, ListedKind::File { .. }) && is_own(entry.path.as_ref()));
    let found =
        own.take(FILES_MAX).find(|entry| files.open(&entry.path).is_ok_and(|file| names_variable(&file)))?;
    Some(found.path.as_str().to_owned())
}

pub(super) fn is_inner_definition(path: &Path) -> bool {
    path.ends_with(DEFINITION_FILE) && path != Path::new(DEFINITION_FILE)
}

pub(super) fn is_own_source(path: &Path) -> bool {
    path != Path::new(DEFINITION_FILE) && !is_of_installed_package(path)
}

pub(super) fn names_variable(file: &impl ReadAt) -> bool {
    let Ok(size @ ..=FILE_BYTES_MAX) = usize::try_from(file.size()) else { return false };
    let mut bytes = vec![0; size];
    file.read_exact_at(&mut bytes, 0).is_ok()
        && memchr::memmem::find(&bytes, STATE_VARIABLE.as_bytes()).is_some()
        && str::from_utf8(&bytes).is_ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_files_of_an_inner_project_are_not_its_own() {
        let tree = tempfile::tempdir().unwrap();
        fs::create_dir(tree.path().join("db")).unwrap();
        fs::write(tree.path().join("db/start.sh"), "cd $STATE_DIRECTORY").unwrap();
        assert_eq!(file_with_state_variable(tree.path()).as_deref(), Some("db/start.sh"));

        fs::write(tree.path().join("db/component.toml"), "run = ['sh', 'start.sh']").unwrap();
        assert_eq!(file_with_state_variable(tree.path()), None);
    }
}

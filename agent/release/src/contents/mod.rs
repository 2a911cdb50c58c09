//! What may go from a folder into a release: what is left out, what is refused, and what its builder is warned of.

pub mod credentials;
mod executable;
mod own_keys;
pub mod programs;
mod state_directory;
mod survey;
#[cfg(test)]
mod tests;
mod unpacking;

use std::io;
use std::path::Path;

use groundswell_delta::{EntryKind, ListedKind, ReadAt, ReadTree, Reading, is_truncated};
use groundswell_protocol::digest::Digest;
use groundswell_units::formatting::truncated_list;

use crate::directory::ReleaseDirectory;
use crate::disk::{open_regular, read_bounded};
use crate::ignoring::IGNORE_FILE;
use crate::lent;
use crate::problem::Problem;
use crate::tree_files::Directory;
pub use own_keys::holds_key;
pub use state_directory::file_with_state_variable;
pub use survey::Survey;

/// The file that marks a folder as a backup of a fleet, and names its format.
pub const BACKUP_MARK: &str = "groundswell-backup-1";
const NAMED_MAX: usize = 8;
/// In a built release, only files up to this size are searched for keys.
const KEY_FILE_BYTES_MAX: u32 = 1024;

/// Lists the first few paths, for a message.
pub fn name_some(paths: &[String]) -> String {
    truncated_list(&paths.iter().map(|path| path.escape_debug()).collect::<Vec<_>>(), NAMED_MAX)
}

/// Fails unless `paths`, the files of `tree` that hold a key, is empty. No option overrides this.
pub fn refuse_keys(tree: &Path, mut paths: Vec<String>) -> Result<(), Problem> {
    if paths.is_empty() {
        return Ok(());
    }
    paths.sort();
    if paths.iter().all(|path| Path::new(path).starts_with(crate::image::FOLDER)) {
        return Err(Problem::refused(
            "cannot release the image",
            "it holds private keys of a fleet or a machine, which would go to every member",
            "move the fleet directory out of the project, or name it in .dockerignore; rotate the keys if the image was ever pushed",
        ));
    }
    Err(Problem::refused(
        format!("cannot release {}", tree.display()),
        format!("private keys of a fleet or a machine would go to every member: {}", name_some(&paths)),
        format!("move them out of it, or name them in {}", tree.join(IGNORE_FILE).display()),
    ))
}

/// Refuses a backup of a fleet, which has all its releases and its machines' state.
pub fn refuse_backup(tree: &Path, path: &str) -> Result<(), Problem> {
    let path = Path::new(path);
    if !path.ends_with(BACKUP_MARK) {
        return Ok(());
    }
    let Some(folder) = path.parent() else { return Ok(()) };
    Err(Problem::refused(
        format!("cannot release {}", tree.display()),
        format!("{} is a backup of a fleet, which would go to every member", tree.join(folder).display()),
        format!("move it out, or name it in {}", tree.join(IGNORE_FILE).display()),
    ))
}

/// Whether any search of this module may find something in a file. That depends only on its content, and on its `path`
/// from the top of the tree. A new search must be added here, or a deployment will not show it the file.
pub(crate) fn is_notable(path: &Path, file: &impl ReadAt) -> io::Result<bool> {
    Ok(holds_key(Reading::new(file))?
        || credentials::may_have_credential(path, file)?
        || (!credentials::is_of_installed_package(path) && is_truncated(file))
        || state_directory::is_inner_definition(path)
        || (state_directory::is_own_source(path) && state_directory::names_variable(file)))
}

/// Reads all files, and refuses what no release may carry.
pub(crate) fn check(files: &Directory) -> Result<(), Problem> {
    let tree = files.path();
    let mut keys = Vec::new();
    for entry in files.list().map_err(|error| Problem::reading(tree, &error))? {
        let path = entry.path.as_str();
        refuse_backup(tree, path)?;
        if !matches!(entry.kind, ListedKind::File { .. }) {
            continue;
        }
        // It was searched when it was lent.
        if let Some(file) = lent::behind(&tree.join(path)) {
            file.check_unchanged()?;
            continue;
        }

        let unreadable = |error| Problem::reading(&tree.join(path), &error);
        let file = files.open(&entry.path).map_err(unreadable)?;
        if holds_key(Reading::new(file)).map_err(unreadable)? {
            keys.push(path.to_owned());
        }
    }
    refuse_keys(tree, keys)
}

/// Refuses one file of the folder `tree` if it holds a key.
pub fn check_file(tree: &Path, file: &Path) -> Result<(), Problem> {
    if !holds_key(open_regular(file)?).map_err(|error| Problem::reading(file, &error))? {
        return Ok(());
    }
    refuse_keys(tree, vec![file.trim_prefix(tree).display().to_string()])
}

/// Refuses a release with key files, as an older program may have built. What cannot be read is left to others, and
/// lent trees were checked by this process.
pub fn check_built(release: &ReleaseDirectory) -> Result<(), Problem> {
    let Ok(tree) = release.read_tree() else { return Ok(()) };
    let key_files = tree.entries().iter().filter(|entry| is_key_file(release, &entry.kind));
    let paths = key_files.map(|entry| entry.path.as_str().to_owned()).collect();
    refuse_keys(release.path(), paths).map_err(|problem| Problem {
        todo: "build it again without them; rotate them if it was ever published".to_owned(),
        ..problem
    })
}

fn is_key_file(release: &ReleaseDirectory, entry: &EntryKind) -> bool {
    let EntryKind::File { chunks, .. } = entry else { return false };
    let Some(chunk) = chunks.first() else { return false };
    if chunk.bytes > KEY_FILE_BYTES_MAX {
        return false;
    }

    let blob = release.blob_path(&Digest(*chunk.digest.as_bytes()));
    let Ok(bytes) = read_bounded(&blob, chunk.bytes as usize) else { return false };
    holds_key(bytes.as_slice()).unwrap_or(false)
}

//! Size and disk space checks that reject an oversized release early in the build.

use std::io;
use std::path::Path;

use groundswell_delta::{CHUNK_BYTES_MAX, TREE_ENCODING_BYTES_MAX, Tree};

use crate::directory::chunks_of;
use crate::problem::Problem;
use crate::tree_files::Directory;

/// The most data that an index can describe: 36 bytes per entry, with every chunk at the maximum size.
const INDEXED_BYTES_MAX: u64 = (TREE_ENCODING_BYTES_MAX / 36) as u64 * CHUNK_BYTES_MAX as u64;

/// Total size of the files. Fails if their size or number exceeds the limits of a tree.
pub(super) fn measure(files: &Directory) -> Result<u64, Problem> {
    let refuse = |why: String| {
        let todo = "leave out what machines do not need, or split it into several components";
        Problem::bad_input(format!("cannot make a version of {}", files.path().display()), why, todo)
    };
    match files.bytes() {
        Ok(bytes) if bytes > INDEXED_BYTES_MAX => Err(refuse(format!(
            "its files have {} GiB, and a version can hold about 60 GiB, or {} GiB of zeros",
            bytes >> 30,
            INDEXED_BYTES_MAX >> 30
        ))),
        Ok(bytes) => Ok(bytes),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Err(refuse(error.to_string())),
        Err(error) => Err(Problem::reading(files.path(), &error)),
    }
}

/// Returns the free space in `folder`, if its file system reports that.
pub fn free_bytes(folder: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(folder).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Checks that the tree's chunks fit in `folder`. Passes if the file system does not report its size.
pub(super) fn check_free_space(tree: &Tree, folder: &Path) -> Result<(), Problem> {
    let Some(free) = free_bytes(folder) else { return Ok(()) };
    let needed: u64 = chunks_of(tree).values().sum();
    if needed <= free {
        return Ok(());
    }
    Err(Problem::local(
        "cannot build the release",
        format!("it needs {} MiB, and its disk has {} MiB free", needed.div_ceil(1 << 20), free >> 20),
        "free some space, or name a directory on another disk with --out",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_file_is_rejected_without_being_read() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::File::create(folder.path().join("disk.img")).unwrap().set_len(500 << 30).unwrap();
        let refused = measure(&Directory::open(folder.path()).unwrap()).unwrap_err();
        assert!(refused.why.contains("500 GiB"), "{refused}");
    }
}

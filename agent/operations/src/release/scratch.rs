//! A folder for what a command makes on its way to a release.

use std::fs::File;
use std::io;
use std::path::Path;

use groundswell_release::problem::Problem;
use groundswell_release::unfinished;
use tempfile::TempDir;

/// A folder that is deleted with this value.
pub struct Scratch {
    folder: TempDir,
    /// Without this lock, another command would remove the folder as abandoned.
    _in_use: Option<File>,
}

impl Scratch {
    pub(crate) fn temporary() -> Result<Self, Problem> {
        let folder = tempfile::Builder::new().prefix("swell-").tempdir();
        let folder = folder.map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
        Ok(Self { folder, _in_use: None })
    }

    /// Makes a folder that stays out of releases, and that a later command removes if this one is killed.
    pub fn inside(parent: &Path) -> io::Result<Self> {
        let (folder, lock) = unfinished::folder(parent)?;
        Ok(Self { folder, _in_use: Some(lock) })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

//! A component's state, cache and log folders, passed to its processes as systemd does. Unlike a slot, they persist
//! across versions.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::account::Account;
use super::ownership::chown_folder;

/// The agent never removes anything from these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folders {
    /// Data that must not be lost, such as uploads and databases.
    pub state: PathBuf,
    pub cache: PathBuf,
    /// Logs that the program writes itself.
    pub logs: PathBuf,
}

impl Folders {
    /// The folders of `component` inside the agent's data directory.
    #[must_use]
    pub fn of(data: &Path, component: &str) -> Self {
        // Fails only for an empty path.
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
        let folder = |kind: &str| data.join(kind).join(component);
        Self { state: folder("state"), cache: folder("cache"), logs: folder("logs") }
    }

    /// Creates missing folders and makes the account their owner.
    pub(super) fn create(&self, account: Option<&Account>) -> Result<(), (PathBuf, io::Error)> {
        for (_, folder) in self.variables() {
            fs::create_dir_all(folder)
                .and_then(|()| account.map_or(Ok(()), |account| chown_folder(folder, account)))
                .map_err(|error| (folder.to_owned(), error))?;
        }
        Ok(())
    }

    /// The environment variables of systemd.exec(5).
    pub(crate) fn variables(&self) -> [(&'static str, &Path); 3] {
        [("STATE_DIRECTORY", &self.state), ("CACHE_DIRECTORY", &self.cache), ("LOGS_DIRECTORY", &self.logs)]
    }
}

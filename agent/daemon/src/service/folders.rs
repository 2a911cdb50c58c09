//! Folders that a component keeps over all its versions, named to its processes as systemd does.
//!
//! A version's own directory goes with the version. What a program stores belongs here.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::account::Account;
use super::ownership::give_folder;

/// The lasting folders of one component. Nothing in them is ever removed by the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folders {
    /// What must not be lost: uploads, databases.
    pub state: PathBuf,
    /// What can be made again.
    pub cache: PathBuf,
    /// Logs that the program writes itself.
    pub logs: PathBuf,
}

impl Folders {
    /// Those of a component, inside the agent's data directory.
    #[must_use]
    pub fn of(data: &Path, component: &str) -> Self {
        // It fails for an empty path alone.
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
        let folder = |kind: &str| data.join(kind).join(component);
        Self { state: folder("state"), cache: folder("cache"), logs: folder("logs") }
    }

    /// Makes those that do not exist, and gives them to the account. An error names the folder.
    pub(super) fn make(&self, account: Option<&Account>) -> Result<(), (PathBuf, io::Error)> {
        for (_, folder) in self.variables() {
            fs::create_dir_all(folder)
                .and_then(|()| account.map_or(Ok(()), |account| give_folder(folder, account)))
                .map_err(|error| (folder.to_owned(), error))?;
        }
        Ok(())
    }

    /// The variables that name them, as in systemd.exec(5).
    pub(crate) fn variables(&self) -> [(&'static str, &Path); 3] {
        [("STATE_DIRECTORY", &self.state), ("CACHE_DIRECTORY", &self.cache), ("LOGS_DIRECTORY", &self.logs)]
    }
}

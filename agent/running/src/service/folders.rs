//! A component's state, cache and log folders, passed to its processes as systemd does. Unlike a slot, they persist
//! across versions.

use std::fs;
use std::path::{Path, PathBuf};

use groundswell_storage::access::create_private;

use super::account::Account;
use super::error::ServiceError;
use super::ownership::{chown_folder, share_version};

/// The three folders of a component. Only restoring a snapshot removes anything from them.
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

    /// Creates missing folders, gives them to the account alone, and lets it read the version in `slot`. Of the `extra`
    /// paths, those that exist keep their owner, and none is closed to others.
    pub fn prepare(
        &self,
        account: Option<&Account>,
        slot: &Path,
        extra: &[PathBuf],
    ) -> Result<(), ServiceError> {
        let own = [&self.state, &self.cache, &self.logs];
        let missing = extra.iter().filter(|path| !path.exists());
        for folder in own.into_iter().chain(missing) {
            let created =
                if own.contains(&folder) { create_private(folder) } else { fs::create_dir_all(folder) };
            created
                .and_then(|()| account.map_or(Ok(()), |account| chown_folder(folder, account)))
                .map_err(|source| ServiceError::StateDirectory { path: folder.clone(), source })?;
        }
        let Some(account) = account else { return Ok(()) };
        share_version(slot, account)
            .map_err(|source| ServiceError::StateDirectory { path: slot.to_owned(), source })
    }

    /// The environment variables of systemd.exec(5).
    pub fn variables(&self) -> [(&'static str, &Path); 3] {
        [("STATE_DIRECTORY", &self.state), ("CACHE_DIRECTORY", &self.cache), ("LOGS_DIRECTORY", &self.logs)]
    }
}

/// Checks that the account can reach the version in `slot`.
pub fn check_access(account: &Account, slot: &Path) -> Result<(), ServiceError> {
    let Some(folder) = account.inaccessible_ancestor(slot) else { return Ok(()) };
    let name = account.name();
    let folder = folder.display();
    let what = format!("{name} may not enter {folder}, which contains its version: run `chmod o+x {folder}`");
    Err(ServiceError::Account { what })
}

//! A component's state, cache and log folders, passed to its processes as systemd does. Unlike a slot, they persist
//! across versions.

use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::disk::parent;
use groundswell_storage::access::create_private;
use groundswell_storage::beneath::{Bounds, Owner};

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

    /// Creates missing directories, gives them to the account alone, and lets it read the version in `slot`.
    pub fn prepare(&self, account: Option<&Account>, slot: &Path) -> Result<(), ServiceError> {
        for folder in [&self.state, &self.cache, &self.logs] {
            create_private(folder)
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

/// Creates a writable directory outside the agent's data for the account. One that exists keeps its owner and mode.
pub fn create_writable(path: &Path, mode: u32, account: Option<&Account>, bounds: &Bounds) -> io::Result<()> {
    if bounds.find(path)?.is_some() {
        return Ok(());
    }
    let name = path.file_name().ok_or(io::ErrorKind::NotFound)?;
    let other_user = account.filter(|account| account.uid() != rustix::process::geteuid().as_raw());
    let owner = other_user.map(|account| Owner { user: account.uid(), group: account.gid() });
    match bounds.create_all(parent(path))?.create_for(name, mode, owner) {
        // Another component may share it.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => bounds.find(path).map(drop),
        created => created.map(drop),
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

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, lchown, symlink};

    use super::*;
    use crate::service::RunAs;
    use crate::service::sandbox::open_writable;

    #[test]
    #[ignore = "needs root"]
    fn a_services_link_is_neither_created_through_nor_mounted() {
        let machine = tempfile::tempdir().unwrap();
        let top = machine.path().canonicalize().unwrap();
        let [web, media, private] = ["srv/web", "srv/web/media", "private"].map(|path| top.join(path));
        let account = RunAs { user: Some("nobody".to_owned()), ..RunAs::AGENT }.look_up_blocking().unwrap();
        let bounds = Bounds::default().allowing(&[top.join("srv")]);
        let writable = [web.clone(), media.clone()];
        for path in &writable {
            create_writable(path, 0o777, Some(&account), &bounds).expect("this test needs root");
            assert_eq!(path.metadata().unwrap().uid(), account.uid());
        }
        let mounted: Vec<PathBuf> =
            open_writable(&writable).unwrap().into_iter().map(|(path, _)| path).collect();
        assert_eq!(mounted, [web]);

        fs::create_dir(&private).unwrap();
        fs::remove_dir(&media).unwrap();
        symlink(&private, &media).unwrap();
        lchown(&media, Some(account.uid()), None).unwrap();
        assert!(create_writable(&media.join("thumbnails"), 0o777, Some(&account), &bounds).is_err());
        assert_eq!(fs::read_dir(&private).unwrap().count(), 0);
        assert!(open_writable(&writable).is_err());
    }
}

//! Finds the fleet directory for a command that names none: `fleet` in the working directory, or else in the nearest one
//! above it.
//!
//! A fleet directory says which agent to trust and whom to encrypt for. Anybody can make `/tmp/fleet`, so one that is found
//! above counts only if no other user could have put it there.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_release::fleet::FleetDirectory;

use super::agent::ADDRESS_FILE;
use super::{USUAL_DIRECTORY, variable};

const ROOT: u32 = 0;

/// A fleet directory above another directory. The paths are relative to that, as in `../fleet`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Above {
    Usable(PathBuf),
    /// It, or the directory that holds it, belongs to another user.
    Foreign(PathBuf),
}

/// Returns the nearest fleet directory above `start`, unless that has its own.
pub(super) fn find_above(start: &Path) -> Option<Above> {
    search(&start.canonicalize().ok()?, &trusted_users())
}

fn search(start: &Path, trusted: &[u32]) -> Option<Above> {
    if is_in_use(&FleetDirectory::at(&start.join(USUAL_DIRECTORY))) {
        return None;
    }

    let mut relative = PathBuf::new();
    for parent in start.ancestors().skip(1) {
        relative.push("..");
        let path = parent.join(USUAL_DIRECTORY);
        if !is_in_use(&FleetDirectory::at(&path)) {
            continue;
        }
        let is_trusted =
            |found: &io::Result<Metadata>| found.as_ref().is_ok_and(|found| trusted.contains(&found.uid()));
        // If it is a link, both the link and its target count.
        let owned = [parent.metadata(), path.symlink_metadata(), path.metadata()];
        let shown = relative.join(USUAL_DIRECTORY);
        return Some(if owned.iter().all(is_trusted) { Above::Usable(shown) } else { Above::Foreign(shown) });
    }
    None
}

/// A fleet directory need not have a bundle yet. But a project's own code may be called `fleet` too.
fn is_in_use(directory: &FleetDirectory) -> bool {
    let address = directory.path().join(ADDRESS_FILE);
    let parts = [directory.bundle_path(), directory.keys_path(), directory.secrets_key_path(), address];
    // One that may not be read is not passed over for another fleet's.
    parts.iter().any(|path| match path.symlink_metadata() {
        Ok(_) => true,
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    })
}

/// Returns this user and root, and under `sudo` the user who called that.
fn trusted_users() -> Vec<u32> {
    let own = rustix::process::geteuid().as_raw();
    let mut users = vec![own, ROOT];
    if own == ROOT {
        users.extend(variable("SUDO_UID").and_then(|caller| caller.to_str()?.parse::<u32>().ok()));
    }
    users
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(top: &Path, file: &str) {
        let path = top.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "").unwrap();
    }

    #[test]
    fn the_nearest_one_is_found_unless_the_working_directory_has_its_own() {
        let top = tempfile::tempdir().unwrap();
        let found = || search(&top.path().join("shop/web"), &trusted_users());
        write(top.path(), "fleet/fleet.bundle");
        write(top.path(), "shop/web/fleet/views.py");
        assert_eq!(found(), Some(Above::Usable("../../fleet".into())));
        write(top.path(), "shop/fleet/keys/release.key");
        assert_eq!(found(), Some(Above::Usable("../fleet".into())));
        write(top.path(), "shop/web/fleet/keys/release.key");
        assert_eq!(found(), None);
    }

    #[test]
    fn one_of_another_user_is_not_usable() {
        let top = tempfile::tempdir().unwrap();
        write(top.path(), "fleet/fleet.bundle");
        let stranger = top.path().metadata().unwrap().uid() + 1;
        assert_eq!(search(&top.path().join("web"), &[stranger]), Some(Above::Foreign("../fleet".into())));
    }
}

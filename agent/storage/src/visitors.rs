//! Who may enter a component's directories in `components` and `services`.
//!
//! Released files keep their modes, and may be hard links to another component's. So the directory above them decides.
//! Its group may always enter, which lets an administrator share it by `chgrp`.

#![cfg(target_os = "linux")]

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use groundswell_release::acl;
use rustix::io::Errno;

use crate::access::{CLOSED_MODE, OTHERS_ENTER};

const OPEN_MODE: u32 = 0o755;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visitor {
    User(u32),
    Everybody,
    /// Settings that no component reads are for some other program of the machine, which may have any user.
    UnknownReader,
}

pub fn is_open_to_all(directory: &Path) -> bool {
    directory.metadata().is_ok_and(|found| found.mode() & OTHERS_ENTER != 0)
}

/// Lets these in, and keeps out nobody who may enter now.
pub fn admit(directory: &Path, mut visitors: Vec<Visitor>) {
    if is_open_to_all(directory) {
        return;
    }
    visitors.extend(acl::named_users(directory).into_iter().map(Visitor::User));
    admit_only(directory, &visitors);
}

/// Lets these in, and nobody else. A missing directory is passed over.
pub fn admit_only(directory: &Path, visitors: &[Visitor]) {
    if let Err(error) = set(directory, visitors)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!("The permissions of {} cannot be changed: {error}.", directory.display());
    }
}

/// Gives a directory the group and the visitors of `original`.
pub fn copy(original: &Path, directory: &Path) -> io::Result<()> {
    chown(directory, None, Some(original.metadata()?.gid()))?;
    if is_open_to_all(original) {
        return set(directory, &[Visitor::Everybody]);
    }
    let users: Vec<Visitor> = acl::named_users(original).into_iter().map(Visitor::User).collect();
    set(directory, &users)
}

/// Whether `directory` exists, and [`copy`] may have something to change in it.
pub fn is_stale_copy(original: &Path, directory: &Path) -> bool {
    let Ok(found) = directory.metadata() else { return false };
    let Ok(wanted) = original.metadata() else { return false };
    if found.gid() != wanted.gid() {
        return true;
    }
    if wanted.mode() & OTHERS_ENTER != 0 {
        return found.mode() & 0o777 != OPEN_MODE;
    }
    found.mode() & 0o777 != CLOSED_MODE || acl::named_users(directory) != acl::named_users(original)
}

fn set(directory: &Path, visitors: &[Visitor]) -> io::Result<()> {
    let set_mode = |mode| fs::set_permissions(directory, Permissions::from_mode(mode));
    let mut users = BTreeSet::new();
    for visitor in visitors {
        let Visitor::User(user) = visitor else { return set_mode(OPEN_MODE) };
        users.insert(*user);
    }
    if directory.metadata()?.mode() & 0o777 == CLOSED_MODE && acl::named_users(directory) == users {
        return Ok(());
    }
    match acl::let_only_enter(directory, &users) {
        // A service must run on a file system without ACLs too. `swell doctor` names it.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NOTSUP) => {
            set_mode(if users.is_empty() { CLOSED_MODE } else { OPEN_MODE })
        }
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_stale_from_a_change_of_its_original_until_it_is_made_again() {
        let [original, directory] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (original, directory) = (original.path(), directory.path());
        assert!(!is_stale_copy(original, &directory.join("missing")));
        for visitors in [&[Visitor::User(7)][..], &[Visitor::User(8)], &[Visitor::Everybody], &[]] {
            admit_only(original, visitors);
            assert!(is_stale_copy(original, directory), "{visitors:?}");
            copy(original, directory).unwrap();
            assert!(!is_stale_copy(original, directory), "{visitors:?}");
        }
    }
}

//! Gives a component's user its folders, and the right to read its version.
//!
//! Folders are walked by descriptor without following symbolic links, since a program may have planted one.

use std::collections::BTreeSet;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use groundswell_release::acl;
use groundswell_storage::beneath::Handle;
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

use super::account::Account;

/// How deep a walk goes. What lies deeper keeps its owner: no program's folders may keep the next version from
/// starting.
const DEPTH_MAX: u32 = 256;
const OTHERS_READ: u32 = 0o004;

type Visit<'a> = &'a mut dyn FnMut(&Handle, &Metadata) -> io::Result<()>;

/// Chowns one of a component's own directories, and everything in it that its previous owner owned. Does nothing if
/// the account owns the directory.
pub(super) fn chown_folder(folder: &Path, account: &Account) -> io::Result<()> {
    let folder = Handle::open_trusted(folder)?;
    let previous_owner = folder.metadata()?.uid();
    if previous_owner == account.uid() {
        return Ok(());
    }
    let mut hand_over = |file: &Handle, found: &Metadata| {
        if found.uid() == previous_owner { give_to(file, account) } else { Ok(()) }
    };
    // The folder itself comes last, so that an interrupted run is repeated.
    walk(&folder, &|found| found.uid() != previous_owner, &mut hand_over, DEPTH_MAX)?;
    give_to(&folder, account)
}

/// Lets the account read all of a version, and change none of it: an owner could. Takes back what earlier agents gave
/// away.
pub fn share_version(slot: &Path, account: &Account) -> io::Result<()> {
    let folder = Handle::open_trusted(slot)?;
    // The version's own folder was made under the agent's umask.
    if folder.metadata()?.mode() & OTHERS_READ == 0 {
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755))?;
    }
    if account.uid() == geteuid().as_raw() {
        return Ok(());
    }

    let mut lacks_acls = false;
    let mut share = |file: &Handle, found: &Metadata| match share_entry(file, found, account) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NOTSUP) => {
            lacks_acls = true;
            give_to(file, account)
        }
        outcome => outcome,
    };
    let agent = geteuid().as_raw();
    let is_shared = |found: &Metadata| found.uid() == agent && found.mode() & OTHERS_READ != 0;
    walk(&folder, &is_shared, &mut share, DEPTH_MAX)?;
    if lacks_acls {
        tracing::warn!(
            "{} owns the private files in {}, and can change them: turn on ACLs for that file system.",
            account.name(),
            slot.display()
        );
    }
    Ok(())
}

/// Makes the agent the owner of one file or folder. If others cannot read it, an ACL lets the account do so.
fn share_entry(file: &Handle, found: &Metadata, account: &Account) -> io::Result<()> {
    // A file with several hard links may be someone else's.
    if found.nlink() > 1 && !found.is_dir() && found.uid() != account.uid() {
        return Ok(());
    }

    let path = file.path();
    let is_private = |mode: u32| mode & OTHERS_READ == 0;
    let mut mode = found.mode();
    if found.uid() != geteuid().as_raw() {
        chown(&path, Some(geteuid().as_raw()), Some(getegid().as_raw()))?;
        // Its owner may have changed this up to now.
        mode = file.metadata()?.mode();
        mode &= if is_private(mode) { 0o777 } else { 0o755 };
        fs::set_permissions(&path, Permissions::from_mode(mode))?;
    }
    if is_private(mode) { acl::let_read(&path, mode, account.uid()) } else { Ok(()) }
}

/// Visits everything but links, a folder after its contents. A file that `needs_nothing` is not even opened, since a
/// version may have tens of thousands, and its start waits for this.
fn walk(
    folder: &Handle,
    needs_nothing: &dyn Fn(&Metadata) -> bool,
    visit: Visit<'_>,
    depth: u32,
) -> io::Result<()> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(folder.path())? {
        let entry = entry?;
        if !entry.metadata().is_ok_and(|found| found.is_file() && needs_nothing(&found)) {
            names.insert(entry.file_name());
        }
    }

    for name in names {
        let Ok(file) = folder.child(&name) else { continue };
        let found = file.metadata()?;
        if found.is_dir() && depth > 1 {
            match walk(&file, needs_nothing, visit, depth - 1) {
                // A version that still runs has removed it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                outcome => outcome?,
            }
        }
        if !found.is_symlink() {
            visit(&file, &found)?;
        }
    }
    Ok(())
}

fn give_to(file: &Handle, account: &Account) -> io::Result<()> {
    chown(file.path(), Some(account.uid()), Some(account.gid()))
}

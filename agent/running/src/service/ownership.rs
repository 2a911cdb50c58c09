//! Gives a component's user its folders, and the right to read its version.
//!
//! Folders are walked by descriptor without following symbolic links, since a program may have planted one.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use groundswell_release::acl;
use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, Stat, chmod, chownat, fchmod, fstat, openat};
use rustix::io::Errno;
use rustix::process::{Gid, Uid, getegid, geteuid};

use super::account::Account;

/// How deep a walk goes. What lies deeper keeps its owner: no program's folders may keep the next version from
/// starting.
const DEPTH_MAX: u32 = 256;
const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const OTHERS_READ: u32 = 0o004;

type Visit<'a> = &'a mut dyn FnMut(&OwnedFd, &Stat) -> io::Result<()>;

/// Chowns a folder and everything in it that its previous owner owned. Does nothing if the account owns the folder.
pub(super) fn chown_folder(folder: &Path, account: &Account) -> io::Result<()> {
    let folder = openat(CWD, folder, FOLDER, Mode::empty())?;
    let previous_owner = fstat(&folder)?.st_uid;
    if previous_owner == account.uid() {
        return Ok(());
    }
    let mut hand_over = |file: &OwnedFd, found: &Stat| {
        if found.st_uid == previous_owner { give_to(file, account) } else { Ok(()) }
    };
    // The folder itself comes last, so that an interrupted run is repeated.
    walk(&folder, &mut hand_over, DEPTH_MAX)?;
    give_to(&folder, account)
}

/// Lets the account read all of a version, and change none of it: an owner could. Takes back what earlier agents gave
/// away.
pub fn share_version(slot: &Path, account: &Account) -> io::Result<()> {
    let folder = openat(CWD, slot, FOLDER, Mode::empty())?;
    // The version's own folder was made under the agent's umask.
    if fstat(&folder)?.st_mode & OTHERS_READ == 0 {
        fchmod(&folder, Mode::from_raw_mode(0o755))?;
    }
    if account.uid() == geteuid().as_raw() {
        return Ok(());
    }

    let mut lacks_acls = false;
    let mut share = |file: &OwnedFd, found: &Stat| match share_entry(file, found, account) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NOTSUP) => {
            lacks_acls = true;
            give_to(file, account)
        }
        outcome => outcome,
    };
    walk(&folder, &mut share, DEPTH_MAX)?;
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
fn share_entry(file: &OwnedFd, found: &Stat, account: &Account) -> io::Result<()> {
    let is_folder = FileType::from_raw_mode(found.st_mode) == FileType::Directory;
    // A file with several hard links may be someone else's.
    if found.st_nlink > 1 && !is_folder && found.st_uid != account.uid() {
        return Ok(());
    }

    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let is_private = |mode: u32| mode & OTHERS_READ == 0;
    let mut mode = found.st_mode;
    if found.st_uid != geteuid().as_raw() {
        chownat(file, "", Some(geteuid()), Some(getegid()), AtFlags::EMPTY_PATH)?;
        // Its owner may have changed this up to now.
        mode = fstat(file)?.st_mode;
        mode &= if is_private(mode) { 0o777 } else { 0o755 };
        chmod(&path, Mode::from_raw_mode(mode))?;
    }
    if is_private(mode) { acl::let_read(path.as_ref(), mode, account.uid()) } else { Ok(()) }
}

/// Visits everything but links, a folder after its contents.
fn walk(folder: &OwnedFd, visit: Visit<'_>, depth: u32) -> io::Result<()> {
    // Listed first, so that each level holds one descriptor.
    let entries = Dir::new(openat(folder, ".", FOLDER, Mode::empty())?)?;
    let names: Vec<CString> =
        entries.map(|entry| Ok(entry?.file_name().to_owned())).collect::<io::Result<_>>()?;
    for name in names.iter().filter(|name| !matches!(name.to_bytes(), b"." | b"..")) {
        let Ok(file) = openat(folder, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
        else {
            continue;
        };
        let found = fstat(&file)?;
        let kind = FileType::from_raw_mode(found.st_mode);
        if kind == FileType::Directory && depth > 1 {
            match walk(&file, visit, depth - 1) {
                // A version that still runs has removed it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                outcome => outcome?,
            }
        }
        if kind != FileType::Symlink {
            visit(&file, &found)?;
        }
    }
    Ok(())
}

fn give_to(file: &OwnedFd, account: &Account) -> io::Result<()> {
    let user = Uid::from_raw(account.uid());
    let group = Gid::from_raw(account.gid());
    Ok(chownat(file, "", Some(user), Some(group), AtFlags::EMPTY_PATH)?)
}

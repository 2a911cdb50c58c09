//! Changes the owner of files to the user that a component runs as.
//!
//! Folders are walked by descriptor without following symbolic links, since a program may have planted one.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, Stat, chownat, fchmod, fstat, openat};
use rustix::process::{Gid, Uid};

use super::account::Account;

const DEPTH_MAX: u32 = 256;
const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const OTHERS_READ: u32 = 0o004;

/// Chowns a folder and everything in it that its previous owner owned. Does nothing if the account owns the folder.
pub(super) fn chown_folder(folder: &Path, account: &Account) -> io::Result<()> {
    let folder = openat(CWD, folder, FOLDER, Mode::empty())?;
    let before = fstat(&folder)?.st_uid;
    if before == account.uid() {
        return Ok(());
    }
    // The folder itself comes last, so that an interrupted run is repeated.
    chown_matching(&folder, account, &|found| found.st_uid == before, DEPTH_MAX)?;
    chown(&folder, account)
}

/// Chowns the files of a version that are not world-readable, so that the account can read them.
pub(super) fn chown_private_files(slot: &Path, account: &Account) -> io::Result<()> {
    let slot = openat(CWD, slot, FOLDER, Mode::empty())?;
    // The version's own folder was made under the agent's umask.
    if fstat(&slot)?.st_mode & OTHERS_READ == 0 {
        fchmod(&slot, Mode::from_raw_mode(0o755))?;
    }
    // A file with several hard links may be someone else's.
    let is_of_the_version =
        |found: &Stat| found.st_nlink == 1 || FileType::from_raw_mode(found.st_mode) == FileType::Directory;
    let is_private = |found: &Stat| {
        found.st_mode & OTHERS_READ == 0 && found.st_uid != account.uid() && is_of_the_version(found)
    };
    chown_matching(&slot, account, &is_private, DEPTH_MAX)
}

fn chown_matching(
    folder: &OwnedFd,
    account: &Account,
    wanted: &dyn Fn(&Stat) -> bool,
    depth: u32,
) -> io::Result<()> {
    if depth == 0 {
        return Err(io::Error::other(format!("there are more than {DEPTH_MAX} levels of nested folders")));
    }
    let readable = openat(folder, ".", FOLDER, Mode::empty())?;
    for entry in Dir::read_from(&readable)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        let Ok(file) = openat(folder, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
        else {
            continue;
        };
        let found = fstat(&file)?;
        let kind = FileType::from_raw_mode(found.st_mode);
        if kind == FileType::Directory {
            chown_matching(&file, account, wanted, depth - 1)?;
        }
        if kind != FileType::Symlink && wanted(&found) {
            chown(&file, account)?;
        }
    }
    Ok(())
}

fn chown(file: &OwnedFd, account: &Account) -> io::Result<()> {
    let (user, group) = (Uid::from_raw(account.uid()), Gid::from_raw(account.gid()));
    Ok(chownat(file, "", Some(user), Some(group), AtFlags::EMPTY_PATH)?)
}

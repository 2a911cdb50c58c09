//! The folder on a tmpfs where this agent keeps opened secrets.
//!
//! It outlasts the agent, as its services do, and ends with the machine's boot. It has a random name, and it and the
//! data folder link to each other.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::process::geteuid;

/// The link in the data folder that leads to the folder in memory.
const LINK: &str = "memory";
/// The link in the folder in memory that leads back to the data folder.
const OWNER_LINK: &str = ".data";
const PARENTS: [&str; 2] = ["/run", "/dev/shm"];
/// The magic numbers of tmpfs and ramfs, from statfs(2).
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

pub fn is_in_memory(path: &Path) -> bool {
    rustix::fs::statfs(path)
        .is_ok_and(|found| IN_MEMORY.iter().any(|kind| i128::from(*kind) == i128::from(found.f_type)))
}

fn is_folder_of_this_user(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

/// Returns the link to the folder in memory. Nothing may be written through it, since it may lead to another agent's.
pub fn link(data: &Path) -> PathBuf {
    data.join(LINK)
}

/// Returns the folder in memory that belongs to the data folder `data`, if there is one.
pub fn existing(data: &Path) -> Option<PathBuf> {
    let folder = fs::read_link(link(data)).ok()?;
    if !is_folder_of_this_user(&folder) {
        return None;
    }
    // A copy of the data folder must not share it.
    let links_back = fs::canonicalize(folder.join(OWNER_LINK)).ok() == fs::canonicalize(data).ok();
    links_back.then_some(folder)
}

/// Returns how the folders' names begin. It names the mount namespace, since another may not see the same data
/// folders.
fn name_prefix() -> String {
    format!("swell-secrets-{:x}-", fs::metadata("/proc/self/ns/mnt").map_or(0, |found| found.ino()))
}

fn parents() -> impl Iterator<Item = &'static Path> {
    PARENTS.iter().map(Path::new).filter(|parent| is_in_memory(parent))
}

/// The folders whose data folder has been deleted.
fn abandoned() -> Vec<PathBuf> {
    let prefix = name_prefix();
    let listings = parents().filter_map(|parent| fs::read_dir(parent).ok());
    let entries = listings.flat_map(|listing| listing.filter_map(Result::ok));
    let named = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    let is_abandoned = |folder: &PathBuf| {
        let owner = folder.join(OWNER_LINK);
        is_folder_of_this_user(folder) && owner.is_symlink() && !owner.exists()
    };
    named.map(|entry| entry.path()).filter(is_abandoned).collect()
}

/// Like [`existing`], but also finds those of a data folder that has been deleted.
pub fn folders_of(data: &Path) -> Vec<PathBuf> {
    let mut folders = abandoned();
    folders.retain(|folder| fs::read_link(folder.join(OWNER_LINK)).is_ok_and(|owner| owner == data));
    folders.extend(existing(data));
    folders
}

/// Removes the folder with all its secrets.
pub fn remove(data: &Path) -> io::Result<()> {
    for folder in folders_of(data) {
        // The link to its owner goes last, so that an interrupted removal finds the folder again.
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            }
        }
        fs::remove_dir_all(folder)?;
    }
    Ok(())
}

/// Returns the folder in memory, and creates it if need be. Others may pass through it, and not list it.
pub fn folder(data: &Path) -> io::Result<PathBuf> {
    static CREATION: Mutex<()> = Mutex::new(());
    let _lock = CREATION.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(folder) = existing(data) {
        return Ok(folder);
    }

    for abandoned in abandoned() {
        let _ = fs::remove_dir_all(abandoned);
    }
    let prefix = name_prefix();
    let created = parents().find_map(|parent| {
        tempfile::Builder::new()
            .prefix(&prefix)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)
            .ok()
    });
    let created = created.ok_or_else(|| io::Error::other("secrets lie only in memory, and neither /run nor /dev/shm is a tmpfs that the agent may write to"))?;

    symlink(fs::canonicalize(data)?, created.path().join(OWNER_LINK))?;
    fs::set_permissions(created.path(), Permissions::from_mode(0o711))?;
    groundswell_storage::access::replace_link(&data.join(LINK), created.path())?;
    Ok(created.keep())
}

//! This agent's folder in memory. It outlasts the agent, as its services do, and ends with the machine's boot.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::process::geteuid;

/// In the data folder.
const LINK: &str = "memory";
/// Leads back to the data folder.
const OWNER_LINK: &str = ".data";
const PARENTS: [&str; 2] = ["/run", "/dev/shm"];
/// tmpfs and ramfs, from statfs(2).
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

pub fn is_in_memory(path: &Path) -> bool {
    rustix::fs::statfs(path)
        .is_ok_and(|found| IN_MEMORY.iter().any(|kind| i128::from(*kind) == i128::from(found.f_type)))
}

fn is_own(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

pub fn existing(data: &Path) -> Option<PathBuf> {
    // A copy of the data folder must not share it.
    let is_ours =
        |folder: &PathBuf| fs::canonicalize(folder.join(OWNER_LINK)).ok() == fs::canonicalize(data).ok();
    fs::read_link(data.join(LINK)).ok().filter(|folder| is_own(folder) && is_ours(folder))
}

/// Others may pass through it, and not list it.
pub fn folder(data: &Path) -> io::Result<PathBuf> {
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(folder) = existing(data) {
        return Ok(folder);
    }
    // Another mount namespace may not see the same data folders.
    let prefix =
        format!("swell-secrets-{:x}-", fs::metadata("/proc/self/ns/mnt").map_or(0, |found| found.ino()));
    let parents = || PARENTS.iter().map(Path::new).filter(|parent| is_in_memory(parent));
    for entry in parents().flat_map(fs::read_dir).flatten().flatten() {
        let (path, owner) = (entry.path(), entry.path().join(OWNER_LINK));
        if entry.file_name().to_string_lossy().starts_with(&prefix)
            && is_own(&path)
            && owner.is_symlink()
            && !owner.exists()
        {
            let _ = fs::remove_dir_all(path);
        }
    }
    let made = parents().find_map(|parent| {
        tempfile::Builder::new()
            .prefix(&prefix)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)
            .ok()
    });
    let made = made.ok_or_else(|| io::Error::other("secrets lie only in memory, and neither /run nor /dev/shm is a tmpfs that the agent may write to"))?;
    symlink(fs::canonicalize(data)?, made.path().join(OWNER_LINK))?;
    fs::set_permissions(made.path(), Permissions::from_mode(0o711))?;
    groundswell_storage::access::replace_link(&data.join(LINK), made.path())?;
    Ok(made.keep())
}

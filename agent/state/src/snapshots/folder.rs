//! What snapshots and restores do to a state directory, which its service can change at any time.

use std::ffi::{OsStr, OsString};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use groundswell_release::disk::parent;
use groundswell_storage::failures::optional;
use rustix::process::geteuid;

use super::index::{to_bytes, to_path};
use groundswell_storage::beneath::{Bounds, Handle, Owner, is_administrator};

/// The user `nobody`, who gets the links from elsewhere that would otherwise pass for this machine's administrator's.
pub(super) const FOREIGN_LINK_OWNER: u32 = 65_534;
/// Where a restore is unpacked. It is inside the state folder, which may be a mount point.
pub(super) const STAGE: &str = ".groundswell-restore";
const DEPTH_MAX: usize = 128;
/// The longest path in a snapshot. It leaves space for a prefix within the kernel's limit.
const PATH_MAX: usize = 4000;

/// Opens a state directory for a restore, and creates what is missing of its path. A file or link that a service or an
/// import has put in its way is set aside.
pub(super) fn open_or_create(bounds: &Bounds, path: &Path) -> io::Result<Handle> {
    let refusal = match bounds.folder(path) {
        Ok(Some(folder)) => return Ok(folder),
        Ok(None) => io::ErrorKind::AlreadyExists.into(),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => error,
        Err(error) => return Err(error),
    };
    let name = path.file_name().ok_or(io::ErrorKind::NotFound)?;
    let above = open_or_create(bounds, parent(path))?;
    if let Some(entry) = optional(above.child(name))? {
        if !is_obstacle(&above, &entry)? {
            return Err(refusal);
        }
        rename(&above.at(name), &place_for_unsaved(&above)?)?;
    }

    let found = above.metadata()?;
    let owner = geteuid().is_root().then(|| Owner { user: found.uid(), group: found.gid() });
    let folder = above.create_for(name, 0o777, owner)?;
    above.open()?.sync_all()?;
    Ok(folder)
}

/// Whether an entry of `folder` is a file or link of the service that owns the folder, or of an import.
fn is_obstacle(folder: &Handle, entry: &Handle) -> io::Result<bool> {
    let found = entry.metadata()?;
    let is_imported = found.is_symlink() && found.uid() == FOREIGN_LINK_OWNER;
    let is_services = !is_administrator(found.uid()) && folder.metadata()?.uid() == found.uid();
    Ok(!found.is_dir() && (is_services || is_imported))
}

/// Returns the first free name `unsaved-N` in a folder.
fn place_for_unsaved(folder: &Handle) -> io::Result<PathBuf> {
    let mut places = (1..=u32::MAX).map(|number| folder.at(format!("unsaved-{number}")));
    places.find(|place| place.symlink_metadata().is_err()).ok_or(io::ErrorKind::AlreadyExists.into())
}

/// Makes an entry readable until the guard is dropped. An agent that is not root shares its user with its services,
/// whose modes must not lock it out.
pub(super) fn unlock<'a>(entry: &'a Handle, found: &fs::Metadata) -> Option<Unlocked<'a>> {
    let needed = if found.is_dir() { 0o500 } else { 0o400 };
    let is_locked = found.mode() & needed != needed && (found.is_dir() || found.is_file());
    if !is_locked || geteuid().is_root() {
        return None;
    }
    fs::set_permissions(entry.path(), Permissions::from_mode(found.mode() | needed)).ok()?;
    Some(Unlocked { entry, original: found.permissions() })
}

/// Removes the stage of a restore. What no snapshot can hold stays in the state, as `unsaved-N`.
pub(super) fn remove_stage(state: &Handle) -> io::Result<()> {
    let Some(stage) = optional(state.child(STAGE.as_ref()))? else { return Ok(()) };
    if !stage.metadata()?.is_dir() {
        return fs::remove_file(state.at(STAGE));
    }
    open_to_owner(&stage);
    for name in stage.names()? {
        remove(&stage, &name, Path::new(""), state)?;
    }
    fs::remove_dir(state.at(STAGE))
}

/// Removes the entry `name` of `folder`, and all below it. `path` is what a snapshot would call it; if that is too
/// long, the entry is moved to the folder `state` instead.
pub(super) fn remove(folder: &Handle, name: &OsStr, path: &Path, state: &Handle) -> io::Result<()> {
    let entry = folder.child(name)?;
    if check_length(path).is_err() {
        return rename(&folder.at(name), &place_for_unsaved(state)?);
    }
    if !entry.metadata()?.is_dir() {
        return fs::remove_file(folder.at(name));
    }
    open_to_owner(&entry);
    for inner in entry.names()? {
        remove(&entry, &inner, &path.join(&inner), state)?;
    }
    fs::remove_dir(folder.at(name))
}

fn open_to_owner(folder: &Handle) {
    if !geteuid().is_root() {
        // If it is needed and fails, so does the next step.
        let _ = fs::set_permissions(folder.path(), Permissions::from_mode(0o700));
    }
}

/// Lists the entries of a state folder that are the service's.
pub(crate) fn state_names(folder: &Handle) -> io::Result<Vec<OsString>> {
    Ok(folder.names()?.into_iter().filter(|name| name != STAGE && name != "lost+found").collect())
}

/// Refuses a state folder whose contents a restore could not replace. The `excluded` paths in it stay anyway.
pub(super) fn check_replaceable(folder: &Handle, store: &Path, excluded: &[PathBuf]) -> io::Result<()> {
    let real = folder.real_path()?;
    let store = store.canonicalize()?;
    if store.starts_with(&real) || real.starts_with(&store) {
        return Err(io::Error::other("it holds the snapshots themselves; name other directories in [state]"));
    }
    match mount_below(&fs::read("/proc/self/mountinfo")?, &real, excluded) {
        Some(mount) => Err(io::Error::other(format!(
            "{mount:?} in it is a mount point; name that and the directories beside it in [state] instead"
        ))),
        None => Ok(()),
    }
}

/// Gives an entry its mode back.
pub(super) struct Unlocked<'a> {
    entry: &'a Handle,
    original: Permissions,
}

impl Drop for Unlocked<'_> {
    fn drop(&mut self) {
        // At worst its owner can read it.
        let _ = fs::set_permissions(self.entry.path(), self.original.clone());
    }
}

#[derive(Debug, thiserror::Error)]
#[error("a path may have {DEPTH_MAX} levels and {PATH_MAX} bytes; move it higher up")]
pub(super) struct PathTooLong;

/// Whether a snapshot can hold this path below a state folder.
pub(super) fn check_length(path: &Path) -> Result<(), PathTooLong> {
    if path.as_os_str().len() > PATH_MAX || path.iter().count() > DEPTH_MAX {
        return Err(PathTooLong);
    }
    Ok(())
}

/// Finds a mount point below `folder` in the text of /proc/self/mountinfo, where it is the fifth field of a line.
pub(super) fn mount_below<'a>(mountinfo: &'a [u8], folder: &Path, excluded: &[PathBuf]) -> Option<&'a Path> {
    let escape = |byte| match byte {
        b' ' | b'\t' | b'\n' | b'\\' => format!("\\{byte:03o}").into_bytes(),
        _ => vec![byte],
    };
    let prefix: Vec<u8> = to_bytes(folder).into_iter().flat_map(escape).chain(*b"/").collect();
    let excluded: Vec<Vec<u8>> = excluded
        .iter()
        .map(|path| to_bytes(&folder.join(path)).into_iter().flat_map(escape).collect())
        .collect();
    let is_excluded = |mount: &[u8]| excluded.iter().any(|path| to_path(mount).starts_with(to_path(path)));
    let lines = mountinfo.split(|byte| *byte == b'\n');
    let mut mounts = lines.filter_map(|line| line.split(|byte| *byte == b' ').nth(4));
    mounts.find(|mount| mount.starts_with(&prefix) && !is_excluded(mount)).map(to_path)
}

/// Whether a change of mode may help. Read-only folders are in the way of an agent that is not root. Its services run
/// as its own user.
fn is_denied_to_owner(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied && !geteuid().is_root()
}

/// Renames an entry. A read-only folder is made writable for the move.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if is_denied_to_owner(&error) && from.symlink_metadata()?.is_dir() => {
            let before = from.metadata()?.permissions();
            fs::set_permissions(from, Permissions::from_mode(0o700))?;
            let outcome = fs::rename(from, to);
            fs::set_permissions(if outcome.is_ok() { to } else { from }, before).and(outcome)
        }
        outcome => outcome,
    }
}

//! Folders held by descriptor, so that the service that owns them cannot redirect the agent with a link.
//!
//! The agent may be root, and a service can change its state folder at any time. So paths are walked name by name,
//! and each entry is then reached through its descriptor, as `/proc/self/fd/N`.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, openat, readlinkat};
use rustix::process::geteuid;

use super::error::optional;
use super::index::{to_bytes, to_path};

/// Where a restore is unpacked. It is inside the state folder, which may be a mount point.
pub(super) const STAGE: &str = ".groundswell-restore";
const DEPTH_MAX: usize = 128;
/// The longest path in a snapshot. It leaves space for a prefix within the kernel's limit.
const PATH_MAX: usize = 4000;
/// How deep symbolic links may nest.
const LINKS_MAX: u32 = 16;
const HANDLE: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// What to do about a missing folder on the way to a state folder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfMissing {
    Create,
    Stop,
}

/// An entry as it was when it was opened, whatever happens to its name.
pub(super) struct Handle(File);

impl Handle {
    /// Opens a state folder, following only an administrator's links. `None` if it is missing and not to be created.
    pub(super) fn resolve(path: &Path, if_missing: IfMissing) -> io::Result<Option<Self>> {
        Self(rustix::fs::open("/", HANDLE, Mode::empty())?.into()).walk(path, if_missing, LINKS_MAX)
    }

    /// Opens `path` from this folder, one name at a time.
    fn walk(mut self, path: &Path, if_missing: IfMissing, links_left: u32) -> io::Result<Option<Self>> {
        let create = if_missing == IfMissing::Create;
        for name in path {
            let next = match optional(self.child(name))? {
                Some(next) if create && self.is_services_obstacle(&next)? => {
                    rename(&self.at(name), &self.place_for_unsaved()?)?;
                    self.create_for_owner(name)?
                }
                Some(next) => next,
                None if create => self.create_for_owner(name)?,
                None => return Ok(None),
            };
            self = match next.metadata()? {
                found if found.is_dir() => next,
                found if found.is_symlink() => self.follow(&next, links_left)?,
                _ => {
                    let why = format!("{name:?} is not a directory; [state] names directories");
                    return Err(io::Error::new(io::ErrorKind::NotADirectory, why));
                }
            };
        }
        Ok(Some(self))
    }

    /// Whether a service has put a file or a link into this folder of its own, where a folder belongs.
    fn is_services_obstacle(&self, entry: &Self) -> io::Result<bool> {
        let found = entry.metadata()?;
        Ok(!found.is_dir() && !is_trusted(found.uid()) && self.metadata()?.uid() == found.uid())
    }

    /// Returns the first free name `unsaved-N` in this folder.
    fn place_for_unsaved(&self) -> io::Result<PathBuf> {
        let mut places = (1..=u32::MAX).map(|number| self.at(format!("unsaved-{number}")));
        places.find(|place| place.symlink_metadata().is_err()).ok_or(io::ErrorKind::AlreadyExists.into())
    }

    /// Follows a link in this folder, unless the service may have made or moved it.
    fn follow(self, link: &Self, links_left: u32) -> io::Result<Self> {
        let found = link.metadata()?;
        let target = link.target()?;
        // A folder's owner can move root's link in it, which changes the meaning of a relative one.
        let is_fixed = is_trusted(self.metadata()?.uid()) || (target.is_absolute() && found.nlink() == 1);
        if !is_trusted(found.uid()) || !is_fixed {
            let why = format!(
                "{:?} is a symbolic link that the service may have put there; if it is yours, make it again as root, \
                 with an absolute target",
                link.real_path()?
            );
            return Err(io::Error::new(io::ErrorKind::NotADirectory, why));
        }
        let links_left = links_left.checked_sub(1).ok_or(rustix::io::Errno::LOOP)?;
        // Not an empty folder: restoring that would delete the data once the disk is back.
        let dangling =
            || io::Error::other(format!("it links to {target:?}, which is missing; is its disk mounted?"));
        self.walk(&target, IfMissing::Stop, links_left)?.ok_or_else(dangling)
    }

    /// Creates a folder in this one, with the same owner.
    fn create_for_owner(&self, name: &OsStr) -> io::Result<Self> {
        fs::create_dir(self.at(name))?;
        let child = self.child(name)?;
        let above = self.metadata()?;
        if geteuid().is_root() && child.metadata()?.is_dir() && names(&child.path())?.is_empty() {
            lchown(child.at("."), Some(above.uid()), Some(above.gid()))?;
        }
        self.open()?.sync_all()?;
        Ok(child)
    }

    /// Opens an entry of this folder, without following a link.
    pub(super) fn child(&self, name: &OsStr) -> io::Result<Self> {
        Ok(Self(openat(&self.0, name, HANDLE, Mode::empty())?.into()))
    }

    pub(super) fn metadata(&self) -> io::Result<fs::Metadata> {
        self.0.metadata()
    }

    /// Reads the target of this symbolic link.
    pub(super) fn target(&self) -> io::Result<PathBuf> {
        Ok(to_path(readlinkat(&self.0, "", Vec::new())?.as_bytes()).to_owned())
    }

    pub(super) fn open(&self) -> io::Result<File> {
        File::open(self.path())
    }

    /// Returns a path that leads to this very entry while the handle lives.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    /// Returns a path to something below this folder.
    pub(super) fn at(&self, below: impl AsRef<Path>) -> PathBuf {
        self.path().join(below)
    }

    pub(super) fn real_path(&self) -> io::Result<PathBuf> {
        fs::read_link(self.path())
    }

    /// Makes the entry readable until the guard is dropped. An agent that is not root shares its user with its
    /// services, whose modes must not lock it out.
    pub(super) fn unlock(&self, found: &fs::Metadata) -> Option<Unlocked<'_>> {
        let needed = if found.is_dir() { 0o500 } else { 0o400 };
        let is_locked = found.mode() & needed != needed && (found.is_dir() || found.is_file());
        if !is_locked || geteuid().is_root() {
            return None;
        }
        fs::set_permissions(self.path(), Permissions::from_mode(found.mode() | needed)).ok()?;
        Some(Unlocked { entry: self, original: found.permissions() })
    }

    /// Removes the stage of a restore. What no snapshot can hold stays in the state, as `unsaved-N`.
    pub(super) fn remove_stage(&self) -> io::Result<()> {
        let Some(stage) = optional(self.child(STAGE.as_ref()))? else { return Ok(()) };
        if !stage.metadata()?.is_dir() {
            return fs::remove_file(self.at(STAGE));
        }
        stage.open_to_owner();
        for name in names(&stage.path())? {
            stage.remove(&name, Path::new(""), self)?;
        }
        fs::remove_dir(self.at(STAGE))
    }

    /// Removes the entry `name` and all below it. `path` is what a snapshot would call it; if that is too long, the
    /// entry is moved to the folder `state` instead.
    fn remove(&self, name: &OsStr, path: &Path, state: &Self) -> io::Result<()> {
        let entry = self.child(name)?;
        if check_length(path).is_err() {
            return rename(&self.at(name), &state.place_for_unsaved()?);
        }
        if !entry.metadata()?.is_dir() {
            return fs::remove_file(self.at(name));
        }
        entry.open_to_owner();
        for inner in names(&entry.path())? {
            entry.remove(&inner, &path.join(&inner), state)?;
        }
        fs::remove_dir(self.at(name))
    }

    fn open_to_owner(&self) {
        if !geteuid().is_root() {
            // If it is needed and fails, so does the next step.
            let _ = fs::set_permissions(self.path(), Permissions::from_mode(0o700));
        }
    }

    /// The entries of a state folder that are the service's.
    pub(super) fn state_names(&self) -> io::Result<Vec<OsString>> {
        Ok(names(&self.path())?.into_iter().filter(|name| name != STAGE && name != "lost+found").collect())
    }

    /// Refuses a state folder whose contents a restore could not replace. The `excluded` paths in it stay anyway.
    pub(super) fn check_replaceable(&self, store: &Path, excluded: &[PathBuf]) -> io::Result<()> {
        let real = self.real_path()?;
        let store = store.canonicalize()?;
        if store.starts_with(&real) || real.starts_with(&store) {
            return Err(io::Error::other(
                "it holds the snapshots themselves; name other directories in [state]",
            ));
        }
        match mount_below(&fs::read("/proc/self/mountinfo")?, &real, excluded) {
            Some(mount) => Err(io::Error::other(format!(
                "{mount:?} in it is a mount point; name that and the directories beside it in [state] instead"
            ))),
            None => Ok(()),
        }
    }
}

fn is_trusted(user: u32) -> bool {
    user == 0 || user == geteuid().as_raw()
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

/// Whether a snapshot can hold this path below a state folder.
pub(super) fn check_length(path: &Path) -> Result<(), String> {
    if path.as_os_str().len() > PATH_MAX || path.iter().count() > DEPTH_MAX {
        return Err(format!("a path may have {DEPTH_MAX} levels and {PATH_MAX} bytes; move it higher up"));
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

/// Lists a folder's names, sorted, and each once even if the folder is changing.
pub(super) fn names(folder: &Path) -> io::Result<Vec<OsString>> {
    let mut names =
        fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    names.dedup();
    Ok(names)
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

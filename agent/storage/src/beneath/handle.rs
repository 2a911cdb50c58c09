//! A file, directory or link that is held by descriptor, and reached as `/proc/self/fd/N`.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{DirBuilderExt, chown};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags, openat, readlinkat};

#[cfg(target_os = "linux")]
const HANDLE: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);
/// Only the agent uses handles, and it runs on Linux. The operator's commands merely have to compile.
#[cfg(not(target_os = "linux"))]
const HANDLE: OFlags = OFlags::RDONLY.union(OFlags::CLOEXEC);

/// The ids that a new directory is given to.
#[derive(Clone, Copy)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

/// An entry as it was when it was opened, whatever happens to its name.
#[derive(Debug)]
pub struct Handle(File);

impl Handle {
    /// Opens a path that only the agent and the administrator can redirect. All its links are followed.
    pub fn open_trusted(path: &Path) -> io::Result<Self> {
        Ok(Self(rustix::fs::open(path, HANDLE, Mode::empty())?.into()))
    }

    /// Opens the entry of this directory that has this single name. A link is opened itself.
    pub fn child(&self, name: &OsStr) -> io::Result<Self> {
        Ok(Self(openat(&self.0, name, HANDLE | OFlags::NOFOLLOW, Mode::empty())?.into()))
    }

    /// Opens a directory beneath this one, without following any link.
    pub fn beneath(&self, path: &Path) -> io::Result<Self> {
        let mut folder = Self(self.0.try_clone()?);
        for part in path.components() {
            let Component::Normal(name) = part else {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{path:?} leads outside")));
            };
            folder = folder.child(name)?;
            folder.check_is_folder()?;
        }
        Ok(folder)
    }

    /// Opens the directory that holds `path`, as [`Self::beneath`] does. Also returns the path to use while that is open.
    pub fn locate(&self, path: &Path) -> io::Result<(Self, PathBuf)> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        let folder = self.beneath(path.parent().unwrap_or(path))?;
        let path = folder.at(name);
        Ok((folder, path))
    }

    pub(super) fn check_is_folder(&self) -> io::Result<()> {
        let found = self.metadata()?;
        if found.is_dir() {
            return Ok(());
        }
        let what = if found.is_symlink() { "a symbolic link, not a directory" } else { "not a directory" };
        Err(io::Error::new(io::ErrorKind::NotADirectory, format!("{:?} is {what}", self.real_path()?)))
    }

    /// Creates a directory in this one, and gives it to `owner`.
    pub fn create_for(&self, name: &OsStr, mode: u32, owner: Option<Owner>) -> io::Result<Self> {
        DirBuilder::new().mode(mode).create(self.at(name))?;
        let new = self.beneath(name.as_ref())?;
        // A service may have moved somebody else's directory into its place.
        if let Some(Owner { user, group }) = owner
            && new.names()?.is_empty()
        {
            chown(new.path(), Some(user), Some(group))?;
        }
        Ok(new)
    }

    pub fn metadata(&self) -> io::Result<fs::Metadata> {
        self.0.metadata()
    }

    /// Reads the target of this symbolic link.
    pub fn target(&self) -> io::Result<PathBuf> {
        Ok(OsString::from_vec(readlinkat(&self.0, "", Vec::new())?.into_bytes()).into())
    }

    /// Lists this directory's names, sorted, and each once even if the directory is changing.
    pub fn names(&self) -> io::Result<Vec<OsString>> {
        crate::listing::sorted_names(&self.path())
    }

    pub fn open(&self) -> io::Result<File> {
        File::open(self.path())
    }

    /// Returns a path that leads to this very entry while the handle lives.
    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    /// Returns a path to an entry of this directory. If others can write here, it must be a single name, and is good
    /// only for calls that do not follow a last link, such as `mkdir`, `rename` and `unlink`.
    pub fn at(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path().join(name)
    }

    /// Returns where the entry is now, for messages, comparisons and other programs.
    pub fn real_path(&self) -> io::Result<PathBuf> {
        fs::read_link(self.path())
    }
}

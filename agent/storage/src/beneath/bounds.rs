//! Decides which symbolic links the agent follows on the way to a component's directories.
//!
//! | the link | is followed |
//! |---|---|
//! | is on the way to the component's state, cache or logs directory | always |
//! | belongs to root, and is where root in a container can write | if it leads to an allowed directory |
//! | belongs to root, and is elsewhere | always |
//! | belongs to another user, or such a user can have moved it | to that user's own files, and never out of the allowed directories |

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{Handle, is_administrator};
use crate::access::{PROGRAMS_FOLDERS, VOLUMES};

/// How many symbolic links one path may pass, as in the kernel.
const LINKS_MAX: u32 = 40;

/// Where a component may have files, and who can have made the links there.
#[derive(Clone, Debug, Default)]
pub struct Bounds {
    /// Nobody but the administrator can redirect these paths.
    trusted: Vec<PathBuf>,
    /// The component may use what is beneath these, and beneath the trusted ones.
    allowed: Vec<PathBuf>,
    /// Beneath these, a link that belongs to root need not be the administrator's.
    written_by_root: Vec<PathBuf>,
    refuses_users_links: bool,
}

impl Bounds {
    /// Allows a component's own directories in the agent's data.
    pub fn of_component(data: &Path, component: &str) -> Self {
        // Fails only for an empty path.
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
        let own = PROGRAMS_FOLDERS.map(|kind| data.join(kind).join(component));
        let volumes = data.join("state").join(component).join(VOLUMES);
        Self { trusted: own.to_vec(), written_by_root: vec![volumes], ..Self::default() }
    }

    /// Lets no link in `folder` lead out of it. The path of `folder` itself is trusted.
    pub fn inside(folder: &Path) -> Self {
        let folders = vec![std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned())];
        Self { trusted: folders.clone(), written_by_root: folders, ..Self::default() }
    }

    /// Also allows these directories. One inside another adds nothing, since a service can replace it with a link.
    #[must_use]
    pub fn allowing(mut self, folders: &[PathBuf]) -> Self {
        self.allowed.extend_from_slice(folders);
        self.allowed.sort();
        self.allowed.dedup_by(|inner, outer| inner.starts_with(outer));
        self
    }

    /// Notes that root in a container can write to these directories.
    #[must_use]
    pub fn written_by_root(mut self, folders: &[PathBuf]) -> Self {
        self.written_by_root.extend_from_slice(folders);
        self
    }

    /// Follows no link of another user, not even to that user's own files.
    #[must_use]
    pub fn without_users_links(self) -> Self {
        Self { refuses_users_links: true, ..self }
    }

    /// Opens whatever `path` leads to, or returns `None` if it is missing. A link that may not be followed is an error
    /// of the kind `NotADirectory`.
    pub fn find(&self, path: &Path) -> io::Result<Option<Handle>> {
        let mut reached = Handle::open_trusted(Path::new("/"))?;
        let mut walked = PathBuf::new();
        let mut walk = Walk { bounds: self, is_trusted: true, links_left: LINKS_MAX };
        for name in &std::path::absolute(path)? {
            walked.push(name);
            walk.is_trusted = self.trusted.iter().any(|trusted| trusted.starts_with(&walked));
            let Some(next) = walk.go(reached, name.as_ref())? else { return Ok(None) };
            reached = next;
        }
        Ok(Some(reached))
    }

    /// Like [`Self::find`], for a directory.
    pub fn folder(&self, path: &Path) -> io::Result<Option<Handle>> {
        let found = self.find(path)?;
        if let Some(found) = &found {
            found.check_is_folder()?;
        }
        Ok(found)
    }

    /// Opens a directory. It and the directories above it are created if they are missing.
    pub fn create_all(&self, path: &Path) -> io::Result<Handle> {
        if let Some(folder) = self.folder(path)? {
            return Ok(folder);
        }
        let name = path.file_name().ok_or(io::ErrorKind::NotFound)?;
        let above = self.create_all(groundswell_release::disk::parent(path))?;
        match fs::create_dir(above.at(name)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => above.beneath(name.as_ref()),
        }
    }

    /// Checks that the `link` in `folder` may be followed to `target`.
    fn check_link(&self, folder: &Handle, link: &Handle, target: &Handle) -> io::Result<()> {
        let place = folder.real_path()?;
        let real_target = target.real_path()?;
        let leaves = !self.allows(&real_target);
        let Some(user) = other_author(folder, link)? else {
            if leaves && is_beneath(&place, &self.written_by_root) {
                let todo = format!("name {real_target:?} itself, or mount it in the link's place");
                return Err(refusal(
                    link,
                    "leads out of the allowed directories, and may be a container's",
                    &todo,
                ));
            }
            return Ok(());
        };

        let gains_nothing = target.metadata()?.uid() == user && !(leaves && self.allows(&place));
        if gains_nothing { Ok(()) } else { Err(users_link(link)) }
    }

    fn allows(&self, real: &Path) -> bool {
        is_beneath(real, &self.trusted) || is_beneath(real, &self.allowed)
    }
}

/// The resolution of one path.
struct Walk<'a> {
    bounds: &'a Bounds,
    /// Whether the present name is part of a trusted path.
    is_trusted: bool,
    links_left: u32,
}

impl Walk<'_> {
    /// Opens `path` from `reached`, one name at a time.
    fn go(&mut self, mut reached: Handle, path: &Path) -> io::Result<Option<Handle>> {
        for name in path {
            reached.check_is_folder()?;
            let next = match reached.child(name) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                next => next?,
            };
            reached = if next.metadata()?.is_symlink() { self.follow(&reached, &next)? } else { next };
        }
        Ok(Some(reached))
    }

    fn follow(&mut self, folder: &Handle, link: &Handle) -> io::Result<Handle> {
        let is_users = !self.is_trusted && other_author(folder, link)?.is_some();
        if is_users && self.bounds.refuses_users_links {
            return Err(users_link(link));
        }
        self.links_left = self.links_left.checked_sub(1).ok_or(rustix::io::Errno::LOOP)?;

        let path = link.target()?;
        let target = match self.go(folder.beneath(Path::new(""))?, &path)? {
            Some(target) => target,
            None if is_users => return Err(users_link(link)),
            // It does not count as missing: restoring an empty directory would delete the data once the disk is back.
            None => {
                return Err(io::Error::other(format!(
                    "it links to {path:?}, which is missing; is its disk mounted?"
                )));
            }
        };
        if !self.is_trusted {
            self.bounds.check_link(folder, link, &target)?;
        }
        Ok(target)
    }
}

/// Returns the user, other than the administrator, who may have made the `link` in `folder` or changed its meaning.
fn other_author(folder: &Handle, link: &Handle) -> io::Result<Option<u32>> {
    let found = link.metadata()?;
    if !is_administrator(found.uid()) {
        return Ok(Some(found.uid()));
    }
    // A directory's owner can move root's link into it, which changes the meaning of a relative one.
    let owner = folder.metadata()?.uid();
    let is_fixed = is_administrator(owner) || (link.target()?.is_absolute() && found.nlink() == 1);
    Ok((!is_fixed).then_some(owner))
}

/// Whether a path without links is one of the `folders`, or beneath one.
fn is_beneath(real: &Path, folders: &[PathBuf]) -> bool {
    folders.iter().any(|folder| folder.canonicalize().is_ok_and(|folder| real.starts_with(folder)))
}

fn users_link(link: &Handle) -> io::Error {
    let todo = "remove it or, if it is yours, create it again as root with an absolute target";
    refusal(link, "may come from a service or an import", todo)
}

fn refusal(link: &Handle, why: &str, todo: &str) -> io::Error {
    let path = link.real_path().unwrap_or_default();
    io::Error::new(io::ErrorKind::NotADirectory, format!("{path:?} is a symbolic link that {why}; {todo}"))
}

//! An entry's owner, mode, mtime and extended attributes, which include ACLs. Links are never followed.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, Timespec, Timestamps, XattrFlags, lgetxattr, llistxattr, lremovexattr, lsetxattr, utimensat,
};
use rustix::io::Errno;
use wincode::{SchemaRead, SchemaWrite};

/// Begins the names of the extended attributes by which the agent knows a state directory.
pub(crate) const MARK_PREFIX: &str = "user.groundswell.";
/// The kernel's limit for a value, and for the list of names.
const XATTR_MAX: usize = 64 * 1024;
/// The limit on one entry's extended attributes, so that its record fits into the index.
const EXTENDED_BYTES_MAX: usize = 3 << 20;

#[derive(PartialEq, Eq, SchemaRead, SchemaWrite)]
pub(super) struct Attributes {
    pub(super) user: u32,
    pub(super) group: u32,
    pub(super) mode: u32,
    /// The time of the last modification, in seconds and nanoseconds.
    pub(super) mtime: [i64; 2],
    /// The names and values of the extended attributes.
    pub(super) extended: Vec<(Vec<u8>, Vec<u8>)>,
}

#[derive(Debug, thiserror::Error)]
#[error("its extended attributes exceed {EXTENDED_BYTES_MAX} bytes; remove some")]
pub(super) struct TooManyAttributes;

impl Attributes {
    pub(super) fn read(path: &Path, found: &Metadata) -> io::Result<Self> {
        let mut extended = Vec::new();
        for name in extended_names(path)? {
            let mut value = vec![0; XATTR_MAX];
            match lgetxattr(path, &name[..], &mut value[..]) {
                Err(Errno::NODATA | Errno::NOENT) => {}
                length => extended.push((name, value[..length?].to_vec())),
            }
        }
        let mtime = [found.mtime(), found.mtime_nsec()];
        Ok(Self { user: found.uid(), group: found.gid(), mode: found.mode(), mtime, extended })
    }

    /// Drops users' extended attributes if there are too many, and says so.
    pub(super) fn limit(&mut self) -> Result<(), TooManyAttributes> {
        let bytes: usize = self.extended.iter().map(|(name, value)| name.len() + value.len()).sum();
        if bytes <= EXTENDED_BYTES_MAX {
            return Ok(());
        }
        self.extended.retain(|(name, _)| !name.starts_with(b"user."));
        Err(TooManyAttributes)
    }

    /// Gives an entry these attributes. Nobody else may be able to replace what is at `path`.
    pub(super) fn apply(&self, path: &Path) -> io::Result<()> {
        // First, because it clears set-id bits and file capabilities.
        lchown(path, Some(self.user), Some(self.group))?;
        for (name, value) in &self.extended {
            match lsetxattr(path, &name[..], value, XattrFlags::empty()) {
                // A security module may insist on its own label.
                Err(Errno::PERM | Errno::ACCESS | Errno::NOTSUP) if name.starts_with(b"security.") => {}
                outcome => outcome?,
            }
        }
        // The disk is asked, since the mode may come from another machine, and chmod would follow a link.
        if !path.symlink_metadata()?.is_symlink() {
            fs::set_permissions(path, Permissions::from_mode(self.mode))?;
        }
        let time = Timespec { tv_sec: self.mtime[0], tv_nsec: self.mtime[1] };
        let times = Timestamps { last_access: time, last_modification: time };
        Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// Removes ACLs and users' extended attributes.
pub(super) fn clear_extended(path: &Path) -> io::Result<()> {
    for name in extended_names(path)? {
        if name.starts_with(b"user.") || name.starts_with(b"system.posix_acl_") {
            lremovexattr(path, &name[..])?;
        }
    }
    Ok(())
}

fn extended_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut list: Vec<u8> = Vec::with_capacity(XATTR_MAX);
    let length = match llistxattr(path, rustix::buffer::spare_capacity(&mut list)) {
        Err(Errno::NOTSUP | Errno::NOENT) => 0,
        length => length?,
    };
    // A mark says which directory this is, and is no part of its data.
    let is_data = |name: &&[u8]| !name.is_empty() && !name.starts_with(MARK_PREFIX.as_bytes());
    Ok(list[..length].split(|byte| *byte == 0).filter(is_data).map(<[u8]>::to_vec).collect())
}

//! Locates content outside the blob store, so that chunks can be served straight from the files in slots.
//!
//! Such content is untrusted until verified: the files may have changed.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use rustix::fs::OFlags;

/// A byte range of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContentLocation {
    pub path: PathBuf,
    pub offset: u64,
    pub bytes: u64,
}

impl ContentLocation {
    pub fn open(&self) -> io::Result<File> {
        open_regular(&self.path)
    }
}

/// Opens a file. A program may have replaced it, so a named pipe or device is rejected without blocking.
pub(crate) fn open_regular(path: &Path) -> io::Result<File> {
    let flags = (OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::NOCTTY).bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
}

pub trait ContentLocator: Send + Sync {
    /// Called often from the transfer's task, so it may do no I/O beyond one `stat`. The result is only a hint: the
    /// caller verifies the bytes.
    fn locate(&self, digest: &Digest) -> Option<ContentLocation>;
}

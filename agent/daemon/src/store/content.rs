//! Content that is not a blob file of its own: ranges of files in slots.
//!
//! Whoever holds a version can serve any chunk of it; the slots say where a chunk lies by [`Content`].
//! What is found that way is hostile until verified: the disk may have changed under the slot.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use groundswell_protocol::digest::Digest;
use rustix::fs::OFlags;

/// Where some content lies: a range of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    /// The file.
    pub path: PathBuf,
    /// Where the content begins in it, in bytes.
    pub offset: u64,
    /// How long it is, in bytes.
    pub bytes: u64,
}

impl Located {
    /// Opens the file. A program can put anything in its place: a named pipe or a device is refused and not waited for.
    pub fn open(&self) -> io::Result<File> {
        let flags = (OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::NOCTTY).bits().cast_signed();
        let file = OpenOptions::new().read(true).custom_flags(flags).open(&self.path)?;
        if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
    }
}

/// Somebody who knows where content lies.
pub trait Content: Send + Sync {
    /// Where the content named `digest` lies, if it is known. Called often and from the transfer's own
    /// task, so an implementation answers from memory, but for a look at one file's times. The answer is a hint:
    /// its bytes are verified.
    fn locate(&self, digest: &Digest) -> Option<Located>;
}

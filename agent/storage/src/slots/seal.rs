//! A seal says that the agent has verified a file, and that no program of a slot that has it can write to it.
//!
//! Each new or removed hard link changes a file's `ctime`, which therefore cannot show that a shared file is intact.
//! The seal is its `mtime`, whose nanoseconds are taken from its digest. All links have it, and any write breaks it.
//! A file system with coarser times holds no seal, so nothing is linked there.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, UNIX_EPOCH};

use blake3::Hash;
use groundswell_units::clock::unix_seconds;
use rustix::fs::Stat;

/// Returns an odd number, which no rounded time has.
pub(super) fn nanoseconds_of(digest: &Hash) -> u32 {
    let [a, b, c, d, ..] = *digest.as_bytes();
    (u32::from_le_bytes([a, b, c, d]) % 1_000_000_000) | 1
}

pub(super) fn is_sealed(found: &Metadata, digest: &Hash) -> bool {
    is_sealed_with(found, nanoseconds_of(digest))
}

pub(super) fn is_sealed_with(found: &Metadata, nanoseconds: u32) -> bool {
    found.is_file() && found.mtime_nsec() == i64::from(nanoseconds)
}

pub(super) fn has_seal(found: &Stat, digest: &Hash) -> bool {
    u32::try_from(found.st_mtime_nsec) == Ok(nanoseconds_of(digest))
}

pub(super) fn seal(file: &File, digest: &Hash) -> io::Result<()> {
    // Within the present second, the time could lie in the future.
    file.set_modified(UNIX_EPOCH + Duration::new(unix_seconds().saturating_sub(1), nanoseconds_of(digest)))
}

pub(super) fn unseal(file: &File) -> io::Result<()> {
    file.set_modified(UNIX_EPOCH + Duration::from_secs(unix_seconds()))
}

//! Questions about folders that both the boot partition and the kernel's modules ask.

use std::io;
use std::path::Path;

pub(super) const MIB: u64 = 1 << 20;

/// Lists a folder, and leaves out whatever cannot be read.
pub(super) fn names_in(folder: &Path) -> Vec<String> {
    let Ok(entries) = folder.read_dir() else { return Vec::new() };
    entries.filter_map(Result::ok).filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Returns a file's length, or 0 if that cannot be read.
pub(super) fn file_bytes(file: &Path) -> u64 {
    file.metadata().map_or(0, |metadata| metadata.len())
}

pub(super) fn free_bytes(folder: &Path) -> io::Result<u64> {
    let space = rustix::fs::statvfs(folder)?;
    Ok(space.f_bavail.saturating_mul(space.f_frsize))
}

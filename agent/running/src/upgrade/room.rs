//! Checks the disks before an upgrade. apt checks only the room for its downloads.

use std::fs::Metadata;
use std::path::Path;

use groundswell_api::upgrades::PackageUpdate;
use groundswell_storage::listing::paths_in;

use super::UpgradeError;

const MIB: u64 = 1 << 20;
/// dpkg keeps a package's old files until it has unpacked the new ones.
const UNPACKING_BYTES: u64 = 200 * MIB;
const MODULES_BYTES: u64 = 500 * MIB;
const KERNEL_BYTES_MIN: u64 = 16 * MIB;

pub(super) fn check(changes: &[PackageUpdate]) -> Result<(), UpgradeError> {
    // Many packages have the initrd built anew, beside the old one.
    let initrd = boot_files("initrd").iter().map(Metadata::len).max().unwrap_or(0);
    if changes.iter().any(|change| change.name.starts_with("linux-image-")) {
        let kernel = boot_files("vmlinu").iter().map(Metadata::len).fold(KERNEL_BYTES_MIN, u64::max);
        require("/boot", kernel + 2 * initrd)?;
        return require("/usr", UNPACKING_BYTES + MODULES_BYTES);
    }
    require("/boot", initrd)?;
    require("/usr", UNPACKING_BYTES)
}

pub(super) fn boot_files(beginning: &str) -> Vec<Metadata> {
    let mut found = Vec::new();
    for path in paths_in(Path::new("/boot")) {
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(beginning)) {
            found.extend(path.metadata());
        }
    }
    found
}

fn require(path: &'static str, needed: u64) -> Result<(), UpgradeError> {
    let Ok(disk) = rustix::fs::statvfs(path) else { return Ok(()) };
    let free = disk.f_bfree.saturating_mul(disk.f_frsize);
    if free < needed {
        return Err(UpgradeError::Full { path, free_mib: free / MIB, needed_mib: needed.div_ceil(MIB) });
    }
    Ok(())
}

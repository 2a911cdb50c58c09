//! Checks the disks before an upgrade. apt checks only the room for its downloads.

use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

use groundswell_api::upgrades::PackageUpdate;
use groundswell_storage::listing::paths_in;

use super::UpgradeError;
use super::kernels::IMAGE;

pub(super) const DPKG_RECORDS: &str = "/var/lib/dpkg/info";
const MIB: u64 = 1 << 20;
/// dpkg keeps a package's old files until it has unpacked the new ones.
const UNPACKING_BYTES: u64 = 200 * MIB;
const MODULES_BYTES: u64 = 500 * MIB;
const KERNEL_BYTES_MIN: u64 = 16 * MIB;

/// `old_kernels` are the packages that will be removed first.
pub(super) fn check(changes: &[PackageUpdate], old_kernels: &[String]) -> Result<(), UpgradeError> {
    for change in changes {
        check_boot(&change.name, old_kernels)?;
    }
    let has_kernel = changes.iter().any(|change| change.name.starts_with(IMAGE));
    // The modules of an old kernel make room for the new ones.
    let replaces_kernel = old_kernels.iter().any(|name| name.starts_with(IMAGE));
    let modules = if has_kernel && !replaces_kernel { MODULES_BYTES } else { 0 };
    require("/usr", UNPACKING_BYTES + modules, 0)
}

pub(super) fn check_boot(package: &str, old_kernels: &[String]) -> Result<(), UpgradeError> {
    // An initrd is built anew beside the old one.
    let initrd = boot_files("initrd").iter().map(Metadata::len).max().unwrap_or(0);
    let kernel = boot_files("vmlinu").iter().map(Metadata::len).fold(KERNEL_BYTES_MIN, u64::max);
    let needed = if package.starts_with(IMAGE) { kernel + 2 * initrd } else { initrd };

    let mut freed = 0;
    for release in old_kernels.iter().filter_map(|name| name.strip_prefix(IMAGE)) {
        let release = release.trim_start_matches("unsigned-").trim_end_matches("-unsigned");
        for file in ["vmlinuz", "initrd.img", "System.map"] {
            freed += fs::metadata(format!("/boot/{file}-{release}")).map_or(0, |found| found.len());
        }
    }
    // Only a full disk makes it worth finding out whether the package needs the room.
    require("/boot", needed, freed).or_else(|full| if writes_to_boot(package) { Err(full) } else { Ok(()) })
}

/// Whether the package has files in `/boot`, or has the initrd built anew. Its installed version tells that.
fn writes_to_boot(package: &str) -> bool {
    const SIGNS: [&str; 3] = ["initramfs", "dracut", "/boot/"];
    if package.starts_with(IMAGE) || package.ends_with("-dkms") {
        return true;
    }
    let name = package.split_once(':').map_or(package, |(name, _architecture)| name);
    let records = dpkg_records(name, &["list", "postinst", "triggers"]);
    if records.is_empty() {
        return ["firmware", "microcode", "initramfs"].iter().any(|word| name.contains(word));
    }
    records.iter().any(|path| {
        let text = fs::read(path).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        // Headers and manuals mention all sorts of things.
        let mut lines = text.lines().filter(|line| !line.starts_with("/usr/src/") && !line.contains("/doc/"));
        lines.any(|line| SIGNS.iter().any(|sign| line.contains(sign)))
    })
}

/// Returns dpkg's files on an installed package, which may have an architecture in their names.
pub(super) fn dpkg_records(package: &str, kinds: &[&str]) -> Vec<PathBuf> {
    let mut paths = paths_in(Path::new(DPKG_RECORDS));
    paths.retain(|path| {
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        let Some((owner, kind)) = file.rsplit_once('.') else { return false };
        owner.split(':').next() == Some(package) && kinds.contains(&kind)
    });
    paths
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

fn require(path: &'static str, needed: u64, freed: u64) -> Result<(), UpgradeError> {
    let Ok(disk) = rustix::fs::statvfs(path) else { return Ok(()) };
    let free = disk.f_bfree.saturating_mul(disk.f_frsize);
    if free.saturating_add(freed) < needed {
        return Err(UpgradeError::Full { path, free_mib: free / MIB, needed_mib: needed.div_ceil(MIB) });
    }
    Ok(())
}

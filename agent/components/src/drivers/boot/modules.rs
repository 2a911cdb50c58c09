//! Copies a kernel's modules to `/lib/modules`, where they must be before the agent's data is mounted.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::disk::sync_file_system;

use super::disk::{MIB, file_bytes, free_bytes, names_in};
use super::host::Host;
use crate::unfit::Unbootable;

const MODULES: &str = "lib/modules";
/// Only folders with this file are ever removed.
const MARK: &str = "installed-by-swell";
/// The name of a folder while it is being filled or removed.
const UNFINISHED: &str = ".swell-unfinished";
const BLOCK_BYTES: u64 = 4096;

fn name_of(folder: &Path) -> String {
    folder.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Lists all files below `folder`, relative to it. Links, such as `build`, are left out: they point to where the kernel
/// was made.
fn files_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(inside) = pending.pop() {
        for entry in folder.join(&inside).read_dir()? {
            let entry = entry?;
            let path = inside.join(entry.file_name());
            let kind = entry.file_type()?;
            if kind.is_dir() {
                pending.push(path);
            } else if kind.is_file() {
                files.push(path);
            }
        }
    }
    Ok(files)
}

/// Checks that the modules in `folder` are installed already, or that there is room for them.
pub(super) fn check(host: &Host, folder: &Path) -> Result<(), Unbootable> {
    let root = host.path(MODULES);
    let target = root.join(name_of(folder));
    let files = files_in(folder).map_err(Unbootable::ModulesUnchecked)?;
    if target.exists() {
        return check_same_modules(folder, &target, &files);
    }

    let wanted: u64 =
        files.iter().map(|file| file_bytes(&folder.join(file)).next_multiple_of(BLOCK_BYTES)).sum();
    let nearest_existing = root.ancestors().find(|path| path.exists()).unwrap_or(&root);
    let free = free_bytes(nearest_existing).map_err(Unbootable::ModulesUnchecked)?;
    if wanted > free {
        return Err(Unbootable::NoRoomForModules { root, wanted: wanted.div_ceil(MIB), free: free / MIB });
    }
    Ok(())
}

/// Checks that `target` has the same modules as `folder`, since [`install`] leaves an existing folder as it is.
fn check_same_modules(folder: &Path, target: &Path, files: &[PathBuf]) -> Result<(), Unbootable> {
    for file in files {
        let name = name_of(file);
        let is_module = name.contains(".ko");
        if is_module && fs::read(folder.join(file)).ok() != fs::read(target.join(file)).ok() {
            return Err(Unbootable::OtherModule { folder: target.to_owned(), module: name });
        }
    }
    Ok(())
}

/// Copies `folder` into place, unless one of its name is there. Returns that name.
pub(super) fn install(host: &Host, folder: &Path) -> io::Result<String> {
    let root = host.path(MODULES);
    let name = name_of(folder);
    if root.join(&name).exists() {
        return Ok(name);
    }

    let unfinished = root.join(UNFINISHED);
    for file in files_in(folder)? {
        let copy = unfinished.join(&file);
        if let Some(parent) = copy.parent() {
            fs::create_dir_all(parent)?;
        }
        io::copy(&mut File::open(folder.join(file))?, &mut File::create(copy)?)?;
    }

    sync_file_system(File::create(unfinished.join(MARK))?)?;
    fs::rename(unfinished, root.join(&name))?;
    File::open(root)?.sync_all()?;
    Ok(name)
}

/// Removes the folders that we have installed, except the `used` ones and that of the running kernel.
pub(super) fn remove_except(host: &Host, used: &[String]) -> io::Result<()> {
    let root = host.path(MODULES);
    let running = host.text("proc/sys/kernel/osrelease");
    let unfinished = root.join(UNFINISHED);
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }

    for name in names_in(&root) {
        let is_ours = root.join(&name).join(MARK).exists();
        let is_needed = used.contains(&name) || running.as_ref() == Some(&name);
        if is_ours && !is_needed {
            // Half a folder must not pass for a whole one.
            fs::rename(root.join(name), &unfinished)?;
            fs::remove_dir_all(&unfinished)?;
        }
    }
    Ok(())
}

//! Copies a kernel's modules to `/lib/modules`, where they must be before the agent's data is mounted.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::disk::sync_file_system;

use super::entries::{free_bytes, names_in};
use super::host::Host;

const MODULES: &str = "lib/modules";
/// Only folders with this file are ever removed.
const MARK: &str = "installed-by-swell";
const UNFINISHED: &str = ".swell-unfinished";

fn name_of(folder: &Path) -> String {
    folder.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Relative to `folder`. Links, such as `build`, point to where the kernel was made.
fn files_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut waiting = vec![PathBuf::new()];
    while let Some(inside) = waiting.pop() {
        for entry in folder.join(&inside).read_dir()? {
            let (entry, kind) =
                entry.and_then(|entry| Ok((inside.join(entry.file_name()), entry.file_type()?)))?;
            if kind.is_dir() {
                waiting.push(entry);
            } else if kind.is_file() {
                files.push(entry);
            }
        }
    }
    Ok(files)
}

pub(super) fn check(host: &Host, folder: &Path) -> Result<(), String> {
    let all = host.path(MODULES);
    let unreadable = |error| format!("its modules cannot be checked: {error}");
    let target = all.join(name_of(folder));
    let files = files_in(folder).map_err(unreadable)?;
    if target.exists() {
        let differs = |file: &&PathBuf| {
            name_of(file).contains(".ko")
                && fs::read(folder.join(file)).ok() != fs::read(target.join(file)).ok()
        };
        return files.iter().find(differs).map_or(Ok(()), |file| {
            Err(format!(
                "{} has another {}: give the kernel a release name of its own",
                target.display(),
                name_of(file)
            ))
        });
    }
    let wanted: u64 = files
        .iter()
        .filter_map(|file| folder.join(file).metadata().ok())
        .map(|found| found.len().next_multiple_of(4096))
        .sum();
    let free = free_bytes(all.ancestors().find(|path| path.exists()).unwrap_or(&all)).map_err(unreadable)?;
    match wanted > free {
        true => Err(format!(
            "its modules need {} MiB in {}, and {} MiB are free",
            wanted.div_ceil(1 << 20),
            all.display(),
            free >> 20
        )),
        false => Ok(()),
    }
}

/// Returns the folder's name.
pub(super) fn install(host: &Host, folder: &Path) -> io::Result<String> {
    let all = host.path(MODULES);
    let name = name_of(folder);
    if all.join(&name).exists() {
        return Ok(name);
    }
    let unfinished = all.join(UNFINISHED);
    for file in files_in(folder)? {
        let copy = unfinished.join(&file);
        copy.parent().map(fs::create_dir_all).transpose()?;
        io::copy(&mut File::open(folder.join(file))?, &mut File::create(copy)?)?;
    }
    sync_file_system(File::create(unfinished.join(MARK))?)?;
    fs::rename(unfinished, all.join(&name))?;
    File::open(all)?.sync_all().map(|()| name)
}

/// Those of the running kernel stay too.
pub(super) fn remove_except(host: &Host, used: &[&str]) -> io::Result<()> {
    let all = host.path(MODULES);
    let running = host.text("proc/sys/kernel/osrelease");
    let unfinished = all.join(UNFINISHED);
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    for name in names_in(&all) {
        if all.join(&name).join(MARK).exists()
            && !used.contains(&name.as_str())
            && running.as_ref() != Some(&name)
        {
            // Half a folder must not pass for a whole one.
            fs::rename(all.join(name), &unfinished)?;
            fs::remove_dir_all(&unfinished)?;
        }
    }
    Ok(())
}

//! The crate's helpers for reading and writing files, and for their modes.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use groundswell_release::definition::{Source, Volume};
use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::{DEFINITION_FILE, is_executable};
use groundswell_units::text;

const TEXT_BYTES_MAX: usize = 1 << 20;

pub(super) fn is_virtual_environment(folder: &Path) -> bool {
    folder.join("pyvenv.cfg").exists()
}

/// Makes the mount points that lie within mounted files of the release. The engine cannot, since those are read-only.
pub(super) fn make_mount_points(volumes: &[Volume], tree: &Path) -> Result<(), Problem> {
    for outer in volumes {
        let Source::Files(folder) = &outer.source else { continue };
        for inner in volumes {
            let Ok(below) = Path::new(&inner.target).strip_prefix(&outer.target) else { continue };
            let path = tree.join(folder).join(below);
            if !below.as_os_str().is_empty() && path.symlink_metadata().is_err() {
                make_mount_point(&path, &inner.source, tree)
                    .map_err(|error| Problem::writing(&path, &error))?;
            }
        }
    }
    Ok(())
}

/// Makes an empty file or folder, whichever `source` is.
fn make_mount_point(path: &Path, source: &Source, tree: &Path) -> io::Result<()> {
    let is_file = match source {
        Source::Secret(_) => true,
        Source::Files(file) => tree.join(file).is_file(),
        _ => false,
    };
    if !is_file {
        return fs::create_dir_all(path);
    }
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(path, "")
}

/// Returns the text of a file, which is empty if the file is missing or holds no text.
pub(super) fn read_or_empty(folder: &Path, name: &str) -> String {
    let bytes = read_bounded(&folder.join(name), TEXT_BYTES_MAX).ok();
    bytes.and_then(|bytes| text::decode(&bytes).ok()).unwrap_or_default()
}

/// Returns the table in a file, which is empty if the file is missing or invalid.
pub(super) fn read_toml(folder: &Path, name: &str) -> toml::Table {
    read_or_empty(folder, name).parse().unwrap_or_default()
}

pub(super) fn make_folder(folder: &Path) -> Result<(), Problem> {
    fs::create_dir_all(folder).map_err(|error| Problem::writing(folder, &error))
}

pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<(), Problem> {
    replace(path, bytes, 0o644)
}

pub(super) fn write_program(path: &Path, bytes: &[u8]) -> Result<(), Problem> {
    replace(path, bytes, 0o755)
}

fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Problem> {
    // It may be a link, or read-only.
    let _ = fs::remove_file(path);
    let mode = Permissions::from_mode(mode);
    fs::write(path, bytes)
        .and_then(|()| fs::set_permissions(path, mode))
        .map_err(|error| Problem::writing(path, &error))
}

/// Returns the entries of a folder, as far as they can be read.
pub(super) fn readable_entries(folder: &Path) -> Vec<fs::DirEntry> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    entries.filter_map(Result::ok).collect()
}

/// Visits every entry below `folder`. Links are not followed.
pub(super) fn walk(
    folder: &Path,
    visit: &mut dyn FnMut(&Path, &fs::Metadata) -> io::Result<()>,
) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        let metadata = entry.metadata()?;
        visit(&path, &metadata)?;
        if metadata.is_dir() {
            walk(&path, visit)?;
        }
    }
    Ok(())
}

/// Undoes the umask, so that every checkout gives the same release. Files that are private on purpose stay so.
pub(super) fn normalise_modes(tree: &Path, project: &Path) -> io::Result<()> {
    walk(tree, &mut |path, metadata| {
        if metadata.is_symlink() {
            return Ok(());
        }
        if !is_world_readable(metadata)
            && path.strip_prefix(tree).is_ok_and(|relative| is_private_on_purpose(project, relative))
        {
            return Ok(());
        }
        let mode = if is_executable(metadata.permissions().mode()) { 0o755 } else { 0o644 };
        if metadata.permissions().mode() & 0o7777 == mode {
            return Ok(());
        }
        fs::set_permissions(path, Permissions::from_mode(mode))
    })
}

/// Returns whether a file of the project is private although the umask is open, judging by the definition's mode.
fn is_private_on_purpose(project: &Path, file: &Path) -> bool {
    let Ok(definition) = project.join(DEFINITION_FILE).metadata() else { return false };
    let Ok(original) = project.join(file).metadata() else { return false };
    is_world_readable(&definition) && original.is_file() && !is_world_readable(&original)
}

pub(super) fn is_world_readable(metadata: &fs::Metadata) -> bool {
    metadata.permissions().mode() & 0o004 != 0
}

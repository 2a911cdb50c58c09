//! Deletes the data folder, and undoes what joining did to the configuration.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use groundswell_release::disk::{parent, write_atomic};
use groundswell_release::problem::Problem;
use groundswell_storage::leaving::{MARK, is_own, names_in};
use groundswell_units::formatting::truncated_list;

use super::settings::{Fate, Settings, USUAL_DATA};
use super::{mounts, unfinished};

const REFUSED: &str = "cannot delete the data directory";
const NAMES_SHOWN: usize = 5;

/// The entries of the data folder that a purge deletes. Refuses if they may include what no agent has made.
pub(super) fn entries(settings: &Settings) -> Result<Vec<PathBuf>, Problem> {
    let data = &settings.data;
    let names = names_in(data).map_err(|error| Problem::reading(data, &error))?;
    let mut own = Vec::new();
    let mut foreign = Vec::new();
    for name in names {
        let path = data.join(&name);
        let name = name.to_string_lossy().into_owned();
        if path == settings.path || path == settings.bundle || name == "lost+found" {
            continue;
        }
        if is_own(&name) {
            own.push(path);
        } else {
            foreign.push(name);
        }
    }
    // In a folder that has other uses, even `logs` or `keys` may be somebody else's. The usual one may have them too, as a
    // link or a mount point.
    if !foreign.is_empty() {
        let foreign = truncated_list(&foreign, NAMES_SHOWN);
        let why = format!("{} also holds what the agent did not make: {foreign}", data.display());
        let todo = "move that away, or leave without --purge and delete the rest yourself";
        return Err(Problem::local(REFUSED, why, todo));
    }
    Ok(own)
}

/// Refuses if another file system is mounted inside the data folder, since deleting would go on there.
pub(super) fn check_mounts(data: &Path) -> Result<(), Problem> {
    let Some(mount) = mounts::inside(data).pop() else { return Ok(()) };
    let why = format!("another file system is mounted at {}", mount.display());
    Err(Problem::local(REFUSED, why, "leave without --purge, unmount it, and run the command again"))
}

/// Deletes the data folder, and deletes or resets the configuration. The mark of having left and the configuration go
/// last, so that an interrupted purge can be run again.
pub(super) fn delete(settings: &Settings) -> Result<(), Problem> {
    let failed = |path: &Path, error| unfinished(&format!("delete {}", path.display()), error);
    let mut entries = entries(settings)?;
    entries.sort_by_key(|path| path.ends_with(MARK));
    for path in entries {
        delete_tree(&path).map_err(|error| failed(&path, error))?;
    }
    // A folder stays if it is a mount point, or if it holds a file that stays.
    let _ = fs::remove_dir(&settings.data);

    match settings.fate() {
        Fate::Untouched | Fate::Stays => {}
        Fate::Reset(text) => write_atomic(&settings.path, text.as_bytes(), 0o644)?,
        Fate::Deleted => {
            fs::remove_file(&settings.path).map_err(|error| failed(&settings.path, error))?;
            let _ = fs::remove_dir(&settings.data);
        }
    }
    if settings.is_of_system() {
        let _ = fs::remove_dir(parent(&settings.path));
        // The unit makes this one, even if the data is elsewhere.
        let _ = fs::remove_dir(USUAL_DATA);
    }
    Ok(())
}

/// Deletes a file, or a folder with all in it. Links are deleted, and never followed.
fn delete_tree(path: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(path)?.is_dir() {
        return fs::remove_file(path);
    }
    match fs::remove_dir_all(path) {
        Err(error)
            if error.kind() == io::ErrorKind::PermissionDenied && !rustix::process::geteuid().is_root() =>
        {
            make_writable(path)?;
            fs::remove_dir_all(path)
        }
        outcome => outcome,
    }
}

/// Makes a folder and all below it writable. Releases and programs may have folders that even their owner may not write
/// to.
fn make_writable(folder: &Path) -> io::Result<()> {
    fs::set_permissions(folder, Permissions::from_mode(0o700))?;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            make_writable(&entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_with_other_uses_is_refused_and_links_are_not_followed() {
        let folder = tempfile::tempdir().expect("a folder");
        let elsewhere = tempfile::tempdir().expect("a folder");
        let data = folder.path();
        fs::write(data.join("agent.toml"), "data = '.'\n").expect("written");
        fs::write(data.join("notes.txt"), "").expect("written");
        fs::write(elsewhere.path().join("kept"), "").expect("written");
        fs::create_dir(data.join("logs")).expect("made");
        std::os::unix::fs::symlink(elsewhere.path(), data.join("state")).expect("linked");
        let settings = Settings::read(&data.join("agent.toml")).expect("read");
        assert!(delete(&settings).expect_err("refused").why.ends_with("did not make: notes.txt"));
        assert!(data.join("logs").exists());

        fs::remove_file(data.join("notes.txt")).expect("removed");
        delete(&settings).expect("deleted");
        assert_eq!(names_in(data).expect("listed"), ["agent.toml"]);
        assert!(elsewhere.path().join("kept").exists());
    }
}

//! Sets the permissions of the data folder. A new one is private to its owner, and nobody else may ever write to it.
//! Programs that run as other users may traverse it, and `visitors` says which components' folders they may enter.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::listing::{entries_in, paths_in};

/// Write permissions of the group and of others.
const OTHERS_WRITE: u32 = 0o022;
/// Folders managed by the agent. Sockets keep their permissions.
const AGENT_FOLDERS: [&str; 3] = ["blobs", "components", "services"];
/// How many levels of them are checked: down to the folders of versions and the records of processes.
const AGENT_FOLDER_LEVELS: usize = 3;
/// Folders that programs must traverse to reach their versions and their own data.
const COMPONENT_FOLDERS: [&str; 5] = ["components", "services", "state", "cache", "logs"];
/// Each has a folder for each component, which its programs write to.
pub(crate) const PROGRAMS_FOLDERS: [&str; 3] = ["state", "cache", "logs"];
/// The directory of a container's named volumes, in its state.
pub const VOLUMES: &str = "volumes";
/// The copy of `swell` that programs of any user start with.
pub const OWN_COPY: &str = "swell-for-units";
/// All permissions of the group and of others, and the right of others to enter a folder.
const OTHERS_ALL: u32 = 0o077;
pub(crate) const OTHERS_ENTER: u32 = 0o001;
/// The mode of a component's folder that only its visitors may enter.
pub(crate) const CLOSED_MODE: u32 = 0o750;
/// Entries of a folder that are looked at for one of another user.
const WORKERS_SEARCH_MAX: usize = 1_000;

/// Creates the data folder. In an existing one, takes away others' rights to write, and to read components' data.
pub fn ensure_data_folder(data: &Path) -> io::Result<()> {
    if let Some(parent) = data.parent() {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(data) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && data.is_dir() => {
            close_programs_folders(data);
            remove_open_locks(data);
            write_protect_agent_files(data);
            Ok(())
        }
        result => result,
    }
}

/// Closes each component's state, cache, logs and output to other users.
fn close_programs_folders(data: &Path) {
    for name in PROGRAMS_FOLDERS {
        for folder in paths_in(&data.join(name)) {
            close_to_others(&folder);
        }
    }
    for service in paths_in(&data.join("services")) {
        close_to_others(&service.join("output"));
    }
}

/// Opens or creates a file to lock. Whoever can read a file can lock it, so it is for its owner alone.
pub fn open_lock(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o600).open(path)
}

/// Removes the lock files that earlier agents let everybody read. A new mode would not affect those who have them open.
fn remove_open_locks(data: &Path) {
    for path in paths_in(&data.join("services")).iter().flat_map(|service| paths_in(service)) {
        let is_lock = path.extension().is_some_and(|extension| extension == "lock");
        if is_lock && path.metadata().is_ok_and(|found| found.mode() & OTHERS_ALL != 0) {
            // One that stays still works as a lock.
            let _ = fs::remove_file(path);
        }
    }
}

/// Takes away others' right to write to the agent's own files, and warns if they had it.
fn write_protect_agent_files(data: &Path) {
    let mut paths = vec![data.to_owned()];
    paths.extend(paths_in(data));
    let mut level = AGENT_FOLDERS.map(|name| data.join(name)).to_vec();
    for _ in 0..AGENT_FOLDER_LEVELS {
        level = level.iter().filter(|path| !path.is_symlink()).flat_map(|path| paths_in(path)).collect();
        paths.extend_from_slice(&level);
    }

    let mut tightened = 0_usize;
    for path in &paths {
        if revoke_others_write(path) {
            tightened += 1;
        }
    }
    if tightened > 0 {
        tracing::warn!(
            "Others could write to {tightened} files and directories in {}: they no longer can.",
            data.display()
        );
    }
}

/// Creates a folder for its owner alone, or closes one that is there.
pub fn create_private(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(groundswell_release::disk::parent(folder))?;
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    close_to_others(folder);
    Ok(())
}

/// Closes a folder that all may list, as earlier agents made them. Any other mode was chosen on purpose, and stays.
fn close_to_others(folder: &Path) {
    // An administrator may have moved it to another disk.
    let Ok(real) = folder.canonicalize() else { return };
    let Ok(found) = real.metadata() else { return };
    let is_read_only_for_others = found.mode() & 0o006 == 0o004;
    if !found.is_dir() || !is_read_only_for_others {
        return;
    }
    change_mode(&real, |mode| mode & !OTHERS_ALL);
    let_workers_in(&real);
}

/// Opens a private folder of root's to the user of a program's workers. A program that runs as root may give a folder
/// inside its own to the user of its workers, as nginx does. That user alone gets through.
pub fn let_workers_in(folder: &Path) {
    if !folder.metadata().is_ok_and(|found| found.uid() == 0 && found.mode() & OTHERS_ALL == 0) {
        return;
    }
    let inside = entries_in(folder).take(WORKERS_SEARCH_MAX);
    let mut folders = inside.filter_map(|entry| entry.metadata().ok()).filter(fs::Metadata::is_dir);
    #[cfg(target_os = "linux")]
    if let Some(worker) = folders.find(|found| found.uid() != 0)
        && groundswell_release::acl::let_read(folder, 0o700, worker.uid()).is_err()
    {
        // The file system has no ACLs.
        open_for_passage(folder);
    }
}

/// Lets other users traverse up to a component's folders, and its visitors on to its versions. Denies them all else.
pub fn let_others_enter(data: &Path, component: &str) {
    // Created later, the umask might lock others out. A failure is reported when the folder is needed.
    for folder in COMPONENT_FOLDERS {
        let _ = fs::create_dir_all(data.join(folder));
    }
    let _ = create_private(&data.join("services").join(component).join("output"));

    // Everything else is closed before the way in is opened.
    let is_passage = |path: &PathBuf| COMPONENT_FOLDERS.iter().any(|name| data.join(name) == *path);
    let (passages, private): (Vec<PathBuf>, Vec<PathBuf>) = paths_in(data).into_iter().partition(is_passage);
    for path in private {
        if !path.ends_with(OWN_COPY) {
            change_mode(&path, |mode| mode & !OTHERS_ALL);
        }
    }

    let way_in = [data.join("components").join(component).join("slots"), data.to_owned()];
    for folder in passages.iter().chain(&way_in) {
        open_for_passage(folder);
    }
}

/// Keeps other users out of a new component's folder, before any version is in it.
pub(crate) fn close_component(folder: &Path) {
    change_mode(folder, |_| CLOSED_MODE);
}

/// Keeps all other users out of a version's folder, until [`reopen_version`].
pub fn close_version(slot: &Path) {
    change_mode(slot, |mode| mode & !OTHERS_ALL);
}

pub fn reopen_version(slot: &Path) {
    change_mode(slot, |mode| mode | 0o055);
}

/// Lets other users traverse a folder.
pub fn open_for_passage(folder: &Path) {
    change_mode(folder, |mode| mode | OTHERS_ENTER);
}

/// Points a symbolic link at `target`, atomically and durably. Writes nothing if the link is right already.
pub fn replace_link(link: &Path, target: &Path) -> io::Result<()> {
    if fs::read_link(link).is_ok_and(|found| found == target) {
        return Ok(());
    }
    let new = link.with_extension("new");
    let _ = fs::remove_file(&new);
    std::os::unix::fs::symlink(target, &new)?;
    fs::rename(new, link)?;
    groundswell_release::disk::sync_directory(groundswell_release::disk::parent(link))
}

/// Changes the mode of a file or folder. Ignores missing paths, links and sockets.
fn change_mode(path: &Path, to: impl Fn(u32) -> u32) {
    let Ok(found) = fs::symlink_metadata(path) else { return };
    let mode = found.mode() & 0o7777;
    if (found.is_dir() || found.is_file())
        && to(mode) != mode
        && let Err(error) = fs::set_permissions(path, Permissions::from_mode(to(mode)))
    {
        tracing::warn!("The permissions of {} cannot be changed: {error}.", path.display());
    }
}

/// Makes a file or folder writable for its owner at most. Returns whether the mode changed.
fn revoke_others_write(path: &Path) -> bool {
    let Ok(found) = fs::symlink_metadata(path) else { return false };
    let is_file_or_folder = found.is_dir() || found.is_file();
    let mode = found.mode() & 0o7777;
    if !is_file_or_folder || mode & OTHERS_WRITE == 0 {
        return false;
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !OTHERS_WRITE)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("it is there").mode() & 0o777
    }

    #[test]
    fn new_data_folder_is_private_and_existing_one_loses_write_access_for_others() {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("var/data");
        ensure_data_folder(&data).expect("made");
        assert_eq!(mode(&data), 0o700);
        for (name, open) in [
            ("components/web", 0o777),
            ("state/web", 0o755),
            ("cache/web", 0o775),
            ("services/db/output", 0o755),
            ("logs/web", 0o750),
        ] {
            fs::create_dir_all(data.join(name)).expect("made");
            fs::set_permissions(data.join(name), Permissions::from_mode(open)).expect("opened");
        }
        fs::set_permissions(&data, Permissions::from_mode(0o777)).expect("opened");
        ensure_data_folder(&data).expect("it is there");
        assert_eq!(mode(&data), 0o755);
        assert_eq!(mode(&data.join("components/web")), 0o755);
        for closed in ["state/web", "cache/web", "services/db/output"] {
            assert_eq!(mode(&data.join(closed)), 0o700, "{closed}");
        }
        assert_eq!(mode(&data.join("logs/web")), 0o750, "shared with a group");
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "needs root"]
    fn the_workers_of_a_program_that_runs_as_root_keep_their_way_in() {
        use std::os::unix::process::CommandExt;
        let dir = tempfile::tempdir().expect("a directory");
        let state = dir.path().join("state/web");
        let temporary = dir.path().join("state/web/client_body");
        fs::create_dir_all(&temporary).expect("made");
        fs::set_permissions(dir.path(), Permissions::from_mode(0o711)).expect("opened");
        std::os::unix::fs::chown(&temporary, Some(1_234), None).expect("this test needs root");
        create_private(&state).expect("closed");
        let enters = |user| {
            let status =
                std::process::Command::new("test").arg("-d").arg(&temporary).uid(user).gid(user).status();
            status.expect("it runs").success()
        };
        assert_eq!([1_234, 1_235].map(enters), [true, false]);
    }

    #[test]
    fn other_users_can_traverse_but_not_read_secrets() {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("data");
        ensure_data_folder(&data).expect("made");
        for folder in ["components/web/slots", "state", "services/web/output", "blobs"] {
            fs::create_dir_all(data.join(folder)).expect("made");
        }
        fs::write(data.join("journal"), "").expect("written");
        let_others_enter(&data, "web");
        let may = |path: &str| mode(&data.join(path)) & 0o007;
        for passage in ["", "components", "components/web/slots", "state", "services"] {
            assert_eq!(may(passage) & OTHERS_ENTER, OTHERS_ENTER, "{passage}");
        }
        for closed in ["journal", "blobs", "services/web/output"] {
            assert_eq!(may(closed), 0, "{closed}");
        }
        assert_eq!(may(""), OTHERS_ENTER, "nobody lists what is there");
    }
}

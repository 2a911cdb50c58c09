//! Keeps `git clean` from deleting the only copy of the keys.
//!
//! Git leaves a nested repository alone unless it is given `--force` twice, so `keys/` is made to look like one. For the
//! other case, keys in a work tree have a *spare*: a copy outside it, which follows their changes. The keys themselves stay
//! plain files, so that `cp -r fleet/keys` is a backup.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;

use super::{FleetDirectory, GITIGNORE, KEYS_DIRECTORY, SECRETS_KEY_FILE};
use crate::disk::{parent, write_atomic};
use crate::keys::{self, GUARD_NOTE};
use crate::problem::Problem;

/// The file in a spare that names the folder which it is a copy of.
const ORIGIN_FILE: &str = ".git/origin";

/// The contents of files, by their path within a folder of keys.
type Files = BTreeMap<PathBuf, Vec<u8>>;

/// The folder that holds the spares of a user.
pub struct Spares {
    path: PathBuf,
}

impl Spares {
    /// Takes the user's folder for data, such as `~/.local/share`.
    pub fn within(data_home: &Path) -> Self {
        Self { path: data_home.join("groundswell/keys") }
    }

    /// Returns the newest spare of the keys that are, or were, in this fleet directory.
    pub fn find(&self, directory: &FleetDirectory) -> Option<PathBuf> {
        let origin = origin_of(directory).ok()?;
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path).ok()?.flatten() {
            let file = entry.path().join(ORIGIN_FILE);
            if fs::read(&file).is_ok_and(|named| named == origin.as_os_str().as_bytes()) {
                found.push((file.metadata().and_then(|file| file.modified()).ok(), entry.path()));
            }
        }
        let (_, newest) = found.into_iter().max()?;
        Some(newest)
    }

    /// Whether `path` is a spare, or lies in one.
    pub fn contains(&self, path: &Path) -> bool {
        let (Ok(all), Ok(path)) = (self.path.canonicalize(), path.canonicalize()) else { return false };
        path.starts_with(all)
    }

    /// A folder that was deleted and made again gets another spare, so that it cannot empty the earlier one.
    fn path_for(&self, folder: &Path) -> io::Result<PathBuf> {
        let note = folder.join(GUARD_NOTE).metadata()?;
        let identity = format!("{} {} {}", folder.metadata()?.ino(), note.mtime(), note.mtime_nsec());
        Ok(self.path.join(format!("{:.16}", Digest::of(identity.as_bytes()).to_string())))
    }
}

impl FleetDirectory {
    /// Guards the keys, and brings their spare up to date. Returns the path of the spare, if they need one.
    ///
    /// It leaves alone a folder of another user, and one that is only a link to keys elsewhere.
    pub fn safeguard_keys(&self, spares: &Spares) -> Result<Option<PathBuf>, Problem> {
        let folder = self.keys_path();
        let user = rustix::process::geteuid().as_raw();
        let is_own = folder.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == user);
        // A project's own code may be called `fleet/keys` too.
        if !is_own || !keys::files_in(&folder)?.iter().any(|path| keys::public_of_copy(path).is_some()) {
            return Ok(None);
        }

        let guarded =
            self.gather_secrets_key().and_then(|()| self.ignore_keys()).and_then(|()| guard(&folder));
        let origin = origin_of(self).map_err(|error| Problem::reading(&self.path, &error))?;
        if keys::work_tree_of(parent(&origin)).is_none() {
            return Ok(None);
        }
        guarded.map_err(|error| Problem::writing(&folder, &error))?;

        let spare = spares.path_for(&folder).map_err(|error| Problem::reading(&folder, &error))?;
        let mut wanted = read_files(&folder).map_err(|error| Problem::reading(&folder, &error))?;
        // Whoever takes a root key off the machine must not leave it behind in the spare.
        let backed_up = self.backed_up_keys();
        wanted.retain(|name, _| {
            let is_saved =
                keys::public_of_copy(&folder.join(name)).is_some_and(|key| backed_up.contains_key(&key));
            !(is_saved && is_root_key(name))
        });
        mirror(&wanted, &spare, &origin)?;
        Ok(Some(spare))
    }

    /// Moves `secrets.key` from beside the keys to among them, and leaves a link in its place.
    fn gather_secrets_key(&self) -> io::Result<()> {
        let beside = self.path.join(SECRETS_KEY_FILE);
        let among = self.keys_path().join(SECRETS_KEY_FILE);
        if beside.symlink_metadata().is_ok_and(|found| found.is_file()) && !among.exists() {
            fs::rename(&beside, &among)?;
        }
        if among.exists() && beside.symlink_metadata().is_err() {
            symlink(Path::new(KEYS_DIRECTORY).join(SECRETS_KEY_FILE), beside)?;
        }
        Ok(())
    }

    /// `git add` fails on a nested repository that it does not ignore.
    fn ignore_keys(&self) -> io::Result<()> {
        let ignored = fs::read_to_string(self.path.join(".gitignore")).unwrap_or_default();
        if ignored.lines().any(|line| line.trim_matches('/') == KEYS_DIRECTORY) {
            return Ok(());
        }
        keys::ignore_in(&self.path, GITIGNORE)
    }
}

fn is_root_key(name: &Path) -> bool {
    name.to_str().is_some_and(|name| name == "root.key" || name.starts_with("root-"))
}

/// Returns the absolute path of the directory's keys, even if the directory itself is gone.
fn origin_of(directory: &FleetDirectory) -> io::Result<PathBuf> {
    let path = directory.path();
    let absolute = match path.canonicalize() {
        Ok(absolute) => absolute,
        Err(_) => parent(path).canonicalize()?.join(path.file_name().unwrap_or_default()),
    };
    Ok(absolute.join(KEYS_DIRECTORY))
}

/// Makes the folder look like a repository. That is bare, so git has no work tree to clean from within it either.
fn guard(folder: &Path) -> io::Result<()> {
    let note = folder.join(GUARD_NOTE);
    if note.exists() {
        return Ok(());
    }
    let repository = folder.join(".git");
    if !repository.join("HEAD").exists() {
        make_folder(&repository.join("objects"))?;
        make_folder(&repository.join("refs"))?;
        fs::write(repository.join("config"), "[core]\n\trepositoryformatversion = 0\n\tbare = true\n")?;
        fs::write(repository.join("HEAD"), "ref: refs/heads/main\n")?;
    }
    fs::write(note, "This repository makes `git clean` skip the keys.\n")
}

/// Makes the spare hold exactly these files, so that it keeps no key that was taken away or given a passphrase.
fn mirror(wanted: &Files, spare: &Path, origin: &Path) -> Result<(), Problem> {
    let failed = |error: io::Error| Problem::writing(spare, &error);
    make_folder(spare).and_then(|()| guard(spare)).map_err(failed)?;
    let present = read_files(spare).map_err(failed)?;
    for (name, bytes) in wanted {
        if present.get(name) != Some(bytes) {
            let path = spare.join(name);
            make_folder(parent(&path)).map_err(failed)?;
            write_atomic(&path, bytes, 0o600)?;
        }
    }
    for name in present.keys().filter(|name| !wanted.contains_key(*name)) {
        fs::remove_file(spare.join(name)).map_err(failed)?;
    }

    let origin = origin.as_os_str().as_bytes();
    let file = spare.join(ORIGIN_FILE);
    if fs::read(&file).is_ok_and(|named| named == origin) {
        return Ok(());
    }
    write_atomic(&file, origin, 0o600)
}

/// Reads the files below a folder, without hidden ones. The target of a link is not in the folder, so it is left out too.
fn read_files(top: &Path) -> io::Result<Files> {
    let mut files = Files::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(top.join(&folder))? {
            let entry = entry?;
            if entry.file_name().as_bytes().starts_with(b".") {
                continue;
            }
            let name = folder.join(entry.file_name());
            let kind = entry.file_type()?;
            if kind.is_dir() {
                folders.push(name);
            } else if kind.is_file() {
                files.insert(name, fs::read(entry.path())?);
            }
        }
    }
    Ok(files)
}

fn make_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Project {
        top: tempfile::TempDir,
        directory: FleetDirectory,
        spares: Spares,
    }

    impl Project {
        fn in_work_tree() -> Self {
            let top = tempfile::tempdir().unwrap();
            make_folder(&top.path().join("shop/.git")).unwrap();
            let directory = FleetDirectory::at(&top.path().join("shop/fleet"));
            let spares = Spares::within(&top.path().join("data"));
            Self { top, directory, spares }
        }

        fn add_key(&self, name: &str) -> PathBuf {
            let path = self.directory.path().join(name);
            make_folder(parent(&path)).unwrap();
            keys::write(&path, &keys::generate().unwrap()).unwrap();
            path
        }

        fn spare(&self) -> PathBuf {
            self.directory.safeguard_keys(&self.spares).unwrap().unwrap()
        }
    }

    fn names(folder: &Path) -> Vec<String> {
        read_files(folder).unwrap().keys().map(|name| name.display().to_string()).collect()
    }

    #[test]
    fn the_spare_keeps_no_key_that_was_taken_away_or_backed_up_as_root() {
        let project = Project::in_work_tree();
        let root = project.add_key("keys/root.key");
        let operator = project.add_key("keys/operator.key");
        project.add_key("keys/release.key");
        assert_eq!(names(&project.spare()), ["operator.key", "release.key", "root.key"]);

        fs::remove_file(operator).unwrap();
        let seen = BTreeMap::from([(keys::public_of_copy(&root).unwrap(), 1)]);
        project.directory.record_backed_up_keys(&seen).unwrap();
        assert_eq!(names(&project.spare()), ["release.key"]);
    }

    #[test]
    fn a_new_folder_of_keys_leaves_the_spare_of_a_deleted_one() {
        let project = Project::in_work_tree();
        project.add_key("keys/root.key");
        let first = project.spare();
        fs::rename(project.directory.path(), project.top.path().join("deleted")).unwrap();
        assert_eq!(project.spares.find(&project.directory), Some(first.clone()));

        project.add_key("keys/alice.key");
        assert_eq!(names(&project.spare()), ["alice.key"]);
        assert_eq!(names(&first), ["root.key"]);
    }

    #[test]
    fn an_earlier_secrets_key_moves_among_the_keys_and_keeps_its_path() {
        let project = Project::in_work_tree();
        project.add_key("keys/release.key");
        let old_path = project.add_key("secrets.key");
        let key = keys::public_of_copy(&old_path).unwrap();
        assert_eq!(project.directory.secrets_key_path(), old_path);

        assert_eq!(names(&project.spare()), ["release.key", "secrets.key"]);
        assert!(project.directory.secrets_key_path().ends_with("keys/secrets.key"));
        assert_eq!(keys::read(&old_path).unwrap().public(), key);
    }
}

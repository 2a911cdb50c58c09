//! Private copies of a program's secrets, in memory where the machine allows, for as long as the program runs.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use groundswell_release::placeholders::{Part, parts};
use groundswell_secrets::memory::is_in_memory;
use rustix::process::geteuid;
use tempfile::TempDir;

use crate::directory::readable_entries;
use crate::service::identity::{is_alive, own_identity};

/// Tells a program where its secrets are, as under systemd.
pub(crate) const VARIABLE: &str = "CREDENTIALS_DIRECTORY";
/// The largest secret in bytes, as in systemd.
const SECRET_MAX: u64 = 1024 * 1024;

/// Who may read the copies, besides the agent's user.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reader {
    Nobody,
    User(u32),
    /// Any user of a container into which the folder is mounted.
    Container,
}

/// A temporary folder that is named after this process. It is removed on drop or, if the process is killed, by
/// [`remove_abandoned`].
#[derive(Debug)]
pub(crate) struct PrivateFolder {
    folder: TempDir,
    alias: OnceLock<PathBuf>,
}

impl PrivateFolder {
    pub(crate) fn create() -> io::Result<Self> {
        remove_abandoned();
        let prefix = format!("{}{}-", name_prefix(), own_identity()?);
        let mut builder = tempfile::Builder::new();
        builder.prefix(&prefix).permissions(Permissions::from_mode(0o700));
        let made = parents().iter().find_map(|parent| builder.tempdir_in(parent).ok());
        made.map(|folder| Self { folder, alias: OnceLock::new() }).ok_or_else(|| {
            io::Error::other("no private directory can be made in /run, /dev/shm or /tmp: make one writable")
        })
    }

    pub(crate) fn path(&self) -> &Path {
        self.alias.get().map_or(self.folder.path(), PathBuf::as_path)
    }

    /// Goes by the path of this link to the folder from now on.
    pub(crate) fn set_alias(&self, link: PathBuf) {
        self.alias.get_or_init(|| link);
    }

    /// Copies the secrets into a subfolder that `reader` can read, and returns its path.
    pub(crate) fn copy_secrets(
        &self,
        secrets: &BTreeMap<String, PathBuf>,
        reader: Reader,
    ) -> io::Result<PathBuf> {
        let (owner, outer_mode, folder_mode, file_mode) = match reader {
            Reader::Nobody => (None, 0o700, 0o700, 0o400),
            Reader::User(user) => (Some(user), 0o711, 0o700, 0o400),
            Reader::Container => (None, 0o700, 0o755, 0o444),
        };
        let hand_over = |path: &Path, mode| {
            fs::set_permissions(path, Permissions::from_mode(mode)).and_then(|()| chown(path, owner, None))
        };
        let folder = self.path().join("secrets");
        fs::create_dir(&folder)?;
        for (name, path) in secrets {
            let mut source = open(name, path)?.take(SECRET_MAX);
            let copy = folder.join(name);
            File::create_new(&copy)
                .and_then(|mut file| io::copy(&mut source, &mut file))
                .and_then(|_| hand_over(&copy, file_mode))
                .map_err(|error| io::Error::other(format!("cannot write {}: {error}", copy.display())))?;
        }
        hand_over(&folder, folder_mode)?;
        // Last, so that the reader cannot interfere with the steps above.
        fs::set_permissions(self.path(), Permissions::from_mode(outer_mode))?;
        Ok(folder)
    }
}

/// Replaces each `${secret:NAME}` in the variables' values. `secrets` has the file for each name.
pub(crate) fn fill_in(
    variables: &BTreeMap<String, String>,
    secrets: &BTreeMap<String, PathBuf>,
) -> io::Result<BTreeMap<String, String>> {
    variables.iter().map(|(name, text)| Ok((name.clone(), fill_in_text(text, secrets)?))).collect()
}

/// Replaces each `${secret:NAME}` in one text.
pub(crate) fn fill_in_text(text: &str, secrets: &BTreeMap<String, PathBuf>) -> io::Result<String> {
    let fill = |part| match part {
        Part::Secret(name) => read_as_text(name, secrets),
        Part::Text(text) => Ok(text.to_owned()),
        Part::Value(name) | Part::Machine(name) => {
            Err(io::Error::other(format!("only files of settings can use {name}")))
        }
    };
    parts(text).into_iter().map(fill).collect()
}

fn read_as_text(name: &str, secrets: &BTreeMap<String, PathBuf>) -> io::Result<String> {
    let path = secrets.get(name).map_or(Path::new(""), PathBuf::as_path);
    match io::read_to_string(open(name, path)?) {
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => Err(io::Error::other(format!("the secret {name} is not text, so it cannot be a variable"))),
    }
}

/// Opens a secret's file, after checking its name and size.
pub(super) fn open(name: &str, path: &Path) -> io::Result<File> {
    let opened = fs::metadata(path).and_then(|found| {
        if Path::new(name).file_name() != Some(name.as_ref()) {
            Err(io::Error::other("its name is no file name"))
        } else if !found.is_file() || found.len() > SECRET_MAX {
            Err(io::Error::other("it must be a file of at most 1 MiB"))
        } else {
            File::open(path)
        }
    });
    opened.map_err(|error| {
        let what = format!("the secret {name} cannot be read from {}", path.display());
        io::Error::other(Unreadable { what, cause: error })
    })
}

/// A secret's file cannot be opened.
#[derive(Debug)]
struct Unreadable {
    what: String,
    cause: io::Error,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; see `secrets` in agent.toml", self.what, self.cause)
    }
}

impl std::error::Error for Unreadable {}

/// Describes an error of [`fill_in_text`] without its cause.
pub(crate) fn summarise(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Unreadable>()) {
        Some(unreadable) => unreadable.what.clone(),
        None => error.to_string(),
    }
}

/// Removes the folders of killed processes. What fails is tried again next time.
pub(crate) fn remove_abandoned() {
    let prefix = name_prefix();
    for entry in parents().iter().flat_map(readable_entries) {
        let name = entry.file_name();
        let owner = name.to_str().and_then(|name| name.strip_prefix(&prefix)?.split_once('-'));
        if owner.is_some_and(|(owner, _)| !is_alive(owner))
            && entry.metadata().is_ok_and(|found| found.uid() == geteuid().as_raw())
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Returns where private folders may be made, those in memory first.
fn parents() -> [PathBuf; 3] {
    let mut folders = ["/run".into(), "/dev/shm".into(), std::env::temp_dir()];
    folders.sort_by_key(|parent: &PathBuf| !is_in_memory(parent));
    folders
}

/// Returns how the names of private folders begin. That includes the pid namespace, since containers may share a parent
/// folder without seeing each other's processes.
fn name_prefix() -> String {
    format!("swell-{:x}-", fs::metadata("/proc/self/ns/pid").map_or(0, |found| found.ino()))
}

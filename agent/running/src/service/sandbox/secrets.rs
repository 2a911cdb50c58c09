//! Private copies of a program's secrets, in memory where the machine allows, for as long as the program runs.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use groundswell_release::placeholders::{Part, parts};
use groundswell_secrets::memory::is_in_memory;
use rustix::process::{Pid, geteuid, getpid};
use tempfile::TempDir;

use crate::service::proc;

pub(crate) const VARIABLE: &str = "CREDENTIALS_DIRECTORY";
/// As in systemd.
const SECRET_MAX: u64 = 1024 * 1024;

/// Who may read the copies, besides the agent's user.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reader {
    Nobody,
    User(u32),
    /// Any user of a container into which the folder is mounted.
    Container,
}

/// Removed on drop or, if this process is killed, by [`remove_abandoned`].
#[derive(Debug)]
pub(crate) struct PrivateFolder(TempDir);

impl PrivateFolder {
    pub(crate) fn create() -> io::Result<Self> {
        remove_abandoned();
        let prefix = format!("{}{}-", name_prefix(), own_identity()?);
        let mut builder = tempfile::Builder::new();
        builder.prefix(&prefix).permissions(Permissions::from_mode(0o700));
        let made = parents().iter().find_map(|parent| builder.tempdir_in(parent).ok());
        made.map(Self).ok_or_else(|| {
            io::Error::other("no private folder can be made in /run, /dev/shm or /tmp: make one writable")
        })
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Returns the value for [`VARIABLE`].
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

/// `secrets` are the files of those that `variables` name.
pub(crate) fn fill_in(
    variables: &BTreeMap<String, String>,
    secrets: &BTreeMap<String, PathBuf>,
) -> io::Result<BTreeMap<String, String>> {
    variables.iter().map(|(name, text)| Ok((name.clone(), fill_in_text(text, secrets)?))).collect()
}

pub(crate) fn fill_in_text(text: &str, secrets: &BTreeMap<String, PathBuf>) -> io::Result<String> {
    let fill = |part| match part {
        Part::Secret(name) => {
            let text =
                io::read_to_string(open(name, secrets.get(name).map_or(Path::new(""), PathBuf::as_path))?);
            let text = text.ok().filter(|text| !text.contains('\0'));
            text.ok_or_else(|| {
                io::Error::other(format!("the secret {name} is no text, so it cannot be a variable"))
            })
        }
        Part::Text(text) => Ok(text.to_owned()),
        Part::Value(name) | Part::Machine(name) => {
            Err(io::Error::other(format!("only files of settings can use {name}")))
        }
    };
    parts(text).into_iter().map(fill).collect()
}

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
        let path = path.display();
        io::Error::other(format!(
            "the secret {name} cannot be read from {path}: {error}; see `secrets` in agent.toml"
        ))
    })
}

/// Removes the folders of killed processes. What fails is tried again next time.
pub(crate) fn remove_abandoned() {
    let prefix = name_prefix();
    for entry in parents().iter().flat_map(fs::read_dir).flatten().flatten() {
        let name = entry.file_name();
        let owner = name.to_str().and_then(|name| name.strip_prefix(&prefix)?.split_once('-'));
        if owner.is_some_and(|(owner, _)| !is_alive(owner))
            && entry.metadata().is_ok_and(|found| found.uid() == geteuid().as_raw())
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

fn parents() -> [PathBuf; 3] {
    let mut all = ["/run".into(), "/dev/shm".into(), std::env::temp_dir()];
    all.sort_by_key(|parent: &PathBuf| !is_in_memory(parent));
    all
}

/// Includes the pid namespace, since containers may share a parent folder without seeing each other's processes.
fn name_prefix() -> String {
    format!("swell-{:x}-", fs::metadata("/proc/self/ns/pid").map_or(0, |found| found.ino()))
}

/// A word for this process, by which [`is_alive`] tells whether the things named after it are abandoned.
fn own_identity() -> io::Result<String> {
    identity(getpid()).ok_or_else(|| io::Error::other("/proc shows no entry of this process"))
}

pub(crate) fn is_alive(owner: &str) -> bool {
    let pid = owner.split_once('.').and_then(|(pid, _)| pid.parse().ok()).filter(|pid| *pid > 0);
    pid.and_then(Pid::from_raw).and_then(identity).is_some_and(|now| now == owner)
}

/// Orders the identities of one boot by their age.
pub(crate) fn started_ticks(owner: &str) -> Option<u64> {
    u64::from_str_radix(owner.split('.').nth(1)?, 16).ok()
}

pub(crate) fn identity(pid: Pid) -> Option<String> {
    let stat = proc::stat(pid).filter(|stat| !stat.zombie)?;
    Some(format!("{}.{:x}.{:.6}", pid.as_raw_nonzero(), stat.started_ticks, proc::boot_id().ok()?))
}

//! `swell exec-service --install`: a front end to dpkg that never asks, and starts no daemons.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::SystemTime;

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{FlockType, fcntl_getlk};

use super::control::{self, Package, mentions};
use super::{LEAVING, neighbours};
use crate::service::print_error;
use crate::service::tool::SYSTEM_PATH;

/// Maintainer scripts start and stop daemons through these.
const STARTERS: [&str; 2] = ["invoke-rc.d", "deb-systemd-invoke"];
/// Packages that arrive together may break each other's old versions. `make_way` has seen that no other is broken.
const INSTALL: [&str; 2] = ["--install", "--auto-deconfigure"];

/// Installs packages under dpkg's lock, after removing those of the old version that are in the way. `words` are from
/// [`super::install_command`].
pub(crate) async fn install(words: &[PathBuf]) -> io::Result<()> {
    let mut lists = words.split(|word| word.as_os_str() == LEAVING);
    let files = lists.next().unwrap_or_default();
    let leaving = lists.next().unwrap_or_default();
    // Without them, nothing may be removed.
    let leaving = control::read_files(leaving).await.unwrap_or_default();
    let arriving = control::read_files(files).await.map_err(io::Error::other)?;

    let database = database_folder();
    let _frontend = lock(&database.join("lock-frontend"))?;
    // A dpkg whose front end was killed holds only this one.
    drop(lock(&database.join("lock"))?);
    finish_interrupted(&arriving).await?;
    // Again under the lock: the machine may have changed since the check, and the way back has none.
    let known = control::read_database().await.map_err(io::Error::other)?;
    let removed = neighbours::make_way(files, &arriving, &leaving, &known).await.map_err(io::Error::other)?;

    // Beside the maintainer scripts, since /run and /tmp may be mounted noexec.
    let starters = database.join("groundswell.tmp");
    write_starter_stubs(&starters)?;
    let path = format!("{}:{SYSTEM_PATH}", starters.display());
    let installed = remove(&removed, &path).and_then(|()| install_in_order(files, &arriving, &path));
    let _ = fs::remove_dir_all(starters);
    installed
}

/// Whether another package manager is at work. Takes no lock, which would disturb one that is starting.
pub fn is_busy() -> bool {
    let is_locked =
        |file: File| fcntl_getlk(file, &FlockType::WriteLock.into()).is_ok_and(|held| held.is_some());
    File::open(database_folder().join("lock-frontend")).is_ok_and(is_locked)
}

/// When dpkg last changed the state of any package.
pub fn database_changed_at() -> Option<SystemTime> {
    database_folder().join("status").metadata().and_then(|found| found.modified()).ok()
}

/// Returns the folder of dpkg's database, by the rules of dpkg(1).
fn database_folder() -> PathBuf {
    let root = std::env::var_os("DPKG_ROOT").unwrap_or_default();
    let usual = Path::new("/").join(root).join("var/lib/dpkg");
    std::env::var_os("DPKG_ADMINDIR").map_or(usual, PathBuf::from)
}

/// Takes one of dpkg's locks. It waits for as long as the runner allows.
fn lock(path: &Path) -> io::Result<File> {
    let file = File::options().append(true).create(true).mode(0o640).open(path);
    let file = file.map_err(|error| io::Error::other(format!("cannot lock {}: {error}", path.display())))?;
    if fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        print_error(&format_args!("waiting for another package manager, which holds {}", path.display()));
        rustix::io::retry_on_intr(|| fcntl_lock(&file, FlockOperation::LockExclusive))?;
    }
    Ok(file)
}

/// Configures the dependencies that an interrupted run left unfinished. Not `--pending`: on the way back that would
/// repeat the script that has just failed or hung.
async fn finish_interrupted(arriving: &[Package]) -> io::Result<()> {
    let known = control::read_database().await.map_err(io::Error::other)?;
    let mut unfinished: Vec<&Package> =
        known.iter().filter(|package| package.is_unconfigured() && !package.is_among(arriving)).collect();
    let mut pending: Vec<&str> = arriving.iter().flat_map(Package::dependencies).collect();
    let mut needed = Vec::new();
    while let Some(dependency) = pending.pop() {
        for package in unfinished.extract_if(.., |package| mentions(dependency, package)) {
            pending.extend(package.dependencies());
            needed.push(package.qualified_name());
        }
    }
    if !needed.is_empty() {
        // An alternative may do. If not, the installation says so.
        let _ = dpkg(&["--configure"], &needed, SYSTEM_PATH);
    }
    Ok(())
}

/// Writes scripts that do nothing, to hide the real [`STARTERS`] in `PATH`.
///
/// The agent starts the service itself, once hooks and state are done. Unlike a `policy-rc.d`, these affect nothing
/// else on the machine if they are left behind.
fn write_starter_stubs(folder: &Path) -> io::Result<()> {
    let write = |name| {
        fs::write(folder.join(name), "#!/bin/sh\nexit 0\n")?;
        fs::set_permissions(folder.join(name), Permissions::from_mode(0o755))
    };
    fs::create_dir_all(folder)
        .and_then(|()| STARTERS.into_iter().try_for_each(write))
        .map_err(|error| io::Error::other(format!("cannot write {}: {error}", folder.display())))
}

/// Removes packages, and keeps their settings. Dependencies are overridden, since only packages that are replaced next
/// still have any on them.
fn remove(packages: &[&Package], path: &str) -> io::Result<()> {
    let names: Vec<String> = packages.iter().map(|package| package.qualified_name()).collect();
    if names.is_empty() {
        Ok(())
    } else {
        dpkg(&["--remove", "--force-depends,remove-reinstreq"], &names, path)
    }
}

/// Installs the files in batches. One run of dpkg sorts out `Depends`, but `Pre-Depends` must be
/// installed by an earlier run.
fn install_in_order(files: &[PathBuf], arriving: &[Package], path: &str) -> io::Result<()> {
    let mut first = 0;
    for (position, package) in arriving.iter().enumerate() {
        if arriving[first..position].iter().any(|earlier| mentions(&package.pre_depends, earlier)) {
            dpkg(&INSTALL, &files[first..position], path)?;
            first = position;
        }
    }
    dpkg(&INSTALL, &files[first..], path)
}

/// Runs dpkg without questions, with `path` as its `PATH`.
fn dpkg(action: &[&str], subjects: &[impl AsRef<OsStr>], path: &str) -> io::Result<()> {
    let status = Command::new("dpkg")
        .arg("--force-confdef,confold,downgrade")
        .args(action)
        .arg("--")
        .args(subjects)
        .envs([("PATH", path), ("DPKG_FRONTEND_LOCKED", "1")])
        .envs([("DEBIAN_FRONTEND", "noninteractive"), ("UCF_FORCE_CONFFOLD", "1")])
        .stdin(Stdio::null())
        .status()?;
    if !status.success() {
        return Err(io::Error::other(format!("dpkg {} failed ({status})", action[0])));
    }
    Ok(())
}

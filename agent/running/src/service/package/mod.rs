//! Debian packages as a component: checked while the old version serves, then installed by dpkg. Nothing is downloaded.
//!
//! Here `arriving` are the packages of the new version, `leaving` those of the old one, and `known` those in dpkg's
//! database.

mod control;
mod error;
mod install;
mod neighbours;

use std::path::PathBuf;
use std::process::Stdio;

use tokio::process::Command;

use super::shim::{INSTALL_FLAG, own_command};
use super::tool::{self, QUICK, SLOW};
use control::{Package, is_satisfied};
pub use error::PackageError;
pub use install::database_changed_at;
pub(super) use install::install;
pub use install::is_busy;

/// On the command line, the files of the leaving version follow this.
const LEAVING: &str = "--leaving";

/// Whether this machine can install these files together, in place of those of the `leaving` version. Changes nothing.
pub async fn check(files: &[PathBuf], leaving: &[PathBuf]) -> Result<(), PackageError> {
    if files.is_empty() {
        return Ok(());
    }
    if tool::find("dpkg").is_none() {
        return Err(PackageError::NoDpkg);
    }
    if !rustix::process::geteuid().is_root() {
        return Err(PackageError::NotRoot);
    }

    let arriving = control::read_files(files).await?;
    let known = control::read_database().await?;
    check_architectures(&arriving).await?;
    check_names(&arriving, &known)?;

    // Unpacking to nowhere finds a damaged archive.
    for file in files {
        let mut unpack = Command::new("dpkg-deb");
        unpack.args(["--fsys-tarfile", "--"]).arg(file).stdout(Stdio::null());
        tool::run(&mut unpack, SLOW)
            .await
            .map_err(|source| PackageError::Invalid { file: file.clone(), source })?;
    }

    let leaving = control::read_files(leaving).await.unwrap_or_default();
    let removed = neighbours::make_way(files, &arriving, &leaving, &known).await?;
    check_dependencies(&arriving, &known, &removed).await
}

/// Says so if the machine no longer has one of these packages as it was released, as after `apt upgrade`.
pub async fn find_replaced(files: &[PathBuf]) -> Result<Option<String>, PackageError> {
    let released = control::read_files(files).await?;
    let known = control::read_database().await?;
    Ok(released.iter().find_map(|package| {
        let name = &package.name;
        let version = &package.version;
        let present =
            known.iter().find(|other| other.is_unpacked() && other.is_among(std::slice::from_ref(package)));
        match present {
            Some(present) if present.version == *version => None,
            Some(present) => {
                Some(format!("the released {name} {version} was replaced by {}", present.version))
            }
            None => Some(format!("the released {name} {version} was removed")),
        }
    }))
}

/// Returns the names of the packages in these files.
pub async fn names_in(files: &[PathBuf]) -> Result<Vec<String>, PackageError> {
    Ok(control::read_files(files).await?.into_iter().map(|package| package.name).collect())
}

/// The command line that installs these files, whether they are newer or older than what is there. It needs root.
#[must_use]
pub fn install_command(files: &[PathBuf], leaving: &[PathBuf]) -> Vec<String> {
    let words =
        |files: &[PathBuf]| files.iter().map(|file| file.to_string_lossy().into_owned()).collect::<Vec<_>>();
    own_command(INSTALL_FLAG, [words(files), vec![LEAVING.to_owned()], words(leaving)].concat())
}

async fn check_architectures(arriving: &[Package]) -> Result<(), PackageError> {
    let own = tool::output(Command::new("dpkg").arg("--print-architecture"), QUICK).await?;
    let foreign = tool::output(Command::new("dpkg").arg("--print-foreign-architectures"), QUICK).await?;
    let own = own.trim();
    for Package { name, architecture, .. } in arriving {
        if !foreign.lines().chain([own, "all"]).any(|accepted| accepted == architecture) {
            return Err(PackageError::Architecture {
                name: name.clone(),
                theirs: architecture.clone(),
                own: own.to_owned(),
            });
        }
    }
    Ok(())
}

/// Refuses a package that is listed twice, or is on hold on this machine.
fn check_names(arriving: &[Package], known: &[Package]) -> Result<(), PackageError> {
    for (position, package) in arriving.iter().enumerate() {
        let name = &package.name;
        if package.is_among(&arriving[..position]) {
            return Err(PackageError::Twice { name: name.clone() });
        }
        if known.iter().any(|old| old.name == *name && old.is_held()) {
            return Err(PackageError::Held(name.clone()));
        }
    }
    Ok(())
}

/// Checks that the new packages will have all they depend on, once those in `removed` are gone.
async fn check_dependencies(
    arriving: &[Package],
    known: &[Package],
    removed: &[&Package],
) -> Result<(), PackageError> {
    let stays = |old: &&Package| {
        old.is_unpacked() && !old.is_among(arriving) && !removed.iter().any(|gone| std::ptr::eq(*gone, *old))
    };
    let after: Vec<&Package> = known.iter().filter(stays).chain(arriving).collect();
    let mut missing = Vec::new();
    for package in arriving {
        for dependency in package.dependencies() {
            if !is_satisfied(dependency, &after).await {
                missing.push(format!("{} needs {dependency}", package.name));
            }
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(PackageError::Unsatisfied { missing })
}

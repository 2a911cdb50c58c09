//! Installs a Python project's packages: on this computer for its build, and into its release for each kind of machine.
//!
//! A virtual environment holds the paths and binaries of the computer that made it, so uv is asked for the wheels of the
//! fleet's machines instead. `sitecustomize.py` chooses among them there, and keeps their bytecode.
//!
//! | module | contents |
//! |---|---|
//! | `listing`, `versions` | which file lists the packages; which Python the project asks for |
//! | `exports` | has a lock file's own tool say what is in it |
//! | `plain_lock` | the versions of a simple lock file, where that tool cannot |
//! | `requirements`, `indexes` | a list of packages; where they come from |
//! | `uv_settings` | the folders of wheels that uv finds by itself |
//! | `programs`, `target` | Python, uv and the exporters on this computer; whom packages are for |
//! | `packages`, `own_package` | what is installed in which order, and what is kept for the next time |
//! | `installer`, `pip` | runs uv; runs pip where uv cannot help |
//! | `layout` | makes installed packages independent of this computer |

mod exports;
mod indexes;
mod installer;
mod layout;
mod listing;
mod own_package;
mod packages;
mod pip;
mod plain_lock;
mod programs;
mod requirements;
mod target;
#[cfg(test)]
mod tests;
mod uv_settings;
mod versions;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use groundswell_release::definition::{PYTHON_PACKAGES, Runs};
use groundswell_release::problem::Problem;
use tempfile::TempDir;

use self::installer::Installer;
use self::listing::{Kind, Listing};
use self::packages::{CopyFolder, Packages};
use self::programs::Programs;
use self::target::Target;
use self::versions::Wishes;
use crate::contents::Sources;
use crate::context::{Context, Variables};
use crate::{UNBUILT, cache, files};

/// Refuses lists that cannot be read, and machines whose Python the project excludes. Returns warnings.
pub(crate) fn check(context: &Context<'_>) -> Result<Vec<String>, Problem> {
    let listing = Listing::find(context.project)?;
    let wishes = Wishes::read(&listing)?;
    let mut warnings = listing.warnings();
    for target in Target::of_machines(context.machines, &wishes)?.values() {
        warnings.extend(wishes.compare(target.python, context.runtime_holder())?);
    }
    warnings.dedup();
    Ok(warnings)
}

/// Installs the packages for the build's command, and returns the variables by which it finds them.
pub(crate) fn prepare(context: &Context<'_>) -> Result<Variables, Problem> {
    let listing = Listing::find(context.project)?;
    match install_for_build(context, &listing) {
        Ok(variables) => Ok(variables),
        // For a static site, no later step would refuse the list.
        Err(error) if matches!(context.definition.runs, Runs::Folder(_)) => Err(error),
        // The command may write the list or its wheels, and a package may exist only for the machines. A list that is
        // wrong is refused by `install`.
        Err(Problem { why, todo, .. }) => {
            context.tools.observer.alert(&format!(
                "the build runs without the project's Python packages: {why}\nif it needs them, {todo}"
            ));
            Ok(Variables::new())
        }
    }
}

fn install_for_build(context: &Context<'_>, listing: &Listing) -> Result<Variables, Problem> {
    let wishes = Wishes::read(listing)?;
    let programs = Programs::find(context)?;
    let theirs = context.machines.iter().find_map(|machine| machine.python.as_deref());
    let python = programs.python_for_build(theirs, &wishes)?;
    let target = Target::this_computer(&python);
    let installer = Installer { programs: &programs, python: &python, target: &target };

    let scratch = scratch()?;
    let site = scratch.path().join("build");
    let packages = Packages { listing, add: &context.build.add, installer: &installer, copy_folder: None };
    packages.install(&site, context.project)?;
    layout::move_scripts(&site, &scratch.path().join("bin"))?;
    layout::write_start_files(scratch.path())?;
    // Only the project's Python gets PYTHONPATH: tools of the command, such as Poetry, have packages of their own.
    let quoted = python.path.display().to_string().replace('\'', r"'\''");
    let shim = format!(
        "#!/bin/sh\nexport PYTHONPATH=\"${{0%/*}}/..${{PYTHONPATH:+:$PYTHONPATH}}\"\nexec '{quoted}' \"$@\"\n"
    );
    files::write_program(&scratch.path().join("bin/python3"), shim.as_bytes())?;

    let mut key = layout::key_of(&site);
    key.add(&shim);
    let folder = cache::folder("python-build", &key, |folder| cache::copy_out(scratch.path(), folder))?;
    let mut path = folder.join("bin").into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into()));
    Ok(vec![("PATH".into(), path)])
}

/// Installs the project's packages and those of `add` into `tree`. Returns warnings.
pub(crate) fn install(context: &Context<'_>, sources: &Sources, tree: &Path) -> Result<Vec<String>, Problem> {
    let listing = Listing::find(context.project)?;
    let targets = Target::of_machines(context.machines, &Wishes::read(&listing)?)?;
    let folder = tree.join(PYTHON_PACKAGES);
    layout::write_start_files(&folder)?;
    for kind in targets.keys() {
        files::make_folder(&folder.join(kind))?;
    }
    let add = &context.build.add;
    if listing.kind == Kind::Nothing && add.is_empty() {
        return Ok(Vec::new());
    }

    let programs = Programs::find(context)?;
    let copy_folder: CopyFolder<'_> = &|from, to| sources.copy_folder(from, to);
    let mut warnings = Vec::new();
    for (kind, target) in &targets {
        let python = programs.python_like(target);
        let installer = Installer { programs: &programs, python: &python, target };
        let packages =
            Packages { listing: &listing, add, installer: &installer, copy_folder: Some(copy_folder) };
        let site = folder.join(kind);
        warnings.extend(packages.install(&site, Path::new("../.."))?);
        warnings.extend(layout::portability_warnings(&site));
        layout::move_scripts(&site, &folder.join("bin"))?;
    }
    warnings.sort();
    warnings.dedup();
    Ok(warnings)
}

/// Makes a temporary folder that only the user can read, since lists of packages may hold passwords.
fn scratch() -> Result<TempDir, Problem> {
    let made = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir();
    made.map_err(|error| Problem::writing(&std::env::temp_dir(), &error))
}

fn refusal(why: impl std::fmt::Display, todo: impl Into<String>) -> Problem {
    Problem::bad_input(UNBUILT, why, todo)
}

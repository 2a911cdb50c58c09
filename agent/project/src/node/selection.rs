//! Finds the installed packages that Node can reach from the application.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;

use super::commands::Commands;
use super::package::{DEVELOPMENT, OPTIONAL, PEERS, Package, REQUIRED};
use super::stage::Stage;
use super::workspace::local_path;
use super::{MODULES, native, paths, refusal};

/// The packages that the machines get.
pub(super) struct Selection {
    /// By their folders in the stage. The application is among them.
    pub packages: BTreeMap<PathBuf, Package>,
}

impl Selection {
    /// `linked` has the packages that links among the project's files lead to.
    pub(super) fn of(stage: &Stage<'_>, commands: &Commands, linked: &[PathBuf]) -> Result<Self, Problem> {
        let workspace = stage.installer.workspace;
        let mut pending = stage.added()?;
        pending.extend(stage.made_by_scripts()?);
        pending.extend_from_slice(linked);
        let inside =
            workspace.members.iter().filter(|member| member.starts_with(&workspace.application.folder));
        pending.extend(inside.map(|member| stage.staged(member)));
        // Every member can load what the top depends on.
        pending.extend(needs(stage, commands, &Package::read(&stage.staged(&workspace.top.folder))?)?);

        let mut packages = BTreeMap::new();
        while let Some(folder) = pending.pop() {
            if packages.contains_key(&folder) {
                continue;
            }
            if !folder.starts_with(&stage.base) {
                let why =
                    format!("a package is a link to {}, which the machines do not have", folder.display());
                return Err(refusal(
                    why,
                    "depend on it by a relative path, and turn off the manager's global store",
                ));
            }
            let package = Package::read(&folder)?;
            pending.extend(needs(stage, commands, &package)?);
            packages.insert(folder, package);
        }
        Ok(Self { packages })
    }
}

/// Returns the folders of the packages that `package` needs on the machines.
fn needs(stage: &Stage<'_>, commands: &Commands, package: &Package) -> Result<Vec<PathBuf>, Problem> {
    let is_own = stage.is_source(&package.folder);
    let mut found = Vec::new();
    let mut optional = Vec::new();
    for list in [REQUIRED, OPTIONAL, PEERS] {
        for (name, range) in package.table(list) {
            let is_required = list == REQUIRED && package.manifest[OPTIONAL][name].is_null();
            let Some(folder) = stage.resolve(&package.folder, name) else {
                // In other packages, an override may have removed it.
                if is_required && is_own {
                    return Err(not_installed(stage, package, name));
                }
                continue;
            };
            if is_own {
                refuse_stranger(stage, package, name, range, &folder)?;
            }
            if is_required {
                found.push(folder);
            } else {
                optional.push(folder);
            }
        }
    }

    if is_own {
        for (name, range) in package.table(DEVELOPMENT) {
            if let Some(folder) = stage.resolve(&package.folder, name)
                && commands.need(name, &Package::read(&folder)?)
            {
                refuse_stranger(stage, package, name, range, &folder)?;
                found.push(folder);
            }
        }
    } else {
        // A package may bring others along without listing them.
        for path in paths::packages_in(&package.folder.join(MODULES))? {
            optional.push(paths::real(&path)?);
        }
    }
    if let Some(peers) = package.manifest["peerDependenciesMeta"].as_object() {
        optional.extend(peers.keys().filter_map(|name| stage.resolve(&package.folder, name)));
    }

    for folder in optional {
        let candidate = Package::read(&folder)?;
        if stage.installer.context.machines.iter().any(|machine| native::is_for(&candidate, machine)) {
            found.push(folder);
        }
    }
    Ok(found)
}

fn not_installed(stage: &Stage<'_>, package: &Package, name: &str) -> Problem {
    let manager = &stage.installer.manager;
    let why = format!("{} needs {name}, which {} has not installed", package.name(), manager.kind.program());
    if stage.installer.workspace.members.contains(&stage.original(&package.folder)) {
        return refusal(why, manager.how_to_lock());
    }
    refusal(why, format!("make {} a member of a workspace with the project", package.name()))
}

/// Refuses a registry's package that has taken the place of a member. A lock file may choose the published version of a
/// member that is not private.
fn refuse_stranger(
    stage: &Stage<'_>,
    user: &Package,
    name: &str,
    range: &str,
    found: &Path,
) -> Result<(), Problem> {
    let workspace = stage.installer.workspace;
    let Some(member) = workspace.member_named(name) else { return Ok(()) };
    let folder = stage.original(&user.folder);
    let names_source =
        (range.contains(':') && !range.starts_with("catalog:")) || local_path(&folder, range).is_some();
    // An application may well be called like a package that it uses.
    let is_namesake =
        [&folder, &workspace.application.folder, &workspace.top.folder].contains(&&member.folder);
    let is_published = member.manifest["private"] != true && stage.installer.manager.lock.is_some();
    if stage.is_source(found) || names_source || is_namesake || is_published {
        return Ok(());
    }
    Err(refusal(
        format!(
            "{} asks for {name}@{range}, and gets a registry's package in place of the workspace's own",
            user.name()
        ),
        format!(
            "ask for \"workspace:*\", or \"*\" with npm and Yarn 1; for the registry's, write \"npm:{name}@{range}\""
        ),
    ))
}

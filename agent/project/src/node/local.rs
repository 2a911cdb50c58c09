//! Installs packages in the project's own folder, for its build.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;

use super::installer::Installer;
use super::manager::Kind;
use super::selection::Selection;
use super::stage::Stage;
use super::{MODULES, inputs, paths, scripts};
use crate::cache::{self, Key};
use crate::files;

/// Where the managers note what they have installed.
const RECORDS: [&str; 5] = [
    "node_modules/.package-lock.json",
    "node_modules/.pnpm/lock.yaml",
    "node_modules/.yarn-integrity",
    "node_modules/.yarn-state.yml",
    ".pnp.cjs",
];

pub(super) fn install(installer: &Installer<'_>) -> Result<(), Problem> {
    let stamp = stamp(installer)?;
    if installer.context.build.command.as_deref().is_some_and(installs_by_itself) {
        return paths::remove(&stamp);
    }
    let is_current = fs::read_to_string(&stamp).ok() == Some(fingerprint(installer)?);
    // Some scripts work only on fresh packages, so one that fails is tried again with those.
    if !is_current || run_scripts(installer).is_err() {
        paths::remove(&stamp)?;
        let mut command = installer.frozen(&installer.workspace.top.folder, true)?;
        remove_stale_packages(installer)?;
        installer.run("installing Node packages for the build", &mut command)?;
        files::write(&stamp, fingerprint(installer)?.as_bytes())?;
    }
    generate_clients(installer)
}

/// Makes the next build install its packages again.
pub(super) fn forget(installer: &Installer<'_>) -> Result<(), Problem> {
    paths::remove(&stamp(installer)?)
}

/// Managers keep a package whose version fits, even if a script has changed it, or it is an old copy of a local folder.
fn remove_stale_packages(installer: &Installer<'_>) -> Result<(), Problem> {
    if scripts::for_machines(installer)?.is_empty() && inputs::copied_packages(installer)?.is_empty() {
        return Ok(());
    }
    for member in &installer.workspace.members {
        let modules = member.join(MODULES);
        // A link may lead to packages that other projects share.
        if modules.is_symlink() {
            paths::remove(&modules)?;
        }
        // A folder is only emptied, since it may be a mount point.
        for path in paths::entries(&modules)? {
            if !path.ends_with(".cache") {
                paths::remove(&path)?;
            }
        }
    }
    Ok(())
}

fn run_scripts(installer: &Installer<'_>) -> Result<(), Problem> {
    for script in scripts::all(installer)? {
        let mut command = installer.command(&script.package.folder)?;
        let label = format!("running `{}` of {}", script.event, script.package.name());
        installer.run(&label, command.args(["run", script.event]))?;
    }
    Ok(())
}

/// Generates Prisma's clients where no script does, since the schema may have changed without an installation.
fn generate_clients(installer: &Installer<'_>) -> Result<(), Problem> {
    let verb = if matches!(installer.manager.kind, Kind::Npm | Kind::Pnpm) { "exec" } else { "run" };
    for package in installer.workspace.involved() {
        let build_does_it = package.script("build").is_some_and(|line| line.contains("prisma generate"));
        if scripts::generates_client_implicitly(package) && !build_does_it {
            let mut command = installer.command(&package.folder)?;
            command.args([verb, "prisma", "generate"]);
            let todo = "make `prisma generate` work here, or put the right call into `postinstall`";
            installer.context.tools.run("generating Prisma's client", &mut command, todo)?;
        }
    }
    Ok(())
}

/// Returns whether a command begins like `npm ci`, perhaps with options that the project cannot do without.
fn installs_by_itself(line: &str) -> bool {
    let step = line.split(['&', ';', '\n']).next().unwrap_or(line);
    let words: Vec<&str> = step.split_whitespace().filter(|word| !word.starts_with('-')).collect();
    matches!(words[..], ["npm" | "pnpm" | "yarn" | "bun", "ci" | "install" | "i"] | ["yarn"])
}

/// Returns the file that has the fingerprint of the project's last installation, and its time.
fn stamp(installer: &Installer<'_>) -> Result<PathBuf, Problem> {
    let mut key = Key::default();
    key.add(installer.context.project.as_os_str().as_encoded_bytes());
    Ok(cache::folder("node-installed", &key, |_| Ok(()))?.join("fingerprint"))
}

/// Sums up what should be installed and what is, so that `npm link` or a deleted folder is noticed.
fn fingerprint(installer: &Installer<'_>) -> Result<String, Problem> {
    let mut key = inputs::key(installer)?;
    // A static site has no stage that would show whether its scripts change packages.
    for script in scripts::all(installer)? {
        for file in script.named_files() {
            key.add_file(&file);
        }
    }
    for name in RECORDS {
        key.add_file(&installer.workspace.top.folder.join(name));
    }
    for member in &installer.workspace.members {
        for package in paths::packages_in(&member.join(MODULES))? {
            key.add(paths::real(&package)?.as_os_str().as_encoded_bytes());
            key.add(package.metadata().map_or(0, |metadata| metadata.ino()).to_le_bytes());
        }
    }
    Ok(key.hex())
}

/// Warns if the build, or someone, has changed a package here that the machines get as it is locked.
pub(super) fn change_warning(stage: &Stage<'_>, selection: &Selection) -> Result<Option<String>, Problem> {
    if stage.installer.context.build.command.is_none() {
        return Ok(None);
    }
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let Some(installed) = modified(&stamp(stage.installer)?) else { return Ok(None) };
    for package in selection.packages.values() {
        // Prisma keeps its downloads in its own packages.
        if stage.is_source(&package.folder) || package.name().trim_start_matches('@').starts_with("prisma") {
            continue;
        }
        for file in paths::files_below(&stage.original(&package.folder), &paths::is_store)? {
            if modified(&file) > Some(installed) && fs::read(&file).ok() != fs::read(stage.staged(&file)).ok()
            {
                return Ok(Some(format!(
                    "{} was changed after its installation, and the release lacks that change: make it in `postinstall`, or with a patch",
                    paths::relative(stage.installer.context.project, &file).display()
                )));
            }
        }
    }
    Ok(None)
}

//! Installs a Node project's packages: here for its build, and into its release for the fleet's machines.
//!
//! Every manager is used in the same way. It installs from its frozen lock file into the *stage*, a copy of the workspace
//! that is kept in the cache. The release then gets the packages that Node can reach there from the application.
//! **No version is chosen here, and no lock file is translated.**
//!
//! | module | contents |
//! |---|---|
//! | `package`, `workspace` | a `package.json`; the packages that are installed together |
//! | `manager`, `installer` | which manager a project uses; how to get and call it |
//! | `inputs` | the files that decide what is installed |
//! | `local`, `stage` | the installation for the build; the one for the machines |
//! | `scripts` | the project's own scripts, such as `postinstall` |
//! | `commands` | which development packages the machines' commands need |
//! | `selection`, `layout` | which packages travel; where they lie in the release |
//! | `versions`, `native` | whether Node's version and native code fit the machines |
//! | `paths` | helpers for paths and links |

mod commands;
mod inputs;
mod installer;
mod layout;
mod local;
mod manager;
mod native;
mod package;
mod paths;
mod scripts;
mod selection;
mod stage;
#[cfg(test)]
mod tests;
mod versions;
mod workspace;

use std::path::{Path, PathBuf};

use groundswell_release::definition::Runs;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::shell_word;

use self::commands::Commands;
use self::installer::Installer;
use self::layout::Layout;
use self::manager::Manager;
use self::package::{MANIFEST, Package};
use self::selection::Selection;
use self::stage::{Origin, Stage};
use self::workspace::Workspace;
use crate::contents::Sources;
use crate::context::{Context, Variables};
use crate::{UNBUILT, missing_on_machines};

const MODULES: &str = "node_modules";

/// Returns the folder that holds the project and all local packages that are installed with it.
pub(crate) fn root(project: &Path) -> PathBuf {
    // A workspace that cannot be read is reported by `check`.
    Workspace::find(project).map_or_else(|_| project.to_owned(), |workspace| workspace.base)
}

/// Refuses a project whose manager is unclear, or that asks for another Node than the machines have. Returns warnings.
pub(crate) fn check(context: &Context<'_>) -> Result<Vec<String>, Problem> {
    let workspace = Workspace::find(context.project)?;
    let mut warnings = Manager::of(&workspace)?.warnings(&workspace);
    if !matches!(context.definition.runs, Runs::Folder(_)) {
        warnings.extend(versions::check(&workspace, context.machines, context.runtime_holder())?);
    }
    Ok(warnings)
}

/// Installs the packages for the build's command, and returns the variables by which it finds them and the manager.
pub(crate) fn prepare(context: &Context<'_>) -> Result<Variables, Problem> {
    if !context.project.join(MANIFEST).exists() {
        return Ok(Vec::new());
    }
    let workspace = Workspace::find(context.project)?;
    let installer = Installer::new(context, &workspace)?;
    local::install(&installer)?;
    installer.variables(context.project)
}

/// Installs the packages for the machines into `tree`, which has the project's files already. Returns warnings.
pub(crate) fn install(context: &Context<'_>, sources: &Sources, tree: &Path) -> Result<Vec<String>, Problem> {
    let machine = context.machines.first().ok_or_else(|| missing_on_machines("node"))?;
    let tree = paths::real(tree)?;
    paths::remove(&tree.join(MODULES))?;

    let mut workspace = Workspace::find(context.project)?;
    let mut origin = Origin::Sources(sources);
    let mut warnings = Vec::new();
    // A build may write a manifest of its own to `$SWELL_OUTPUT`.
    if tree.join(MANIFEST).exists() && Package::read(&tree)?.manifest != workspace.application.manifest {
        workspace = workspace.replaced_by(Package::read(&tree)?)?;
        warnings = Manager::of(&workspace)?.warnings(&workspace);
        origin = Origin::Output;
    }
    if workspace.application.manifest.is_null() {
        return Err(refusal("there is no package.json", "write one, or remove `dependencies` from [build]"));
    }

    let installer = Installer::new(context, &workspace)?;
    let commands = Commands::of(context.definition, &workspace);
    let needs_tools = commands.may_need_tools(&workspace);
    let mut stage = Stage::open(&installer, origin, machine, needs_tools)?;
    let mut written = stage.run_scripts();
    // Some scripts work only once on the same packages, as a call of `patch` does.
    if written.is_err() && !stage.is_new {
        stage.discard()?;
        stage = Stage::open(&installer, origin, machine, needs_tools)?;
        written = stage.run_scripts();
    }
    let written = written?;

    let layout = Layout::new(&stage, &tree);
    let linked = layout.redirect_links()?;
    let selection = Selection::of(&stage, &commands, &linked)?;
    layout.fill(&selection, &written)?;

    warnings.extend(native::check(context.machines, &selection, &tree)?);
    warnings.extend(commands.manager_warning(&tree));
    warnings.extend(local::change_warning(&stage, &selection)?);
    if stage.is_changed() {
        // The same scripts have changed the build's packages.
        local::forget(&installer)?;
    }
    Ok(warnings)
}

/// Returns the shell line that runs `script`, after building the local packages that the project needs.
pub(crate) fn build_line(project: &Path, script: &str) -> String {
    let Ok(workspace) = Workspace::find(project) else { return format!("npm run {}", shell_word(script)) };
    let mut steps = library_steps(project);
    steps.push(format!("{} run {}", program_of(&workspace), shell_word(script)));
    steps.join(" && ")
}

/// Returns the shell lines that build the local packages that the project needs, in their order.
pub(crate) fn library_steps(project: &Path) -> Vec<String> {
    let Ok(workspace) = Workspace::find(project) else { return Vec::new() };
    let program = program_of(&workspace);
    let mut steps = Vec::new();
    for package in workspace.needed_by_application() {
        if workspace.members.contains(&package.folder) && package.script("build").is_some() {
            let folder = paths::relative(&workspace.application.folder, &package.folder);
            steps.push(format!("(cd {} && {program} run build)", shell_word(&folder.to_string_lossy())));
        }
    }
    steps
}

fn program_of(workspace: &Workspace) -> &'static str {
    Manager::of(workspace).map_or("npm", |manager| manager.kind.program())
}

fn refusal(why: impl std::fmt::Display, todo: impl Into<String>) -> Problem {
    Problem::refused(UNBUILT, why, todo)
}

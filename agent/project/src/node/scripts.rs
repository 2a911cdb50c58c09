//! The scripts that a project's own packages run at an installation.
//!
//! They read the source, as `prisma generate` does. So they run at every deployment, also when nothing is installed.

use std::path::PathBuf;

use groundswell_release::problem::Problem;

use super::inputs;
use super::installer::Installer;
use super::package::Package;

pub(super) const EVENTS: [&str; 7] =
    ["preinstall", "install", "postinstall", "prepublish", "preprepare", "prepare", "postprepare"];
/// Steps that set up a developer's repository or editor.
const FOR_DEVELOPERS: [&str; 8] = [
    "husky",
    "lefthook",
    "simple-git-hooks",
    "git config",
    "only-allow",
    "nuxt prepare",
    "nuxi prepare",
    "svelte-kit sync",
];
const PRISMA: &str = "prisma generate";

pub(super) struct Script<'a> {
    pub package: &'a Package,
    pub event: &'static str,
    pub line: String,
}

impl Script<'_> {
    /// Returns whether it is known to give the same on packages that it has changed before. The cache's key has the patches.
    pub(super) fn is_repeatable(&self) -> bool {
        let mut steps = self.line.split("&&").map(|step| step.trim().trim_start_matches("npx "));
        steps.all(|step| step == "patch-package" || step == PRISMA)
    }

    /// Returns the files that its line names, such as the program that it runs.
    pub(super) fn named_files(&self) -> Vec<PathBuf> {
        let words = self.line.split([' ', '=', '<', ';', '&', '"', '\'']);
        words.map(|word| self.package.folder.join(word)).filter(|path| path.is_file()).collect()
    }
}

/// Returns the scripts in the order in which they run.
pub(super) fn all<'a>(installer: &Installer<'a>) -> Result<Vec<Script<'a>>, Problem> {
    let mut found = Vec::new();
    if inputs::is_set(&installer.workspace.top.folder, "ignore-scripts") {
        return Ok(found);
    }
    let copied = inputs::copied_packages(installer)?;
    for package in installer.workspace.involved() {
        if copied.contains(&package.folder) {
            continue;
        }
        // Only npm takes `prepublish` for a part of the installation, and advises against that use.
        for event in EVENTS.into_iter().filter(|event| *event != "prepublish") {
            if let Some(line) = package.script(event) {
                found.push(Script { package, event, line: line.to_owned() });
            }
        }
    }
    Ok(found)
}

/// Returns what must run on the packages for the machines.
pub(super) fn for_machines<'a>(installer: &Installer<'a>) -> Result<Vec<Script<'a>>, Problem> {
    let workspace = installer.workspace;
    let was_built = installer.context.build.command.is_some();
    let mut found = implied(installer, was_built);
    for mut script in all(installer)? {
        // A library is built by its `prepare`. An application's is for developers, unless it completes packages.
        let is_library =
            ![&workspace.application.folder, &workspace.top.folder].contains(&&script.package.folder);
        let needs_building = is_library && !was_built;
        let completes_packages = script.line.contains("patch-package") || script.line.contains(PRISMA);
        if script.event.ends_with("prepare") && !needs_building && !completes_packages {
            continue;
        }
        script.line = needed_steps(&script.line, was_built);
        if !script.line.is_empty() {
            found.push(script);
        }
    }
    Ok(found)
}

/// Returns the steps that an installation takes without a script of the project, and that read its source.
fn implied<'a>(installer: &Installer<'a>, was_built: bool) -> Vec<Script<'a>> {
    let mut found = Vec::new();
    for package in installer.workspace.involved() {
        let has_own_script = package.script("install").or(package.script("preinstall")).is_some();
        if package.folder.join("binding.gyp").exists() && !has_own_script {
            found.push(Script { package, event: "install", line: "node-gyp rebuild".to_owned() });
        }
        if !was_built && generates_client_implicitly(package) {
            found.push(Script { package, event: "postinstall", line: PRISMA.to_owned() });
        }
    }
    found
}

/// Returns whether a package leaves it to the installation of `@prisma/client` to generate the client.
pub(super) fn generates_client_implicitly(package: &Package) -> bool {
    let mut scripts = EVENTS.into_iter().filter_map(|event| package.script(event));
    has_prisma_schema(package)
        && package.all_dependencies().iter().any(|(name, _)| *name == "prisma")
        && !scripts.any(|line| line.contains(PRISMA))
}

fn has_prisma_schema(package: &Package) -> bool {
    package.manifest["prisma"]["schema"].is_string()
        || ["prisma/schema.prisma", "prisma/schema", "schema.prisma"]
            .iter()
            .any(|name| package.folder.join(name).exists())
}

fn needed_steps(line: &str, was_built: bool) -> String {
    // Only a plain chain can be taken apart safely.
    if line.replace("|| true", "").contains([';', '(', '{', '|', '"', '\'']) {
        return line.to_owned();
    }
    let mut steps: Vec<&str> = line.split("&&").map(str::trim).collect();
    steps.retain(|step| !FOR_DEVELOPERS.iter().any(|tool| step.contains(tool)));
    if was_built {
        // The release gets the client that was generated for the build.
        steps.retain(|step| !step.contains(PRISMA));
    }
    steps.join(" && ")
}

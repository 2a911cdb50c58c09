//! Gets a project's package manager, and calls it.

use std::cell::OnceCell;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use groundswell_api::calls::Platform;
use groundswell_release::problem::Problem;
use serde_json::json;

use super::manager::{Kind, Manager};
use super::package::{MANIFEST, Package};
use super::workspace::{PNPM_WORKSPACE, Workspace, pnpm_settings};
use super::{native, paths, refusal, versions};
use crate::cache::{self, Key};
use crate::context::{Context, Variables};
use crate::files;
use crate::runtime::Runtime;
use crate::tools::Tools;

const PROGRAMS: &str = "node_modules/.bin";
/// Without `--prefix`, npm may work in a folder further up.
const NPM_OPTIONS: [&str; 4] = ["--prefix=.", "--no-audit", "--no-fund", "--no-update-notifier"];
/// These keep tools from asking, from changing the repository, and from installing again before a script.
const UNATTENDED: [(&str, &str); 4] = [
    ("COREPACK_ENABLE_AUTO_PIN", "0"),
    ("COREPACK_ENABLE_DOWNLOAD_PROMPT", "0"),
    ("HUSKY", "0"),
    ("pnpm_config_verify_deps_before_run", "false"),
];
/// The machines start plain `node`, which knows no Plug'n'Play, and they have no store that links could lead to.
pub(super) const SELF_CONTAINED: [(&str, &str); 2] =
    [("YARN_NODE_LINKER", "node-modules"), ("YARN_NM_MODE", "classic")];

/// A manager that can run here.
struct Program {
    path: PathBuf,
    version: String,
    is_fetched: bool,
}

pub(super) struct Installer<'a> {
    pub context: &'a Context<'a>,
    pub workspace: &'a Workspace,
    pub manager: Manager,
    /// It is looked for only when there is work for it.
    program: OnceCell<Program>,
}

impl<'a> Installer<'a> {
    pub(super) fn new(context: &'a Context<'a>, workspace: &'a Workspace) -> Result<Self, Problem> {
        let manager = Manager::of(workspace)?;
        manager.check_lock(workspace)?;
        Ok(Self { context, workspace, manager, program: OnceCell::new() })
    }

    fn program(&self) -> Result<&Program, Problem> {
        if let Some(program) = self.program.get() {
            return Ok(program);
        }
        let program = match self.installed() {
            Some(program) => program,
            None => self.fetch()?,
        };
        Ok(self.program.get_or_init(|| program))
    }

    fn installed(&self) -> Option<Program> {
        let path = on_path(self.manager.kind.program())?;
        let version = version_of(&path, &self.workspace.top.folder)?;
        if versions::satisfies(&version, &self.manager.range) != Some(true) {
            return None;
        }
        Some(Program { path, version, is_fetched: false })
    }

    /// Gets the manager from the project's registry, into the cache.
    fn fetch(&self) -> Result<Program, Problem> {
        let name = self.manager.kind.program();
        let top = &self.workspace.top.folder;
        let package = match (self.manager.kind, self.manager.range.as_str()) {
            (Kind::Berry, range) => format!("@yarnpkg/cli-dist@{range}"),
            // Later versions share the lock file's format, but not the older settings.
            (Kind::Pnpm, ">=9") if pnpm_settings(top)?["allowBuilds"].is_null() => "pnpm@10".to_owned(),
            (_, range) => format!("{name}@{range}"),
        };
        let todo = format!("install {name} here, as with `npm install --global '{package}'`");
        let mut key = Key::default();
        key.add(&package);
        let folder = cache::folder("node-manager", &key, |folder| {
            let mut npm = self.npm_apart(folder)?;
            self.context.tools.run(&format!("fetching {package}"), npm.arg(&package), &todo)
        })?;
        let path = folder.join(PROGRAMS).join(name);
        let Some(version) = version_of(&path, top) else {
            let todo =
                format!("`{} --version` in the project says why; it may need a newer Node", path.display());
            return Err(refusal(format!("{package} does not run here"), todo));
        };
        Ok(Program { path, version, is_fetched: true })
    }

    /// Prepares `npm install` in a new folder, for packages that the project does not list, with its registry settings.
    pub(super) fn npm_apart(&self, folder: &Path) -> Result<Command, Problem> {
        files::make_folder(folder)?;
        files::write(&folder.join(MANIFEST), b"{}")?;
        let settings = self.workspace.top.folder.join(".npmrc");
        if settings.exists() {
            paths::link(&paths::real(folder)?.join(".npmrc"), &settings)?;
        }
        let mut npm = Tools::command("npm", folder);
        npm.args(["install", "--install-links", "--include=optional"]).args(NPM_OPTIONS);
        Ok(npm)
    }

    /// Returns the variables by which a command in `folder` finds the manager, and the programs of packages.
    pub(super) fn variables(&self, folder: &Path) -> Result<Variables, Problem> {
        let mut folders = Vec::new();
        let program = self.program()?;
        if program.is_fetched {
            folders.extend(program.path.parent().map(Path::to_owned));
        }
        if let Some(node) = self.context.runtime.and_then(Runtime::local_program) {
            folders.extend(node.parent().map(Path::to_owned));
        }
        let inside = folder.ancestors().take_while(|above| above.starts_with(&self.workspace.top.folder));
        folders.extend(inside.map(|above| above.join(PROGRAMS)));

        let mut path = OsString::new();
        for folder in folders {
            path.push(folder);
            path.push(":");
        }
        path.push(std::env::var_os("PATH").unwrap_or_default());
        let mut variables: Variables =
            UNATTENDED.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        variables.push(("PATH".into(), path));
        Ok(variables)
    }

    pub(super) fn command(&self, folder: &Path) -> Result<Command, Problem> {
        let mut command = Tools::command(&self.program()?.path.to_string_lossy(), folder);
        command.envs(self.context.environment()).envs(self.variables(folder)?);
        Ok(command)
    }

    /// Prepares an installation in `top` that changes no lock file, and writes none.
    pub(super) fn frozen(&self, top: &Path, with_development: bool) -> Result<Command, Problem> {
        let words: &[&str] = match (self.manager.kind, self.manager.lock.is_some()) {
            (Kind::Npm, true) => &["ci"],
            (Kind::Npm, false) => &["install", "--no-package-lock"],
            (Kind::Berry, _) => &["install", "--immutable"],
            (Kind::Pnpm | Kind::Yarn | Kind::Bun, true) => &["install", "--frozen-lockfile"],
            (Kind::Pnpm | Kind::Yarn, false) => &["install", "--no-lockfile"],
            (Kind::Bun, false) => &["install", "--no-save"],
        };
        let mut command = self.command(top)?;
        // With `NODE_ENV=production`, most managers leave out the development packages.
        command.args(words).env_remove("NODE_ENV");
        match self.manager.kind {
            Kind::Npm => {
                command.args(NPM_OPTIONS).arg(if with_development { "--include=dev" } else { "--omit=dev" });
            }
            Kind::Yarn => {
                // It would compare `engines` with this computer, and not with the machines.
                command.args(["--non-interactive", "--ignore-engines"]);
                command.arg(format!("--production={}", !with_development));
            }
            Kind::Pnpm => {
                // Otherwise it asks before it replaces a `node_modules`.
                command.env("CI", "true");
                if !top.join(PNPM_WORKSPACE).exists() {
                    command.arg("--ignore-workspace");
                }
                if !with_development {
                    command.arg("--prod");
                }
            }
            Kind::Bun if !with_development => {
                command.arg("--production");
            }
            Kind::Bun | Kind::Berry => {}
        }
        Ok(command)
    }

    /// Makes an installation in the stage's `top` share no files with others, which someone may edit.
    pub(super) fn keep_apart(&self, command: &mut Command, top: &Path) -> Result<(), Problem> {
        command.envs(SELF_CONTAINED);
        if self.manager.kind == Kind::Bun {
            command.arg("--backend=copyfile");
        }
        if self.manager.kind == Kind::Pnpm {
            command.args([
                "--config.package-import-method=clone-or-copy",
                "--config.enable-global-virtual-store=false",
            ]);
            if pnpm_settings(top)?["nodeLinker"] == "pnp" {
                command.args(["--config.node-linker=isolated", "--config.symlink=true"]);
            }
        }
        Ok(())
    }

    /// Makes an installation in `top`, which is below `stage`, choose the packages for another kind of machine.
    pub(super) fn aim_at(
        &self,
        machine: &Platform,
        command: &mut Command,
        top: &Path,
        stage: &Path,
    ) -> Result<(), Problem> {
        let options = native::options(machine);
        // Scripts run on this computer, so its own packages are installed too, where the manager can.
        let architectures = json!({
            "os": ["linux", "current"],
            "cpu": [native::cpu(machine), "current"],
            "libc": [native::libc(machine), "current"],
        });
        match self.manager.kind {
            Kind::Pnpm if versions::major(&self.program()?.version) < Some(11) => {
                let mut package = Package::read(top)?;
                if !package.manifest["pnpm"].is_object() {
                    package.manifest["pnpm"] = json!({});
                }
                package.manifest["pnpm"]["supportedArchitectures"] = architectures;
                package.write()?;
            }
            Kind::Npm | Kind::Pnpm => {
                command.args(options);
            }
            Kind::Bun => {
                command.args(options.iter().filter(|option| !option.starts_with("--libc")));
            }
            Kind::Yarn => {
                command.arg("--ignore-platform");
            }
            Kind::Berry => {
                // Yarn adds the settings of the folders above to the project's own.
                let settings = json!({ "supportedArchitectures": architectures });
                files::write(&stage.join(".yarnrc.yml"), settings.to_string().as_bytes())?;
            }
        }
        Ok(())
    }

    pub(super) fn run(&self, label: &str, command: &mut Command) -> Result<(), Problem> {
        let todo = format!("correct package.json, or {}", self.manager.how_to_lock());
        self.context.tools.run(label, command, &todo)
    }
}

fn on_path(name: &str) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH")?;
    let found =
        std::env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.is_file())?;
    std::path::absolute(found).ok()
}

/// Asks a program for its version in `folder`, since Corepack and Yarn choose one by the project.
pub(super) fn version_of(program: &Path, folder: &Path) -> Option<String> {
    let output =
        Tools::command(&program.to_string_lossy(), folder).envs(UNATTENDED).arg("--version").output().ok()?;
    if !output.status.success() {
        return None;
    }
    Some(String::from_utf8_lossy(&output.stdout).lines().next_back()?.trim().to_owned())
}

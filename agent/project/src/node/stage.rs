//! A copy of the workspace in the cache, where the manager installs for the machines.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use groundswell_api::calls::Platform;
use groundswell_release::problem::Problem;
use serde_json::{Value, json};

use super::installer::{Installer, SELF_CONTAINED};
use super::package::{MANIFEST, Package, REQUIRED};
use super::scripts::Script;
use super::workspace::local_path;
use super::{MODULES, inputs, native, paths, scripts};
use crate::cache;
use crate::contents::Sources;
use crate::files;

/// The folder of the cache's entry that holds the copy.
const COPY: &str = "workspace";
/// The file beside it that lists the packages from before any script of the project.
const INSTALLED: &str = "installed";
/// The file beside it that says that scripts may have changed the packages.
const CHANGED: &str = "changed";
/// Where the packages of `add` are installed, so that they change nothing that is locked.
const ADDED: &str = "node_modules/.added";
/// A script runs under this name, so that the manager runs no other before or after it.
const SCRIPT: &str = "swell-install";

/// Where the workspace's files come from.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    Sources(&'a Sources),
    /// The build has written the whole project to the tree.
    Output,
}

pub(super) struct Stage<'a> {
    pub installer: &'a Installer<'a>,
    /// The copy of the workspace's base.
    pub base: PathBuf,
    /// Whether this deployment has installed its packages.
    pub is_new: bool,
    origin: Origin<'a>,
    /// Scripts change the stage, so it serves one deployment at a time.
    _lock: File,
}

impl<'a> Stage<'a> {
    /// Returns the stage for `machine`, and installs its packages unless the cache has them.
    pub(super) fn open(
        installer: &'a Installer<'a>,
        origin: Origin<'a>,
        machine: &Platform,
        needs_tools: bool,
    ) -> Result<Self, Problem> {
        let add = &installer.context.build.add;
        let with_development =
            needs_tools || !add.is_empty() || !scripts::for_machines(installer)?.is_empty();
        let mut key = inputs::key(installer)?;
        key.add(json!([native::options(machine), machine.node, with_development, add]).to_string());
        for path in add.iter().filter_map(|name| local_path(installer.context.project, name)) {
            for file in paths::files_below(&path, &paths::is_store)? {
                key.add_file(&file);
            }
            key.add_file(&path);
        }
        let mut is_new = false;
        let entry = cache::folder("node-packages", &key, |entry| {
            is_new = true;
            Self::at(entry, installer, origin)?.install(entry, machine, with_development)
        })?;
        let mut stage = Self::at(&entry, installer, origin)?;
        if stage.is_changed() {
            stage.discard()?;
            return Self::open(installer, origin, machine, needs_tools);
        }
        stage.is_new = is_new;
        Ok(stage)
    }

    /// Returns whether scripts have changed the packages. Their next versions must not start from those changes.
    pub(super) fn is_changed(&self) -> bool {
        self.base.with_file_name(CHANGED).exists()
    }

    /// Removes the stage from the cache. It is moved away first, so that an interruption leaves no half of it.
    pub(super) fn discard(self) -> Result<(), Problem> {
        let entry = self.base.parent().unwrap_or(&self.base);
        let failed = |error: std::io::Error| Problem::writing(entry, &error);
        let bin = tempfile::tempdir_in(entry.parent().unwrap_or(entry)).map_err(failed)?;
        std::fs::rename(entry, bin.path().join(COPY)).map_err(failed)
    }

    fn at(entry: &Path, installer: &'a Installer<'a>, origin: Origin<'a>) -> Result<Self, Problem> {
        let path = entry.join("in-use");
        let lock = File::create(&path).map_err(|error| Problem::writing(&path, &error))?;
        lock.lock().map_err(|error| Problem::writing(&path, &error))?;
        Ok(Self { installer, base: paths::real(entry)?.join(COPY), is_new: false, origin, _lock: lock })
    }

    /// Returns the place here of a path in the workspace.
    pub(super) fn staged(&self, original: &Path) -> PathBuf {
        paths::moved(original, &self.installer.workspace.base, &self.base)
    }

    pub(super) fn original(&self, staged: &Path) -> PathBuf {
        paths::moved(staged, &self.base, &self.installer.workspace.base)
    }

    pub(super) fn application(&self) -> PathBuf {
        self.staged(&self.installer.workspace.application.folder)
    }

    /// Returns whether a path here is the project's own, and not installed.
    pub(super) fn is_source(&self, staged: &Path) -> bool {
        !paths::relative(&self.base, staged).iter().any(|part| part == MODULES)
    }

    /// Returns the folders in which Node looks for the packages of `folder`, the nearest first.
    pub(super) fn search_path(&self, folder: &Path) -> Vec<PathBuf> {
        let inside = folder.ancestors().take_while(|above| above.starts_with(&self.base));
        inside.map(|above| above.join(MODULES)).collect()
    }

    /// Returns the package that `require(name)` finds from `folder`.
    pub(super) fn resolve(&self, folder: &Path, name: &str) -> Option<PathBuf> {
        let found = self
            .search_path(folder)
            .into_iter()
            .map(|modules| modules.join(name))
            .find(|path| path.is_dir())?;
        found.canonicalize().ok()
    }

    /// Copies the source in a folder of the workspace.
    pub(super) fn copy_source(&self, folder: &Path, to: &Path) -> Result<(), Problem> {
        files::make_folder(to)?;
        match self.origin {
            Origin::Sources(sources) => sources.copy_folder(folder, to),
            Origin::Output if folder == to => Ok(()),
            Origin::Output => paths::copy_folder(folder, to),
        }
    }

    fn copy_workspace(&self) -> Result<(), Problem> {
        let workspace = self.installer.workspace;
        let top = &workspace.top.folder;
        self.copy_source(top, &self.staged(top))?;
        for package in workspace.packages.iter().filter(|package| !package.folder.starts_with(top)) {
            self.copy_source(&package.folder, &self.staged(&package.folder))?;
        }
        for file in inputs::files(workspace)? {
            paths::copy(&paths::real(&file)?, &self.staged(&file))?;
        }
        Ok(())
    }

    fn install(&self, entry: &Path, machine: &Platform, with_development: bool) -> Result<(), Problem> {
        self.copy_workspace()?;
        self.remove_scripts()?;
        let top = self.staged(&self.installer.workspace.top.folder);
        let mut command = self.installer.frozen(&top, with_development)?;
        self.installer.keep_apart(&mut command, &top)?;
        if !native::is_like_this_computer(machine) {
            self.installer.aim_at(machine, &mut command, &top, entry)?;
        }
        command.envs(native::variables(machine, &top));
        self.installer.run("installing Node packages", &mut command)?;
        self.install_added(machine)?;
        files::write(&entry.join(INSTALLED), self.visible_packages()?.join("\n").as_bytes())
    }

    /// Returns the packages that the application can load, as paths from the base.
    fn visible_packages(&self) -> Result<Vec<String>, Problem> {
        let mut found = Vec::new();
        for modules in self.search_path(&self.application()) {
            for path in paths::packages_in(&modules)? {
                found.push(paths::relative(&self.base, &path).display().to_string());
            }
        }
        Ok(found)
    }

    /// Returns the folders that the project's scripts have put or linked among the packages.
    pub(super) fn made_by_scripts(&self) -> Result<Vec<PathBuf>, Problem> {
        let list = self.base.with_file_name(INSTALLED);
        let text = std::fs::read_to_string(&list).map_err(|error| Problem::reading(&list, &error))?;
        let installed: BTreeSet<&str> = text.lines().collect();
        let mut made = self.visible_packages()?;
        made.retain(|path| !installed.contains(path.as_str()));
        made.iter().map(|path| paths::real(&self.base.join(path))).collect()
    }

    /// Keeps the manager from running the project's own scripts, which `run_scripts` does.
    fn remove_scripts(&self) -> Result<(), Problem> {
        let copied = inputs::copied_packages(self.installer)?;
        for original in
            self.installer.workspace.packages.iter().filter(|package| !copied.contains(&package.folder))
        {
            let mut package = Package::read(&self.staged(&original.folder))?;
            if let Some(Value::Object(listed)) = package.manifest.get_mut("scripts") {
                listed.retain(|name, _| !scripts::EVENTS.contains(&name.as_str()));
                package.write()?;
            }
        }
        Ok(())
    }

    /// Installs those packages of `add` that the project does not list itself.
    fn install_added(&self, machine: &Platform) -> Result<(), Problem> {
        let context = self.installer.context;
        let application = self.application();
        let missing: Vec<&String> = context.build.add.iter().filter(|name| !self.is_listed(name)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let folder = application.join(ADDED);
        let mut npm = self.installer.npm_apart(&folder)?;
        npm.arg("--save").args(native::options(machine)).envs(native::variables(machine, &folder));
        for name in missing {
            npm.arg(local_path(context.project, name).unwrap_or_else(|| PathBuf::from(name)));
        }
        context.tools.run("installing the packages of `add`", &mut npm, "correct `add` in [build]")?;
        for (name, _) in Package::read(&folder)?.table(REQUIRED) {
            let path = application.join(MODULES).join(name);
            paths::remove(&path)?;
            paths::link(&path, &folder.join(MODULES).join(name))?;
        }
        Ok(())
    }

    fn is_listed(&self, name: &str) -> bool {
        let workspace = self.installer.workspace;
        let mut listed = workspace.application.all_dependencies();
        listed.extend(workspace.top.all_dependencies());
        listed.iter().any(|(other, _)| *other == name)
    }

    /// Returns the folders of the packages that `add` names.
    pub(super) fn added(&self) -> Result<Vec<PathBuf>, Problem> {
        let application = self.application();
        let apart = Package::read(&application.join(ADDED))?;
        let mut names: Vec<&str> = apart.table(REQUIRED).into_iter().map(|(name, _)| name).collect();
        names.extend(
            self.installer.context.build.add.iter().map(String::as_str).filter(|name| self.is_listed(name)),
        );
        Ok(names.into_iter().filter_map(|name| self.resolve(&application, name)).collect())
    }

    /// Runs the project's own scripts on today's source. Returns the files that they wrote among it.
    pub(super) fn run_scripts(&self) -> Result<Vec<PathBuf>, Problem> {
        let scripts = scripts::for_machines(self.installer)?;
        if scripts.is_empty() {
            return Ok(Vec::new());
        }
        self.remove_source(&self.base)?;
        self.copy_workspace()?;
        if scripts.iter().all(Script::is_repeatable) {
            return self.run_each(scripts);
        }

        // The mark comes first, so that it outlasts a script that is interrupted.
        let mark = self.base.with_file_name(CHANGED);
        files::write(&mark, b"")?;
        let before = self.package_times()?;
        let written = self.run_each(scripts)?;
        if self.package_times()? == before {
            paths::remove(&mark)?;
        }
        Ok(written)
    }

    fn run_each(&self, scripts: Vec<Script<'_>>) -> Result<Vec<PathBuf>, Problem> {
        let before = self.source_times()?;

        let context = self.installer.context;
        let mut manifests = Vec::new();
        for script in scripts {
            let mut package = Package::read(&self.staged(&script.package.folder))?;
            if !package.manifest["scripts"].is_object() {
                package.manifest["scripts"] = json!({});
            }
            package.manifest["scripts"][SCRIPT] = script.line.into();
            package.write()?;
            manifests.push(package.folder.join(MANIFEST));

            let mut command = self.installer.command(&package.folder)?;
            command.args(["run", SCRIPT]).envs(SELF_CONTAINED).env("NODE_ENV", "production");
            if let Some(machine) = context.machines.first() {
                command.envs(native::variables(machine, &package.folder));
            }
            let label = format!("running `{}` of {}", script.event, package.name());
            context.tools.run(
                &label,
                &mut command,
                "correct that script, or move its work to `command` in [build]",
            )?;
        }
        let mut after = self.source_times()?;
        after.retain(|path, time| before.get(path) != Some(&*time) && !manifests.contains(path));
        Ok(after.into_keys().collect())
    }

    fn is_installed(&self, path: &Path) -> bool {
        if !path.ends_with(MODULES) {
            return path.ends_with(".yarn");
        }
        let owner = self.original(path.parent().unwrap_or(path));
        self.installer.workspace.packages.iter().any(|package| package.folder == owner)
    }

    fn remove_source(&self, folder: &Path) -> Result<(), Problem> {
        for path in paths::entries(folder)? {
            let original = self.original(&path);
            if self.installer.workspace.packages.iter().any(|package| package.folder.starts_with(&original)) {
                self.remove_source(&path)?;
            } else if !self.is_installed(&path) {
                paths::remove(&path)?;
            }
        }
        Ok(())
    }

    fn source_times(&self) -> Result<BTreeMap<PathBuf, SystemTime>, Problem> {
        times_of(paths::files_below(&self.base, &|path| self.is_installed(path) || path.ends_with(".git"))?)
    }

    fn package_times(&self) -> Result<BTreeMap<PathBuf, SystemTime>, Problem> {
        let mut found = paths::files_below(&self.base, &is_generated)?;
        found.retain(|path| !self.is_source(path));
        times_of(found)
    }
}

/// Returns whether `path` is a place among the packages where tools keep their caches, downloads and clients.
fn is_generated(path: &Path) -> bool {
    let is_among_packages = path.parent().is_some_and(|folder| folder.ends_with(MODULES));
    let holds_packages = [".pnpm", ".bun", ".store", ADDED].iter().any(|name| path.ends_with(name));
    let is_prisma = path.ends_with("prisma") || path.ends_with("@prisma");
    is_among_packages && !holds_packages && (paths::is_hidden(path) || is_prisma)
}

fn times_of(files: Vec<PathBuf>) -> Result<BTreeMap<PathBuf, SystemTime>, Problem> {
    let mut times = BTreeMap::new();
    for path in files {
        let time = path.symlink_metadata().and_then(|metadata| metadata.modified());
        let time = time.map_err(|error| Problem::reading(&path, &error))?;
        times.insert(path, time);
    }
    Ok(times)
}

impl Drop for Stage<'_> {
    /// Removes the registry settings, since a cache may be saved and shared, as in CI.
    fn drop(&mut self) {
        for package in &self.installer.workspace.packages {
            for name in inputs::REGISTRY_SETTINGS {
                let _ = paths::remove(&self.staged(&package.folder).join(name));
            }
        }
    }
}

//! Puts the selected packages into a release, so that Node finds there what it finds in the stage.
//!
//! The application is the top of the tree, and the rest of its workspace lies in `.workspace`. All links are made anew. The
//! managers' records and wrapper scripts stay behind, since they hold times and this computer's paths.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use groundswell_release::parallel;
use groundswell_release::problem::Problem;

use super::package::{MANIFEST, Package};
use super::selection::Selection;
use super::stage::Stage;
use super::{MODULES, paths};
use crate::credential_files::stays_here;

const REST: &str = ".workspace";
/// How the hidden folders in a `node_modules` begin that hold no generated code, as `.prisma` does.
const NOT_GENERATED: [&str; 14] = [
    ".added", ".astro", ".bin", ".bun", ".cache", ".ignored", ".nitro", ".old", ".pnpm", ".store", ".tmp",
    ".vite", ".vue", ".yarn",
];

pub(super) struct Layout<'a> {
    stage: &'a Stage<'a>,
    tree: &'a Path,
    /// The application's folder in the stage.
    application: PathBuf,
}

impl<'a> Layout<'a> {
    pub(super) fn new(stage: &'a Stage<'a>, tree: &'a Path) -> Self {
        Self { stage, tree, application: stage.application() }
    }

    /// Returns the place in the tree of a path in the stage.
    fn place(&self, staged: &Path) -> PathBuf {
        if staged.starts_with(&self.application) {
            return paths::moved(staged, &self.application, self.tree);
        }
        paths::moved(staged, &self.stage.base, &self.tree.join(REST))
    }

    /// Points the links that a build has made to packages, as Next.js does, at the release's. Returns those packages.
    pub(super) fn redirect_links(&self) -> Result<Vec<PathBuf>, Problem> {
        let workspace = self.stage.installer.workspace;
        let mut linked = Vec::new();
        for (path, kind) in paths::files_with_kinds(self.tree, &|_| false)? {
            if !kind.is_symlink() {
                continue;
            }
            let Ok(target) = paths::moved(&path, self.tree, &workspace.application.folder).canonicalize()
            else {
                continue;
            };
            if !workspace.members.iter().any(|member| target.starts_with(member.join(MODULES))) {
                continue;
            }
            let staged = self.stage.staged(&target);
            if staged.join(MANIFEST).exists() {
                let package = paths::real(&staged)?;
                paths::remove(&path)?;
                paths::link(&path, &self.place(&package))?;
                linked.push(package);
            }
        }
        Ok(linked)
    }

    /// `written` has the files that the project's scripts wrote among the source.
    pub(super) fn fill(&self, selection: &Selection, written: &[PathBuf]) -> Result<(), Problem> {
        let mut searched = BTreeSet::new();
        let mut files = Vec::new();
        for folder in selection.packages.keys() {
            searched.extend(self.stage.search_path(folder));
            if !self.stage.is_source(folder) {
                files.extend(self.lay_out_installed(folder)?);
            } else if self.lacks_source(folder, selection) {
                self.stage.copy_source(&self.stage.original(folder), &self.place(folder))?;
            }
        }
        parallel::map_small(&files, |(from, to)| paths::link_or_copy(from, to))?;
        for file in written {
            if file.ancestors().any(|above| selection.packages.contains_key(above)) && !stays_here(file) {
                paths::copy(file, &self.place(file))?;
            }
        }

        self.link_own_programs(selection)?;
        for modules in &searched {
            self.link_packages(modules, &self.place(modules), selection)?;
            self.copy_generated(modules)?;
        }
        // The nearest folder comes first, as it does for Node, since the first link of a name stays.
        for modules in self.stage.search_path(&self.application) {
            self.link_packages(&modules, &self.tree.join(MODULES), selection)?;
            for folder in generated(&self.place(&modules))? {
                paths::link(&self.tree.join(MODULES).join(folder.file_name().unwrap_or_default()), &folder)?;
            }
        }
        Ok(())
    }

    /// Returns whether a local package must be copied. Inside the application, `files` decides unless it is depended on.
    fn lacks_source(&self, folder: &Path, selection: &Selection) -> bool {
        if !folder.starts_with(&self.application) {
            return true;
        }
        if folder == self.application || self.place(folder).join(MANIFEST).exists() {
            return false;
        }
        let mut own = selection.packages.values().filter(|package| self.stage.is_source(&package.folder));
        own.any(|user| {
            user.all_dependencies()
                .iter()
                .any(|(name, _)| self.stage.resolve(&user.folder, name).as_deref() == Some(folder))
        })
    }

    /// Makes a package's symbolic links. Returns its other files, each with its place in the tree.
    fn lay_out_installed(&self, folder: &Path) -> Result<Vec<(PathBuf, PathBuf)>, Problem> {
        let modules = folder.join(MODULES);
        let build = folder.join("build");
        let was_compiled = build.join("config.gypi").exists();
        let skips = |path: &Path| {
            path == modules
                || path.ends_with(".npmrc")
                || (was_compiled && path.starts_with(&build) && is_left_by_compiler(path))
        };
        let place = self.place(folder);
        let mut files = Vec::new();
        for (file, kind) in paths::files_with_kinds(folder, &skips)? {
            let to = place.join(file.trim_prefix(folder));
            if kind.is_symlink() {
                // Only its own package is sure to be in the release.
                match file.canonicalize() {
                    Ok(target) if target.starts_with(folder) => paths::link(&to, &self.place(&target))?,
                    Ok(target) if target.starts_with(&self.stage.base) && target.is_file() => {
                        paths::copy(&target, &to)?;
                    }
                    _ => paths::copy(&file, &to)?,
                }
            } else {
                files.push((file, to));
            }
        }
        Ok(files)
    }

    /// Copies folders such as `.prisma`. What the build has generated is newer than what the stage has.
    fn copy_generated(&self, modules: &Path) -> Result<(), Problem> {
        let mut folders = generated(modules)?;
        if self.stage.installer.context.build.command.is_some()
            && self.stage.original(modules) != self.place(modules)
        {
            folders.extend(generated(&self.stage.original(modules))?);
        }
        for folder in folders {
            let to = self.place(modules).join(folder.file_name().unwrap_or_default());
            paths::remove(&to)?;
            paths::copy_folder(&folder, &to)?;
        }
        Ok(())
    }

    /// Makes the selected packages of the stage's `modules`, and their programs, appear in the tree's folder `to`.
    fn link_packages(&self, modules: &Path, to: &Path, selection: &Selection) -> Result<(), Problem> {
        for entry in paths::packages_in(modules)? {
            let Some(package) = selection.packages.get(&paths::real(&entry)?) else { continue };
            let place = self.place(&package.folder);
            if package.folder != self.application && place.exists() {
                paths::link(&paths::moved(&entry, modules, to), &place)?;
                self.link_programs(package, to)?;
            }
        }
        Ok(())
    }

    /// Links the programs of what the application lists, which win over others of the same name.
    fn link_own_programs(&self, selection: &Selection) -> Result<(), Problem> {
        for (name, _) in self.stage.installer.workspace.application.all_dependencies() {
            if let Some(folder) = self.stage.resolve(&self.application, name)
                && let Some(package) = selection.packages.get(&folder)
            {
                self.link_programs(package, &self.tree.join(MODULES))?;
            }
        }
        Ok(())
    }

    fn link_programs(&self, package: &Package, modules: &Path) -> Result<(), Problem> {
        for (name, file) in package.programs() {
            let Ok(program) = self.place(&file).canonicalize() else { continue };
            if program.starts_with(self.tree) && program.is_file() {
                fs::set_permissions(&program, Permissions::from_mode(0o755))
                    .map_err(|error| Problem::writing(&program, &error))?;
                paths::link(&modules.join(".bin").join(name), &program)?;
            }
        }
        Ok(())
    }
}

fn generated(modules: &Path) -> Result<Vec<PathBuf>, Problem> {
    let mut found = paths::entries(modules)?;
    found.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_no_package = paths::is_hidden(path) || name == "@generated";
        is_no_package
            && paths::is_plain_folder(path)
            && !NOT_GENERATED.iter().any(|start| name.starts_with(start))
    });
    Ok(found)
}

/// node-gyp writes this computer's paths and npm's settings into these.
fn is_left_by_compiler(path: &Path) -> bool {
    ["Makefile", "config.gypi", ".deps", "node_gyp_bins"].iter().any(|name| path.ends_with(name))
        || path.extension().is_some_and(|ending| ending == "mk" || ending == "o")
}

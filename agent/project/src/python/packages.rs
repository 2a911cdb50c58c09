//! Installs all that a project needs for one target, and keeps for the next time what cannot have changed by then.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;
use serde::{Deserialize, Serialize};

use super::installer::Installer;
use super::listing::{Listing, read, unreadable};
use super::requirements::{LocalPackage, Requirements, file_url};
use super::uv_settings::UvSettings;
use super::{exports, layout, own_package, scratch};
use crate::cache::{self, Key};
use crate::files;

/// Copies the source in a folder to another.
pub(super) type CopyFolder<'a> = &'a dyn Fn(&Path, &Path) -> Result<(), Problem>;

pub(super) struct Packages<'a> {
    pub listing: &'a Listing,
    pub add: &'a [String],
    pub installer: &'a Installer<'a>,
    /// Without it, local packages stay where they are, which suits the build's command.
    pub copy_folder: Option<CopyFolder<'a>>,
}

/// What is kept beside a lock file's packages, so that its tool need not run again.
#[derive(Serialize, Deserialize)]
struct Remainder {
    local: Vec<LocalPackage>,
    warnings: Vec<String>,
}

impl Packages<'_> {
    /// Fills `site`, from where the project's files are at `project`. Returns warnings.
    pub(super) fn install(&self, site: &Path, project: &Path) -> Result<Vec<String>, Problem> {
        files::make_folder(site)?;
        let mut warnings = Vec::new();
        if self.listing.kind.is_lock() {
            warnings = self.install_locked(site)?;
        } else {
            self.install_listed(site)?;
        }
        warnings.extend(own_package::install(self.listing, self.installer, site, project)?);
        Ok(warnings)
    }

    fn install_locked(&self, site: &Path) -> Result<Vec<String>, Problem> {
        let spare = scratch()?;
        let folder = self.filled_folder(&self.key(), spare.path(), |folder| {
            let list = exports::requirements(self.listing, self.installer)?;
            self.install_then_add(&list, &folder.join("site"))?;
            let file = folder.join("remainder.json");
            let remainder = Remainder { local: list.local, warnings: list.warnings };
            let bytes =
                serde_json::to_vec(&remainder).map_err(|error| Problem::writing(&file, &error.into()))?;
            files::write(&file, &bytes)
        })?;
        let file = folder.join("remainder.json");
        let remainder: Remainder =
            serde_json::from_str(&read(&file)?).map_err(|error| unreadable(&file, &error))?;
        cache::copy_out(&folder.join("site"), site)?;

        // No installer may run in `site` now, since it could write through the links into the cache.
        let scratch = scratch()?;
        let packages = self.local_lines(&remainder.local, scratch.path())?;
        let built = scratch.path().join("site");
        files::make_folder(&built)?;
        self.installer
            .install(&Requirements { packages, is_complete: true, ..Requirements::default() }, &built)?;
        cache::copy_out(&built, site)?;
        Ok(remainder.warnings)
    }

    /// Returns the cache's entry for `key`. A local path in `add` changes without the key, so then `spare` is filled.
    fn filled_folder(
        &self,
        key: &Key,
        spare: &Path,
        fill: impl FnOnce(&Path) -> Result<(), Problem>,
    ) -> Result<PathBuf, Problem> {
        if !self.added().has_local_paths() {
            return cache::folder("python", key, fill);
        }
        fill(spare)?;
        Ok(spare.to_owned())
    }

    fn install_listed(&self, site: &Path) -> Result<(), Problem> {
        let list = exports::requirements(self.listing, self.installer)?;
        if !list.is_pinned() || self.added().has_local_paths() {
            return self.install_with_add(list, site);
        }

        let mut key = self.key();
        key.add(format!("{:?} {:?} {:?}", list.packages, list.constraints, list.options));
        list.indexes.add_to(&mut key);
        let folder = cache::folder("python", &key, |folder| self.install_with_add(list, folder))?;
        cache::copy_out(&folder, site)
    }

    /// Resolves `add` together with a list, so that versions which the list leaves open suit both.
    fn install_with_add(&self, mut list: Requirements, site: &Path) -> Result<(), Problem> {
        let scratch = scratch()?;
        if list.has_hashes() {
            list.packages.extend(self.local_lines(&list.local, scratch.path())?);
            return self.install_then_add(&list, site);
        }
        let added = self.added();
        list.local.extend(added.local);
        list.packages.extend(added.packages);
        list.packages.extend(self.local_lines(&list.local, scratch.path())?);
        self.installer.install(&list, site)
    }

    /// Installs `add` after a list, whose versions it cannot change.
    fn install_then_add(&self, list: &Requirements, site: &Path) -> Result<(), Problem> {
        let name = self.listing.kind.file_name();
        files::make_folder(site)?;
        self.installer
            .install(list, site)
            .map_err(|error| Problem { why: format!("{name}: {}", error.why), ..error })?;
        let scratch = scratch()?;
        let mut added = Requirements {
            constraints: layout::pins(site),
            indexes: list.indexes.without_required_hashes(),
            ..self.added()
        };
        added.packages.extend(self.local_lines(&added.local, scratch.path())?);
        let todo = format!(
            "correct `add` in [build], which must fit the versions of {name}, or lock those packages too"
        );
        self.installer.install(&added, site).map_err(|error| Problem { todo, ..error })
    }

    fn added(&self) -> Requirements {
        Requirements::of_add(self.add, &self.listing.project)
    }

    /// Returns a requirement for each local package. It is built in a copy below `scratch`, since what earlier builds
    /// have left in its folder would bring deleted modules back.
    fn local_lines(&self, local: &[LocalPackage], scratch: &Path) -> Result<Vec<String>, Problem> {
        let mut lines = Vec::new();
        for (index, LocalPackage { folder, suffix }) in local.iter().enumerate() {
            let Some(copy_folder) = self.copy_folder else {
                lines.push(format!("-e {}{suffix}", file_url(folder)));
                continue;
            };
            // A package that is named twice must be in one place.
            let first = local.iter().position(|other| other.folder == *folder).unwrap_or(index);
            let copy = scratch.join(first.to_string());
            if first == index {
                files::make_folder(&copy)?;
                copy_folder(folder, &copy)?;
                let _ = std::fs::remove_dir_all(copy.join("build/lib"));
                // Some packages take their version from git.
                if folder.join(".git").exists() {
                    symlink(folder.join(".git"), copy.join(".git"))
                        .map_err(|error| Problem::writing(&copy, &error))?;
                }
            }
            // pip takes no extras after a URL.
            lines.push(format!("{}{suffix}", copy.display()));
        }
        Ok(lines)
    }

    fn key(&self) -> Key {
        let Installer { programs, python, target } = *self.installer;
        let mut key = Key::default();
        key.add(env!("CARGO_PKG_VERSION"));
        key.add(format!("{} {target:?} {python:?} {:?}", self.listing.project.display(), self.add));
        self.listing.add_to(&mut key);
        // uv.lock has no hashes for a folder's wheels, and neither has `add`.
        UvSettings::read(programs.project).wheels.add_local_files_to(&mut key);
        if !self.add.is_empty() {
            programs.pip_settings.add_local_files_to(&mut key);
        }
        if !self.listing.kind.is_lock() {
            // Without a lock file's hashes, the index decides what a name means.
            programs.pip_settings.add_to(&mut key);
            for name in
                ["UV_INDEX", "UV_DEFAULT_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL", "UV_FIND_LINKS"]
            {
                key.add(std::env::var(name).unwrap_or_default());
            }
        }
        key
    }
}

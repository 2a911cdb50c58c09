//! Finds the local packages that are installed together with an application.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use globset::{GlobBuilder, GlobMatcher};
use groundswell_release::problem::Problem;
use serde_json::Value;

use super::manager::lock_files;
use super::package::{MANIFEST, Package, strings};
use super::{paths, refusal};
use crate::files::read_or_empty;

pub(super) const PNPM_WORKSPACE: &str = "pnpm-workspace.yaml";

/// A project by itself is a workspace with one member.
pub(super) struct Workspace {
    pub application: Package,
    /// Where the manager runs.
    pub top: Package,
    /// The folders that the workspace lists, and its top.
    pub members: BTreeSet<PathBuf>,
    /// The members, and the folders that they depend on by a path.
    pub packages: Vec<Package>,
    /// The archives that they depend on by a path.
    pub archives: Vec<PathBuf>,
    /// The nearest folder that holds all of these.
    pub base: PathBuf,
}

impl Workspace {
    pub(super) fn find(project: &Path) -> Result<Self, Problem> {
        let application = Package::read(&paths::real(project)?)?;
        let project = application.folder.clone();
        for folder in project.ancestors() {
            let top = Package::read(folder)?;
            let members = members(&top)?;
            if members.len() > 1 && members.contains(&project) {
                let workspace = Self::gather(application.clone(), top, members)?;
                if workspace.application_is_locked_apart() {
                    break;
                }
                return Ok(workspace);
            }
            // In a submodule, `.git` is a file, and the workspace may be further up.
            if folder.join(".git").is_dir() {
                break;
            }
        }
        Self::alone(application)
    }

    /// Returns the workspace of a package that the build has written in place of the application.
    pub(super) fn replaced_by(&self, written: Package) -> Result<Self, Problem> {
        let other = Self::alone(written)?;
        for (name, range) in other.application.all_dependencies() {
            if self.member_named(name).is_some() && other.member_named(name).is_none() && !range.contains(':')
            {
                let why = format!(
                    "the package.json that the build wrote would take the workspace's {name} from a registry"
                );
                return Err(refusal(
                    why,
                    "write no package.json to $SWELL_OUTPUT, or leave that package out of it",
                ));
            }
        }
        Ok(other)
    }

    /// Returns the workspace whose top is the application.
    fn alone(application: Package) -> Result<Self, Problem> {
        let members = members(&application)?;
        Self::gather(application.clone(), application, members)
    }

    fn gather(application: Package, top: Package, members: BTreeSet<PathBuf>) -> Result<Self, Problem> {
        let mut pending: Vec<PathBuf> = members.iter().cloned().collect();
        let mut seen = BTreeSet::new();
        let base = top.folder.clone();
        let mut workspace =
            Self { application, top, members, packages: Vec::new(), archives: Vec::new(), base };
        while let Some(path) = pending.pop() {
            if !seen.insert(path.clone()) {
                continue;
            }
            workspace.widen_to(&path)?;
            if !path.is_dir() {
                workspace.archives.push(path);
                continue;
            }
            let package = Package::read(&path)?;
            pending.extend(ranges(&package)?.iter().filter_map(|range| local_path(&path, range)));
            workspace.packages.push(package);
        }
        Ok(workspace)
    }

    fn widen_to(&mut self, path: &Path) -> Result<(), Problem> {
        while !path.starts_with(&self.base) {
            if self.base.join(".git").exists() || !self.base.pop() {
                let why = format!("the package {} is outside the repository", path.display());
                return Err(refusal(why, "move it into the repository, or depend on a published version"));
            }
        }
        Ok(())
    }

    fn application_is_locked_apart(&self) -> bool {
        lock_files(&self.top.folder).is_empty()
            && !lock_files(&self.application.folder).is_empty()
            && self.needed_by_application().is_empty()
    }

    pub(super) fn member_named(&self, name: &str) -> Option<&Package> {
        self.packages.iter().find(|package| package.name() == name && self.members.contains(&package.folder))
    }

    /// Returns the local packages that the application needs, each after those that it needs itself.
    pub(super) fn needed_by_application(&self) -> Vec<&Package> {
        let mut seen = BTreeSet::from([self.application.folder.clone(), self.top.folder.clone()]);
        self.needed_by(&self.application, &mut seen)
    }

    fn needed_by(&self, package: &Package, seen: &mut BTreeSet<PathBuf>) -> Vec<&Package> {
        let mut order = Vec::new();
        for (name, range) in package.all_dependencies() {
            let needed = match local_path(&package.folder, range) {
                Some(folder) => self.packages.iter().find(|other| other.folder == folder),
                None => self.member_named(name),
            };
            if let Some(needed) = needed
                && seen.insert(needed.folder.clone())
            {
                order.extend(self.needed_by(needed, seen));
                order.push(needed);
            }
        }
        order
    }

    /// Returns the packages that concern this deployment, each after those that it needs. The top is last.
    pub(super) fn involved(&self) -> Vec<&Package> {
        if self.application.folder != self.top.folder {
            let mut order = self.needed_by_application();
            order.extend([&self.application, &self.top]);
            return order;
        }
        let mut seen = BTreeSet::from([self.top.folder.clone()]);
        let mut order = Vec::new();
        for package in &self.packages {
            if seen.insert(package.folder.clone()) {
                order.extend(self.needed_by(package, &mut seen));
                order.push(package);
            }
        }
        order.push(&self.top);
        order
    }
}

/// Returns the ranges of a package's dependencies and overrides.
pub(super) fn ranges(package: &Package) -> Result<Vec<String>, Problem> {
    let manifest = &package.manifest;
    let pnpm = pnpm_settings(&package.folder)?;
    let mut found: Vec<&str> = package.all_dependencies().into_iter().map(|(_, range)| range).collect();
    for table in
        [&manifest["overrides"], &manifest["resolutions"], &manifest["pnpm"]["overrides"], &pnpm["overrides"]]
    {
        found.extend(strings(table));
    }
    Ok(found.into_iter().map(str::to_owned).collect())
}

/// Returns the file or folder that a range such as `file:../tool` names, if it is there.
pub(super) fn local_path(folder: &Path, range: &str) -> Option<PathBuf> {
    let path = match range.split_once(':') {
        Some(("file" | "link" | "portal", path)) => path,
        None if range.starts_with(['.', '/']) || range.ends_with(".tgz") => range,
        _ => return None,
    };
    folder.join(path).canonicalize().ok()
}

pub(super) fn pnpm_settings(folder: &Path) -> Result<Value, Problem> {
    let text = read_or_empty(folder, PNPM_WORKSPACE);
    if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        return Ok(Value::Null);
    }
    serde_saphyr::from_str(&text)
        .map_err(|error| refusal(format!("{PNPM_WORKSPACE} cannot be read: {error}"), "correct it"))
}

/// Returns the folder of `top` and those of the packages that it lists.
fn members(top: &Package) -> Result<BTreeSet<PathBuf>, Problem> {
    let pnpm = pnpm_settings(&top.folder)?;
    let lists = [&pnpm["packages"], &top.manifest["workspaces"]["packages"], &top.manifest["workspaces"]];
    let patterns = lists.into_iter().find(|list| list.is_array()).map(strings).unwrap_or_default();

    let mut listed = BTreeSet::new();
    for pattern in patterns.iter().filter(|pattern| !pattern.starts_with('!')) {
        let parts: Vec<&str> = pattern.split('/').filter(|part| !["", "."].contains(part)).collect();
        expand(&top.folder, &parts, &mut listed)?;
    }
    for pattern in patterns.iter().filter_map(|pattern| pattern.strip_prefix('!')) {
        let excluded =
            matcher(&format!("{}/{MANIFEST}", pattern.trim_start_matches("./").trim_end_matches('/')))?;
        listed.retain(|folder| !excluded.is_match(paths::relative(&top.folder, folder).join(MANIFEST)));
    }
    listed.insert(top.folder.clone());
    Ok(listed)
}

/// Finds the packages below `folder` that match the `parts` of a pattern.
fn expand(folder: &Path, parts: &[&str], found: &mut BTreeSet<PathBuf>) -> Result<(), Problem> {
    let Some((&part, rest)) = parts.split_first() else {
        if folder.join(MANIFEST).is_file() {
            found.insert(paths::real(folder)?);
        }
        return Ok(());
    };
    if !part.contains(['*', '?', '[', '{']) {
        return expand(&folder.join(part), rest, found);
    }
    if part == "**" {
        expand(folder, rest, found)?;
    }
    let pattern = matcher(part)?;
    for inner in paths::entries(folder)? {
        if !paths::is_plain_folder(&inner) || paths::is_hidden(&inner) || paths::is_store(&inner) {
            continue;
        }
        if pattern.is_match(inner.file_name().unwrap_or_default()) {
            expand(&inner, if part == "**" { parts } else { rest }, found)?;
        }
    }
    Ok(())
}

fn matcher(pattern: &str) -> Result<GlobMatcher, Problem> {
    match GlobBuilder::new(pattern).literal_separator(true).build() {
        Ok(glob) => Ok(glob.compile_matcher()),
        Err(error) => Err(refusal(format!("the list of workspaces cannot be read: {error}"), "correct it")),
    }
}

//! The files and settings that decide what a manager installs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;

use super::installer::{Installer, version_of};
use super::manager::{Kind, lock_files};
use super::package::{MANIFEST, strings};
use super::paths;
use super::workspace::{PNPM_WORKSPACE, Workspace, local_path, pnpm_settings, ranges};
use crate::cache::Key;
use crate::files::read_or_empty;

/// These may hold a registry's password.
pub(super) const REGISTRY_SETTINGS: [&str; 5] =
    [".npmrc", ".yarnrc", ".yarnrc.yml", ".env.yarn", "bunfig.toml"];
const OTHER_SETTINGS: [&str; 5] = [MANIFEST, PNPM_WORKSPACE, ".pnpmfile.cjs", ".pnpmfile.mjs", ".yarnclean"];
/// Version managers choose Node by these.
const NODE_VERSIONS: [&str; 3] = [".nvmrc", ".node-version", ".tool-versions"];
const FOLDERS: [&str; 4] = ["patches", ".yarn/patches", ".yarn/plugins", ".yarn/releases"];

/// Returns the files that the manager reads, whether or not they belong in a release.
pub(super) fn files(workspace: &Workspace) -> Result<BTreeSet<PathBuf>, Problem> {
    let mut found: BTreeSet<PathBuf> = workspace.archives.iter().cloned().collect();
    for package in &workspace.packages {
        let folder = &package.folder;
        let pnpm = pnpm_settings(folder)?;
        let ranges = ranges(package)?;
        let mut names: Vec<&str> =
            REGISTRY_SETTINGS.into_iter().chain(OTHER_SETTINGS).chain(NODE_VERSIONS).collect();
        for (name, _) in lock_files(folder) {
            names.push(name);
        }
        for settings in [&package.manifest, &package.manifest["pnpm"], &pnpm] {
            names.extend(strings(&settings["patchedDependencies"]));
        }
        let patches = ranges.iter().filter_map(|range| range.strip_prefix("patch:")?.rsplit_once('#'));
        names.extend(patches.map(|(_, file)| file.trim_start_matches("~/")));
        // What lies further up is copied with the source, and its hash is in the lock file.
        found.extend(names.into_iter().filter(|name| !name.contains("../")).map(|name| folder.join(name)));
        for name in FOLDERS {
            found.extend(paths::files_below(&folder.join(name), &paths::is_store)?);
        }
    }
    found.retain(|path| path.starts_with(&workspace.base) && path.is_file());
    Ok(found)
}

/// Returns the local packages that the manager copies into `node_modules`, in place of a link.
pub(super) fn copied_packages(installer: &Installer<'_>) -> Result<BTreeSet<PathBuf>, Problem> {
    let workspace = installer.workspace;
    let top = &workspace.top.folder;
    let copies_folders = installer.manager.kind != Kind::Npm || is_set(top, "install-links");
    let injects_all =
        is_set(top, "inject-workspace-packages") || pnpm_settings(top)?["injectWorkspacePackages"] == true;
    let mut found = BTreeSet::new();
    for package in &workspace.packages {
        for range in ranges(package)? {
            if copies_folders && !range.starts_with("link:") && !range.starts_with("portal:") {
                found.extend(local_path(&package.folder, &range));
            }
        }
        for (name, _) in package.all_dependencies() {
            if injects_all || package.manifest["dependenciesMeta"][name]["injected"] == true {
                found.extend(workspace.member_named(name).map(|member| member.folder.clone()));
            }
        }
    }
    Ok(found)
}

/// Returns whether the `.npmrc` in `folder` turns a setting on.
pub(super) fn is_set(folder: &Path, setting: &str) -> bool {
    let text = read_or_empty(folder, ".npmrc");
    text.lines()
        .filter_map(|line| line.split_once('='))
        .any(|(name, value)| name.trim() == setting && value.trim() == "true")
}

/// Returns a key that changes whenever an installation could give something else.
pub(super) fn key(installer: &Installer<'_>) -> Result<Key, Problem> {
    let workspace = installer.workspace;
    let mut key = Key::default();
    key.add(env!("CARGO_PKG_VERSION"));
    key.add(installer.context.project.as_os_str().as_encoded_bytes());
    key.add(version_of(Path::new("node"), &workspace.top.folder).unwrap_or_default());
    if let Some(runtime) = installer.context.runtime {
        key.add(format!("{:?}", runtime.version));
    }

    let mut read = files(workspace)?;
    for folder in copied_packages(installer)? {
        read.extend(paths::files_below(&folder, &paths::is_store)?);
    }
    for file in read.iter().filter(|path| path.is_file()) {
        key.add(paths::relative(&workspace.base, file).as_os_str().as_encoded_bytes());
        key.add_file(file);
    }

    if let Some(home) = std::env::home_dir() {
        for name in REGISTRY_SETTINGS {
            key.add_file(&home.join(name));
        }
    }
    let variables: BTreeMap<_, _> = std::env::vars_os().chain(installer.context.environment()).collect();
    for (name, value) in variables {
        let name = name.to_string_lossy().to_lowercase();
        if ["npm_config_", "pnpm_config_", "yarn_", "bun_config_", "prisma_"]
            .iter()
            .any(|start| name.starts_with(start))
        {
            key.add(name);
            key.add(value.as_encoded_bytes());
        }
    }
    Ok(key)
}

//! Installs a project that is itself a package, as its manager would: its scripts and metadata, and a pointer to its
//! modules. Those stay among the release's files, where they find their templates and settings.

use std::fs;
use std::path::Path;

use groundswell_release::problem::Problem;
use toml::Value;

use super::installer::Installer;
use super::listing::{Kind, Listing, PYPROJECT, entries, read};
use super::requirements::{Requirements, file_url};
use super::{layout, scratch};
use crate::cache::{self, Key};
use crate::files;

/// Lists the folders of the project that hold its modules, one on each line.
const ROOTS: &str = "roots";

/// Adds the project to `site`, from where its files are at `project`. Returns a warning, if there is one.
pub(super) fn install(
    listing: &Listing,
    installer: &Installer<'_>,
    site: &Path,
    project: &Path,
) -> Result<Option<String>, Problem> {
    if !is_package(listing) {
        return Ok(None);
    }
    let scratch = scratch()?;
    // A dynamic version changes without pyproject.toml.
    let built = if entries(&listing.pyproject, "project.dynamic").is_empty() {
        let mut key = Key::default();
        key.add(listing.project.as_os_str().as_encoded_bytes());
        key.add(usual_root(listing));
        key.add_file(&listing.project.join(PYPROJECT));
        cache::folder("python-project", &key, |folder| build(listing, installer, folder))
    } else {
        build(listing, installer, scratch.path()).map(|()| scratch.path().to_owned())
    };

    let mut roots = usual_root(listing).to_owned();
    let mut warning = None;
    match built {
        Ok(folder) => {
            cache::copy_out(&folder.join("site"), site)?;
            roots = read(&folder.join(ROOTS))?;
        }
        // Many applications have a [build-system] from a template, and were never built.
        Err(error) => {
            warning = Some(format!(
                "the project is not installed as a package, so its scripts and metadata are missing: {}",
                error.why
            ));
        }
    }
    let lines: Vec<String> = roots.lines().map(|root| project.join(root).display().to_string()).collect();
    files::write(&site.join("swell-project.pth"), lines.join("\n").as_bytes())?;
    Ok(warning)
}

fn is_package(listing: &Listing) -> bool {
    // The other lists name the project if they mean it.
    if !matches!(listing.kind, Kind::Uv | Kind::Poetry | Kind::Pdm | Kind::Pyproject) {
        return false;
    }
    let switches = ["tool.uv.package", "tool.poetry.package-mode", "tool.pdm.distribution"];
    let said = switches.into_iter().find_map(|path| listing.setting(path).and_then(Value::as_bool));
    said.unwrap_or_else(|| listing.setting("build-system").is_some())
}

fn usual_root(listing: &Listing) -> &'static str {
    if listing.project.join("src").is_dir() { "src" } else { "." }
}

/// Makes an editable installation, and keeps in `folder` those parts that do not name this computer's paths.
fn build(listing: &Listing, installer: &Installer<'_>, folder: &Path) -> Result<(), Problem> {
    let editable = folder.join("editable");
    let packages = vec![format!("-e {}", file_url(&listing.project))];
    installer.install(&Requirements { packages, is_complete: true, ..Requirements::default() }, &editable)?;

    let mut roots = Vec::new();
    for pointer in layout::with_extension(&editable, "pth") {
        let text = read(&pointer)?;
        let inside = text.lines().filter_map(|line| Path::new(line).strip_prefix(&listing.project).ok());
        roots.extend(inside.map(|root| format!("./{}", root.display())));
    }
    if roots.is_empty() {
        roots.push(usual_root(listing).to_owned());
    }
    files::write(&folder.join(ROOTS), roots.join("\n").as_bytes())?;

    let site = folder.join("site");
    files::make_folder(&site)?;
    layout::move_scripts(&editable, &site.join(layout::SCRIPTS))?;
    for metadata in layout::with_extension(&editable, "dist-info") {
        // The record has the pointer's hash, which differs from one checkout to the next.
        files::write(&metadata.join("RECORD"), b"")?;
        fs::rename(&metadata, site.join(metadata.file_name().unwrap_or_default()))
            .map_err(|error| Problem::writing(&site, &error))?;
    }
    Ok(())
}

//! Makes installed packages independent of this computer, and says what a folder of them holds.

use std::fs;
use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;

use crate::cache::Key;
use crate::files;

/// In a folder of packages: their scripts, once these no longer name this computer's Python.
pub(super) const SCRIPTS: &str = ".scripts";
const SITECUSTOMIZE: &[u8] = include_bytes!("sitecustomize.py");
/// What installers note of this computer's paths, times and passwords.
const LOCAL_NOTES: [&str; 3] = ["direct_url.json", "uv_cache.json", "uv_build.json"];

/// Writes the files by which programs find the packages below `folder`.
pub(super) fn write_start_files(folder: &Path) -> Result<(), Problem> {
    files::make_folder(&folder.join("bin"))?;
    files::write(&folder.join("sitecustomize.py"), SITECUSTOMIZE)?;
    // A Procfile says `python`, which most machines lack.
    files::write_program(&folder.join("bin/python"), b"#!/bin/sh\nexec python3 \"$@\"\n")
}

/// Takes this computer's traces out of what an installer has left in `site`.
pub(super) fn tidy(site: &Path) -> Result<(), Problem> {
    let _ = fs::remove_file(site.join(".lock"));
    for script in files::readable_entries(&site.join("bin")) {
        make_script_portable(&script.path())?;
    }
    move_entries(&site.join("bin"), &site.join(SCRIPTS))?;
    for package in with_extension(site, "dist-info") {
        for name in LOCAL_NOTES {
            let _ = fs::remove_file(package.join(name));
        }
        let file = package.join("RECORD");
        let record = fs::read_to_string(&file).map_err(|error| Problem::reading(&file, &error))?;
        let kept: String = record.split_inclusive('\n').filter(|line| !records_trace(line)).collect();
        files::write(&file, kept.as_bytes())?;
    }
    Ok(())
}

fn records_trace(line: &str) -> bool {
    line.starts_with("..") || line.starts_with("bin/") || LOCAL_NOTES.iter().any(|name| line.contains(name))
}

/// Rewrites a script's first line, which names the Python of this computer.
fn make_script_portable(script: &Path) -> Result<(), Problem> {
    let Ok(text) = fs::read_to_string(script) else { return Ok(()) };
    let first_line = text.lines().next().unwrap_or_default();
    // For a long path installers write three lines, the first of them for the shell.
    let header_lines = if text.starts_with("#!/bin/sh\n'''exec'") {
        3
    } else if first_line.starts_with("#!") && first_line.contains("python") {
        1
    } else {
        return Ok(());
    };
    let body = text.splitn(header_lines + 1, '\n').last().unwrap_or_default();
    files::write_program(script, format!("#!/usr/bin/env python3\n{body}").as_bytes())
}

pub(super) fn move_scripts(site: &Path, bin: &Path) -> Result<(), Problem> {
    move_entries(&site.join(SCRIPTS), bin)
}

fn move_entries(from: &Path, to: &Path) -> Result<(), Problem> {
    for entry in files::readable_entries(from) {
        files::make_folder(to)?;
        fs::rename(entry.path(), to.join(entry.file_name())).map_err(|error| Problem::writing(to, &error))?;
    }
    let _ = fs::remove_dir_all(from);
    Ok(())
}

/// Removes those files from `new` that `site` has already.
pub(super) fn drop_duplicates(new: &Path, site: &Path) -> Result<(), Problem> {
    let dropped = files::walk(new, &mut |path, metadata| {
        if metadata.is_file() && path.strip_prefix(new).is_ok_and(|inner| site.join(inner).exists()) {
            fs::remove_file(path)?;
        }
        Ok(())
    });
    dropped.map_err(|error| Problem::writing(new, &error))
}

/// Returns such entries of `site`, in order.
pub(super) fn with_extension(site: &Path, extension: &str) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = files::readable_entries(site).iter().map(fs::DirEntry::path).collect();
    paths.retain(|path| path.extension().is_some_and(|end| end == extension));
    paths.sort();
    paths
}

/// Returns `NAME==VERSION` for each package in `site`.
pub(super) fn pins(site: &Path) -> Vec<String> {
    let packages = with_extension(site, "dist-info");
    let named = packages.iter().filter_map(|package| package.file_stem()?.to_str()?.rsplit_once('-'));
    named.map(|(name, version)| format!("{name}=={version}")).collect()
}

/// Returns a key that changes with the contents of `site`. A package's record has the hashes of its files.
pub(super) fn key_of(site: &Path) -> Key {
    let mut key = Key::default();
    key.add(SITECUSTOMIZE);
    key.add(pins(site).join("\n"));
    for package in with_extension(site, "dist-info") {
        key.add_file(&package.join("RECORD"));
    }
    for file in with_extension(site, "pth") {
        key.add_file(&file);
    }
    key
}

/// Names the packages that were compiled against the libraries of one system.
pub(super) fn portability_warnings(site: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    for package in with_extension(site, "dist-info") {
        if files::read_or_empty(&package, "WHEEL").contains("-linux_") {
            let name = package.file_stem().unwrap_or_default().display();
            warnings.push(format!(
                "{name} has no portable wheel: the machines need the system libraries \
                 that it was compiled with"
            ));
        }
    }
    warnings
}

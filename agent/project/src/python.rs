//! Installs a Python project's packages into its release, once for each kind of machine.
//!
//! A virtual environment holds the paths and binaries of the machine that made it, so pip is asked for the wheels of the
//! fleet's machines instead. `sitecustomize.py` chooses among them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;

use groundswell_api::calls::Platform;
use groundswell_release::definition::PYTHON_PACKAGES;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::CliError;

use super::requirements::requirements;
use super::tools::Tools;
use super::{files, missing_on_machines};

const LABEL: &str = "installing Python packages";
const QUIET: [&str; 3] = ["--quiet", "--disable-pip-version-check", "--no-input"];
const PYTHON_SHIM: &str = "#!/bin/sh\nexec python3 \"$@\"\n";

/// Installs the project's packages and those of `add` into `tree`. Returns warnings.
pub(super) fn install(
    project: &Path,
    add: &[String],
    platforms: &[Platform],
    tree: &Path,
    tools: &Tools,
) -> Result<Vec<String>, CliError> {
    let scratch = tempfile::tempdir().map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
    let packages = tree.join(PYTHON_PACKAGES);
    let mut warnings = Vec::new();
    let required = requirements(project, scratch.path(), tools)?;
    // The two lists are installed apart, since pip wants hashes for all packages or for none.
    let lists = [required, add.iter().map(OsString::from).collect()];

    fs::create_dir_all(packages.join("bin")).map_err(|error| Problem::writing(&packages, &error))?;
    for (kind, platform) in by_kind(platforms)? {
        let folder = packages.join(&kind);
        fs::create_dir_all(&folder).map_err(|error| Problem::writing(&folder, &error))?;
        let pip = Pip { project, wheels: &scratch.path().join("wheels"), platform, folder: &folder, tools };
        for wanted in lists.iter().filter(|wanted| !wanted.is_empty()) {
            warnings.extend(pip.install(wanted)?);
            move_scripts(&folder, &packages.join("bin"))
                .map_err(|error| Problem::writing(&folder, &error))?;
            clean_records(&folder).map_err(|error| Problem::writing(&folder, &error))?;
        }
    }

    files::write(&packages.join("sitecustomize.py"), include_bytes!("sitecustomize.py"))?;
    // A Procfile says `python`, which most machines lack.
    files::write_program(&packages.join("bin/python"), PYTHON_SHIM.as_bytes())?;
    Ok(warnings)
}

/// Returns the kinds of machine by the name of their packages' folder. Of those that differ only in their glibc, the
/// oldest counts.
fn by_kind(platforms: &[Platform]) -> Result<BTreeMap<String, &Platform>, CliError> {
    let mut kinds = BTreeMap::<String, &Platform>::new();
    for platform in platforms {
        let python = platform.python.as_ref().ok_or_else(|| missing_on_machines("python3"))?;
        let libc = if platform.glibc.is_some() { "glibc" } else { "musl" };
        let known = kinds.entry(format!("{python}-{}-{libc}", platform.processor)).or_insert(platform);
        if platform.glibc < known.glibc {
            *known = platform;
        }
    }
    Ok(kinds)
}

/// Runs pip, so that it installs the packages for `platform` into `folder`.
struct Pip<'a> {
    project: &'a Path,
    /// The folder for wheels that are built here.
    wheels: &'a Path,
    platform: &'a Platform,
    folder: &'a Path,
    tools: &'a Tools,
}

impl Pip<'_> {
    /// Installs ready-made wheels if there are any, and else builds them. Returns a warning, if there is one.
    fn install(&self, wanted: &[OsString]) -> Result<Option<String>, CliError> {
        let Err(error) = self.install_wheels(wanted, &[]) else { return Ok(None) };

        // Some packages come only as source. Most of those are pure Python, and their wheels fit any machine.
        let built = self.build_wheels(wanted, &error.todo)?;
        let mut options: Vec<OsString> = vec!["--find-links".into(), self.wheels.into()];
        if self.install_built(wanted, &built, &options).is_ok() {
            return Ok(None);
        }

        // What was compiled here has this tag.
        options.extend(["--platform".into(), format!("linux_{}", self.platform.processor).into()]);
        self.install_built(wanted, &built, &options)?;
        Ok(Some("a package has no wheel for the machines, and was compiled here: they need the same system libraries".to_owned()))
    }

    /// Builds wheels on this machine, and returns their paths. `todo` is the hint if that fails.
    fn build_wheels(&self, wanted: &[OsString], todo: &str) -> Result<Vec<OsString>, CliError> {
        let mut build = Tools::command("python3", self.project);
        build
            .args(["-m", "pip", "wheel", "--ignore-requires-python"])
            .args(QUIET)
            .arg("--wheel-dir")
            .arg(self.wheels)
            .args(wanted);
        self.tools.run(LABEL, &mut build, todo)?;
        Ok(files::readable_entries(self.wheels).iter().map(|entry| entry.path().into_os_string()).collect())
    }

    /// Installs `wanted`, or if that fails the `built` wheels themselves.
    fn install_built(
        &self,
        wanted: &[OsString],
        built: &[OsString],
        options: &[OsString],
    ) -> Result<(), CliError> {
        let Err(error) = self.install_wheels(wanted, options) else { return Ok(()) };
        // A package that is named by a path or a URL would be built again, which pip refuses for another machine.
        self.install_wheels(built, options).map_err(|_| error)
    }

    fn install_wheels(&self, wanted: &[OsString], options: &[OsString]) -> Result<(), CliError> {
        let Platform { processor, python, .. } = self.platform;
        let python = python.as_deref().unwrap_or_default();
        let mut pip = Tools::command("python3", self.project);
        // -I would drop the user's own pip, so only the project's modules are kept from shadowing its imports.
        pip.args([
            "-c",
            concat!("import sys; sys.path.pop(0)\n", include_str!("pip_for.py")),
            python,
            processor,
            "install",
        ])
        .args(QUIET);
        pip.args(["--no-compile", "--no-warn-conflicts", "--only-binary=:all:", "--python-version", python]);
        pip.args(platform_tags(self.platform).iter().flat_map(|tag| ["--platform", tag]));
        pip.env("PIP_ROOT_USER_ACTION", "ignore")
            .env("PIP_REQUIRE_VIRTUALENV", "false")
            .env("PIP_USER", "false");
        let todo = format!(
            "correct the requirements: each needs a wheel for Python {python} on Linux {processor}, or a deployment from such a machine"
        );
        self.tools.run(LABEL, pip.arg("--target").arg(self.folder).args(options).args(wanted), &todo)
    }
}

/// Returns the tags of the wheels that a machine can use, the newest first. pip derives no older ones by itself.
fn platform_tags(Platform { processor, glibc, .. }: &Platform) -> Vec<String> {
    let names: Vec<String> = match *glibc {
        Some(minor) => (5..=minor.min(99))
            .rev()
            .map(|version| format!("manylinux_2_{version}"))
            .chain(["manylinux2014".to_owned()])
            .collect(),
        None => vec!["musllinux_1_2".to_owned(), "musllinux_1_1".to_owned()],
    };
    names.iter().map(|name| format!("{name}_{processor}")).collect()
}

/// Moves the scripts that pip has installed in `folder` to `bin`.
fn move_scripts(folder: &Path, bin: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(folder.join("bin")).into_iter().flatten() {
        let entry = entry?;
        make_script_portable(&entry.path())?;
        fs::rename(entry.path(), bin.join(entry.file_name()))?;
    }
    let _ = fs::remove_dir(folder.join("bin"));
    Ok(())
}

/// Rewrites a script's first line, in which pip names the Python of this machine.
fn make_script_portable(script: &Path) -> std::io::Result<()> {
    let Ok(text) = fs::read_to_string(script) else { return Ok(()) };
    let runs_python = text.starts_with("#!") && text.lines().take(2).any(|line| line.contains("python"));
    if !runs_python {
        return Ok(());
    }
    // For a long path pip writes three lines, the first of them for the shell.
    let header_lines = if text.starts_with("#!/bin/sh") { 3 } else { 1 };
    let body = text.splitn(header_lines + 1, '\n').last().unwrap_or_default();
    fs::write(script, format!("#!/usr/bin/env python3\n{body}"))
}

/// Takes the moved scripts and this machine's paths out of pip's records.
fn clean_records(folder: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let dist_info = entry?.path();
        if dist_info.extension().is_some_and(|end| end == "dist-info") {
            let _ = fs::remove_file(dist_info.join("direct_url.json"));
            let record = fs::read_to_string(dist_info.join("RECORD")).unwrap_or_default();
            let kept = record
                .split_inclusive('\n')
                .filter(|line| !line.starts_with("..") && !line.contains("direct_url.json"));
            fs::write(dist_info.join("RECORD"), kept.collect::<String>())?;
        }
    }
    Ok(())
}

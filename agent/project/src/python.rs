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
const PYTHON: &str = "#!/bin/sh\nexec python3 \"$@\"\n";

/// Returns warnings.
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
    let own = requirements(project, scratch.path(), tools)?;
    // By themselves, since pip wants hashes for all packages or for none.
    let lists = [own, add.iter().map(OsString::from).collect()];
    fs::create_dir_all(packages.join("bin")).map_err(|error| Problem::writing(&packages, &error))?;
    for (kind, platform) in by_kind(platforms)? {
        let folder = packages.join(&kind);
        fs::create_dir_all(&folder).map_err(|error| Problem::writing(&folder, &error))?;
        let pip = Pip { project, wheels: &scratch.path().join("wheels"), platform, folder: &folder, tools };
        for wanted in lists.iter().filter(|wanted| !wanted.is_empty()) {
            warnings.extend(pip.install(wanted)?);
            move_scripts(&folder, &packages.join("bin"))
                .map_err(|error| Problem::writing(&folder, &error))?;
        }
    }
    files::write(&packages.join("sitecustomize.py"), include_bytes!("sitecustomize.py"), false)?;
    // A Procfile says `python`, which most machines lack.
    files::write(&packages.join("bin/python"), PYTHON.as_bytes(), true)?;
    Ok(warnings)
}

/// By the folder's name. Of machines that differ only in their glibc, the oldest.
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

struct Pip<'a> {
    project: &'a Path,
    /// For those that are built here.
    wheels: &'a Path,
    platform: &'a Platform,
    folder: &'a Path,
    tools: &'a Tools,
}

impl Pip<'_> {
    /// Returns a warning.
    fn install(&self, wanted: &[OsString]) -> Result<Option<String>, CliError> {
        let Err(first) = self.install_wheels(wanted, &[]) else { return Ok(None) };
        // Some packages come only as source. Most of those are pure Python, and their wheels fit any machine.
        let mut build = Tools::command("python3", self.project);
        build
            .args(["-m", "pip", "wheel", "--ignore-requires-python"])
            .args(QUIET)
            .arg("--wheel-dir")
            .arg(self.wheels)
            .args(wanted);
        self.tools.run(LABEL, &mut build, &first.todo)?;
        let mut more: Vec<OsString> = vec!["--find-links".into(), self.wheels.into()];
        // A package that is named by a path or a URL would be built again, which pip refuses for another machine.
        let built = fs::read_dir(self.wheels)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path().into_os_string());
        let built: Vec<OsString> = built.collect();
        let attempt = |more: &[OsString]| {
            self.install_wheels(wanted, more)
                .or_else(|error| self.install_wheels(&built, more).map_err(|_| error))
        };
        if attempt(&more).is_ok() {
            return Ok(None);
        }
        more.extend(["--platform".into(), format!("linux_{}", self.platform.processor).into()]);
        attempt(&more)?;
        Ok(Some("a package has no wheel for the machines, and was compiled here: they need the same system libraries".to_owned()))
    }

    fn install_wheels(&self, wanted: &[OsString], more: &[OsString]) -> Result<(), CliError> {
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
        self.tools.run(LABEL, pip.arg("--target").arg(self.folder).args(more).args(wanted), &todo)
    }
}

/// The newest first. pip derives no older ones from these.
fn platform_tags(Platform { processor, glibc, .. }: &Platform) -> Vec<String> {
    let names: Vec<String> = match *glibc {
        Some(minor) => (5..=minor.min(99))
            .rev()
            .map(|one| format!("manylinux_2_{one}"))
            .chain(["manylinux2014".to_owned()])
            .collect(),
        None => vec!["musllinux_1_2".to_owned(), "musllinux_1_1".to_owned()],
    };
    names.iter().map(|name| format!("{name}_{processor}")).collect()
}

/// pip's scripts name the Python of this machine, and its records name those scripts and this machine's paths.
fn move_scripts(folder: &Path, bin: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(folder.join("bin")).into_iter().flatten() {
        let entry = entry?;
        if let Ok(text) = fs::read_to_string(entry.path())
            && text.lines().take(2).any(|line| line.contains("python"))
            && text.starts_with("#!")
        {
            // For a long path pip writes three lines, the first of them for the shell.
            let body = text
                .splitn(if text.starts_with("#!/bin/sh") { 4 } else { 2 }, '\n')
                .last()
                .unwrap_or_default();
            fs::write(entry.path(), format!("#!/usr/bin/env python3\n{body}"))?;
        }
        fs::rename(entry.path(), bin.join(entry.file_name()))?;
    }
    let _ = fs::remove_dir(folder.join("bin"));
    for entry in fs::read_dir(folder)? {
        let about = entry?.path();
        if about.extension().is_some_and(|end| end == "dist-info") {
            let _ = fs::remove_file(about.join("direct_url.json"));
            let record = fs::read_to_string(about.join("RECORD")).unwrap_or_default();
            let kept = record
                .split_inclusive('\n')
                .filter(|line| !line.starts_with("..") && !line.contains("direct_url.json"));
            fs::write(about.join("RECORD"), kept.collect::<String>())?;
        }
    }
    Ok(())
}

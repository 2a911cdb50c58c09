//! Installs with pip: for processors that uv cannot name, such as 32-bit Arm, and where uv is not to be had.
//!
//! pip can choose another machine's wheels, but judges conditions like `python_version < "3.12"` for this computer. So
//! unless the two are alike, it gets a complete list without conditions.

use std::path::Path;
use std::process::Command;

use groundswell_release::problem::Problem;

use super::installer::{Installer, LABEL, write_list};
use super::programs::{self, Programs};
use super::requirements::Requirements;
use super::{layout, refusal, scratch};
use crate::{cache, files};

/// Unlike `-m pip`, this keeps the project's modules from shadowing those that pip imports.
const RUN_PIP: &str = "import sys; sys.path[:] = filter(None, sys.path); \
    import runpy; runpy.run_module('pip', run_name='__main__')";

pub(super) fn command(programs: &Programs<'_>, verb: &str) -> Command {
    let mut pip = programs::command(&programs.python.path, programs.project);
    pip.args(["-c", RUN_PIP, verb, "--quiet", "--disable-pip-version-check", "--no-input"]);
    pip.env("PIP_ROOT_USER_ACTION", "ignore").env("PIP_REQUIRE_VIRTUALENV", "false").env("PIP_USER", "false");
    pip
}

pub(super) fn install(installer: &Installer<'_>, list: &Requirements, site: &Path) -> Result<(), Problem> {
    let Installer { programs, target, .. } = *installer;
    if list.pylock.is_some() {
        programs.uv_for("pylock.toml")?;
        let why = format!("uv cannot install this lock file for {}", target.describe());
        return Err(refusal(why, "export a requirements.txt with its indexes and hashes"));
    }
    let python = &programs.python;
    let processor = target.machine.as_ref().map_or(&python.processor, |machine| &machine.processor);
    let is_alike = python.system == "linux"
        && python.processor == *processor
        && python.version[..2] == target.python[..2];
    let can_resolve = (target.machine.is_none() || is_alike) && list.pyproject.is_none();
    if can_resolve && !list.is_complete {
        return run(installer, list, site);
    }

    let applicable = applicable(installer, list, processor)?;
    // pip wants hashes for all packages or for none, and a git source has none.
    for has_hash in [true, false] {
        let lines = applicable.lines().filter(|line| line.contains("--hash") == has_hash);
        let packages: Vec<String> = lines.map(str::to_owned).collect();
        if !packages.is_empty() {
            run(installer, &Requirements { packages, is_complete: true, ..list.clone() }, site)?;
        }
    }
    Ok(())
}

/// Returns a line for each package that the machine needs.
fn applicable(installer: &Installer<'_>, list: &Requirements, processor: &str) -> Result<String, Problem> {
    let Installer { programs, target, .. } = *installer;
    let scratch = scratch()?;
    let mut all = list.packages.join("\n");
    // pip demands of a list with hashes that it is complete.
    if !list.is_complete && !list.has_hashes() {
        let mut uv = installer.uv("compile", list, scratch.path())?;
        uv.args(["--universal", "--no-header", "--no-annotate", "--python-version"])
            .arg(target.full_version());
        let printed = programs.tools.output(LABEL, &mut uv, &installer.hint())?;
        let text = String::from_utf8_lossy(&printed);
        // The members of a workspace come as editable packages, which would only point to this computer.
        let lines: Vec<&str> = text.lines().map(|line| line.trim_start_matches("-e ")).collect();
        all = lines.join("\n");
    }
    let file = scratch.path().join("all.txt");
    files::write(&file, all.as_bytes())?;
    let mut python = programs::command(&programs.python.path, scratch.path());
    python.args(["-c", include_str!("markers.py")]).arg(target.full_version()).arg(processor).arg(file);
    let printed = programs.tools.output(LABEL, &mut python, "see whether `python3 -m pip` works")?;
    Ok(String::from_utf8_lossy_owned(printed))
}

/// Installs ready-made wheels if there are any, and else builds them.
fn run(installer: &Installer<'_>, list: &Requirements, site: &Path) -> Result<(), Problem> {
    let Installer { programs, target, .. } = *installer;
    let hint = installer.hint();
    let scratch = scratch()?;
    let file = write_list(list, &list.indexes, scratch.path())?;
    // pip passes over a folder that is there already, even one that packages share.
    let installed = scratch.path().join("installed");
    files::make_folder(&installed)?;
    let install = || {
        let mut pip = command(programs, "install");
        pip.args(["--no-compile", "--no-warn-conflicts", "--only-binary=:all:", "--target"]).arg(&installed);
        pip.args(target.pip_options());
        pip
    };
    let run_on_list = |mut pip: Command| {
        list.indexes.configure_pip(&mut pip);
        if list.is_complete {
            // Older pips would compare a package's Requires-Python with their own.
            pip.args(["--no-deps", "--ignore-requires-python"]);
        }
        programs.tools.run(LABEL, pip.arg("-r").arg(&file), &hint)
    };

    if run_on_list(install()).is_err() {
        // Most packages that come only as source are pure Python, and their wheels fit any machine.
        let wheels = scratch.path().join("wheels");
        let mut build = command(programs, "wheel");
        build.arg("--wheel-dir").arg(&wheels);
        run_on_list(build)?;

        let mut with_built = install();
        with_built.arg("--find-links").arg(&wheels);
        if run_on_list(with_built).is_err() {
            // A package that is named by its place or its hash is not looked for among the built ones.
            let mut only_built = install();
            only_built
                .arg("--no-deps")
                .args(files::readable_entries(&wheels).iter().map(std::fs::DirEntry::path));
            programs.tools.run(LABEL, &mut only_built, &hint)?;
        }
    }
    layout::tidy(&installed)?;
    layout::drop_duplicates(&installed, site)?;
    cache::copy_out(&installed, site)
}

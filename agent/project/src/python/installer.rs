//! Installs one list of packages into a folder, with uv wherever that can.

use std::path::{Path, PathBuf};
use std::process::Command;

use groundswell_release::problem::Problem;

use super::indexes::Indexes;
use super::programs::{Interpreter, Programs};
use super::requirements::Requirements;
use super::target::Target;
use super::uv_settings::UvSettings;
use super::{layout, pip, scratch};
use crate::files;

pub(super) const LABEL: &str = "installing Python packages";

pub(super) struct Installer<'a> {
    pub programs: &'a Programs<'a>,
    /// It builds the packages that come as source.
    pub python: &'a Interpreter,
    pub target: &'a Target,
}

impl Installer<'_> {
    pub(super) fn install(&self, list: &Requirements, site: &Path) -> Result<(), Problem> {
        if list.is_empty() {
            return Ok(());
        }
        let Some(options) = self.target.uv_options() else { return pip::install(self, list, site) };
        if self.programs.uv.is_none() {
            return pip::install(self, list, site);
        }

        let scratch = scratch()?;
        let run = |more: &[&str]| {
            let mut uv = self.uv("install", list, scratch.path())?;
            // Links would let a later change of modes reach into uv's cache.
            uv.args(["--link-mode=copy", "--no-compile-bytecode", "--target"])
                .arg(site)
                .args(&options)
                .args(more);
            self.refresh_local_packages(list, &mut uv);
            if list.pyproject.is_some() {
                uv.arg("--no-editable");
            }
            self.programs.tools.run(LABEL, &mut uv, &self.hint())
        };
        if list.is_complete {
            run(&["--no-deps"])?;
        } else if !self.prefers_wheels(list) || run(&["--only-binary=:all:"]).is_err() {
            run(&[])?;
        }
        layout::tidy(site)
    }

    /// uv's cache knows a file in a folder of wheels by its name, so it misses that one was built again.
    fn refresh_local_packages(&self, list: &Requirements, uv: &mut Command) {
        let settings = UvSettings::read(self.programs.project);
        // uv refuses to refresh when it is offline, but reads the file again to reinstall it.
        let verb = if settings.is_offline { "reinstall" } else { "refresh" };
        for name in list.indexes.over(&self.programs.pip_settings).over(&settings.wheels).local_packages() {
            uv.arg(format!("--{verb}-package={name}"));
        }
    }

    /// Where the version is open, one with a wheel for the machines is better than a newer one that must be compiled.
    /// With several indexes, that would pass over a private package that comes as source for a namesake's wheel.
    fn prefers_wheels(&self, list: &Requirements) -> bool {
        let indexes = list.indexes.over(&self.programs.pip_settings);
        list.options.is_empty() && !indexes.has_several()
    }

    /// Prepares `uv pip VERB` for `list`, whose files it writes into `scratch`.
    pub(super) fn uv(&self, verb: &str, list: &Requirements, scratch: &Path) -> Result<Command, Problem> {
        let mut uv = self.programs.uv_for(&format!("installing packages for {}", self.target.describe()))?;
        uv.args(["pip", verb, "--quiet", "--color=never", "--python"]).arg(&self.python.path);
        let mut indexes = list.indexes.over(&self.programs.pip_settings);
        indexes.put_pypi_last();
        indexes.configure_uv(&mut uv);
        if list.indexes.main.is_some() || list.pylock.is_some() {
            // uv would rank its own settings above the list's index. A pylock.toml names none for the tools of builds.
            uv.envs(indexes.main.iter().map(|address| ("UV_DEFAULT_INDEX", address)));
        }
        if let Some(text) = &list.pylock {
            let file = scratch.join("pylock.toml");
            files::write(&file, text.as_bytes())?;
            uv.arg("-r").arg(file);
            return Ok(uv);
        }

        if list.is_complete {
            // In the project, its `override-dependencies` would replace locked versions.
            uv.current_dir(scratch);
        }
        if list.pyproject.is_none() {
            uv.arg("--no-sources");
        }
        if list.pyproject.is_none() && indexes.has_several() {
            // Lists for pip count on the next index being asked for a version that the first one lacks.
            uv.arg("--index-strategy=unsafe-first-match");
        }
        let written = write_list(list, &indexes, scratch)?;
        for file in list.pyproject.iter().chain([&written]) {
            if verb == "install" {
                uv.arg("-r");
            }
            uv.arg(file);
        }
        Ok(uv)
    }

    pub(super) fn hint(&self) -> String {
        format!(
            "correct the list of packages: one with native code needs a wheel for {}, or a deployment from such a machine",
            self.target.describe()
        )
    }
}

/// Writes `list` into `scratch`, and returns its file.
pub(super) fn write_list(list: &Requirements, indexes: &Indexes, scratch: &Path) -> Result<PathBuf, Problem> {
    let mut lines = indexes.lines();
    lines.extend_from_slice(&list.options);
    lines.extend_from_slice(&list.packages);
    if !list.constraints.is_empty() {
        files::write(&scratch.join("constraints.txt"), list.constraints.join("\n").as_bytes())?;
        lines.push("-c constraints.txt".to_owned());
    }
    let file = scratch.join("requirements.txt");
    files::write(&file, lines.join("\n").as_bytes())?;
    Ok(file)
}

//! Finds Python, uv and the tools of lock files on this computer. A tool that is missing is fetched into the cache.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use groundswell_release::problem::Problem;
use serde::Deserialize;

use super::indexes::Indexes;
use super::installer::Installer;
use super::requirements::Requirements;
use super::target::Target;
use super::versions::{Version, Wishes, numbers};
use super::{layout, pip, refusal};
use crate::cache::{self, Key};
use crate::context::Context;
use crate::runtime::Runtime;
use crate::tools::Tools;

/// The versions of uv whose options are relied on.
const UV_PACKAGE: &str = "uv>=0.14,<0.15";
const UV_VERSION_MIN: [u32; 2] = [0, 14];
const DESCRIBE_PYTHON: &str = "import json, os, sys; print(json.dumps(dict(path=sys.executable, \
    version=sys.version_info[:3], system=sys.platform, processor=os.uname().machine)))";

/// A Python on this computer.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Interpreter {
    pub path: PathBuf,
    pub version: Version,
    pub system: String,
    pub processor: String,
}

impl Interpreter {
    fn at(program: &str, folder: &Path) -> Option<Self> {
        serde_json::from_str(&ask(command(program, folder).args(["-I", "-c", DESCRIBE_PYTHON]))?).ok()
    }
}

/// The tool that a lock file belongs to.
pub(super) struct Manager {
    pub name: &'static str,
    /// Arguments that succeed if the user's own copy can export.
    pub probe: &'static [&'static str],
    pub packages: &'static [&'static str],
}

pub(super) struct Programs<'a> {
    pub project: &'a Path,
    pub tools: &'a Tools,
    /// The user's `python3`, or the shipped one if that runs here.
    pub python: Interpreter,
    pub pip_settings: Indexes,
    /// `None` if it is neither installed nor to be had, as on a computer without a network.
    pub uv: Option<PathBuf>,
}

impl<'a> Programs<'a> {
    pub(super) fn find(context: &Context<'a>) -> Result<Self, Problem> {
        let mut programs = Self::without_uv(context.project, context.tools)?;
        programs.uv = programs.find_uv();
        if let Some(shipped) = context.runtime.and_then(Runtime::local_program)
            && let Some(python) = Interpreter::at(&shipped.to_string_lossy(), context.project)
        {
            programs.python = python;
        }
        Ok(programs)
    }

    pub(super) fn without_uv(project: &'a Path, tools: &'a Tools) -> Result<Self, Problem> {
        // pyenv's python3 fails in a project whose .python-version it lacks.
        let python =
            Interpreter::at("python3", project).or_else(|| Interpreter::at("python3", Path::new("/")));
        let python =
            python.ok_or_else(|| refusal("installing Python packages needs python3", "install it here"))?;
        let pip_settings = Indexes::of_pip(&list_pip_settings(&python, tools)?, project);
        Ok(Self { project, tools, python, pip_settings, uv: None })
    }

    fn find_uv(&self) -> Option<PathBuf> {
        let Some(printed) = ask(command("uv", self.project).arg("--version")) else { return self.fetch_uv() };
        let version = numbers(printed.trim_start_matches("uv "));
        if version[..] >= UV_VERSION_MIN[..] {
            return Some("uv".into());
        }
        // An older one knows most of the options, and names one that it does not.
        self.fetch_uv().or_else(|| Some("uv".into()))
    }

    fn fetch_uv(&self) -> Option<PathBuf> {
        let mut key = Key::default();
        key.add(UV_PACKAGE);
        key.add(&self.python.processor);
        let fetched = cache::folder("python-tools", &key, |folder| {
            let mut pip = pip::command(self, "install");
            pip.args(["--retries=1", "--only-binary=:all:", "--no-compile", UV_PACKAGE, "--target"])
                .arg(folder);
            self.tools.run("fetching uv", &mut pip, "install uv")?;
            self.tools
                .observer
                .alert("fetched uv with pip into swell's cache, to install Python packages with");
            Ok(())
        });
        Some(fetched.ok()?.join("bin/uv"))
    }

    /// Prepares a run of uv in the project. `purpose` says what needs it, should it be missing.
    pub(super) fn uv_for(&self, purpose: &str) -> Result<Command, Problem> {
        let Some(path) = &self.uv else {
            let why = format!("{purpose} needs uv, which is not installed, and which pip could not fetch");
            return Err(refusal(
                why,
                format!("install uv here, or see why `pip download '{UV_PACKAGE}'` fails"),
            ));
        };
        let mut uv = command(path, self.project);
        uv.env("UV_PYTHON_DOWNLOADS", "never");
        // pip trusts the system's certificates, where a company's own are.
        uv.env("UV_SYSTEM_CERTS", "true");
        uv.env_remove("UV_FROZEN").env_remove("UV_LOCKED");
        Ok(uv)
    }

    /// Looks for an installed Python, given a version or a range.
    pub(super) fn find_python(&self, request: &str) -> Option<Interpreter> {
        let mut uv = self.uv_for("finding Python").ok()?;
        let path = ask(uv.args(["python", "find", "--no-project", "--system", "--", request]))?;
        Interpreter::at(path.trim(), self.project)
    }

    /// Prefers the machines' version, since only that can compile a package for them.
    pub(super) fn python_like(&self, target: &Target) -> Interpreter {
        let [major, minor, _] = target.python;
        if self.python.version.starts_with(&[major, minor]) {
            return self.python.clone();
        }
        self.find_python(&format!("{major}.{minor}")).unwrap_or_else(|| self.python.clone())
    }

    /// Prefers the user's Python, whose other packages the build may rely on. `theirs` is the machines' version.
    pub(super) fn python_for_build(
        &self,
        theirs: Option<&str>,
        wishes: &Wishes,
    ) -> Result<Interpreter, Problem> {
        if wishes.allow(self.python.version) {
            return Ok(self.python.clone());
        }
        let [major, minor, _] = self.python.version;
        let newer = format!(">={major}.{}", minor + 1);
        let mut others =
            theirs.into_iter().chain([newer.as_str()]).filter_map(|request| self.find_python(request));
        others.find(|python| wishes.allow(python.version)).ok_or_else(|| {
            refusal(
                "this computer has no Python that the project allows",
                "install one here, as with `uv python install`",
            )
        })
    }

    /// Returns the folder into which a manager was fetched, or `None` if the user's own will do.
    pub(super) fn provide(&self, manager: &Manager, lock: &str) -> Result<Option<PathBuf>, Problem> {
        let Manager { name, probe, packages } = *manager;
        if ask(command(name, self.project).args(probe)).is_some() {
            return Ok(None);
        }
        let mut key = Key::default();
        key.add(format!("{packages:?} {:?}", self.python));
        let fetched = cache::folder("python-tools", &key, |folder| {
            // The project's indexes and overrides have no say in its tools.
            let apart = Programs {
                project: folder,
                tools: self.tools,
                python: self.python.clone(),
                pip_settings: self.pip_settings.without_required_hashes(),
                uv: self.uv.clone(),
            };
            let installer = Installer {
                programs: &apart,
                python: &self.python,
                target: &Target::this_computer(&self.python),
            };
            installer.install(&Requirements::parse(&packages.join("\n"), folder)?, folder)?;
            self.tools
                .observer
                .alert(&format!("fetched {name} from pip's index into swell's cache, to read {lock} with"));
            Ok(())
        });
        fetched.map(Some).map_err(|error| {
            let why = format!("{lock} needs {name} to be read, and that could not be fetched: {}", error.why);
            refusal(why, format!("install {} here, or export a requirements.txt", packages.join(" and ")))
        })
    }

    /// Prepares a run of a manager. `fetched` is what `provide` has returned.
    pub(super) fn manager(&self, manager: &Manager, fetched: Option<&Path>) -> Command {
        let Some(folder) = fetched else { return command(manager.name, self.project) };
        let mut python = command(&self.python.path, self.project);
        // -S keeps out the user's packages, among which may be plugins for another version.
        python.arg("-S").arg(folder.join(layout::SCRIPTS).join(manager.name)).env("PYTHONPATH", folder);
        python
    }
}

/// Returns what `pip config list` prints. A pip.conf that cannot be read may name a private index, so it is an error.
fn list_pip_settings(python: &Interpreter, tools: &Tools) -> Result<String, Problem> {
    let outside = Path::new("/");
    if ask(command(&python.path, outside).args(["-c", "import pip"])).is_some() {
        let mut pip = command(&python.path, outside);
        pip.args(["-m", "pip", "config", "list"]).env("PIP_QUIET", "0").env("PIP_USER", "false");
        let printed = tools.output("reading pip's settings", &mut pip, "correct pip.conf")?;
        return Ok(String::from_utf8_lossy(&printed).into_owned());
    }
    // The environments that uv makes have no pip.
    if let Some(printed) = ask(command("pip3", outside).args(["config", "list"])) {
        return Ok(printed);
    }
    let mut lines = Vec::new();
    for (name, value) in std::env::vars_os() {
        if let Some(name) = name.to_string_lossy().strip_prefix("PIP_") {
            lines.push(format!(":env:.{}={}", name.to_lowercase().replace('_', "-"), value.display()));
        }
    }
    Ok(lines.join("\n"))
}

pub(super) fn command(program: impl AsRef<OsStr>, folder: &Path) -> Command {
    Tools::command(&program.as_ref().to_string_lossy(), folder)
}

/// Returns what a program prints, or `None` if it is missing or fails.
fn ask(command: &mut Command) -> Option<String> {
    let output = command.output().ok()?;
    if !output.status.success() {
        return None;
    }
    String::from_utf8(output.stdout).ok()
}

//! A project's folder, and how the files of a release are made of it: see `[build]` in its definition.

mod files;
pub(crate) mod git;
mod node;
mod python;
pub(crate) mod recognition;
mod requirements;
mod tools;

use std::path::{Path, PathBuf};

use groundswell_api::calls::Platform;
use groundswell_release::definition::{Build, Definition, Dependencies, read_text};
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;

use self::tools::Tools;
use crate::failure::{CliError, Code};
use crate::screen::Screen;

const UNBUILT: &str = "nothing was deployed";

pub(crate) struct Project {
    pub(crate) folder: PathBuf,
    pub(crate) definition: Definition,
    text: String,
}

#[derive(Default)]
pub(crate) struct Made {
    /// What is in the folder and no part of the program, such as the fleet directory.
    pub(crate) set_aside: Vec<PathBuf>,
    pub(crate) warnings: Vec<String>,
}

impl Project {
    pub(crate) fn open(folder: &Path, definition: Option<&Path>) -> Result<Self, CliError> {
        let file = definition.map_or_else(|| folder.join(DEFINITION_FILE), Path::to_owned);
        if definition.is_none() && !file.exists() {
            let todo =
                if folder.is_dir() { "write one with `swell init`" } else { "check the folder's name" };
            return Err(CliError::new(
                Code::NotFound,
                UNBUILT,
                format!("there is no {}", file.display()),
                todo,
            ));
        }
        let text = read_text(&file)?;
        let definition = Definition::parse(&text).map_err(|mistakes| {
            let why = mistakes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
            CliError::new(Code::BadInput, format!("cannot use {}", file.display()), why, "correct it")
        })?;
        let folder = folder.canonicalize().map_err(|error| Problem::reading(folder, &error))?;
        Ok(Self { folder, definition, text })
    }

    /// Whether its files depend on what the machines are.
    pub(crate) fn needs_platforms(&self) -> bool {
        self.definition
            .build
            .as_ref()
            .is_some_and(|build| build.command.is_some() || build.dependencies.is_some())
    }

    /// Fills the new folder `tree`. `platforms` are those of the machines, each once.
    pub(crate) fn make(&self, tree: &Path, platforms: &[Platform], screen: Screen) -> Result<Made, CliError> {
        let none = Build::default();
        let (build, tools) = (self.definition.build.as_ref().unwrap_or(&none), Tools::new(screen));
        let mut made = Made::default();
        std::fs::create_dir(tree).map_err(|error| Problem::writing(tree, &error))?;
        if let Some(line) = &build.command {
            let mut command = Tools::command("sh", &self.folder);
            command.args(["-ec", line]).env("SWELL_OUTPUT", tree).env("GOOS", "linux");
            command.envs(platforms.first().map(|platform| ("GOARCH", go_name(&platform.processor))));
            tools.run("building", &mut command, "correct the project, or `command` in [build]")?;
        }
        made.set_aside = files::copy(&self.folder, build, tree)?;
        made.warnings.extend(made.set_aside.iter().filter(|path| files::is_env_file(path)).map(|path| {
            format!(
                "{} stays here, since every machine could read it: use [environment], or `swell secret set`",
                path.display()
            )
        }));
        match build.dependencies {
            Some(Dependencies::Python) => {
                made.warnings.extend(python::install(&self.folder, &build.add, platforms, tree, &tools)?);
            }
            Some(Dependencies::Node) => {
                made.warnings.extend(node::install(&build.add, platforms, tree, &tools)?);
            }
            None if platforms.iter().any(|one| one.processor != platforms[0].processor) => {
                made.warnings.push(format!(
                    "it is built for {}, and some machines have another processor: deploy to each kind with --class",
                    platforms[0].processor
                ));
            }
            None => {}
        }
        files::write(&tree.join(DEFINITION_FILE), self.text.as_bytes(), false)?;
        files::open_to_all(tree, &self.folder).map_err(|error| Problem::writing(tree, &error))?;
        Ok(made)
    }
}

fn go_name(processor: &str) -> &str {
    match processor {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "i386" | "i686" => "386",
        arm if arm.starts_with("armv") => "arm",
        other => other,
    }
}

fn missing_on_machines(program: &str) -> CliError {
    let why = format!("a machine that it is for has no {program}");
    let todo = format!("install {program} there, or choose other machines with --environment or --class");
    CliError::new(Code::Refused, UNBUILT, why, todo)
}

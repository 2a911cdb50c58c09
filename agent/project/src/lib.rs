//! A project's folder, and how the files of a release are made of it: see `[build]` in its definition.

pub mod compose;
pub mod container;
mod files;
pub mod git;
pub mod image;
mod node;
mod python;
pub mod recognition;
mod requirements;
pub mod tools;

use std::path::{Path, PathBuf};

use groundswell_api::calls::Platform;
use groundswell_release::build::PlatformTree;
use groundswell_release::definition::{Build, Definition, Dependencies, read_text};
use groundswell_release::platforms;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::Screen;

use self::image::{Fetched, Images, Wanted};
use self::tools::Tools;

const UNBUILT: &str = "nothing was deployed";

pub struct Project {
    pub folder: PathBuf,
    pub definition: Definition,
    text: String,
}

#[derive(Default)]
pub struct Made {
    /// What is in the folder and no part of the program, such as the fleet directory.
    pub set_aside: Vec<PathBuf>,
    pub warnings: Vec<String>,
    /// One for all machines, or one for each platform.
    pub trees: Vec<PlatformTree>,
    pub image: Option<Fetched>,
}

/// The machines that a project is built for.
#[derive(Default)]
pub struct Targets {
    /// Each once.
    pub machines: Vec<Platform>,
    pub platforms: Wanted,
}

/// Gives a new folder for the files of a platform.
pub type NewTree<'a> = &'a dyn Fn(&str) -> PathBuf;

impl Project {
    pub fn open(folder: &Path, definition: Option<&Path>) -> Result<Self, CliError> {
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
        // A probe may mean a port that only the image names.
        let with_port = |mistakes| match Definition::parse_in(&format!("{text}\n[ports]\nhttp = 80"), folder)
        {
            Ok(read) if read.container().is_some() => Ok(Definition { ports: Vec::new(), ..read }),
            _ => Err(mistakes),
        };
        let definition = Definition::parse_in(&text, folder).or_else(with_port).map_err(|mistakes| {
            let why = mistakes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
            CliError::new(Code::BadInput, format!("cannot use {}", file.display()), why, "correct it")
        })?;
        let folder = folder.canonicalize().map_err(|error| Problem::reading(folder, &error))?;
        Ok(Self { folder, definition, text })
    }

    /// Whether its files depend on what the machines are.
    pub fn needs_platforms(&self) -> bool {
        let build = self.definition.build.as_ref();
        self.definition.container().is_some()
            || build.is_some_and(|build| build.command.is_some() || build.dependencies.is_some())
    }

    pub fn make(
        &self,
        name: &str,
        mut targets: Targets,
        new_tree: NewTree<'_>,
        screen: Screen,
    ) -> Result<Made, CliError> {
        let listed = self.definition.build.iter().flat_map(|build| &build.platforms);
        targets.platforms.known.extend(listed.flat_map(|name| platforms::parse(name)));
        let tools = Tools::new(screen);
        if self.definition.container().is_some() {
            return container::make(self, name, &targets.platforms, new_tree, &Images::new(&tools, screen)?);
        }
        let has_command = self.definition.build.as_ref().is_some_and(|build| build.command.is_some());
        // Packages are chosen by what a machine says of itself.
        let can_build =
            |name: &&String| has_command || targets.machines.iter().any(|one| one.name() == **name);
        let names: Vec<&String> = targets.platforms.known.iter().filter(can_build).collect();
        let mut all = Made::default();
        for name in names.iter().map(|name| name.as_str()).chain(names.is_empty().then_some("")) {
            let mut machines: Vec<Platform> =
                targets.machines.iter().filter(|one| one.name() == name).cloned().collect();
            if machines.is_empty() {
                machines.extend(
                    targets
                        .machines
                        .iter()
                        .map(|other| Platform { processor: processor_of(name).to_owned(), ..other.clone() }),
                );
            }
            let path = new_tree(name);
            let made = self.make_one((&path, name), &machines, &tools)?;
            all.warnings.extend(made.warnings);
            all.set_aside = made.set_aside;
            all.trees.push(PlatformTree {
                platform: if names.len() > 1 { name.to_owned() } else { String::new() },
                path,
            });
        }
        Ok(all)
    }

    /// Runs the build's `command`, if it has one.
    fn run_command(&self, tree: &Path, platform: &str, tools: &Tools) -> Result<(), CliError> {
        let Some(line) = self.definition.build.as_ref().and_then(|build| build.command.as_ref()) else {
            return Ok(());
        };
        let mut command = Tools::command("sh", &self.folder);
        command.args(["-ec", line]).env("SWELL_OUTPUT", tree).env("GOOS", "linux");
        if !platform.is_empty() {
            let (family, variant) = platform.split_once("/v").unwrap_or((platform, ""));
            command
                .env("SWELL_PLATFORM", platform)
                .env("DOCKER_DEFAULT_PLATFORM", format!("linux/{platform}"));
            command.env("GOARCH", family).envs((!variant.is_empty()).then_some(("GOARM", variant)));
        }
        tools.run("building", &mut command, "correct the project, or `command` in [build]")
    }

    /// Fills the new folder `tree`. `platforms` are the kinds of machine that get it.
    fn make_one(
        &self,
        (tree, platform): (&Path, &str),
        platforms: &[Platform],
        tools: &Tools,
    ) -> Result<Made, CliError> {
        let none = Build::default();
        let build = self.definition.build.as_ref().unwrap_or(&none);
        let mut made = Made::default();
        std::fs::create_dir(tree).map_err(|error| Problem::writing(tree, &error))?;
        self.run_command(tree, platform, tools)?;
        made.set_aside = files::copy(&self.folder, build, tree)?;
        made.warnings.extend(made.set_aside.iter().filter(|path| files::is_env_file(path)).map(|path| {
            format!(
                "{} stays here, since every machine could read it: use [environment], or `swell secret set`",
                path.display()
            )
        }));
        match build.dependencies {
            Some(Dependencies::Python) => {
                made.warnings.extend(python::install(&self.folder, &build.add, platforms, tree, tools)?);
            }
            Some(Dependencies::Node) => {
                made.warnings.extend(node::install(&build.add, platforms, tree, tools)?);
            }
            None => {}
        }
        files::write(&tree.join(DEFINITION_FILE), self.text.as_bytes(), false)?;
        files::open_to_all(tree, &self.folder).map_err(|error| Problem::writing(tree, &error))?;
        Ok(made)
    }
}

/// As `uname -m` says it.
fn processor_of(platform: &str) -> &str {
    match platform {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        "arm/v7" => "armv7l",
        "arm/v6" => "armv6l",
        "386" => "i686",
        other => other,
    }
}

fn missing_on_machines(program: &str) -> CliError {
    let why = format!("a machine that it is for has no {program}");
    let todo = format!("install {program} there, or choose other machines with --ring or --class");
    CliError::new(Code::Refused, UNBUILT, why, todo)
}

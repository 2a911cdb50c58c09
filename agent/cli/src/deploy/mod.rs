//! `swell deploy`: builds a project, and signs, publishes and follows its release.
//!
//! It keeps nothing between runs. What has changed, the base for a delta and the audience all come from the fleet.

mod changes;
mod code;
mod compose;
mod overview;
mod parts;
pub(crate) mod removal;
mod session;
mod shipping;
mod values;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use groundswell_project::{Made, Project, Targets};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::build::PlatformTree;
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;

use self::parts::{Parts, definition_of, version_of};
use self::session::{Session, parse_fleet};
use crate::context::Context;
use crate::options::{AudienceArgs, parse_note};
use crate::release::build_args::{parse_lane, parse_version};
use crate::secrets_key::SecretsKeyArgs;
use crate::settings::folder::FolderArgs;

const UNDEPLOYED: &str = "nothing was deployed";

/// Builds a project, rolls it out, and follows that to its end
#[derive(Args, Debug)]
#[command(after_help = "Exits with 0 when it is done, and with 1 when it was stopped.
Exits with 8 when it waits for signatures, an approval or a window. Ctrl-C leaves the rollout running.

EXAMPLES:
  swell deploy
  swell deploy ./shop --dry-run
  swell deploy --definition compose.prod.yaml --class db
  swell deploy --ring staging
  swell deploy --ring production --same-as staging
  swell deploy --yes --key release.key --agent ssh://web-1   # with $SWELL_FLEET")]
pub struct DeployArgs {
    /// The project's folder
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// The version [default: the image's tag, else from git]
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    release_version: Option<String>,
    /// Build nothing, and release the bytes that are done in this environment
    #[arg(long, value_name = "ENVIRONMENT", conflicts_with = "release_version")]
    same_as: Option<String>,
    /// How it is built and run [default: component.toml in the folder, else its Compose file]
    #[arg(long, value_name = "FILE")]
    definition: Option<PathBuf>,
    /// The component, or the Compose project [default: `name` in the definition]
    #[arg(long, value_parser = ComponentName::new)]
    component: Option<ComponentName>,
    #[command(flatten)]
    fleet: FleetArgs,
    #[command(flatten)]
    secrets_key: SecretsKeyArgs,
}

/// Where a release goes, and how.
#[derive(Args, Debug)]
struct FleetArgs {
    #[command(flatten)]
    audience: AudienceArgs,
    /// For all machines [default: for those that its last release was for]
    #[arg(long, conflicts_with_all = ["zone", "ring", "class", "label"])]
    everywhere: bool,
    /// The rollout plan [default: one in which requests decide as soon as they can]
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// critical, high, normal or low [default: the plan's]
    #[arg(long, value_parser = parse_lane)]
    lane: Option<Lane>,
    /// A short description of the release
    #[arg(long, value_name = "TEXT", value_parser = parse_note)]
    note: Option<String>,
    /// Paths that used to succeed are meant to be refused or gone, so that does not stop the rollout
    #[arg(long)]
    allow_refusals: bool,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Return once it is published
    #[arg(long)]
    detach: bool,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Go on although nothing has changed, another rollout is under way, or something looks unintended
    #[arg(long)]
    force: bool,
    /// The fleet's id, where there is no fleet directory [default: $SWELL_FLEET]
    #[arg(long, value_name = "ID", value_parser = parse_fleet)]
    fleet: Option<FleetId>,
}

pub(crate) fn run(args: &DeployArgs, context: &Context) -> Result<ExitCode, CliError> {
    if args.same_as.is_some() && args.fleet.audience.select().rings.is_empty() {
        let todo = "name that with --ring";
        return Err(CliError::new(
            Code::Usage,
            UNDEPLOYED,
            "--same-as does not say where it should go",
            todo,
        ));
    }
    if let Some(file) = args.compose_file() {
        return compose::run(args, file.as_deref(), context);
    }
    // Releasing again what the fleet has takes no project.
    let needs_none =
        args.same_as.is_some() && args.component.is_some() && !args.folder.join(DEFINITION_FILE).exists();
    let project =
        (!needs_none).then(|| Project::open(&args.folder, args.definition.as_deref())).transpose()?;
    let name = args.component.clone().or_else(|| project.as_ref()?.definition.name.clone());
    let name = &name.ok_or_else(|| {
        CliError::new(
            Code::BadInput,
            UNDEPLOYED,
            "the definition has no name",
            "write name = \"web\" at its top, or add --component",
        )
    })?;
    let has_images = project.as_ref().is_some_and(|project| project.definition.container().is_some());
    let session = &Session::open(&args.fleet, &args.folder, has_images, context)?;
    let mut parts = Parts::new(session, &args.fleet, session.audience(&args.fleet, name)?);
    match (&args.same_as, &project) {
        (Some(environment), _) => args.add_same(&mut parts, name, environment)?,
        (None, Some(project)) if project.definition.is_settings() => {
            let settings = FolderArgs::at(&args.folder, Some(name.clone())).open(&session.context)?;
            parts.add_settings(&settings, |build| build.secrets_key = args.secrets_key.clone())?;
        }
        (None, Some(project)) => args.add_project(&mut parts, name, project)?,
        (None, None) => {}
    }
    shipping::ship(&parts, name.as_str())
}

impl DeployArgs {
    /// Set if it is a Compose project: to the file that is named, if one is.
    fn compose_file(&self) -> Option<Option<PathBuf>> {
        match &self.definition {
            Some(file) => file
                .extension()
                .is_some_and(|ending| ending == "yaml" || ending == "yml")
                .then(|| Some(file.clone())),
            None if self.folder.join(DEFINITION_FILE).exists() => None,
            None => groundswell_project::compose::file_in(&self.folder).map(|_| None),
        }
    }

    fn add_project(
        &self,
        parts: &mut Parts<'_>,
        name: &ComponentName,
        project: &Project,
    ) -> Result<(), CliError> {
        let session = parts.session;
        parts.refuse_taken_port(name, &project.definition)?;
        let targets = if project.needs_platforms() {
            session.targets(name, &parts.audience)?
        } else {
            Targets::default()
        };
        self.add_settings(parts, &project.definition)?;
        let made = project.make(name.as_str(), targets, &|_| session.new_tree(), session.context.screen)?;
        self.add_made(parts, name, (made, &project.folder))
    }

    fn add_made(
        &self,
        parts: &mut Parts<'_>,
        name: &ComponentName,
        made: (Made, &Path),
    ) -> Result<(), CliError> {
        parts.add_made(name, made, self.release_version.as_ref(), |build| {
            build.secrets_key = self.secrets_key.clone();
        })
    }

    fn add_same(
        &self,
        parts: &mut Parts<'_>,
        name: &ComponentName,
        environment: &str,
    ) -> Result<(), CliError> {
        let (release, builds) = parts.done_in(name, environment)?;
        let progress = ProgressDisplay::new(parts.session.context.screen);
        let manifest = &release.manifest;
        let mut trees = Vec::new();
        for (platform, files) in builds {
            let path = parts.session.new_tree();
            let show = |done| {
                progress.set_bytes("fetching its files", done, Some(files.tree.bytes()));
            };
            files.write(&path, None, &code::cached(&files), &show).map_err(|error| {
                Problem::local(
                    UNDEPLOYED,
                    format!("{name} {} was not fetched: {error}", manifest.version),
                    "try again",
                )
            })?;
            trees.push(PlatformTree { platform, path });
        }
        drop(progress);
        let definition = definition_of(manifest).unwrap_or_default();
        parts.refuse_taken_port(name, &definition)?;
        self.add_settings(parts, &definition)?;
        let added = parts.add_code(name, trees, |digest, build, _| {
            build.release_version = manifest.version.clone();
            build.kind = Some(manifest.kind);
            build.no_definition = manifest.definition.is_none();
            build.note = self.fleet.note.clone().unwrap_or_else(|| manifest.note.clone());
            let other = || {
                CliError::new(
                    Code::Local,
                    UNDEPLOYED,
                    "this disk does not keep its files as they were",
                    "set $TMPDIR to one that tells upper case from lower",
                )
            };
            (digest == manifest.tree).then_some(()).ok_or_else(other)
        });
        added.map(drop)
    }

    /// Those in the project's folder that the definition reads.
    fn add_settings(&self, parts: &mut Parts<'_>, definition: &Definition) -> Result<(), CliError> {
        let session = parts.session;
        for folder in FolderArgs::inside(&self.folder) {
            let settings = folder.open(&session.context)?;
            let name = settings.component()?;
            if !definition.config.contains(&name) {
                let path = settings.path.display();
                parts.warnings.push(format!("the settings in {path} stay here: they go with it once its definition has config = [\"{name}\"]"));
                continue;
            }
            let count = parts.built.len();
            let version = version_of(&settings);
            parts.add_settings(&settings, |build| build.secrets_key = self.secrets_key.clone())?;
            let is_tried =
                session.node.rollouts.iter().any(|one| one.component == name && one.version == version);
            if let Some(environment) =
                self.same_as.as_ref().filter(|_| parts.built.len() > count && !is_tried)
            {
                parts.warnings.push(format!("{name} has changed since it was deployed to {environment}"));
            }
        }
        Ok(())
    }
}

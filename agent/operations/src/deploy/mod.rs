//! `swell deploy`: builds a project, and signs, publishes and follows its release.
//!
//! It keeps nothing between runs. What has changed, the base for a delta and the audience all come from the fleet.
//! A [`Session`] holds what is known of the fleet, [`Parts`] gathers a release for each component that has changed, and
//! [`roll_out`] takes them to the machines.

mod certificates;
mod changes;
mod code;
mod compose;
mod homes;
mod hosts;
mod in_turn;
mod ingress;
mod keepers;
mod overview;
mod parts;
mod ports;
mod present_images;
mod processes;
mod publication;
pub mod removal;
mod same_as;
mod session;
mod settings;
mod shared_volumes;
mod snapshots;
mod takeover;
pub mod upgrade;
mod values;
pub mod variables;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use groundswell_application::plan::deploy::UNDEPLOYED;
use groundswell_project::{Project, Targets};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;

use self::parts::Parts;
use self::publication::roll_out;
use self::session::{ScratchLocation, Session, parse_fleet};
use crate::context::Context;
use crate::options::{AudienceArgs, parse_note};
use crate::options::{parse_lane, parse_version};
use crate::secrets_key::SecretsKey;
use crate::settings::folder::FolderArgs;

/// Builds a project, rolls it out, and waits for the result
#[derive(Args, Debug)]
#[command(after_help = "Exits with 0 when the rollout is done, and with 1 when it was stopped.
Exits with 8 when it waits for signatures, an approval or a window, or when a host is not served yet.
Ctrl-C leaves the rollout running.

EXAMPLES:
  swell deploy
  swell deploy ./shop --dry-run
  swell deploy --definition compose.prod.yaml --class db
  swell deploy --service web
  swell deploy --ring staging
  swell deploy --ring production --same-as staging
  swell deploy --yes --key release.key --agent ssh://web-1   # with $SWELL_FLEET")]
pub struct DeployArgs {
    /// The project's directory
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// The version [default: the image's tag, else from git]
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    release_version: Option<String>,
    /// Do not build; deploy the same files that were rolled out in this environment
    #[arg(long, value_name = "ENVIRONMENT", conflicts_with = "release_version")]
    same_as: Option<String>,
    /// The definition of how to build and run it [default: component.toml in the directory, else its Compose file]
    #[arg(long, value_name = "FILE")]
    definition: Option<PathBuf>,
    /// The component, or the Compose project [default: `name` in the definition]
    #[arg(long, value_parser = ComponentName::new)]
    component: Option<ComponentName>,
    /// Only this service of the Compose project; may be repeated
    #[arg(long, value_name = "NAME", conflicts_with = "take_over")]
    service: Vec<String>,
    #[command(flatten)]
    fleet: FleetArgs,
    #[command(flatten)]
    secrets_key: SecretsKey,
    #[command(flatten)]
    takeover: takeover::TakeoverArgs,
}

/// Where a release goes, and how.
#[derive(Args, Debug, Default)]
struct FleetArgs {
    #[command(flatten)]
    audience: AudienceArgs,
    /// Deploy to all machines, or with --ring to all of that environment [default: the same machines as its last release]
    #[arg(long, conflicts_with_all = ["zone", "class", "label"])]
    everywhere: bool,
    /// The rollout plan [default: one whose trials finish as soon as enough requests have been served]
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// The release's priority: critical, high, normal or low [default: the plan's]
    #[arg(long, value_parser = parse_lane)]
    lane: Option<Lane>,
    /// A short description of the release
    #[arg(long, value_name = "TEXT", value_parser = parse_note)]
    note: Option<String>,
    /// Do not stop the rollout if paths that used to succeed are now refused or not found
    #[arg(long)]
    allow_refusals: bool,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Exit once the release is published, without waiting for the rollout
    #[arg(long)]
    detach: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Deploy even if nothing has changed, another rollout is in progress, or something looks unintended
    #[arg(long)]
    force: bool,
    /// The fleet's id, if there is no fleet directory [default: $SWELL_FLEET]
    #[arg(long, value_name = "ID", value_parser = parse_fleet)]
    fleet: Option<FleetId>,
}

impl FleetArgs {
    fn names_audience(&self) -> bool {
        self.everywhere || !self.audience.select().is_everybody()
    }
}

pub fn run(args: &DeployArgs, context: &Context) -> Result<ExitCode, Problem> {
    let Some(environment) = &args.same_as else { return deploy(args, context) };
    if args.fleet.audience.select().rings.is_empty() {
        let why = "--same-as does not say where it should go";
        return Err(Problem::usage(UNDEPLOYED, why, "name that with --ring"));
    }
    deploy(args, context).map_err(|error| same_as::with_way_through(error, environment))
}

fn deploy(args: &DeployArgs, context: &Context) -> Result<ExitCode, Problem> {
    if args.is_compose_project() {
        return compose::run(args, context);
    }
    if !args.service.is_empty() {
        let why = "--service is for a Compose project, and this is not one";
        return Err(Problem::usage(
            UNDEPLOYED,
            why,
            "leave it out, or name a Compose file with --definition",
        ));
    }

    let mut project = args.open_project()?;
    let name = args.component_name(project.as_ref())?;
    let may_be_large = project.as_ref().is_some_and(|project| !project.definition.is_settings());
    let scratch = if may_be_large { ScratchLocation::Cache } else { ScratchLocation::Temporary };
    let session = Session::open(&args.fleet, &args.folder, scratch, context)?;
    let audience = session.audience(&args.fleet, &name)?;
    let mut subjects = vec![Subject::new(&audience.rings, Some(&name))];
    for settings in project.iter().flat_map(|project| &project.definition.config) {
        subjects.push(Subject::new(&audience.rings, Some(settings)));
    }
    session.check_key_limits(&args.fleet, &subjects)?;

    let mut parts = Parts::new(&session, &args.fleet, &args.secrets_key, audience);
    if let Some(environment) = &args.same_as {
        parts.add_same(&name, environment, project.as_ref().map(|project| &project.definition), args)?;
    } else if let Some(project) = &mut project {
        args.add_project(&mut parts, &name, project)?;
    }
    parts.add_certificates(&args.folder)?;
    roll_out(&parts, name.as_str())
}

impl DeployArgs {
    fn is_compose_project(&self) -> bool {
        match &self.definition {
            Some(file) => file.extension().is_some_and(|ending| ending == "yaml" || ending == "yml"),
            None => {
                !self.has_definition_file() && groundswell_project::compose::file_in(&self.folder).is_some()
            }
        }
    }

    fn has_definition_file(&self) -> bool {
        self.folder.join(DEFINITION_FILE).exists()
    }

    fn open_project(&self) -> Result<Option<Project>, Problem> {
        // Releasing again what the fleet has takes no project.
        if self.same_as.is_some() && self.component.is_some() && !self.has_definition_file() {
            return Ok(None);
        }
        Ok(Some(Project::open(&self.folder, self.definition.as_deref())?))
    }

    fn component_name(&self, project: Option<&Project>) -> Result<ComponentName, Problem> {
        let defined = project.and_then(|project| project.definition.name.clone());
        self.component.clone().or(defined).ok_or_else(|| {
            let todo = "write name = \"web\" at its top, or add --component";
            Problem::bad_input(UNDEPLOYED, "the definition has no name", todo)
        })
    }

    /// Builds the project, and adds its settings and its code as far as they have changed.
    fn add_project(
        &self,
        parts: &mut Parts<'_>,
        name: &ComponentName,
        project: &mut Project,
    ) -> Result<(), Problem> {
        let session = parts.session;
        if project.definition.is_settings() {
            let settings = FolderArgs::at(&self.folder, Some(name.clone())).open(&session.context)?;
            return parts.add_settings(&settings, parts.secrets_key.clone());
        }

        parts.refuse_taken(name, &project.definition)?;
        let targets = if project.needs_platforms() {
            session.targets(name, &parts.audience)?
        } else {
            Targets::default()
        };
        parts.add_project_settings(&project.definition, self)?;

        let withheld = parts.add_variables_to_build(project, name)?;
        let outdated = crate::init::outdated_files(&self.folder);
        let output =
            project.make(name.as_str(), targets, &|_| session.new_tree(), session.context.observer.clone());
        let output = output.map_err(|mut error| {
            // An outdated script may be why the build has failed.
            for warning in &outdated {
                error.todo += &format!("; {warning}");
            }
            error
        })?;
        parts.warnings.extend(outdated);
        if let Some(image) = &output.image {
            parts.refuse_moved_tag(name, &project.definition, image)?;
        }
        withheld.refuse_use(project, &output.trees)?;
        parts.add_project_output(name, output, &project.folder, self.release_version.as_deref())
    }
}

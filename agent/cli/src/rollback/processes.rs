//! What a rollback does to an application's further processes: it leaves those that the target version had.

use std::path::Path;

use groundswell_explain::health::effects::Effects;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::CliError;
use groundswell_units::formatting::truncated_list;

use super::UNSIGNED;
use super::component::Component;
use super::step::Step;
use crate::applications::{is_taken, listed_processes, processes_of, running_processes};
use crate::catalog::predecessors::{Encrypted, Predecessors};
use crate::catalog::{Agent, definition_of};
use crate::daemon::Daemon;
use crate::deploy::removal::Removal;
use crate::options::AudienceArgs;
use crate::release::build::build_release;
use crate::release::build_args::BuildArgs;

const NAMES_SHOWN: usize = 12;

#[derive(Default)]
pub(super) struct Processes<'a> {
    /// The processes of the target version.
    pub(super) steps: Vec<Step<'a>>,
    /// Those of them that were dropped since.
    pub(super) returning: Vec<ComponentName>,
    /// These were added since.
    pub(super) ending: Vec<ComponentName>,
    /// Every process that the application has or had.
    pub(super) all: Vec<ComponentName>,
}

impl<'a> Processes<'a> {
    pub(super) fn of(main: &Step<'a>, daemon: &Daemon) -> Result<Self, CliError> {
        let application = &main.component.name;
        let agent = Agent { daemon, node: main.component.node };
        let listed =
            listed_processes(application, &definition_of(&main.target.manifest).unwrap_or_default())?;
        let running = running_processes(application, &main.audience, agent)?;

        let mut processes = Self::default();
        for name in listed.keys() {
            if !main.component.args.force && is_taken(name, application, &main.audience, agent)? {
                let why =
                    format!("{main} has the process {name}, and that is now the name of another component");
                return Err(
                    Problem::refused(UNSIGNED, why, "remove that one, or replace it with --force").into()
                );
            }
            processes.steps.push(step_with(main, name, daemon)?);
            processes.all.push(name.clone());
            if !running.contains(name) {
                processes.returning.push(name.clone());
            }
        }
        processes.ending = running.into_iter().filter(|name| !listed.contains_key(name)).collect();
        for release in processes_of(application, &main.audience, agent)? {
            processes.all.push(release.manifest.component.clone());
        }
        Ok(processes)
    }

    pub(super) fn add_effects(&self, effects: &mut Effects) {
        let names: Vec<_> = self.steps.iter().map(|step| &step.component.name).collect();
        if !names.is_empty() {
            effects
                .lines
                .push(format!("its other processes follow: {}", truncated_list(&names, NAMES_SHOWN)));
        }
        for step in &self.steps {
            step.add_downtime_of_process(effects);
        }
        if !self.ending.is_empty() {
            let names = truncated_list(&self.ending, NAMES_SHOWN);
            effects.push_downtime(format!("it removes {names}, which that version does not have"));
        }
    }
}

/// Takes a process to the release that came in one bundle with the main process's target.
fn step_with<'a>(main: &Step<'a>, name: &ComponentName, daemon: &Daemon) -> Result<Step<'a>, CliError> {
    let component = Component::read(name, main.component.args, main.component.fleet, daemon)?;
    let bundle = &main.target.manifest.bundle;
    let part =
        component.past.releases.iter().find(|release| bundle.is_some() && release.manifest.bundle == *bundle);
    let Some(part) = part else {
        let why = format!("the agent does not have the release of {name} that came with {main}");
        return Err(Problem::not_found(
            UNSIGNED,
            why,
            "ask another agent with --agent, or deploy that version again",
        )
        .into());
    };
    let target = component.past.named(&part.rollout.to_string(), &main.audience)?;
    Ok(Step { component, target, audience: main.audience.clone() })
}

/// Writes the unsigned removal of a process into `scratch`.
pub(super) fn draft_ending(
    process: &ComponentName,
    main: &Step<'_>,
    daemon: &Daemon,
    scratch: &Path,
) -> Result<ReleaseDirectory, CliError> {
    let Component { args, fleet, node, .. } = main.component;
    let mut context = fleet.context.clone();
    if !fleet.has_local_bundle {
        // A fleet directory that happens to be here is not this fleet's.
        context.directory = FleetDirectory::at(scratch);
    }
    let before = Predecessors::at(Agent { daemon, node }, process, &main.audience, &fleet.bundle);
    let build = Removal::of_process(process, &main.component.name).prepare(BuildArgs {
        // The parts of a bundle share their lane, and this is that of a rollback.
        lane: Some(Lane::High),
        audience: AudienceArgs::of(main.audience.clone()),
        out: Some(scratch.join(format!("{process}.release"))),
        encrypt: matches!(before.encrypted(|_| None), Encrypted::Yes(_)),
        secrets_key: args.secrets_key.clone(),
        ..BuildArgs::new(process.clone(), String::new(), scratch.join(format!("{process}.tree")))
    })?;
    Ok(build_release(&build, Some(daemon), &context)?.output.release)
}

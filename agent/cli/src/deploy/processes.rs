//! The parts of a deployment that are an application's further processes.
//!
//! Each is a release of the main process's very tree, with another definition in its manifest. So index, chunks and
//! deltas are the same blobs, and travel once. The tree has the whole `component.toml`, so all processes change
//! together. The main process goes first in the bundle, which holds the others back until its migration is done.

use std::collections::BTreeMap;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Process};
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::{CliError, Code};

use super::UNDEPLOYED;
use super::parts::Parts;
use super::removal::Removal;
use crate::applications::{is_taken, listed_processes, running_processes};
use crate::release::build_args::BuildArgs;

pub(super) type Processes = BTreeMap<ComponentName, Process>;

impl Parts<'_> {
    /// Refuses a name or a port that is another component's, for any process of the definition.
    pub(super) fn refuse_taken(&self, name: &ComponentName, definition: &Definition) -> Result<(), CliError> {
        if self.args.force {
            return Ok(());
        }
        for present in self.definitions_in_force(name) {
            if !present.is_removal()
                && let Some(application) = &present.application
            {
                let why = format!("{name} is a process of {application}");
                let todo = format!("deploy {application}, or choose another name");
                return Err(CliError::new(Code::Refused, UNDEPLOYED, why, todo));
            }
        }
        self.refuse_taken_port(name, definition)?;

        for (component, process) in listed_processes(name, definition)? {
            if is_taken(&component, name, &self.audience, self.session.agent())? {
                let why = format!("the fleet has a component {component} that is not a process of {name}");
                let todo = "give the process another name, or replace that component with --force";
                return Err(CliError::new(Code::Refused, UNDEPLOYED, why, todo));
            }
            self.refuse_taken_port(&component, &process.definition)?;
        }
        Ok(())
    }

    /// Adds the removal of each process that the fleet has, and that is no longer listed.
    pub(super) fn end_dropped(
        &mut self,
        application: &ComponentName,
        listed: &Processes,
    ) -> Result<(), CliError> {
        for component in running_processes(application, &self.audience, self.session.agent())? {
            if !listed.contains_key(&component) {
                self.add_removal(&Removal::of_process(&component, application))?;
            }
        }
        Ok(())
    }

    /// Adds the processes, after the main one that was built with `main`.
    pub(super) fn add_processes(&mut self, main: &BuildArgs, listed: &Processes) -> Result<(), CliError> {
        let session = self.session;
        let running = running_processes(&main.component, &self.audience, session.agent())?;
        let (kept, added): (Vec<_>, Vec<_>) =
            listed.keys().partition(|component| running.contains(component));
        for component in kept {
            self.add_process(main, component, &listed[component])?;
        }
        // A process that was renamed must not run twice. A new one goes last, since it has no version to go back to.
        self.end_dropped(&main.component, listed)?;
        for component in added {
            self.add_process(main, component, &listed[component])?;
        }
        Ok(())
    }

    fn add_process(
        &mut self,
        main: &BuildArgs,
        component: &ComponentName,
        process: &Process,
    ) -> Result<(), CliError> {
        let session = self.session;
        let file = session.path(&format!("{component}.toml"));
        std::fs::write(&file, process.released_text(component, &main.component))
            .map_err(|error| Problem::writing(&file, &error))?;

        let before = session.predecessors(component, &self.audience);
        let home = self.choose_home(component, &process.definition)?;
        let built = self.built.iter().find(|part| part.release.manifest().component == main.component);
        let args = BuildArgs {
            definition: Some(file),
            home,
            trees: main.trees.clone(),
            scratch_trees: main.scratch_trees.clone(),
            same_files: built.map(|part| Box::new(part.release.clone())),
            encrypt: main.encrypt,
            note: main.note.clone(),
            ..self.build_args(component, main.release_version.clone(), main.tree(), &before)
        };
        self.build(&args, &before)?;
        Ok(())
    }
}

//! The parts of a deployment that are an application's further processes.
//!
//! Each is a release of the main process's very tree, with another definition in its manifest. So index, chunks and
//! deltas are the same blobs, and travel once. The tree has the whole `component.toml`, so all processes change
//! together. The main process goes first in the bundle, which holds the others back until its migration is done.

use std::collections::BTreeMap;

use groundswell_application::plan::ProcessChanges;
use groundswell_application::plan::removal::Removal;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Process;
use groundswell_release::problem::Problem;

use super::parts::Parts;
use crate::release::build::Draft;

pub(super) type Processes = BTreeMap<ComponentName, Process>;

impl Parts<'_> {
    /// Adds the removal of each process that the fleet has, and that is no longer listed.
    pub(super) fn end_dropped(
        &mut self,
        application: &ComponentName,
        changes: &ProcessChanges,
    ) -> Result<(), Problem> {
        for component in &changes.ending {
            self.add_removal(&Removal::of_process(component, application, &self.audience))?;
        }
        Ok(())
    }

    /// Adds the processes, after the main one that was built with `main`.
    pub(super) fn add_processes(
        &mut self,
        main: &Draft,
        listed: &Processes,
        changes: &ProcessChanges,
    ) -> Result<(), Problem> {
        for component in &changes.kept {
            self.add_process(main, component, &listed[component])?;
        }
        self.end_dropped(&main.component, changes)?;
        for component in &changes.added {
            self.add_process(main, component, &listed[component])?;
        }
        Ok(())
    }

    fn add_process(
        &mut self,
        main: &Draft,
        component: &ComponentName,
        process: &Process,
    ) -> Result<(), Problem> {
        let session = self.session;
        let file = session.path(&format!("{component}.toml"));
        std::fs::write(&file, process.released_text(component, &main.component))
            .map_err(|error| Problem::writing(&file, &error))?;

        let before = session.predecessors(component, &self.audience);
        let home = self.choose_home(component, &process.definition)?;
        let draft = Draft {
            definition: Some(file),
            home,
            trees: main.trees.clone(),
            scratch_trees: main.scratch_trees.clone(),
            same_files: self.contents.directories.get(&main.component).cloned().map(Box::new),
            encrypt: main.encrypt,
            note: main.note.clone(),
            ..self.draft(component, main.version.clone(), main.tree(), &before)
        };
        self.build(&draft, &before)?;
        Ok(())
    }
}

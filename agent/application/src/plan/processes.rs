//! How an application's further processes change from one version to another.

use std::collections::BTreeMap;

use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Process};
use groundswell_release::problem::Problem;

use crate::application::Application;
use crate::fleet::Fleet;
use crate::release::Role;

/// They change in the order of the fields, after the main process, so that one which was renamed never runs twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessChanges {
    /// Both versions have these.
    pub kept: Vec<ComponentName>,
    pub ending: Vec<ComponentName>,
    pub added: Vec<ComponentName>,
}

impl ProcessChanges {
    pub(super) fn between(current: &Application<'_>, wanted: &BTreeMap<ComponentName, Process>) -> Self {
        let running = current.running_processes();
        let (kept, added) = wanted.keys().cloned().partition(|process| running.contains(process));
        let ending = running.into_iter().filter(|process| !wanted.contains_key(process)).cloned().collect();
        Self { kept, ending, added }
    }

    /// Returns those that run afterwards.
    pub fn wanted(&self) -> impl Iterator<Item = &ComponentName> {
        self.kept.iter().chain(&self.added)
    }
}

/// Returns the further processes that a definition lists, by their components.
pub fn listed_processes(
    application: &ComponentName,
    definition: &Definition,
) -> Result<BTreeMap<ComponentName, Process>, Problem> {
    let mut processes = BTreeMap::new();
    for (name, process) in &definition.processes {
        let name = format!("{application}-{name}");
        let component = ComponentName::new(&name).map_err(|why| {
            Problem::bad_input(format!("cannot name the process {name}"), why, "shorten it")
        })?;
        processes.insert(component, process.clone());
    }
    Ok(processes)
}

/// Whether these machines have the component as something else than a process of the application.
pub(super) fn is_taken(
    fleet: &Fleet,
    component: &ComponentName,
    application: &ComponentName,
    audience: &Select,
) -> bool {
    let own = Role::ProcessOf(application.clone());
    fleet.present(component, audience).iter().any(|release| !release.is_removal() && release.role() != own)
}

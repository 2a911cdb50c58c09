//! Finds the components that make up an application.
//!
//! Its main process is the component of its own name. Each further process is a component `APPLICATION-PROCESS`, whose
//! signed definition names the application. A name alone proves nothing: `shop-db` may be a component of its own.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::definition::{Definition, MAIN_PROCESS, Process};
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_terminal::failure::{CliError, Code};

use crate::catalog::{Agent, definition_of, is_removal, rollouts_of};

/// Returns the components that a typed name stands for on these machines, the main process first. An application's name
/// means all its processes, and `APPLICATION-main` the main one alone. Any other name is returned as it is.
pub(crate) fn resolve(
    name: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<Vec<ComponentName>, CliError> {
    let mut components = vec![single_process(name, agent.node)];
    components.extend(running_processes(name, audience, agent)?);
    Ok(components)
}

/// Returns the further processes that these machines have of an application.
pub(crate) fn running_processes(
    application: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<Vec<ComponentName>, CliError> {
    let mut components = Vec::new();
    for release in processes_of(application, audience, agent)? {
        if !is_removal(&release.manifest) {
            components.push(release.manifest.component.clone());
        }
    }
    components.dedup();
    Ok(components)
}

/// Returns the component for a command that takes one process. An application's name then means its main process.
pub(crate) fn single_process(name: &ComponentName, node: &Status) -> ComponentName {
    let is_known = |name: &ComponentName| rollouts_of(node, name).next().is_some();
    if !is_known(name)
        && let Some((application, MAIN_PROCESS)) = name.as_str().rsplit_once('-')
        && let Ok(application) = ComponentName::new(application)
        && is_known(&application)
    {
        return application;
    }
    name.clone()
}

/// Returns the releases of an application's further processes that these machines run or are on their way to, sorted by
/// component. The removal of a process is among them.
pub(crate) fn processes_of(
    application: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<Vec<PastRelease>, CliError> {
    let prefix = format!("{application}-");
    let components: BTreeSet<_> = agent.node.rollouts.iter().map(|rollout| &rollout.component).collect();
    let mut releases = Vec::new();
    for component in components.into_iter().filter(|component| component.as_str().starts_with(&prefix)) {
        releases.extend(removable_releases(component, audience, agent)?);
    }
    releases.retain(|release| application_of(&release.manifest).as_ref() == Some(application));
    Ok(releases)
}

/// Returns the present releases of a component, or else its last stopped ones.
pub(crate) fn removable_releases(
    component: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<Vec<PastRelease>, CliError> {
    let mut rollouts = audiences::present(agent.node, component, audience);
    if rollouts.is_empty() {
        // A first release that was stopped stays installed, and keeps its room, until it is removed.
        rollouts = audiences::newest_for_members(agent.node, component, audience, |_| true);
    }
    releases_of(rollouts, agent)
}

/// Returns the releases of a component that these machines run or are on their way to, the newest first.
pub(crate) fn present_releases(
    component: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<Vec<PastRelease>, CliError> {
    releases_of(audiences::present(agent.node, component, audience), agent)
}

fn releases_of(rollouts: Vec<&RolloutStatus>, agent: Agent<'_>) -> Result<Vec<PastRelease>, CliError> {
    let fleet = agent.daemon.bundle()?;
    let mut releases = Vec::new();
    for RolloutStatus { rollout, .. } in rollouts {
        let facts = match agent.daemon.request(async |client| client.release(*rollout).await) {
            Err(error) if error.code == Code::NotFound => continue,
            facts => facts?,
        };
        releases.extend(facts.into_iter().find_map(|fact| PastRelease::of(fact, &fleet)));
    }
    Ok(releases)
}

/// Returns the further processes that a definition lists, by their components.
pub(crate) fn listed_processes(
    application: &ComponentName,
    definition: &Definition,
) -> Result<BTreeMap<ComponentName, Process>, Problem> {
    let mut processes = BTreeMap::new();
    for (name, process) in &definition.processes {
        let component = ComponentName::new(&format!("{application}-{name}")).map_err(|why| {
            Problem::bad_input(
                format!("cannot name the process {application}-{name}"),
                why.to_string(),
                "shorten it",
            )
        })?;
        processes.insert(component, process.clone());
    }
    Ok(processes)
}

/// Whether these machines have the component as something else than a process of the application.
pub(crate) fn is_taken(
    component: &ComponentName,
    application: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<bool, CliError> {
    let is_foreign = |release: &PastRelease| {
        !is_removal(&release.manifest) && application_of(&release.manifest).as_ref() != Some(application)
    };
    Ok(present_releases(component, audience, agent)?.iter().any(is_foreign))
}

/// Returns the application, if the release is that of a further process.
pub(crate) fn application_of(manifest: &Manifest) -> Option<ComponentName> {
    definition_of(manifest)?.application
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::{rollout, status};

    use super::*;

    #[test]
    fn main_names_the_main_process_unless_a_component_is_called_so() {
        let node = status(vec![rollout("shop", 1), rollout("db", 2), rollout("db-main", 3)]);
        for (typed, meant) in [("shop-main", "shop"), ("db-main", "db-main"), ("mail-main", "mail-main")] {
            assert_eq!(single_process(&ComponentName::new(typed).unwrap(), &node).as_str(), meant);
        }
    }
}

//! Finds the components that make up an application.
//!
//! Its main process is the component of its own name. Each further process is a component `APPLICATION-PROCESS`, whose
//! signed definition names the application. A name alone proves nothing: `shop-db` may be a component of its own.

use std::collections::BTreeSet;

use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::definition::MAIN_PROCESS;
use groundswell_release::rollback::PastRelease;
use groundswell_terminal::failure::CliError;

use crate::catalog::{Agent, definition_of, is_removal, rollouts_of};

/// Returns the components that a typed name stands for on these machines, the main process first. An application's name
/// means all its processes, and `APPLICATION-main` the main one alone. Any other name is returned as it is.
pub(crate) fn resolve(
    name: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<Vec<ComponentName>, CliError> {
    let mut components = vec![single_process(name, agent.node)];
    for release in processes_of(name, audience, agent)? {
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
        releases.extend(present_releases(component, audience, agent)?);
    }
    releases.retain(|release| application_of(&release.manifest).as_ref() == Some(application));
    Ok(releases)
}

/// Returns the releases of a component that these machines run or are on their way to, the newest first.
pub(crate) fn present_releases(
    component: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<Vec<PastRelease>, CliError> {
    let fleet = agent.daemon.bundle()?;
    let mut releases = Vec::new();
    for RolloutStatus { rollout, .. } in audiences::present(agent.node, component, audience) {
        let facts = agent.daemon.request(async |client| client.release(*rollout).await)?;
        releases.extend(facts.into_iter().find_map(|fact| PastRelease::of(fact, &fleet)));
    }
    Ok(releases)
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

//! Finds the components that make up an application.
//!
//! Its main process is the component of its own name. Each further process is a component `APPLICATION-PROCESS`, whose
//! signed definition names the application. A name alone proves nothing: `shop-db` may be a component of its own.

use std::collections::BTreeSet;

use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::rollback::PastRelease;
use groundswell_terminal::failure::{CliError, Code};

use crate::catalog::{Agent, definition_of};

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

/// Returns the application, if the release is that of a further process.
pub(crate) fn application_of(manifest: &Manifest) -> Option<ComponentName> {
    definition_of(manifest)?.application
}

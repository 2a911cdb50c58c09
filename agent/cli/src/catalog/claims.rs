//! Finds the hosts that releases claim, and the machines behind each.

use std::collections::BTreeSet;

use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Site;
use groundswell_release::rollback::PastRelease;
use groundswell_terminal::failure::CliError;

use super::{Agent, definition_of};

/// One host of a release.
pub(crate) struct Claim {
    pub(crate) component: ComponentName,
    pub(crate) site: Site,
    /// The machines that serve it by this release. There is at least one.
    pub(crate) machines: Vec<Enrolment>,
}

pub(crate) fn of_release(manifest: &Manifest, node: &Status) -> Vec<Claim> {
    let Some(definition) = definition_of(manifest) else { return Vec::new() };
    let mut claims = Vec::new();
    for site in definition.sites(&manifest.select) {
        let machines: Vec<Enrolment> = audiences::members(node, &site.audience).cloned().collect();
        if !machines.is_empty() {
            claims.push(Claim { component: manifest.component.clone(), site, machines });
        }
    }
    claims
}

/// Returns the claims of one component's rollouts. The newest comes first, and takes its machines from the others.
pub(crate) fn of_rollouts(
    rollouts: &[&RolloutStatus],
    agent: Agent<'_>,
    fleet: &FleetBundle,
) -> Result<Vec<Claim>, CliError> {
    let mut claims = Vec::new();
    for (index, rollout) in rollouts.iter().enumerate() {
        let facts = agent.daemon.request(async |client| client.release(rollout.rollout).await)?;
        let Some(release) = facts.into_iter().find_map(|fact| PastRelease::of(fact, fleet)) else { continue };
        for mut claim in of_release(&release.manifest, agent.node) {
            claim
                .machines
                .retain(|machine| !rollouts[..index].iter().any(|newer| newer.select.selects(machine)));
            if !claim.machines.is_empty() {
                claims.push(claim);
            }
        }
    }
    Ok(claims)
}

/// Returns the claims of all components.
pub(crate) fn in_fleet(agent: Agent<'_>, fleet: &FleetBundle) -> Result<Vec<Claim>, CliError> {
    let everybody = Select::default();
    let components: BTreeSet<_> = agent.node.rollouts.iter().map(|rollout| &rollout.component).collect();
    let mut found = Vec::new();
    for component in components {
        let present = audiences::present(agent.node, component, &everybody);
        found.extend(of_rollouts(&present, agent, fleet)?);
        // A rollout that gives a name up may still be stopped.
        if present.iter().any(|rollout| rollout.ending.is_none()) {
            let done = audiences::done(agent.node, component, &everybody);
            found.extend(of_rollouts(&done, agent, fleet)?);
        }
    }
    Ok(found)
}

//! Finds the machines that cannot filter packets, and what that means for ports and their clients.
//!
//! One that refuses a release for its ports is reported by `publishing/ports.rs`.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::calls::request;
use groundswell_application::{Fleet, Release, environment};
use groundswell_protocol::identity::NodeId;
use groundswell_release::definition::{Definition, NetworkPolicy, Runs};
use groundswell_release::joining::admitted::Admitted;
use groundswell_units::formatting::literal;

use super::Concern;
use crate::catalog::Agent;
use crate::members::{describe_members, machines_to_ask};

/// Returns those of the machines that cannot filter packets, by what keeps them from it.
pub fn obstacles(machines: &[NodeId], agent: Agent<'_>) -> BTreeMap<String, Vec<NodeId>> {
    let mut found: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    for (machine, answer) in agent.daemon.ask_each(machines, &request::Platform) {
        if let Some(obstacle) = answer.ok().and_then(|platform| platform.firewall_error) {
            found.entry(literal(&obstacle)).or_default().push(machine);
        }
    }
    found
}

/// Finds the programs that other users of their machine can reach past the proxy.
pub(crate) fn unprotected(releases: &[Release], agent: Agent<'_>, names: &Admitted) -> BTreeSet<Concern> {
    let mut concerns = BTreeSet::new();
    for release in releases.iter().filter(|release| listens_behind_proxy(&release.definition)) {
        for (obstacle, machines) in obstacles(&machines_to_ask(agent.node, release.audience()), agent) {
            let what = format!(
                "the users of {} can connect to {} past its proxy",
                describe_members(&machines, names),
                release.component()
            );
            concerns.insert(Concern { what, remedy: obstacle });
        }
    }
    concerns
}

fn listens_behind_proxy(definition: &Definition) -> bool {
    let has_own_network = definition.container().is_some_and(|container| !container.has_host_network());
    definition.has_proxy() && !has_own_network && !matches!(definition.runs, Runs::Folder(_))
}

/// Finds the machines of a release's named clients that cannot tell those from their other programs.
pub(crate) fn unfiltered_clients(
    release: &Release,
    fleet: &Fleet,
    agent: Agent<'_>,
    names: &Admitted,
) -> BTreeSet<Concern> {
    let policies = policies_by_name(&release.definition);
    let clients: BTreeSet<NodeId> = policies
        .iter()
        .flat_map(|policy| &policy.applications)
        .flat_map(|name| fleet.machines_of_client(name))
        .collect();
    let mut asked = Vec::new();
    for name in fleet.environments(release.audience()) {
        asked.extend(machines_to_ask(agent.node, &environment(name)));
    }
    asked.retain(|machine| clients.contains(machine));

    let server = release.component();
    let mut concerns = BTreeSet::new();
    for (obstacle, machines) in obstacles(&asked, agent) {
        let machines = describe_members(&machines, names);
        let what = if release.definition.has_strict_policy() {
            format!(
                "{server} does not admit {machines}, where its clients cannot be told from other programs"
            )
        } else {
            format!("every program on {machines} can connect to {server}, by an old default")
        };
        let remedy = format!("{obstacle}; or, to admit all programs there, add the address to `from`");
        concerns.insert(Concern { what, remedy });
    }
    concerns
}

/// Returns the policies that admit other machines only for their applications. A range may have any machine's address.
fn policies_by_name(definition: &Definition) -> Vec<&NetworkPolicy> {
    let outward = definition.ports.iter().filter(|port| !port.address.ip().is_loopback());
    let policies = outward.filter_map(|port| definition.policy_of(port));
    policies.filter(|policy| !policy.environment && policy.networks.is_empty()).collect()
}

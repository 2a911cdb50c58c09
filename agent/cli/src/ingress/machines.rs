//! Finds the machines on which a port stays open although it is meant to be closed.
//!
//! One that refuses a release for its `from` is reported by [`crate::publishing::acceptance`].

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::calls::request;
use groundswell_application::Release;
use groundswell_protocol::identity::NodeId;
use groundswell_release::audiences;
use groundswell_release::definition::{Definition, OpenedBy, Runs};
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::screen::literal;

use super::Concern;
use crate::catalog::Agent;
use crate::members::describe_members;
use crate::publishing::acceptance::machines_to_ask;

pub(crate) fn unprotected(releases: &[Release], agent: Agent<'_>, names: &Admitted) -> BTreeSet<Concern> {
    let obstacles = ask_for_obstacles(releases, agent);

    let mut concerns = BTreeSet::new();
    for release in releases {
        let name = release.component();
        let risk = if release.definition.has_network_policy() {
            format!("the `from` of {name} is not enforced")
        } else if has_private_port(&release.definition) {
            format!("the private port of {name} is open to local users, and may answer on all addresses,")
        } else {
            continue;
        };
        let mut by_obstacle: BTreeMap<&String, Vec<NodeId>> = BTreeMap::new();
        for machine in audiences::members(agent.node, release.audience()) {
            if let Some(obstacle) = obstacles.get(&machine.node) {
                by_obstacle.entry(obstacle).or_default().push(machine.node);
            }
        }
        for (obstacle, machines) in by_obstacle {
            let what = format!("{risk} on {}", describe_members(&machines, names));
            concerns.insert(Concern { what, remedy: obstacle.clone() });
        }
    }
    concerns
}

/// Returns what keeps the machines of private ports from filtering packets.
fn ask_for_obstacles(releases: &[Release], agent: Agent<'_>) -> BTreeMap<NodeId, String> {
    let mut machines = BTreeSet::new();
    for release in releases.iter().filter(|release| has_private_port(&release.definition)) {
        machines.extend(machines_to_ask(agent.node, release.audience()));
    }
    let answers = agent.daemon.ask_each(&Vec::from_iter(machines), &request::Platform).into_iter();
    answers.filter_map(|(machine, answer)| Some((machine, literal(&answer.ok()?.firewall_error?)))).collect()
}

/// Whether the program chooses the address of a port that is only for its proxy, or for its machine.
fn has_private_port(definition: &Definition) -> bool {
    let has_own_network = definition.container().is_some_and(|container| !container.has_host_network());
    if has_own_network || matches!(definition.runs, Runs::Folder(_)) {
        return false;
    }
    let mut own_ports = definition.ports.iter().filter(|port| port.opened_by == OpenedBy::Program);
    definition.has_proxy() || own_ports.any(|port| definition.keeps_on_loopback(port))
}

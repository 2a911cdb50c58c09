//! Refuses a release whose ports a machine cannot close, or whose defaults would cut off the clients that it has.

use std::collections::BTreeSet;
use std::sync::Arc;

use groundswell_api::calls::request;
use groundswell_application::{Fleet, Release, Stage};
use groundswell_protocol::facts::Statement;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;

use super::acceptance::collect_refusals;
use super::checks::Checker;
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::ingress::{Concern, lines, machines, old_defaults};
use crate::members::{describe_members, machines_to_ask};

pub(super) fn check(set: &ReleaseSet, checker: &Checker<'_>) -> Result<(), Problem> {
    let Checker { agent, context, what, .. } = *checker;
    let mut parts = Vec::new();
    for directory in set.releases() {
        let release = Release::new(directory.rollout(), Arc::clone(directory.manifest()), Stage::Waiting);
        // A rollback keeps its ports as closed as they are.
        if !release.definition.ports.is_empty() && !release.manifest.rolls_back {
            parts.push((directory, release));
        }
    }
    if parts.is_empty() {
        return Ok(());
    }

    let fleet = model::read(agent)?;
    let review = Review { fleet: &fleet, agent, context };
    let cut_off = parts.iter().flat_map(|(_, release)| review.clients_cut_off(release));
    refuse(&cut_off.collect(), what)?;
    if checker.force {
        // Such a machine refuses the release itself, which then waits for it.
        return Ok(());
    }
    let mut unenforced = BTreeSet::new();
    for (directory, release) in &parts {
        unenforced.extend(review.unenforced(directory, release)?);
    }
    refuse(&unenforced, what)
}

fn refuse(concerns: &BTreeSet<Concern>, what: &str) -> Result<(), Problem> {
    if concerns.is_empty() {
        return Ok(());
    }
    let reasons: Vec<&str> = concerns.iter().map(|concern| concern.what.as_str()).collect();
    let mut remedies: Vec<&str> = concerns.iter().map(|concern| concern.remedy.as_str()).collect();
    remedies.dedup();
    Err(Problem::refused(what, reasons.join("\n  "), remedies.join("\n  ")).in_definition())
}

struct Review<'a> {
    fleet: &'a Fleet,
    agent: Agent<'a>,
    context: &'a Context,
}

impl Review<'_> {
    /// Finds the clients of the running releases that `new` may lose without its author having said so.
    fn clients_cut_off(&self, new: &Release) -> BTreeSet<Concern> {
        let mut running = self.fleet.present(new.component(), new.audience());
        running.extend(self.fleet.done(new.component(), new.audience()));
        running.dedup_by_key(|release| release.rollout);

        let mut concerns = BTreeSet::new();
        for old in running.into_iter().filter(|old| !old.definition.ports.is_empty()) {
            for Concern { what, remedy } in old_defaults::at_stake(new, old, &self.moved_ports(old)) {
                let what = format!("{what}, and the new default may cut off clients");
                concerns.insert(Concern { what, remedy });
            }
            let becomes_strict = new.definition.has_strict_policy() && !old.definition.has_strict_policy();
            if becomes_strict && old.definition.has_network_policy() {
                let names = self.context.names();
                concerns.extend(machines::unfiltered_clients(new, self.fleet, self.agent, &names));
            }
            if new.definition.admits_environment() && !old.definition.admits_environment() {
                concerns.extend(self.older_agents(new));
            }
        }
        concerns
    }

    /// Returns the names of the release's open ports that an `agent.toml` has moved to where other machines reach them.
    fn moved_ports(&self, release: &Release) -> BTreeSet<String> {
        let definition = &release.definition;
        let mut moved = BTreeSet::new();
        if !definition.ports.iter().any(|port| definition.is_open_by_old_default(port)) {
            return moved;
        }
        let asked = machines_to_ask(self.agent.node, release.audience());
        for (_, answer) in self.agent.daemon.ask_each(&asked, &request::Report) {
            let Ok((report, _)) = answer else { continue };
            let Some(service) = report.component(release.component()) else { continue };
            for port in &service.traits.ports {
                if !port.address.ip().is_loopback() && !definition.ports.contains(port) {
                    moved.insert(port.name.clone());
                }
            }
        }
        moved
    }

    /// The previous agent knows only named clients, so it would keep all its programs from a port for the environment.
    fn older_agents(&self, release: &Release) -> Option<Concern> {
        let environments = self.fleet.environments(release.audience());
        let mut older = self.agent.node.too_old_for(AgentVersion::UNRELEASED);
        older.retain(|node| {
            let mut machines = self.agent.node.members.iter().map(|member| &member.enrolment);
            machines.any(|machine| machine.node == *node && environments.contains(machine.ring.as_str()))
        });
        if older.is_empty() {
            return None;
        }
        Some(Concern {
            what: format!(
                "a port of {} that is for its environment would cut off the older agents of {}",
                release.component(),
                describe_members(&older, &self.context.names())
            ),
            remedy: "upgrade those agents first, or name the clients in `from`, as in [\"web\"]".to_owned(),
        })
    }

    /// Finds the release's machines that would refuse it because they cannot filter packets.
    fn unenforced(&self, directory: &ReleaseDirectory, release: &Release) -> Result<Vec<Concern>, Problem> {
        let mut asked = machines_to_ask(self.agent.node, release.audience());
        if let Statement::Census(census) = &directory.pinned_census()?.statement {
            let members: BTreeSet<NodeId> =
                release.manifest.members(census).map(|member| member.node).collect();
            asked.retain(|machine| members.contains(machine));
        }

        // A machine's `agent.toml` may move a port to loopback, so only the machine knows whether it must filter.
        let mut concerns = Vec::new();
        for (refusal, refusing) in collect_refusals(&release.manifest, &asked, self.agent.daemon) {
            for (obstacle, machines) in machines::obstacles(&refusing, self.agent) {
                if refusal.contains(&obstacle) {
                    let machines = describe_members(&machines, &self.context.names());
                    let what = format!("{machines} cannot take {}: {refusal}", release.component());
                    concerns.push(Concern { what, remedy: describe_choices(release) });
                }
            }
        }
        Ok(concerns)
    }
}

fn describe_choices(release: &Release) -> String {
    let definition = &release.definition;
    let closed = definition.ports.iter().find(|port| definition.policy_of(port).is_some());
    let port = closed.unwrap_or(&definition.ports[0]);
    format!(
        "move the port to loopback, with the address \"127.0.0.1:{}\" and no `from`; or run the agent as root with \
         nftables; or open the port to all who reach it, with `{}` {}",
        port.address.port(),
        lines::from(release, port, "everyone"),
        lines::place(release)
    )
}

//! Finds the machine for a command or a port. Its key, name and labels come from signed documents, and the agent's word
//! only chooses among the members that fit.

use std::collections::BTreeSet;
use std::sync::Arc;

use groundswell_api::Client;
use groundswell_api::messages::AgentStatus;
use groundswell_api::silence::lacks_beacons;
use groundswell_application::single_process;
use groundswell_explain::health::components::{Installation, installations};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::truncated_list;

use crate::agent_trust::AgentTrust;
use crate::catalog::model::present_releases;
use crate::catalog::{Agent, is_removal};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::{Machine, find, may_answer};
use crate::orders::no_such_component;

/// Where a command or a port is wanted.
pub struct TargetRequest {
    pub component: ComponentName,
    /// A name or an id. Without it, one is chosen among the `audience`.
    pub machine: Option<String>,
    pub audience: Select,
    pub reason: String,
    pub trust: AgentTrust,
}

/// A component on a machine, and all that it takes to ask for it.
pub struct Target {
    pub machine: Machine,
    pub(super) environment: Option<String>,
    pub component: ComponentName,
    pub(super) reason: String,
    pub(super) client: Client,
    /// The member that `client` talks to.
    pub(super) agent: NodeId,
    pub(super) policy: Arc<Policy>,
    pub(super) keys: Vec<AnySigner>,
    pub(super) are_keys_named: bool,
}

impl TargetRequest {
    pub fn find(&self, context: &Context) -> Result<Target, Problem> {
        let daemon = context.daemon()?;
        let keys = context.keys(RoleName::Operator)?;
        let bundle = self.trust.verify(daemon.bundle()?, &keys, context)?;
        let inventory = bundle.inventory().map(|(inventory, _)| inventory);
        let members = bundle.census().map(|census| census.joined(inventory).enrolments()).unwrap_or_default();
        let names = context.names().with_names_of(&members);

        let mut status = daemon.status()?;
        let component = single_process(&self.component, &status.node);
        let machine = if let Some(text) = &self.machine {
            find(text, members.iter().map(|member| Machine::of(member.node, &names)), "member")?
        } else {
            // Asking every machine takes time, so it is done only where beacons do not tell.
            if lacks_beacons(&status.node) || installations_of(&component, &status).is_empty() {
                status = daemon.fleet_status(&*context.observer)?;
            }
            Machine::of(self.choose(&component, &members, &status, &daemon)?, &names)
        };
        Ok(Target {
            environment: bundle.environment_of(&machine.node),
            machine,
            component,
            reason: self.reason.clone(),
            client: context.client()?,
            agent: status.node.node,
            policy: Arc::clone(bundle.newest_policy()),
            keys,
            are_keys_named: context.has_named_keys(),
        })
    }

    /// Chooses a machine that answers, the healthiest and nearest first. It never guesses among environments.
    fn choose(
        &self,
        component: &ComponentName,
        members: &[Enrolment],
        agent: &AgentStatus,
        daemon: &Daemon,
    ) -> Result<NodeId, Problem> {
        let mut candidates = installations_of(component, agent);
        if candidates.is_empty() {
            return Err(no_such_component(component.as_str(), agent));
        }
        let select = &self.audience;
        // A removal is installed like a version, as when one environment has dropped a process.
        for release in present_releases(component, select, Agent { daemon, node: &agent.node })? {
            if is_removal(&release.manifest) {
                candidates.retain(|candidate| !has_release(candidate, release.rollout));
            }
        }
        let holders: BTreeSet<NodeId> = candidates.iter().map(Installation::node).collect();
        let mut fitting = BTreeSet::new();
        let mut rings = BTreeSet::new();
        for member in members {
            if holders.contains(&member.node) && select.selects(member) && !member.is_device() {
                fitting.insert(member.node);
                rings.insert(member.ring.as_str());
            }
        }

        let what = "cannot choose a machine";
        if rings.len() > 1 {
            let rings = truncated_list(&Vec::from_iter(rings), 8);
            let why = format!("{component} is in several environments: {rings}");
            return Err(Problem::usage(what, why, "name one with --environment, or a --machine"));
        }

        let status = &agent.node;
        let groups = status.placement.groups.iter().filter(|group| group.component == *component);
        let replicas: Vec<NodeId> =
            groups.flat_map(|group| &group.replicas).map(|replica| replica.node).collect();
        candidates
            .retain(|candidate| fitting.contains(&candidate.node()) && may_answer(candidate.member, status));
        let best = candidates.iter().max_by_key(|candidate| {
            let node = candidate.node();
            (replicas.contains(&node), candidate.standing, node == status.node, candidate.member.linked)
        });
        best.map(Installation::node).ok_or_else(|| {
            let why = format!("no matching machine that answers has {component}, not counting devices");
            Problem::not_found(what, why, "see `swell status`, or name a --machine")
        })
    }
}

fn installations_of<'a>(component: &ComponentName, agent: &'a AgentStatus) -> Vec<Installation<'a>> {
    let mut found = installations(agent, &[]);
    found.retain(|installation| installation.component == component);
    found
}

fn has_release(installation: &Installation<'_>, rollout: RolloutId) -> bool {
    match installation.report {
        Some(report) => report.rollout == rollout,
        None => installation.member.installed.iter().any(|slot| slot.rollout == rollout),
    }
}

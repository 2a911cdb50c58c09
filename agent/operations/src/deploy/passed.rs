//! Asks the machines on which a release has passed what has become of it there.

use groundswell_api::calls::request;
use groundswell_api::messages::AgentStatus;
use groundswell_application::Release;
use groundswell_explain::health::addresses::{ServiceAddress, of_ports};
use groundswell_explain::health::member;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::identity::NodeId;
use groundswell_units::formatting::literal;

use crate::catalog::tracked_rollout;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::Machine;

/// Each takes a call, and machines of one kind give the same answer.
const MACHINES_ASKED: usize = 16;

struct Passed {
    daemon: Daemon,
    agent: AgentStatus,
    machines: Vec<NodeId>,
}

impl Passed {
    fn find(release: &Release, context: &Context) -> Option<Self> {
        let daemon = context.daemon().ok()?;
        let agent = daemon.status_with_votes(|other| other.rollout == release.rollout).ok()?;
        let votes = tracked_rollout(&agent.node, release.rollout)?.votes.iter();
        let machines =
            votes.filter(|vote| vote.state == Some(VoteState::Healthy)).map(|vote| vote.node).collect();
        Some(Self { daemon, agent, machines })
    }

    /// Asks one machine, since its `agent.toml` may move a port.
    fn addresses(&self, release: &Release) -> Option<Vec<ServiceAddress>> {
        let members = self.machines.iter().filter_map(|node| member(&self.agent.node, node));
        let servers = members.map(|member| &member.enrolment).filter(|machine| !machine.is_device());
        let machine = servers.min_by_key(|machine| machine.node)?;
        let (report, _) = self.daemon.ask(machine.node, &request::Report).ok()?;
        Some(of_ports(&self.agent, machine, &report.component(release.component())?.traits.ports))
    }
}

/// Returns the addresses of the ports of a release that has no host name.
pub(super) fn addresses(release: &Release, context: &Context) -> Vec<ServiceAddress> {
    if release.definition.has_host() || release.definition.ports.is_empty() {
        return Vec::new();
    }
    Passed::find(release, context).and_then(|passed| passed.addresses(release)).unwrap_or_default()
}

/// Says which machines had no room for two versions, and have therefore stopped the old one first.
pub(super) fn switches_in_turn(release: &Release, context: &Context) -> Vec<String> {
    if !release.definition.overlaps_only_if_it_fits() {
        return Vec::new();
    }
    let Some(Passed { daemon, agent, machines }) = Passed::find(release, context) else { return Vec::new() };
    let names = context.wording(&agent.node).names;
    let name = release.component();

    let mut warnings = Vec::new();
    for node in machines.into_iter().take(MACHINES_ASKED) {
        let Ok((report, _)) = daemon.ask(node, &request::Report) else { continue };
        if let Some(component) = report.component(name)
            && let Some(why) = &component.traits.shortage
        {
            let machine = Machine::of(node, &names);
            let why = literal(why);
            warnings.push(format!("{machine} has drained {name} and switched in turn, since {why}"));
        }
    }
    warnings
}

//! Says what to do about agents that are too old for the size of their fleet.

use std::collections::BTreeSet;

use groundswell_api::jury::needs_overlay;
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::bounds::DIRECT_FLEET_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::version::AgentVersion;

use crate::Wording;

/// A release of the agent is no remedy, since these machines may not reach its jury.
pub const REMEDY: &str = "install the newer package there, since a release may not reach them; or take them out with `swell fleet retire`";

/// Returns the always-on members that are known to run such an agent.
pub fn find(agent: &AgentStatus) -> Vec<NodeId> {
    if !needs_overlay(&agent.node) {
        return Vec::new();
    }
    let mut old: BTreeSet<NodeId> = agent.health.outdated.iter().copied().collect();
    for member in agent.node.members.iter().filter(|member| !member.enrolment.is_device()) {
        if member.agent.is_some_and(|version| version < AgentVersion::OVERLAY) {
            old.insert(member.enrolment.node);
        }
    }
    old.into_iter().collect()
}

pub(crate) fn title(machines: &[NodeId], wording: &Wording) -> String {
    format!("the agent is too old on {}", wording.machines(machines))
}

pub(crate) fn reason() -> String {
    format!(
        "a fleet of more than {DIRECT_FLEET_MAX} always-on machines needs agent {} or later",
        AgentVersion::OVERLAY
    )
}

/// Says it all in one line, if there are such agents.
pub fn warning(agent: &AgentStatus, wording: &Wording) -> Option<String> {
    let machines = find(agent);
    if machines.is_empty() {
        return None;
    }
    Some(format!("{} ({}): {REMEDY}", title(&machines, wording), reason()))
}

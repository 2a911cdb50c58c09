//! A component without `replicas` stays on the machine that has its state, its *home*.
//!
//! This file reads from an agent's status where components are bound. [`location`] weighs that against the machines' claims
//! to data. [`choice`] decides for the next release of one component, and [`project`] for all services of a Compose project.
//! [`standbys`] says which machines could take a home's place.

pub mod choice;
pub mod location;
pub mod project;
pub mod standbys;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::definition::Definition;

use crate::fleet::environment;
use crate::volumes::borrowed;

/// Where a release without `replicas` is to run. For replicas that share state, it is where their main process will.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Home {
    /// It stays on the machines that it is bound to. Without any, it runs on each of its audience.
    #[default]
    AsBefore,
    Machine(NodeId),
    EachMachine,
}

impl Home {
    /// Whether the component needs a release for this home, even if its files are the same.
    pub fn needs_release(self, status: &Status, component: &ComponentName, audience: &Select) -> bool {
        match self {
            Self::AsBefore => false,
            Self::Machine(_) => true,
            Self::EachMachine => !holders(status, component, audience).is_empty(),
        }
    }
}

/// Whether a later release for another audience has taken this machine from the group.
pub fn yields(group: &GroupStatus, node: &NodeId, status: &Status) -> bool {
    group.yields_to.iter().any(|later| is_in(later, node, status))
}

/// Returns each machine that has a replica of the component with state, and that replica's group.
pub fn all_holders<'a>(status: &'a Status, component: &ComponentName) -> Vec<(NodeId, &'a GroupStatus)> {
    let mut holders = Vec::new();
    for group in status.placement.groups.iter().filter(|group| group.component == *component) {
        for node in group.fixed.iter().flatten() {
            if !yields(group, node, status) {
                holders.push((*node, group));
            }
        }
    }
    holders
}

/// Whether the component is bound to other machines of this one's audience. A lost machine has not heard of a move.
pub fn is_bound_elsewhere(status: &Status, component: &ComponentName, node: &NodeId) -> bool {
    status.placement.groups.iter().filter(|group| group.component == *component).any(|group| {
        let is_left_out = group.fixed.as_ref().is_some_and(|machines| !machines.contains(node));
        is_left_out && !yields(group, node, status) && is_in(&group.audience, node, status)
    })
}

/// Returns the machines of the audience that the component is bound to.
pub fn holders(status: &Status, component: &ComponentName, audience: &Select) -> BTreeSet<NodeId> {
    let nodes = all_holders(status, component).into_iter().map(|(node, _)| node);
    nodes.filter(|node| is_in(audience, node, status)).collect()
}

/// Returns the components whose volumes it mounts.
pub fn volume_owners(definition: &Definition) -> Vec<&ComponentName> {
    borrowed(definition).into_iter().map(|(owner, _)| owner).collect()
}

/// Whether it mounts a volume of `owner`, or is a process of that application and so sees its directories.
pub fn uses_files_of(definition: &Definition, owner: &ComponentName) -> bool {
    let is_process = definition.application.as_ref() == Some(owner);
    let stays_beside =
        definition.container().is_none() && (definition.shares_state || !definition.has_replicas());
    (is_process && stays_beside) || volume_owners(definition).contains(&owner)
}

/// Returns the component beside whose data one without state stays: its application, or the owner of its volumes.
pub fn leader_of(definition: &Definition) -> Option<&ComponentName> {
    definition.application.as_ref().or_else(|| volume_owners(definition).first().copied())
}

pub fn only(nodes: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
    let mut nodes = nodes.into_iter();
    let first = nodes.next()?;
    nodes.next().is_none().then_some(first)
}

/// A drained machine starts no replica, so nothing new can be bound to it.
pub fn is_drained(status: &Status, node: NodeId) -> bool {
    let mut in_force = status.placement.directives.iter().filter(|directive| !directive.is_lifted);
    in_force.any(|directive| matches!(directive.demand, Demand::Drain { node: drained } if drained == node))
}

fn is_in(audience: &Select, node: &NodeId, status: &Status) -> bool {
    audiences::members(status, audience).any(|member| member.node == *node)
}

/// Returns a machine with the component's state, if all of those have left the audience.
pub fn stranded(status: &Status, component: &ComponentName, audience: &Select) -> Option<NodeId> {
    if !holders(status, component, audience).is_empty() {
        return None;
    }
    let mut left = all_holders(status, component).into_iter();
    let (node, _) = left.find(|(_, group)| group.is_done && audience.covers(&group.audience))?;
    Some(node)
}

/// Returns a group whose state is bound to this machine, and would be lost to its environment with these new labels.
pub fn left_behind<'a>(status: &'a Status, coming: &Enrolment) -> Option<&'a GroupStatus> {
    status.placement.groups.iter().find(|group| {
        let is_home = group.fixed.as_ref().is_some_and(|machines| machines.contains(&coming.node));
        let serves = is_in(&group.audience, &coming.node, status) && !yields(group, &coming.node, status);
        is_home && serves && !group.audience.overlaps(&environment(&coming.ring))
    })
}

/// Whether a home has moved to another environment, while the group's own still has machines that need the component.
pub fn has_moved_away(group: &GroupStatus, node: &NodeId, status: &Status) -> bool {
    let environments = Select { rings: group.audience.rings.clone(), ..Select::default() };
    is_in(&Select::default(), node, status)
        && !is_in(&environments, node, status)
        && audiences::members(status, &group.audience).any(|member| !yields(group, &member.node, status))
}

//! Binds a component without `replicas` to the machine that has its state, its *home*.
//!
//! The release gets the placement of one replica with state, which agents since 0.3.0 obey. Its definition and its
//! audience stay as they are. So no machine that joins or gets other labels runs it, and it moves like any such replica.

use std::collections::BTreeSet;

use groundswell_explain::Wording;
use groundswell_explain::health::member;
use groundswell_explain::replicas::{drained, yields};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::RESERVED_LABEL;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::{Placement, Replicas};
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::{Definition, Source};
use groundswell_terminal::failure::{CliError, Code};

use crate::catalog::predecessors::Predecessors;
use crate::catalog::{Agent, definition_of};

/// Where a release without `replicas` is to run. For replicas that share state, it is where their main process will.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Home {
    /// It stays on the machines that it is bound to. Without any, it runs on each of its audience.
    #[default]
    AsBefore,
    Machine(NodeId),
    EachMachine,
}

/// Whether the release has its placement from a home, and not from `replicas`.
pub(crate) fn is_bound(manifest: &Manifest) -> bool {
    manifest.placement.is_some()
        && definition_of(manifest).is_some_and(|definition| !definition.has_replicas())
}

/// Returns each machine that has a replica of the component with state, and that replica's group.
pub(crate) fn all_holders<'a>(
    status: &'a Status,
    component: &ComponentName,
) -> Vec<(NodeId, &'a GroupStatus)> {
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
pub(crate) fn is_bound_elsewhere(status: &Status, component: &ComponentName, node: &NodeId) -> bool {
    status.placement.groups.iter().filter(|group| group.component == *component).any(|group| {
        let is_left_out = group.fixed.as_ref().is_some_and(|machines| !machines.contains(node));
        is_left_out && !yields(group, node, status) && is_in(&group.audience, node, status)
    })
}

/// Returns the machines of the audience that the component is bound to.
pub(crate) fn holders(status: &Status, component: &ComponentName, audience: &Select) -> BTreeSet<NodeId> {
    let nodes = all_holders(status, component).into_iter().map(|(node, _)| node);
    nodes.filter(|node| is_in(audience, node, status)).collect()
}

/// Returns the components whose volumes it mounts.
pub(crate) fn volume_owners(definition: &Definition) -> Vec<&ComponentName> {
    let mut owners = Vec::new();
    for volume in definition.container().into_iter().flat_map(|container| &container.volumes) {
        if let Source::Shared(owner, _) = &volume.source {
            owners.push(owner);
        }
    }
    owners
}

/// Returns the component beside whose data one without state stays: its application, or the owner of its volumes.
pub(crate) fn leader_of(definition: &Definition) -> Option<&ComponentName> {
    definition.application.as_ref().or_else(|| volume_owners(definition).first().copied())
}

pub(crate) fn only(nodes: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
    let mut nodes = nodes.into_iter();
    let first = nodes.next()?;
    nodes.next().is_none().then_some(first)
}

/// A drained machine starts no replica, so nothing new can be bound to it.
pub(crate) fn is_drained(status: &Status, node: NodeId) -> bool {
    drained(&status.placement).any(|(other, _)| other == node)
}

fn is_in(audience: &Select, node: &NodeId, status: &Status) -> bool {
    member(status, node).is_some_and(|member| audience.selects(&member.enrolment))
}

/// Fails if all of the component's state is on machines that have left the audience, since it would start again empty.
pub(crate) fn check_state_is_within(
    status: &Status,
    component: &ComponentName,
    audience: &Select,
) -> Result<(), CliError> {
    if !holders(status, component, audience).is_empty() {
        return Ok(());
    }
    let mut left = all_holders(status, component).into_iter();
    let Some((node, _)) = left.find(|(_, group)| group.is_done && audience.covers(&group.audience)) else {
        return Ok(());
    };

    let machine = Wording::of(status).machine(&node);
    let what = format!("{component} would start again without its state");
    let moving = format!("move the state too with `swell component move {component} --to MACHINE`");
    if member(status, &node).is_some() {
        let why = format!(
            "that is on {machine}, which is no longer in {}",
            audiences::describe(&audiences::as_named(status, audience))
        );
        let todo = format!(
            "give it its labels back, or {moving}; to start without the state, run \
             `swell component remove {component}` and \
             `swell component start {component} --as-is --machine MACHINE`, and deploy again"
        );
        return Err(CliError::new(Code::Refused, what, why, todo));
    }
    let todo = format!(
        "{moving}; deploy with --force if that machine has joined again with its data; or give the state up with \
         `swell component remove {component}`"
    );
    Err(CliError::new(Code::Refused, what, format!("that was on {machine}, which has left the fleet"), todo))
}

/// Returns the placement that keeps a release on these machines. It asks nothing of them, so that it is refused
/// nowhere that would take the release without it.
pub(super) fn placement(
    machines: &BTreeSet<NodeId>,
    settled: &BTreeSet<NodeId>,
    census: &Census,
) -> Placement {
    let mut tolerate = BTreeSet::new();
    for node in machines {
        let enrolment = census.member(node).and_then(|member| census.enrolment(member));
        tolerate.extend(enrolment.and_then(|mut own| own.description.labels.remove(RESERVED_LABEL)));
    }
    let count = u16::try_from(machines.len()).unwrap_or(u16::MAX);
    Placement {
        replicas: Replicas {
            min: count,
            max: count,
            tolerate: tolerate.into_iter().collect(),
            has_state: true,
            ..Replicas::default()
        },
        members: machines.iter().filter_map(|node| census.index_of(node)).collect(),
        added: machines.difference(settled).filter_map(|node| census.index_of(node)).collect(),
        eligible: count.into(),
    }
}

/// Returns the definition that a group runs, if it can be had. A service that only stays beside a database has no
/// state in it.
pub(crate) fn definition_of_group(
    group: &GroupStatus,
    agent: Agent<'_>,
    fleet: &FleetBundle,
) -> Option<Definition> {
    let in_force = Predecessors::at(agent, &group.component, &group.audience, fleet).in_force;
    let release = in_force.iter().find(|release| release.manifest.order == group.order)?;
    definition_of(&release.manifest)
}

//! Binds a component without `replicas` to the machine that has its state, its *home*.
//!
//! The release gets the placement of one replica with state. Its definition and its
//! audience stay as they are. So no machine that joins or gets other labels runs it, and it moves like any such replica.

use std::collections::BTreeSet;

use groundswell_application::homes::stranded;
pub(crate) use groundswell_application::homes::{
    Home, all_holders, holders, is_drained, leader_of, only, volume_owners,
};
use groundswell_explain::Wording;
use groundswell_explain::health::member;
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
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;

use crate::catalog::predecessors::Predecessors;
use crate::catalog::{Agent, definition_of};
use crate::risks::Risk;

/// Whether the release has its placement from a home, and not from `replicas`.
pub(crate) fn is_bound(manifest: &Manifest) -> bool {
    manifest.placement.is_some()
        && definition_of(manifest).is_some_and(|definition| !definition.has_replicas())
}

/// Fails if all of the component's state is on machines that have left the audience, since it would start again empty.
pub(crate) fn check_state_is_within(
    status: &Status,
    component: &ComponentName,
    audience: &Select,
) -> Result<(), Problem> {
    match stranded(status, component, audience) {
        Some(node) => Err(stranded_error(status, component, audience, node)),
        None => Ok(()),
    }
}

pub(crate) fn stranded_error(
    status: &Status,
    component: &ComponentName,
    audience: &Select,
    node: NodeId,
) -> Problem {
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
        return Problem::refused(what, why, todo);
    }
    let todo = format!(
        "{moving}; deploy with {} if that machine has joined again, and its data is current; or give the state up \
         with `swell component remove {component}`",
        Risk::LostData
    );
    Problem::refused(what, format!("that was on {machine}, which has left the fleet"), todo)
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
    definition_of(&release_of_group(group, agent, fleet)?.manifest)
}

pub(crate) fn release_of_group(
    group: &GroupStatus,
    agent: Agent<'_>,
    fleet: &FleetBundle,
) -> Option<PastRelease> {
    let in_force = Predecessors::at(agent, &group.component, &group.audience, fleet).in_force;
    in_force.into_iter().find(|release| release.manifest.order == group.order)
}

//! Decides which agent version a release needs, and which members it therefore leaves out.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Requirement;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::min_agent;
use groundswell_release::plan_file::PlanFile;
use groundswell_release::problem::Problem;

use super::inputs::Inputs;
use crate::catalog::rollouts_of;
use crate::members::find_nodes;

/// Who can take part in a release.
pub(super) struct Participants {
    pub(super) needs_agent: AgentVersion,
    pub(super) left_out: Vec<NodeId>,
}

pub(super) fn choose(inputs: &Inputs<'_>, requires: &[Requirement]) -> Result<Participants, Problem> {
    let Inputs { draft, fleet, context, .. } = inputs;
    let mut floors = vec![fleet.needs_agent()];
    floors.extend(draft.needs_agent);
    floors.extend(inputs.definition().map(min_agent::for_definition));
    // The default plan adds nothing: it asks for no newer agent than the members are known to have.
    floors.extend(inputs.plan_file.as_ref().map(PlanFile::needs_agent));
    if let Some(node) = &inputs.node {
        floors.extend(requires.iter().filter_map(|required| needed_by(required, node)));
    }
    let needs_agent = min_agent::for_release(floors);

    let mut left_out = find_left_out(&draft.leave_out, fleet, &context.directory)?;
    if let Some(node) = &inputs.node {
        left_out.extend(node.too_old_for(needs_agent));
    }
    Ok(Participants { needs_agent, left_out })
}

/// Returns the version that a required release needs. An older agent would never see it as done.
fn needed_by(required: &Requirement, node: &Status) -> Option<AgentVersion> {
    rollouts_of(node, &required.component)
        .filter(|rollout| rollout.order.sequence >= required.min_sequence)
        .map(|rollout| rollout.needs_agent)
        .min()
}

/// Returns the members that `--leave-out` names.
pub(crate) fn find_left_out(
    texts: &[String],
    fleet: &FleetBundle,
    directory: &FleetDirectory,
) -> Result<Vec<NodeId>, Problem> {
    let leave_out = find_nodes(texts, fleet, directory)?;
    let is_member = |node: &NodeId| fleet.census().is_some_and(|census| census.member(node).is_some());
    let Some(stranger) = leave_out.iter().find(|node| !is_member(node)) else { return Ok(leave_out) };
    Err(Problem::not_found(
        format!("cannot leave out {}", stranger.short()),
        "it is not a member of the fleet",
        "see who is enrolled with `swell fleet show`",
    ))
}

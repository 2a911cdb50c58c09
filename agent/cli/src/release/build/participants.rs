//! Decides which agent version a release needs, and which members it therefore leaves out.

use std::collections::BTreeSet;
use std::fmt::Write;

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::trust::manifest::Requirement;
use groundswell_protocol::trust::plan::{Enough, Plan};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences;
use groundswell_release::build::{PlatformTree, min_agent_for, min_agent_for_tree};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Definition;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::formatting::count;

use super::inputs::Inputs;
use crate::agents::{OutdatedAgents, check_declared, describe_members};
use crate::catalog::rollouts_of;
use crate::context::Context;
use crate::members::find_nodes;

/// Who can take part in a release.
pub(super) struct Participants {
    pub(super) needs_agent: AgentVersion,
    pub(super) left_out: Vec<NodeId>,
    /// This is `None` if no agent was asked.
    pub(super) agents: Option<OutdatedAgents>,
}

pub(super) fn choose(inputs: &Inputs<'_>, requires: &[Requirement]) -> Result<Participants, CliError> {
    let Inputs { args, fleet, context, .. } = inputs;
    let needs_agent = min_agent(inputs, requires)?;
    let mut left_out = find_left_out(&args.leave_out, fleet, &context.directory)?;
    if needs_agent.is_first() && !args.leave_out.is_empty() {
        return Err(CliError::new(
            Code::Usage,
            "cannot leave out members",
            format!("all agents take part in a release that needs agent {needs_agent}"),
            format!("say which agent it needs, with --needs-agent {} or later", AgentVersion::EXTENSIBLE),
        ));
    }

    let required = fleet.newest_policy().needs_agent;
    if let Some(node) = &inputs.node {
        check_declared("cannot build the release", node, needs_agent, required)?;
    }
    let agents = inputs.node.as_ref().map(|node| OutdatedAgents::for_release(node, needs_agent, required));
    if let Some(agents) = &agents {
        if !needs_agent.is_first() {
            check_jury(fleet, agents, &left_out, needs_agent, &context.names())?;
        }
        left_out.extend(&agents.older);
    }
    Ok(Participants { needs_agent, left_out, agents })
}

/// Returns the highest of the requested version and those that the release and the fleet's documents need.
fn min_agent(inputs: &Inputs<'_>, requires: &[Requirement]) -> Result<AgentVersion, CliError> {
    let Inputs { args, fleet, .. } = inputs;
    let mut versions = vec![
        args.needs_agent.unwrap_or_default(),
        min_agent_for(inputs.definition(), &requested_plan(inputs)),
        min_agent_for_trees(&args.trees)?,
        audiences::min_agent(&inputs.select),
        fleet.newest_policy().needs_agent,
    ];
    if let Some(model) = inputs.definition().and_then(Definition::model) {
        versions.extend(args.trees.iter().map(|tree| model.min_agent_for_validation(&tree.path)));
    }
    if let Some(census) = fleet.census() {
        versions.push(census.needs_agent);
    }
    if let Some(node) = &inputs.node {
        versions.push(min_agent_for_requirements(node, requires));
    }
    if args.encrypt {
        versions.push(AgentVersion::EXTENSIBLE);
    }
    Ok(versions.into_iter().max().unwrap_or_default())
}

/// Returns a plan with the features that were asked for. The final plan comes later, since it depends on who takes part.
fn requested_plan(inputs: &Inputs<'_>) -> Plan {
    let mut plan = match &inputs.plan_file {
        Some(file) => file.plan.clone(),
        None => Plan::default(),
    };
    if let Some(lane) = inputs.args.lane {
        plan.lane = lane;
    }
    if inputs.plan_file.is_none() && inputs.args.purpose.is_deploy() {
        plan.enough.get_or_insert_with(Enough::default);
    }
    plan
}

fn min_agent_for_trees(trees: &[PlatformTree]) -> Result<AgentVersion, CliError> {
    let platforms: BTreeSet<_> = trees.iter().map(|tree| tree.platform.as_str()).collect();
    if trees.len() > 1 && (platforms.len() < trees.len() || platforms.contains("")) {
        let why = "several trees must each be for another platform";
        let todo = "write --tree amd64=DIR --tree arm64=DIR";
        return Err(CliError::new(Code::Usage, "cannot build the release", why, todo));
    }

    let mut version = if platforms.contains("") { AgentVersion::FIRST } else { AgentVersion::DEPLOY };
    for tree in trees {
        version = version.max(min_agent_for_tree(&tree.path)?);
    }
    Ok(version)
}

/// Returns the version that the required releases need. Older agents would never see them as done.
fn min_agent_for_requirements(node: &Status, requires: &[Requirement]) -> AgentVersion {
    let lowest_for = |required: &Requirement| {
        rollouts_of(node, &required.component)
            .filter(|rollout| rollout.order.sequence >= required.min_sequence)
            .map(|rollout| rollout.needs_agent)
            .min()
    };
    requires.iter().filter_map(lowest_for).max().unwrap_or_default()
}

/// Returns the members that `--leave-out` names.
pub(crate) fn find_left_out(
    texts: &[String],
    fleet: &FleetBundle,
    directory: &FleetDirectory,
) -> Result<Vec<NodeId>, CliError> {
    let leave_out = find_nodes(texts, fleet, directory)?;
    let is_member = |node: &NodeId| fleet.census().is_some_and(|census| census.member(node).is_some());
    let Some(stranger) = leave_out.iter().find(|node| !is_member(node)) else { return Ok(leave_out) };
    Err(CliError::new(
        Code::NotFound,
        format!("cannot leave out {}", stranger.short()),
        "it is not a member of the fleet",
        "see who is enrolled with `swell fleet show`",
    ))
}

/// Rejects a release that might never reach a quorum. Outdated jurors never receive it, and jurors of unknown version
/// may be outdated.
pub(crate) fn check_jury(
    fleet: &FleetBundle,
    agents: &OutdatedAgents,
    leave_out: &[NodeId],
    needs: AgentVersion,
    names: &Admitted,
) -> Result<(), CliError> {
    let Some(census) = fleet.census() else { return Ok(()) };
    let jury = census.electors().filter(|node| !agents.older.contains(node) && !leave_out.contains(node));
    let (unknown, able): (Vec<NodeId>, Vec<NodeId>) = jury.partition(|node| agents.unknown.contains(node));
    let quorum = Quorum::of(u32::try_from((able.len() + unknown.len()).min(JURY_MAX)).unwrap_or(u32::MAX));
    if unknown.is_empty() || able.len() >= quorum.quorum as usize {
        return Ok(());
    }
    Err(CliError::new(
        Code::Refused,
        "cannot build the release",
        format!(
            "{} of its voters must run agent {needs} or later, and the agent that was asked knows only {} that do; \
             it does not know what runs on {}",
            quorum.quorum,
            able.len(),
            describe_members(&unknown, names)
        ),
        "wait until `swell status` shows the members' agents, ask another one, or exclude outdated and offline members \
         with --leave-out",
    ))
}

/// Describes the minimum agent version and the members that it excludes.
pub(crate) fn describe_min_agent(
    needs: AgentVersion,
    left_out: usize,
    agents: Option<&OutdatedAgents>,
    context: &Context,
) -> String {
    let mut text = format!("agents  {needs} or later; {} left out\n", count(left_out as u64, "member"));
    let warning = match agents {
        None => "nobody was asked which agents the members run: name an agent with --agent, or old ones with --leave-out".to_owned(),
        Some(agents) if agents.unknown.is_empty() => return text,
        Some(agents) => format!(
            "the agent does not know what is run by {}: they count as able to take part",
            describe_members(&agents.unknown, &context.names())
        ),
    };
    let _ = writeln!(text, "{}", context.screen.warn(&format!("warning: {warning}")));
    text
}

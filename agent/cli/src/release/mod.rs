//! `swell release`: builds, reviews, signs and publishes releases.

pub(crate) mod acceptance;
pub(crate) mod audience;
pub(crate) mod build;
pub(crate) mod build_args;
pub(crate) mod bundle;
mod component_checks;
mod export;
mod import;
pub(crate) mod obstacles;
pub(crate) mod overlays;
mod plan;
mod precautions;
pub(crate) mod predecessors;
pub(crate) mod publish;
pub(crate) mod released_files;
pub(crate) mod review;
mod sealed;
mod show;
mod sign;
pub(crate) mod surroundings;

use std::collections::BTreeSet;

use clap::Subcommand;
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::bounds::SEQUENCE_LEAD_MAX;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::MemberStatus;
use groundswell_protocol::node::{DocumentName, Status};
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, Screen};

use crate::context::Context;
use crate::daemon::Daemon;

/// Builds, shows, signs and publishes releases
#[derive(Subcommand, Debug)]
pub enum ReleaseVerb {
    Build(Box<build_args::BuildArgs>),
    Bundle(bundle::BundleArgs),
    Show(show::ShowArgs),
    Sign(sign::SignArgs),
    Publish(publish::PublishArgs),
    Plan(plan::PlanArgs),
    Export(export::ExportArgs),
    Import(import::ImportArgs),
}

pub(crate) fn run(verb: ReleaseVerb, context: &Context) -> Result<CommandOutput, CliError> {
    match verb {
        ReleaseVerb::Build(args) => build::run(&args, context),
        ReleaseVerb::Bundle(args) => bundle::run(&args, context),
        ReleaseVerb::Show(args) => show::run(&args, context),
        ReleaseVerb::Sign(args) => sign::run(&args, context),
        ReleaseVerb::Publish(args) => publish::run(&args, context),
        ReleaseVerb::Export(args) => export::run(&args, context),
        ReleaseVerb::Import(args) => import::run(&args, context),
        ReleaseVerb::Plan(args) => plan::run(&args, context),
    }
}

/// For what signs and seals nothing, so that the agent's documents will do where there is no fleet directory.
fn documents(directory: &FleetDirectory, daemon: Option<&Daemon>) -> Result<FleetBundle, CliError> {
    match (directory.read_bundle(), daemon) {
        (Err(_), Some(daemon)) if !directory.bundle_path().exists() => daemon.bundle(),
        (own, Some(daemon)) => newest_documents(own?, daemon),
        (Err(problem), None) if !directory.bundle_path().exists() => {
            let todo = "name the fleet directory with --dir or an agent with --agent; `swell fleet init` founds a new fleet";
            Err(CliError { todo: todo.to_owned(), ..problem.into() })
        }
        (own, None) => Ok(own?),
    }
}

/// The newer of the fleet directory's documents and the agent's.
pub(crate) fn newest_documents(own: FleetBundle, daemon: &Daemon) -> Result<FleetBundle, CliError> {
    own.newer_of(&daemon.bundle()?).map_err(|why| {
        let todo = "name the fleet directory and an agent of one fleet";
        CliError::new(Code::Refused, "the fleet directory and the agent disagree", why, todo)
    })
}

pub(crate) fn render_warnings(warnings: &[String], screen: Screen) -> String {
    warnings.iter().map(|warning| format!("{}\n", screen.warn(&format!("warning: {warning}")))).collect()
}

/// All releases of a component that the agent knows, including retired ones. Those that jurors ignore for their sequence
/// are left out, or every later release would be numbered too far ahead as well.
pub(crate) fn known_releases(
    node: &Status,
    component: &ComponentName,
) -> impl Iterator<Item = (ReleaseOrder, RolloutId)> {
    let kept = node.rollouts.iter().map(|kept| (&kept.component, kept.order, kept.rollout, kept.ending));
    let ended =
        node.ended.iter().map(|ended| (&ended.component, ended.order, ended.rollout, Some(ended.ending)));
    let all = kept.chain(ended);
    let done = all.clone().filter(|(of, .., ending)| (*of, *ending) == (component, Some(Ending::Done)));
    let done = done.map(|(_, order, ..)| order).max().unwrap_or_default();
    let in_range = all.filter_map(move |(of, order, rollout, _)| {
        let base = if done.epoch == order.epoch { done.sequence } else { 0 };
        (order <= done || order.sequence <= base.saturating_add(SEQUENCE_LEAD_MAX))
            .then_some((of, order, rollout))
    });
    let newer = node.needs_agent.iter().filter_map(|newer| match &newer.name {
        DocumentName::Release { component, order, rollout, .. } => Some((component, *order, *rollout)),
        DocumentName::Policy { .. } | DocumentName::Census { .. } => None,
    });
    let slots = node.components.iter().flat_map(|component| {
        let installed = &component.installed;
        let slots = [&installed.active, &installed.previous, &installed.anchor, &installed.trial];
        slots.into_iter().flatten().map(|slot| (&component.component, slot.order, slot.rollout))
    });
    let of_component = in_range.chain(newer).chain(slots).filter(move |(of, ..)| *of == component);
    of_component.map(|(_, order, rollout)| (order, rollout))
}

/// Rejects an older agent that does not know every release its members run. Relying on it could reuse a sequence, and
/// two releases with one sequence stop each other. Current agents also report releases that they are too old for.
pub(crate) fn check_agent_knows_all_releases(agent: &AgentStatus, what: &str) -> Result<(), CliError> {
    if agent.version.parse().is_ok_and(|version: AgentVersion| version >= AgentVersion::EXTENSIBLE) {
        return Ok(());
    }
    let node = &agent.node;
    let slots = node.components.iter().flat_map(|component| {
        let installed = &component.installed;
        [&installed.active, &installed.previous, &installed.anchor, &installed.trial].into_iter().flatten()
    });
    let known: BTreeSet<RolloutId> = slots
        .map(|slot| slot.rollout)
        .chain(node.rollouts.iter().map(|rollout| rollout.rollout))
        .chain(node.ended.iter().map(|ended| ended.rollout))
        .collect();
    let runs_unknown =
        |member: &&MemberStatus| member.installed.iter().any(|one| !known.contains(&one.rollout));
    let Some(member) = node.members.iter().find(runs_unknown) else { return Ok(()) };
    Err(CliError::new(
        Code::Refused,
        what,
        format!(
            "member {} runs a release that agent {} does not know, perhaps because it is too old for it ({})",
            member.enrolment.node.short(),
            node.node.short(),
            agent.version
        ),
        "name that member, or another with a newer agent, with --agent",
    ))
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::{rollout, status};

    use super::*;

    #[test]
    fn a_sequence_that_is_too_far_ahead_numbers_no_later_release() {
        let mut node = status(vec![rollout("web", 60_000), rollout("web", 100_000), rollout("web", 900_000)]);
        let web = node.rollouts[0].component.clone();
        let highest = |node: &Status| known_releases(node, &web).map(|(order, _)| order.sequence).max();
        assert_eq!(highest(&node), Some(60_000));
        node.rollouts[0].ending = Some(Ending::Done);
        assert_eq!(highest(&node), Some(100_000));
    }
}

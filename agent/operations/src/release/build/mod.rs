//! `swell release build`: builds a release directory from a tree of files.
//!
//! [`build_release`] decides all that goes into the manifest, with a file for each step. The crate `release` then writes
//! the chunks and deltas.

mod inputs;
pub mod participants;
mod precautions;
pub mod report;
mod rollout_plan;
mod sealed;
mod state;
pub mod withheld;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Requirement;
use groundswell_protocol::trust::placement::Placement;
use groundswell_release::build::{BuildRequest, BuiltRelease, PlatformTree, build, reject_release_as_tree};
use groundswell_release::problem::Problem;
use groundswell_release::{losses, plan_file};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::CommandOutput;

use self::inputs::Inputs;
use self::participants::Participants;
use self::report::{build_output, report_progress};
use self::rollout_plan::ChosenPlan;
use super::build_args::{BuildArgs, Purpose, Required};
use crate::catalog::surroundings::Surroundings;
use crate::catalog::variables;
use crate::context::{AgentSource, Context};
use crate::daemon::Daemon;
use crate::replicas;
use crate::replicas::members::{FleetAccess, Wanted};

const UNBUILT: &str = "the release was not built";

/// An unsigned release, and what its builder should know about it.
pub struct Built {
    pub output: BuiltRelease,
    pub warnings: Vec<String>,
    /// These paths stayed out of the tree.
    ignored: Vec<String>,
}

pub(super) fn run(args: &BuildArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon_if_any(AgentSource::SocketVariable)?;
    let built = build_release(args, daemon.as_ref(), context)?;
    Ok(build_output(&built, args, context))
}

/// Builds an unsigned release. With an agent, it is numbered and checked by what the fleet has.
pub fn build_release(args: &BuildArgs, daemon: Option<&Daemon>, context: &Context) -> Result<Built, Problem> {
    let mut warnings = Vec::new();
    let inputs = Inputs::read(args, daemon, context, &mut warnings)?;
    let surroundings = inputs.surroundings();
    let mut requires = resolve_requirements(&inputs, &surroundings)?;
    if let Some(node) = &inputs.node
        && let Some(definition) = inputs.definition()
    {
        requires.extend(variables::requirement(&args.component, definition, &inputs.select, node));
    }
    let known_sequence = inputs.highest_sequence()?;

    check_trees(&args.trees)?;
    warnings.extend(state::check(&inputs)?);

    // Decide who takes part, and at what pace.
    let Participants { needs_agent, left_out } = participants::choose(&inputs, &requires)?;
    let placement = place_replicas(&inputs, &left_out, &mut warnings)?;
    let ChosenPlan { plan, expires } =
        rollout_plan::choose(&inputs, &surroundings, &left_out, placement.as_ref(), &mut warnings)?;
    warnings.extend(plan_file::rules::warnings(&plan));
    if !inputs.is_settings() {
        warnings.extend(plan_file::rules::unmeasurable(&plan, args.tree(), inputs.definition()));
    }

    // Check the files, and seal what is secret.
    let precautions = precautions::take(&inputs, &plan, surroundings.holders(), &mut warnings)?;
    let prepared = sealed::prepare(&inputs, &precautions.withheld, &mut warnings)?;

    let first_delta_seconds = args.smallest_delta_seconds.unwrap_or(args.delta_seconds);
    let request = BuildRequest {
        fleet: &inputs.fleet,
        component: args.component.clone(),
        kind: inputs.kind(),
        definition: inputs.source.as_ref(),
        version: args.release_version.clone(),
        tree: &prepared.trees[0].path,
        platform: &prepared.trees[0].platform,
        other_trees: &prepared.trees[1..],
        withheld: &precautions.withheld,
        from_by_platform: &args.from_by_platform,
        scratch_trees: &args.scratch_trees,
        same_files: args.same_files.as_deref(),
        from: &args.from,
        sequence: args.sequence,
        known_sequence,
        requires,
        select: inputs.select.clone(),
        plan,
        placement,
        needs_agent,
        left_out: &left_out,
        expires,
        note: args.note.clone(),
        delta_times: [first_delta_seconds, args.delta_seconds]
            .map(|seconds| Duration::from_secs(seconds.into())),
        out: &inputs.out,
    };
    let progress = ProgressDisplay::new(context.screen);
    let output = build(&request, &|at| report_progress(&progress, at))?;
    drop(progress);

    losses::note(&output.release, &precautions.losses)?;
    warnings.extend(warnings_after_build(&output, args.purpose, &surroundings));
    if let Some(before) = surroundings.release_before(output.release.manifest())
        && let Err(problem) = output.release.write_manifest_before(&before.signed)
    {
        warnings.push(format!("signers may not see what changed: {problem}"));
    }
    Ok(Built { output, warnings, ignored: precautions.ignored })
}

/// Refuses trees that do not go together, and a release in the place of a tree, before any is encrypted.
fn check_trees(trees: &[PlatformTree]) -> Result<(), Problem> {
    let platforms: BTreeSet<_> = trees.iter().map(|tree| tree.platform.as_str()).collect();
    if trees.len() > 1 && (platforms.len() < trees.len() || platforms.contains("")) {
        let why = "several trees must each be for another platform";
        let todo = "write --tree amd64=DIR --tree arm64=DIR";
        return Err(Problem::usage("cannot build the release", why, todo));
    }
    for tree in trees {
        reject_release_as_tree(&tree.path)?;
    }
    Ok(())
}

/// Turns each `--requires` into a sequence number.
fn resolve_requirements(
    inputs: &Inputs<'_>,
    surroundings: &Surroundings<'_>,
) -> Result<Vec<Requirement>, Problem> {
    let resolve = |required: &Required| match required {
        Required::Sequence(requirement) => Ok(requirement.clone()),
        Required::Version(need) => surroundings.requirement_for(need, &inputs.select),
    };
    inputs.args.requires.iter().map(resolve).collect()
}

fn place_replicas(
    inputs: &Inputs<'_>,
    left_out: &[NodeId],
    warnings: &mut Vec<String>,
) -> Result<Option<Placement>, Problem> {
    let wanted = Wanted {
        component: &inputs.args.component,
        audience: &inputs.select,
        definition: inputs.definition(),
        census: inputs.fleet.census().map(Arc::as_ref),
        left_out,
        home: inputs.args.home,
    };
    let access = FleetAccess { daemon: inputs.daemon, status: inputs.node.as_ref() };
    replicas::members::choose(&wanted, access, warnings, inputs.context)
}

fn warnings_after_build(
    output: &BuiltRelease,
    purpose: Purpose,
    surroundings: &Surroundings<'_>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let manifest = output.release.manifest().as_ref();
    // The overview of a deployment says what is sent, and none of its options could make that less.
    if !purpose.is_deploy() {
        for delta in &output.deltas {
            if let Some(why) = &delta.why_quick {
                let from = delta.from.display();
                warnings.push(format!(
                    "the smallest delta from {from} was not made, so a quicker one was tried: {why}"
                ));
            }
        }
        warnings.extend(surroundings.missing_delta(manifest));
    }

    let mut findings = surroundings.check(std::iter::once(manifest));
    if purpose.is_deploy() {
        // All parts of a deployment go out together.
        findings.retain(|finding| !finding.needs_unpublished);
    }
    warnings.extend(findings.iter().map(ToString::to_string));
    warnings
}

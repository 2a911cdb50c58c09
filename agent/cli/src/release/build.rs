//! `swell release build`: builds a release directory from a tree of files.

use std::fmt::Write;
use std::path::PathBuf;

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::manifest::{ComponentKind, Requirement, Select};
use groundswell_protocol::trust::plan::{Enough, Plan};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences::{self, members_of};
use groundswell_release::build::{
    BuildProgress, BuildRequest, BuildStep, BuiltRelease, PlatformTree, build, min_agent_for,
    min_agent_for_tree,
};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::contents::name_some;
use groundswell_release::definition::{Definition, DefinitionSource, is_foreign};
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::plan_file::{self, PlanFile};
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_release::{lanes, limits, losses};
use groundswell_terminal::clock;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, count, seconds};
use serde::Serialize;

use crate::agents::{OutdatedAgents, describe_members};
use crate::context::path_word;
use crate::context::{AgentSource, Context};
use crate::daemon::Daemon;
use crate::members::find_nodes;
use crate::release::build_args::{BuildArgs, DefaultPlan, Required};
use crate::release::component_checks::{
    check_component, check_needed, check_required, check_written, is_named_by,
};
use crate::release::predecessors::Predecessors;
use crate::release::surroundings::Surroundings;
use crate::release::{check_agent_knows_all_releases, known_releases, precautions, render_warnings, sealed};
use crate::replicas::{self, members::Wanted};
use groundswell_protocol::trust::placement::Placement;

/// Describes the minimum agent version and the members that it excludes.
pub(super) fn describe_min_agent(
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

#[derive(Serialize)]
struct BuildReport {
    directory: PathBuf,
    rollout: RolloutId,
    sequence: u64,
    full_bytes: u64,
    chunks: usize,
    deltas: Vec<DeltaReport>,
    needs_agent: AgentVersion,
    left_out: usize,
    /// Members with an unknown agent version. `None` if no agent was queried.
    unknown_agents: Option<usize>,
    lane: Lane,
    expires: u64,
    /// What stayed out of the tree.
    ignored: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct DeltaReport {
    from: PathBuf,
    bytes: Option<u64>,
    why_none: Option<String>,
}

pub(crate) struct Built {
    pub(crate) release: BuiltRelease,
    pub(crate) warnings: Vec<String>,
    agents: Option<OutdatedAgents>,
    ignored: Vec<String>,
}

pub(crate) fn run(args: &BuildArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let daemon = context.daemon_if_any(AgentSource::SocketVariable)?;
    Ok(build_output(&build_release(args, daemon.as_ref(), context)?, args, context))
}

/// Begins a warning.
pub(crate) const QUICKER_DELTA: &str = "the smallest delta";

pub(crate) fn build_release(
    args: &BuildArgs,
    daemon: Option<&Daemon>,
    context: &Context,
) -> Result<Built, CliError> {
    let written = args.plan.as_deref().map(super::plan::read_file).transpose()?;
    let fleet = super::documents(&context.directory, daemon)?;
    let mut node = None;
    let mut warnings = Vec::new();
    let definition = read_definition(args, written.as_ref().map(|file| &file.plan), &mut warnings)?;
    let defined = definition.as_ref().map(|source| &source.definition);
    warnings.extend(defined.iter().flat_map(|definition| definition.warnings()).map(str::to_owned));
    if let Some(daemon) = daemon {
        let status = daemon.settled_status()?;
        warnings.extend(check_against_agent(args, defined, &status)?);
        node = Some(status.node);
    }
    let out = args.out.clone().unwrap_or_else(|| {
        PathBuf::from(format!("{}-{}.release", args.component, args.release_version.replace('/', "_")))
    });
    let mut surroundings = Surroundings::new(&fleet, daemon.zip(node.as_ref())).beside(&out);
    args.from.iter().for_each(|path| surroundings.add(path));
    let select = args.audience.select();
    let resolve = |required: &Required| match required {
        Required::Sequence(requirement) => Ok(requirement.clone()),
        Required::Version(need) => surroundings.requirement_for(need, &select),
    };
    let requires = args.requires.iter().map(resolve).collect::<Result<Vec<_>, _>>()?;
    let releases = node.iter().flat_map(|node| known_releases(node, &args.component));
    let known_sequence = releases
        .map(|(order, _)| order)
        .chain(context.directory.exported(&args.component)?)
        .map(|order| order.sequence)
        .max();
    let required = node.as_ref().map(|node| min_agent_for_requirements(node, &requires)).unwrap_or_default();
    let mut asked = written.as_ref().map(|file| file.plan.clone()).unwrap_or_default();
    asked.lane = args.lane.unwrap_or(asked.lane);
    let of_deploy = written.is_none() && matches!(args.default_plan, DefaultPlan::OfDeploy { .. });
    asked.enough = asked.enough.or(of_deploy.then(Enough::default));
    let extended = Some(min_agent_for(defined, &asked)).max(args.encrypt.then_some(AgentVersion::EXTENSIBLE));
    let needs_agent = min_agent(args.needs_agent.max(extended), &fleet)
        .max(required)
        .max(audiences::min_agent(&select))
        .max(min_agent_for_trees(&args.trees)?);
    let leave_out = find_left_out(&args.leave_out, &fleet, &context.directory)?;
    if needs_agent.is_first() && !args.leave_out.is_empty() {
        return Err(CliError::new(
            Code::Usage,
            "cannot leave out members",
            format!("all agents take part in a release that needs agent {needs_agent}"),
            format!("say which agent it needs, with --needs-agent {} or later", AgentVersion::EXTENSIBLE),
        ));
    }
    let agents = node.as_ref().map(|node| OutdatedAgents::of(node, needs_agent));
    if let Some(agents) = agents.as_ref().filter(|_| !needs_agent.is_first()) {
        check_jury(&fleet, agents, &leave_out, needs_agent, &context.names())?;
    }
    let mut left_out = leave_out;
    left_out.extend(agents.iter().flat_map(|agents| &agents.older));
    let component = &args.component;
    let census = fleet.census().map(|census| &**census);
    let wanted = Wanted { component, audience: &select, definition: defined, census, left_out: &left_out };
    let placement = replicas::members::choose(&wanted, (daemon, node.as_ref()), &mut warnings, context)?;
    let audience = (&fleet, &select, &left_out[..], placement.as_ref());
    let (plan, expires) = choose_plan(args, written, defined, &surroundings, audience, &mut warnings)?;
    warnings.extend(plan_file::rules::warnings(&plan));
    if !defined.is_some_and(Definition::is_settings) {
        warnings.extend(plan_file::rules::unmeasurable(&plan, args.tree(), defined));
    }
    let before = Predecessors::find((&args.component, &select), &fleet, surroundings.holders(), &args.from);
    warnings.extend(before.higher_version(&args.release_version));
    let precautions = precautions::take(args, (definition.as_ref(), &plan), &before, &mut warnings)?;
    let mut trees = args.trees.clone();
    let mut scratch = Vec::new();
    for tree in &mut trees {
        let sealed = sealed::prepare(
            (args, &tree.path),
            definition.as_ref(),
            (&fleet, &select),
            &out,
            context,
            &mut warnings,
        )?;
        sealed.iter().for_each(|sealed| sealed.path().clone_into(&mut tree.path));
        scratch.push(sealed);
    }
    let request = BuildRequest {
        fleet: &fleet,
        component: args.component.clone(),
        kind: args.kind.or_else(|| definition.as_ref()?.definition.kind).unwrap_or(ComponentKind::Service),
        definition: definition.as_ref(),
        version: args.release_version.clone(),
        tree: &trees[0].path,
        platform: &trees[0].platform,
        other_trees: &trees[1..],
        from_by_platform: &args.from_by_platform,
        from: &args.from,
        sequence: args.sequence,
        known_sequence,
        requires,
        select,
        plan,
        placement,
        needs_agent,
        left_out: &left_out,
        expires,
        note: args.note.clone(),
        delta_times: [args.smallest_delta_seconds.unwrap_or(args.delta_seconds), args.delta_seconds]
            .map(|seconds| std::time::Duration::from_secs(seconds.into())),
        out: &out,
    };
    let progress = ProgressDisplay::new(context.screen);
    let built = build(&request, &|at| report_progress(&progress, at))?;
    drop(progress);
    losses::note(&built.release, &precautions.losses)?;
    warnings.extend(built.deltas.iter().filter_map(|delta| {
        let from = delta.from.display();
        let why = delta.why_quick.as_ref()?;
        Some(format!("{QUICKER_DELTA} from {from} was not made, so a quicker one was tried: {why}"))
    }));
    let manifest = built.release.manifest().as_ref();
    warnings.extend(surroundings.check([manifest].into_iter()).iter().map(ToString::to_string));
    warnings.extend(surroundings.missing_delta(manifest));
    if let Some(before) = surroundings.release_before(manifest) {
        let written = built.release.write_manifest_before(&before.signed);
        warnings.extend(written.err().map(|problem| format!("signers may not see what changed: {problem}")));
    }
    Ok(Built { release: built, warnings, agents, ignored: precautions.left_out })
}

/// Returns warnings.
fn check_against_agent(
    args: &BuildArgs,
    definition: Option<&Definition>,
    status: &AgentStatus,
) -> Result<Vec<String>, CliError> {
    const WHAT: &str = "the release was not built";
    if args.sequence.is_none() {
        check_agent_knows_all_releases(status, "cannot number the release")?;
    }
    let is_meant = args.force || is_named_by(definition, &args.component, &status.node);
    let unknown = check_component(&status.node, &args.component, WHAT, is_meant)?;
    for required in args.requires.iter().filter(|_| !args.force) {
        check_required(&status.node, required.component(), WHAT)?;
    }
    let needs = definition.map(Definition::all_needs).unwrap_or_default();
    let typos = needs.iter().filter_map(|need| check_needed(&status.node, &need.component));
    Ok(unknown.into_iter().chain(typos).chain(check_written(status, &args.component)).collect())
}

/// The plan in its lane, checked against the members that it is for, and the time when the release expires.
fn choose_plan(
    args: &BuildArgs,
    written: Option<PlanFile>,
    definition: Option<&Definition>,
    surroundings: &Surroundings<'_>,
    (fleet, select, left_out, placement): (&FleetBundle, &Select, &[NodeId], Option<&Placement>),
    warnings: &mut Vec<String>,
) -> Result<(Plan, u64), CliError> {
    let policy = fleet.newest_policy();
    let now = unix_seconds();
    // A release for nobody is refused when it is built.
    let for_nobody = Ok((Plan::default(), now));
    let Some(census) = fleet.census() else { return for_nobody };
    let left_out: LeftOut = left_out.iter().filter_map(|node| census.index_of(node)).collect();
    let count = members_of(census, select, &left_out, placement);
    if count == 0 {
        return for_nobody;
    }
    let members =
        plan_file::Fleet::with_replicas(census, (select, placement), &left_out, policy.limits.as_ref());
    // The usual rules alone are no reason to leave out old agents.
    let is_measured = definition.is_some() || args.lane.is_some_and(|lane| !lane.is_normal());
    let default = || match (definition, args.default_plan) {
        (Some(definition), _) if definition.installs.needs_reboot() => plan_file::default_boot_plan(&members),
        (Some(definition), DefaultPlan::OfDeploy { .. }) if definition.is_removal() => {
            plan_file::default_removal_plan(&members)
        }
        (_, DefaultPlan::OfDeploy { is_first }) => plan_file::default_deploy_plan(&members, is_first),
        (Some(definition), _) if definition.is_settings() => plan_file::default_settings_plan(&members),
        _ => plan_file::default_plan(&members, is_measured),
    };
    let mut plan = written.as_ref().map_or_else(default, |file| file.plan.clone());
    if is_measured && written.as_ref().is_some_and(PlanFile::leaves_rules_open) {
        plan.judge = plan_file::measured_plan().judge;
    }
    plan.allow_refusals = (plan.allow_refusals || args.allow_refusals) && plan.is_judged_by_old();
    let trial_s = plan.trial_s;
    let revert_spread_s = plan.revert_spread_s;
    if let Some(lane) = args.lane {
        limits::check_lane(policy, lane, "cannot build the release")?;
        lanes::move_to(&mut plan, lane, policy, count);
    }
    if definition.is_some_and(|definition| definition.installs.needs_reboot()) {
        // No emergency makes a machine boot faster.
        plan.trial_s = plan.trial_s.max(trial_s);
        plan.revert_spread_s = revert_spread_s;
        plan.hold_s = plan.hold_s.max(plan.trial_s.saturating_add(plan.bake_s));
        warnings.extend(plan_file::boot_warnings(&plan));
    }
    if definition.is_some_and(Definition::is_settings) {
        for (reader, live) in surroundings.live_probes_of_readers(&args.component, select) {
            warnings.extend(plan_file::lengthen_trial_for_probe(&mut plan, &live, Some(&reader)));
        }
    } else if let Some(live) = definition.and_then(|definition| definition.live.as_ref()) {
        warnings.extend(plan_file::lengthen_trial_for_probe(&mut plan, live, None));
    }
    if let Some(definition) = definition.filter(|definition| definition.migrates() && written.is_none()) {
        // No machine advances while the migration runs.
        let time = u32::try_from(definition.hooks.migrate_timeout.as_secs()).unwrap_or(0);
        plan.hold_s = plan.hold_s.saturating_add(time);
    }
    let expires =
        args.expires_days.map_or_else(|| plan_file::fitting_expiry(&plan, &members, now), clock::in_days);
    if let Some(mut file) = written {
        file.plan = plan.clone();
        warnings.extend(file.check(&members, now, expires)?);
    }
    Ok((plan, expires))
}

/// The members that `--leave-out` names.
pub(super) fn find_left_out(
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

fn read_definition(
    args: &BuildArgs,
    plan: Option<&Plan>,
    warnings: &mut Vec<String>,
) -> Result<Option<DefinitionSource>, CliError> {
    let in_tree = args.tree().join(DEFINITION_FILE);
    let source = match &args.definition {
        Some(file) => DefinitionSource::read(file, args.tree())?,
        None if args.no_definition || !in_tree.is_file() => return Ok(None),
        None if is_foreign(&in_tree) => {
            warnings
                .push(format!("{} has no key of a definition, so the release has none", in_tree.display()));
            return Ok(None);
        }
        None => DefinitionSource::read(&in_tree, args.tree())?,
    };
    // One definition serves all builds.
    args.trees[1..]
        .iter()
        .try_for_each(|other| DefinitionSource::read(&source.path, &other.path).map(drop))?;
    let refuse =
        |why: &str, todo: &str| Err(CliError::new(Code::Refused, "cannot build the release", why, todo));
    if source.definition.all_needs().iter().any(|need| need.component == args.component) {
        return refuse("its definition needs the component itself", "take that need out");
    }
    if source.definition.installs.needs_reboot()
        && args.kind.is_some_and(|kind| kind != ComponentKind::Kernel)
    {
        return refuse(
            "with [boot], its kind is kernel or system",
            "leave --kind out; --lane critical makes it urgent",
        );
    }
    if plan.is_some_and(|plan| !plan.traffic.is_empty()) && !source.definition.can_split_traffic() {
        return refuse(
            "its plan has `traffic`, and its versions cannot run side by side",
            "let the agent open all ports and write switch = \"overlap\", or take `traffic` out",
        );
    }
    Ok(Some(source))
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
            "{} of its jurors must run agent {needs} or later, and the agent that was asked knows only {} that do; it does not know \
             what runs on {}",
            quorum.quorum,
            able.len(),
            describe_members(&unknown, names)
        ),
        "wait until `swell status` shows the members' agents, ask another one, or exclude outdated and offline members with --leave-out",
    ))
}

fn min_agent_for_trees(trees: &[PlatformTree]) -> Result<AgentVersion, CliError> {
    let platforms: std::collections::BTreeSet<_> = trees.iter().map(|tree| tree.platform.as_str()).collect();
    if trees.len() > 1 && (platforms.len() < trees.len() || platforms.contains("")) {
        let why = "several trees must each be for another platform";
        let todo = "write --tree amd64=DIR --tree arm64=DIR";
        return Err(CliError::new(Code::Usage, "cannot build the release", why, todo));
    }
    let of_platforms = if platforms.contains("") { AgentVersion::FIRST } else { AgentVersion::DEPLOY };
    trees.iter().try_fold(of_platforms, |least, tree| Ok(least.max(min_agent_for_tree(&tree.path)?)))
}

/// Older agents would never see the required releases as done.
fn min_agent_for_requirements(node: &Status, requires: &[Requirement]) -> AgentVersion {
    let needs = |requirement: &Requirement| {
        let suffices = |rollout: &&RolloutStatus| {
            rollout.component == requirement.component && rollout.order.sequence >= requirement.min_sequence
        };
        node.rollouts.iter().filter(suffices).map(|rollout| rollout.needs_agent).min()
    };
    requires.iter().filter_map(needs).max().unwrap_or_default()
}

/// The highest of the requested version and those that the policy and census need.
fn min_agent(asked: Option<AgentVersion>, fleet: &FleetBundle) -> AgentVersion {
    let census = fleet.census().map(|census| census.needs_agent).unwrap_or_default();
    asked.unwrap_or_default().max(fleet.newest_policy().needs_agent).max(census)
}

pub(crate) fn report_progress(progress: &ProgressDisplay, at: BuildProgress) {
    if let BuildStep::Diff { left, .. } = at.step {
        progress.set_deadline(left);
    }
    progress.set_bytes(&label(at), at.done, at.total);
}

fn label(at: BuildProgress) -> String {
    match at.step {
        BuildStep::Scan => "reading the new files".to_owned(),
        BuildStep::ScanFrom => format!("reading earlier version {}", at.number),
        BuildStep::Encrypt => "encrypting".to_owned(),
        BuildStep::Chunk => "writing chunks".to_owned(),
        BuildStep::Diff { quick: false, .. } => format!("making delta {}", at.number),
        BuildStep::Diff { quick: true, .. } => format!("making a quicker delta {} instead", at.number),
    }
}

fn build_output(
    Built { release: built, warnings, agents, ignored }: &Built,
    args: &BuildArgs,
    context: &Context,
) -> CommandOutput {
    let screen = context.screen;
    let out = built.release.path();
    let agents = agents.as_ref();
    let manifest = built.release.manifest();
    let answer = BuildReport {
        directory: out.to_owned(),
        rollout: built.rollout(),
        sequence: manifest.order.sequence,
        full_bytes: manifest.bytes,
        chunks: built.chunks,
        deltas: built
            .deltas
            .iter()
            .map(|delta| DeltaReport {
                from: delta.from.clone(),
                bytes: delta.bytes,
                why_none: delta.why_none.clone(),
            })
            .collect(),
        needs_agent: manifest.needs_agent,
        left_out: manifest.left_out.indexes().count(),
        unknown_agents: agents.map(|agents| agents.unknown.len()),
        lane: manifest.plan.lane,
        expires: manifest.expires,
        ignored: ignored.clone(),
        warnings: warnings.clone(),
    };
    let mut text = String::new();
    let name = format!("{} {}", manifest.component, manifest.version);
    let _ =
        writeln!(text, "built   {} sequence {} in {}", screen.strong(&name), answer.sequence, out.display());
    let _ =
        writeln!(text, "full    {} in {}", bytes(answer.full_bytes), count(answer.chunks as u64, "chunk"));
    if let Some(builds) = &manifest.builds {
        let _ = writeln!(text, "for     {}", builds.platforms().cloned().collect::<Vec<_>>().join(", "));
    }
    if !ignored.is_empty() {
        let _ = writeln!(text, "without {}", name_some(ignored));
    }
    for delta in &answer.deltas {
        let size = match (delta.bytes, &delta.why_none) {
            (Some(size), _) => {
                format!("{} ({} % of full)", bytes(size), size.saturating_mul(100) / answer.full_bytes.max(1))
            }
            (None, Some(why)) => format!("none: {why}"),
            (None, None) => "none".to_owned(),
        };
        let _ = writeln!(text, "delta   from {}: {size}", delta.from.display());
    }
    for required in &manifest.requires {
        let _ =
            writeln!(text, "after   {} with sequence {} or later", required.component, required.min_sequence);
    }
    let Plan { lane, trial_s, bake_s, .. } = manifest.plan;
    if !lane.is_normal() {
        let _ =
            writeln!(text, "lane    {}: trial {}, bake {}", lane.as_str(), seconds(trial_s), seconds(bake_s));
    }
    text += &sealed::describe(&built.release);
    text += &render_warnings(warnings, screen);
    if built.private > 0 {
        let what = count(built.private as u64, "path");
        let _ = writeln!(text, "private {what} that others may not read");
    }
    if answer.left_out > 0 || args.needs_agent.is_some_and(|needs| !needs.is_first()) {
        text.push_str(&describe_min_agent(answer.needs_agent, answer.left_out, agents, context));
    }
    let emergency = if lane == Lane::Critical { " --key FILE --key EMERGENCY_KEY_FILE" } else { "" };
    text += &context.next(&format!("release sign {}{emergency}", path_word(out)));
    CommandOutput::new(text, &answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fallback_has_its_own_label() {
        let steps = [false, true].map(|quick| BuildStep::Diff { quick, left: std::time::Duration::ZERO });
        let [best, quick] = steps.map(|step| label(BuildProgress { step, number: 1, done: 0, total: None }));
        assert_ne!(best, quick);
    }
}

//! Chooses the plan of a new release, and fits it to the lane, the definition and the machines.

use groundswell_application::Role;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::rings::Ring;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences::members_of;
use groundswell_release::definition::{Definition, ReloadBy, SwitchMode};
use groundswell_release::plan_file::{self, Fleet, PlanFile, defaults};
use groundswell_release::problem::Problem;
use groundswell_release::rollback::installed;
use groundswell_release::{lanes, limits};
use groundswell_units::clock;
use groundswell_units::clock::unix_seconds;

use super::inputs::Inputs;
use super::{Purpose, Readers, UNBUILT};

/// A reader's slow probe lengthens the trial of settings at most to this.
const PROBED_TRIAL_MAX_S: u32 = 10;
/// Only a client's answer can show that a model without validation works, and that has twice the trial to come.
const MODEL_TRIAL_MIN_S: u32 = 30;

pub(super) struct ChosenPlan {
    pub(super) plan: Plan,
    /// When the release expires, in Unix seconds.
    pub(super) expires: u64,
}

/// Returns the plan in its lane, checked against the members that it is for.
pub(super) fn choose(
    inputs: &Inputs<'_>,
    readers: &Readers,
    left_out: &[NodeId],
    placement: Option<&Placement>,
    warnings: &mut Vec<String>,
) -> Result<ChosenPlan, Problem> {
    let Inputs { draft, fleet, select, .. } = inputs;
    let now = unix_seconds();

    // A release for nobody is refused when it is built.
    let for_nobody = ChosenPlan { plan: Plan::default(), expires: now };
    let Some(census) = fleet.census() else { return Ok(for_nobody) };
    let left_out: LeftOut = left_out.iter().filter_map(|node| census.index_of(node)).collect();
    let member_count = members_of(census, select, &left_out, placement);
    if member_count == 0 {
        return Ok(for_nobody);
    }
    let members =
        Fleet::with_replicas(census, (select, placement), &left_out, fleet.newest_policy().limits.as_ref());

    let mut plan = default_plan(inputs, &members, readers);
    if let Some(file) = &inputs.plan_file {
        plan = written_over(&plan, file.clone(), inputs)?;
    }
    if draft.component.is_os() {
        one_at_a_time(&mut plan, inputs);
    }
    plan.allow_refusals = (plan.allow_refusals || draft.allow_refusals) && plan.is_judged_by_old();
    move_to_lane(&mut plan, inputs, member_count, warnings)?;
    allow_time_for_definition(&mut plan, inputs, readers, warnings);

    let expires = match draft.expires_days {
        Some(days) => clock::in_days(days),
        None => plan_file::fitting_expiry(&plan, &members, now),
    };
    if let Some(mut file) = inputs.plan_file.clone() {
        file.plan = plan.clone();
        warnings.extend(file.check(&members, now, expires)?);
    }
    Ok(ChosenPlan { plan, expires })
}

/// Returns the plan that the release has unless a file changes it.
fn default_plan(inputs: &Inputs<'_>, members: &Fleet, readers: &Readers) -> Plan {
    let mut plan = default_for_kind(inputs, members, readers);
    if !is_measured(inputs) {
        plan.judge_by(defaults::JUDGE_BY_PROBES);
    }
    // Deployments go on during an upgrade, and the agent's own release is for the agents before.
    let has_older_agents =
        inputs.node.as_ref().is_some_and(|node| !node.too_old_for(AgentVersion::UNRELEASED).is_empty());
    if has_older_agents || is_agent(inputs) {
        plan = defaults::without_evidence(plan);
    }
    if keeps_serving(inputs, readers) {
        defaults::switch_together(&mut plan, members);
    }
    if !matches!(inputs.draft.purpose, Purpose::UnreadSettings) {
        for (_, reader) in readers {
            fit_default_to_reader(&mut plan, reader);
        }
    }
    if let Some(definition) = inputs.definition() {
        fit_default_to_definition(&mut plan, definition, inputs.draft.purpose);
    }
    plan
}

fn default_for_kind(inputs: &Inputs<'_>, members: &Fleet, readers: &Readers) -> Plan {
    if inputs.draft.component.is_os() {
        return defaults::upgrade_plan(members);
    }
    if needs_reboot(inputs) {
        return defaults::boot_plan(members);
    }
    if inputs.definition().is_some_and(Definition::is_removal) {
        return defaults::removal_plan(members);
    }
    // Only an agent knows the readers.
    let has_no_readers = inputs.is_settings() && inputs.node.is_some() && readers.is_empty();
    match inputs.draft.purpose {
        Purpose::UnreadSettings => defaults::unread_settings_plan(members),
        Purpose::Deploy { is_first: true } => defaults::first_release_plan(members),
        Purpose::Deploy { .. } | Purpose::Release if has_no_readers => {
            defaults::readerless_settings_plan(members)
        }
        Purpose::Deploy { .. } | Purpose::Release | Purpose::Variables => defaults::default_plan(members),
    }
}

/// Without a definition, the usual rules apply only in a faster lane, or if the plan asks for them.
fn is_measured(inputs: &Inputs<'_>) -> bool {
    inputs.definition().is_some()
        || inputs.draft.lane.is_some_and(|lane| !lane.is_normal())
        || inputs.plan_file.as_ref().is_some_and(|file| !file.leaves_rules_open())
}

fn is_agent(inputs: &Inputs<'_>) -> bool {
    inputs.draft.component.as_str() == installed::COMPONENT
}

/// Whether a machine serves its clients all through the switch.
fn keeps_serving(inputs: &Inputs<'_>, readers: &Readers) -> bool {
    let overlaps = |service: &Definition| {
        service.switch_mode() == SwitchMode::Overlap && !service.overlaps_only_if_it_fits()
    };
    if !inputs.is_settings() {
        return inputs.definition().is_some_and(overlaps);
    }
    // No running program can take other variables.
    let may_reload = !matches!(inputs.draft.purpose, Purpose::Variables);
    let goes_on =
        |reader: &Definition| overlaps(reader) || may_reload && reader.reload.by != ReloadBy::Restart;
    !readers.is_empty() && readers.iter().all(|(_, reader)| goes_on(reader))
}

fn fit_default_to_reader(plan: &mut Plan, reader: &Definition) {
    if reader.container().is_some()
        && let Some(probe) = reader.own_probe()
    {
        // A probe has twice the trial for its answer, and an engine may take seconds to start one.
        plan.lengthen_trial((probe.timeout_ms / 2_000).min(PROBED_TRIAL_MAX_S));
    }
    allow_for_start(plan, reader);
    if reader.application.is_some() {
        // The main process's requests say nothing of a worker, so they do not end the canary's trial early.
        plan.lengthen_canary_trial(plan.trial_s);
    }
}

fn fit_default_to_definition(plan: &mut Plan, definition: &Definition, purpose: Purpose) {
    allow_for_start(plan, definition);
    if purpose.is_first() && definition.model().is_some_and(|model| model.validation.is_none()) {
        plan.trial_s = plan.trial_s.max(MODEL_TRIAL_MIN_S);
    }
    if definition.migrates() {
        // No machine advances while the migration runs.
        let timeout_s = u32::try_from(definition.hooks.migrate_timeout.as_secs()).unwrap_or(0);
        plan.hold_s = plan.hold_s.saturating_add(timeout_s);
    }
}

/// Keeps a rollout from being stopped as stalled while its service may still be starting.
fn allow_for_start(plan: &mut Plan, service: &Definition) {
    let within_s = u32::try_from(service.ready.within().as_secs()).unwrap_or(0);
    plan.hold_s = plan.hold_s.max(within_s.saturating_mul(2));
}

/// Applies the plan file, without the tests that are meant for another part of the deployment.
fn written_over(default: &Plan, mut file: PlanFile, inputs: &Inputs<'_>) -> Result<Plan, Problem> {
    let Inputs { draft, .. } = inputs;
    let runs_nothing = inputs.is_settings() || inputs.definition().is_some_and(Definition::is_removal);
    // The plan's tests are for the application, which a front may not run.
    let is_certificate =
        runs_nothing && Role::of(&draft.component, ComponentKind::Config, None) == Role::Certificate;
    if is_certificate || inputs.definition().is_some_and(|definition| definition.application.is_some()) {
        file.drop_rules();
    }
    file.apply(default)?;

    let mut plan = file.plan;
    if is_certificate {
        plan.probes.clear();
        plan_file::drop_checks(&mut plan);
    }
    if runs_nothing && draft.purpose.is_deploy() {
        plan.canary.check = None;
    }
    let is_system = is_agent(inputs) || draft.component.is_os() || needs_reboot(inputs);
    if is_system && (plan.later.is_some() || plan.watch.is_some()) {
        let why = "the agent, a kernel or a system has a full trial on each machine, and no watch";
        return Err(Problem::refused(UNBUILT, why, "take `later` and `watch` out of the plan"));
    }
    Ok(plan)
}

/// Unless an upgrade's plan says otherwise, machines go one at a time, and environments in the order of the options.
fn one_at_a_time(plan: &mut Plan, inputs: &Inputs<'_>) {
    if plan.unavailable.is_empty() {
        plan.unavailable.fleet = Some(Rung::Nodes(1));
    }
    if plan.rings.is_empty() && inputs.select.rings.len() > 1 {
        let ring = |name: &String| Ring {
            name: name.clone(),
            approve: false,
            soak_s: 0,
            check: None,
            any_time: false,
        };
        plan.rings = inputs.draft.audience.rings.iter().map(ring).collect();
    }
}

fn needs_reboot(inputs: &Inputs<'_>) -> bool {
    inputs.definition().is_some_and(|definition| definition.installs.needs_reboot())
}

/// Gives the plan the pace of `--lane`, but keeps the time that a reboot needs.
fn move_to_lane(
    plan: &mut Plan,
    inputs: &Inputs<'_>,
    member_count: u32,
    warnings: &mut Vec<String>,
) -> Result<(), Problem> {
    let Plan { trial_s, revert_spread_s, .. } = *plan;
    if let Some(lane) = inputs.draft.lane {
        let policy = inputs.fleet.newest_policy();
        limits::check_lane(policy, lane, "cannot build the release")?;
        lanes::move_to(plan, lane, policy, member_count);
    }
    if needs_reboot(inputs) {
        // No emergency makes a machine boot faster.
        plan.trial_s = plan.trial_s.max(trial_s);
        plan.revert_spread_s = revert_spread_s;
        plan.hold_s = plan.hold_s.max(plan.trial_s.saturating_add(plan.bake_s));
        warnings.extend(plan_file::boot_warnings(plan));
    }
    Ok(())
}

/// Lengthens any plan's times for liveness probes, and for the jobs that workers must finish.
fn allow_time_for_definition(
    plan: &mut Plan,
    inputs: &Inputs<'_>,
    readers: &Readers,
    warnings: &mut Vec<String>,
) {
    let Some(definition) = inputs.definition() else { return };
    if let Some(probe) = definition.live.as_ref().filter(|_| !definition.is_settings()) {
        warnings.extend(plan_file::lengthen_trial_for_probe(plan, probe, None));
    }
    if definition.application.is_some() {
        plan_file::fit_to_process(plan, definition);
    }
    if matches!(inputs.draft.purpose, Purpose::UnreadSettings) {
        return;
    }
    for (name, reader) in readers {
        if let Some(probe) = &reader.live {
            warnings.extend(plan_file::lengthen_trial_for_probe(plan, probe, Some(name)));
        }
        if reader.application.is_some() {
            plan_file::allow_for_grace(plan, reader.grace());
        }
    }
}

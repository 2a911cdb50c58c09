//! Chooses the plan of a new release, and fits it to the lane, the definition and the machines.

use groundswell_application::Role;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::rings::Ring;
use groundswell_release::audiences::members_of;
use groundswell_release::definition::Definition;
use groundswell_release::plan_file::{self, Fleet};
use groundswell_release::problem::Problem;
use groundswell_release::{lanes, limits};
use groundswell_units::clock;
use groundswell_units::clock::unix_seconds;

use super::Purpose;
use super::inputs::Inputs;
use crate::catalog::surroundings::Surroundings;

/// A slow probe lengthens the trial of settings at most to that of a first deployment.
const PROBED_TRIAL_MAX_S: u32 = 10;

pub(super) struct ChosenPlan {
    pub(super) plan: Plan,
    /// When the release expires, in Unix seconds.
    pub(super) expires: u64,
}

/// Returns the plan in its lane, checked against the members that it is for.
pub(super) fn choose(
    inputs: &Inputs<'_>,
    surroundings: &Surroundings<'_>,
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

    let mut plan = if draft.component.is_os() {
        for_upgrade(inputs, &members)
    } else {
        written_or_default(inputs, &members)
    };
    plan.allow_refusals = (plan.allow_refusals || draft.allow_refusals) && plan.is_judged_by_old();
    move_to_lane(&mut plan, inputs, member_count, warnings)?;
    allow_time_for_definition(&mut plan, inputs, surroundings, warnings);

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

fn written_or_default(inputs: &Inputs<'_>, members: &Fleet) -> Plan {
    let definition = inputs.definition();
    // Without a definition, the usual rules apply only in a faster lane, or if the plan asks for them.
    let is_measured = definition.is_some() || inputs.draft.lane.is_some_and(|lane| !lane.is_normal());

    if let Some(file) = &inputs.plan_file {
        let mut plan = file.plan.clone();
        if is_measured && file.leaves_rules_open() {
            plan.judge = plan_file::measured_plan().judge;
        }
        let runs_nothing = inputs.is_settings() || inputs.definition().is_some_and(Definition::is_removal);
        if runs_nothing && Role::of(&inputs.draft.component, ComponentKind::Config, None) == Role::Certificate
        {
            // The plan's tests are for the application, which a front may not run.
            plan.probes.clear();
            plan.rules.clear();
            for ring in &mut plan.rings {
                ring.check = None;
            }
        }
        return plan;
    }
    if needs_reboot(inputs) {
        return plan_file::default_boot_plan(members);
    }
    match inputs.draft.purpose {
        Purpose::Deploy { .. } if definition.is_some_and(Definition::is_removal) => {
            plan_file::default_removal_plan(members)
        }
        Purpose::Deploy { is_first } => plan_file::default_deploy_plan(members, is_first),
        Purpose::Variables => plan_file::default_deploy_plan(members, false),
        Purpose::UnreadSettings => plan_file::unread_settings_plan(members),
        Purpose::Release if inputs.is_settings() => plan_file::default_settings_plan(members),
        Purpose::Release => plan_file::default_plan(members, is_measured),
    }
}

/// Unless the plan says otherwise, machines go one at a time, and environments in the order of the options.
fn for_upgrade(inputs: &Inputs<'_>, members: &Fleet) -> Plan {
    let mut plan = match &inputs.plan_file {
        Some(file) => file.plan.clone(),
        None => plan_file::default_upgrade_plan(members),
    };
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
    plan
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

/// Lengthens the times of settings for their readers' liveness probes, and for the jobs that workers must finish.
fn allow_time_for_readers(
    plan: &mut Plan,
    inputs: &Inputs<'_>,
    surroundings: &Surroundings<'_>,
    warnings: &mut Vec<String>,
) {
    if matches!(inputs.draft.purpose, Purpose::UnreadSettings) {
        return;
    }
    let settings = &inputs.draft.component;
    for (name, reader) in surroundings.readers_of(settings, &inputs.select) {
        if let Some(probe) = &reader.live {
            warnings.extend(plan_file::lengthen_trial_for_probe(plan, probe, Some(&name)));
        }
        if inputs.plan_file.is_none()
            && reader.container().is_some()
            && let Some(probe) = reader.own_probe()
        {
            // A probe has twice the trial for its answer, and an engine may take seconds to start one.
            plan.trial_s = plan.trial_s.max((probe.timeout_ms / 2_000).min(PROBED_TRIAL_MAX_S));
        }
        if inputs.plan_file.is_none() {
            allow_for_start(plan, &reader);
        }
        if reader.application.is_some() {
            plan_file::allow_for_grace(plan, reader.grace());
            if inputs.plan_file.is_none() {
                // The main process's requests say nothing of a worker, so they do not end the trial early.
                plan.lengthen_trial(plan.trial_s);
            }
        }
    }
}

/// Keeps a rollout from being stopped as stalled while its service may still be starting.
fn allow_for_start(plan: &mut Plan, service: &Definition) {
    let within_s = u32::try_from(service.ready.within().as_secs()).unwrap_or(0);
    plan.hold_s = plan.hold_s.max(within_s.saturating_mul(2));
}

/// Lengthens the plan's times for liveness probes and for a migration.
fn allow_time_for_definition(
    plan: &mut Plan,
    inputs: &Inputs<'_>,
    surroundings: &Surroundings<'_>,
    warnings: &mut Vec<String>,
) {
    let Some(definition) = inputs.definition() else { return };
    if definition.is_settings() {
        allow_time_for_readers(plan, inputs, surroundings, warnings);
    } else if let Some(probe) = &definition.live {
        warnings.extend(plan_file::lengthen_trial_for_probe(plan, probe, None));
    }

    if definition.application.is_some() {
        plan_file::fit_to_process(plan, definition);
    }
    if inputs.plan_file.is_none() {
        allow_for_start(plan, definition);
    }
    let is_first = matches!(inputs.draft.purpose, Purpose::Deploy { is_first: true });
    let is_unvalidated = definition.model().is_some_and(|model| model.validation.is_none());
    if is_first && is_unvalidated && inputs.plan_file.is_none() {
        // Only a client's answer can show that the model works, and that has twice the trial to come.
        const MODEL_TRIAL_MIN_S: u32 = 30;
        plan.trial_s = plan.trial_s.max(MODEL_TRIAL_MIN_S);
    }
    if definition.migrates() && inputs.plan_file.is_none() {
        // No machine advances while the migration runs.
        let timeout_s = u32::try_from(definition.hooks.migrate_timeout.as_secs()).unwrap_or(0);
        plan.hold_s = plan.hold_s.saturating_add(timeout_s);
    }
}

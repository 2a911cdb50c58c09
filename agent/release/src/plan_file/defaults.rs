//! The default plan for a fleet, and what some kinds of release change in it. Each says why.
//!
//! The pace is that of [`Plan::usual`]. No default is quicker than the fleet's policy allows.

use std::ops::RangeInclusive;

use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::plan::preset::SMALL_FLEET;
use groundswell_protocol::trust::plan::{Later, Plan, Rung};

use super::fleet::Fleet;

/// With this `judge`, a plan has no usual rules on metrics.
pub const JUDGE_BY_PROBES: u8 = 1;
const ALL_MACHINES: Rung = Rung::Permille(1_000);
/// A system is large, and its machine first waits until nothing else is on trial there.
const SYSTEM_STAGE_S: u32 = 600;

/// Returns the plan of a release that brings none, which is also what a plan file changes.
pub fn default_plan(fleet: &Fleet) -> Plan {
    let mut plan = Plan::usual(fleet.machines());

    // If the policy forbids the usual waves, its own are taken.
    let wave_limits = ReleaseLimits { ladder: fleet.limits.ladder.clone(), ..ReleaseLimits::default() };
    if wave_limits.check(ComponentKind::Service, &plan, fleet.machines()).is_err() {
        plan.ladder = wave_limits.ladder;
    }
    within_limits(plan, fleet)
}

fn within_limits(mut plan: Plan, fleet: &Fleet) -> Plan {
    plan.lengthen_trial(fleet.limits.trial_s);
    plan.lengthen_bake(fleet.limits.bake_s);
    plan.fit_hold();
    plan
}

/// Gives every machine the canary's times, and ends with the rollout. The previous agent can read such a plan.
pub fn without_evidence(plan: Plan) -> Plan {
    Plan { later: None, watch: None, ..plan }
}

/// Lets the machines of a wave switch together, for a release that keeps serving while it switches. Only the canary's
/// evidence makes that safe, and no wave may take most of a large fleet.
pub fn switch_together(plan: &mut Plan, fleet: &Fleet) {
    let machines = fleet.machines();
    let targets = plan.targets(machines);
    let largest_wave = targets.array_windows().map(|[before, after]| after - before).max().unwrap_or(0);
    plan.whole_waves |= plan.later.is_some() && (machines <= SMALL_FLEET || 2 * largest_wave <= machines);
}

/// Returns the plan for a component that no machine runs yet. There is nothing to protect, and no client to wait for.
pub fn first_release_plan(fleet: &Fleet) -> Plan {
    let later = Some(Later { trial_s: 2, bake_s: 0 });
    let mut plan = Plan { trial_s: 8, bake_s: 0, later, whole_waves: true, ..default_plan(fleet) };
    if fleet.limits.ladder.is_empty() {
        plan.ladder = vec![Rung::Nodes(1), ALL_MACHINES];
    }
    within_limits(plan, fleet)
}

/// Returns the plan for a removal. No request comes that a longer trial or a watch could wait for.
pub fn removal_plan(fleet: &Fleet) -> Plan {
    let usual = without_evidence(default_plan(fleet));
    Plan { trial_s: usual.shortest_trial_s(), ..usual }
}

/// Returns the plan for settings that no service is known to read. The canary has no more to show than the others.
pub fn readerless_settings_plan(fleet: &Fleet) -> Plan {
    let usual = default_plan(fleet);
    let Later { trial_s, bake_s } = usual.briefest();
    Plan { trial_s, bake_s, later: None, ..usual }
}

/// Returns the plan for settings that change nothing for any service that runs, so that no trial could find a fault.
pub fn unread_settings_plan(fleet: &Fleet) -> Plan {
    let usual = without_evidence(default_plan(fleet));
    let mut plan = Plan { trial_s: 1, bake_s: 0, enough: None, whole_waves: true, ..usual };
    if fleet.limits.ladder.is_empty() {
        plan.ladder = vec![ALL_MACHINES];
    }
    within_limits(plan, fleet)
}

/// Returns the plan for kernels and systems. Each machine may have other hardware, so none relies on the canary.
pub fn boot_plan(fleet: &Fleet) -> Plan {
    /// A trial must outlast the reboot, since a machine that is silent for longer counts as bad.
    const TRIAL_S: u32 = 600;
    /// After a stop, the reboots into the old version are spread over this time for each machine.
    const SPREAD_PER_MACHINE_S: u32 = 300;
    const SPREAD_MAX_S: u32 = 3_600;

    let revert_spread_s = SPREAD_PER_MACHINE_S.saturating_mul(fleet.machines()).min(SPREAD_MAX_S);
    let usual = without_evidence(default_plan(fleet));
    let plan = Plan { trial_s: TRIAL_S, enough: None, stage_s: SYSTEM_STAGE_S, revert_spread_s, ..usual };
    within_limits(plan, fleet)
}

/// Returns the plan for an upgrade of the operating system. The applications judge it, by their own probes and rules.
pub fn upgrade_plan(fleet: &Fleet) -> Plan {
    const TRIAL_S: u32 = 120;
    const HOLD_S: RangeInclusive<u32> = 2 * 3_600..=14 * 86_400;

    let usual = without_evidence(default_plan(fleet));
    let mut plan =
        within_limits(Plan { trial_s: TRIAL_S, bake_s: 0, stage_s: SYSTEM_STAGE_S, ..usual }, fleet);
    plan.judge_by(JUDGE_BY_PROBES);
    // A machine may wait for all others of its wave.
    let turns_s = plan.stage_s.saturating_mul(fleet.machines()).clamp(*HOLD_S.start(), *HOLD_S.end());
    plan.hold_s = plan.hold_s.max(turns_s);
    plan
}

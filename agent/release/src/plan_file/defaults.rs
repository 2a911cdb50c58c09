//! The plans of releases that bring none: one for each kind of release, paced by the size of the fleet.
//!
//! A machine tries a version for `trial_s`, and must then stay healthy for `bake_s` before it counts. No default is
//! quicker than the fleet's policy allows.

use std::ops::RangeInclusive;

use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::plan::{Enough, JUDGE_BY_OLD, Plan, Rung};

use super::estimate::LIKELY;
use super::fleet::Fleet;

/// Up to this many machines, the default plan is done within 10 minutes.
pub(super) const SMALL_FLEET: u32 = 20;
/// From this many on it has its full times. In between they grow evenly.
const LARGE_FLEET: u32 = 64;
/// How long a small fleet's steps may take together.
const SMALL_ROLLOUT_S: u32 = 510;
/// How long one of those steps may take. The shortest is a trial in which a usual probe can fail three times.
const SMALL_STEP_S: RangeInclusive<u32> = 30..=180;
/// How much of such a step is the trial. The rest is the bake.
const SMALL_TRIAL_S: u32 = 60;

/// With this `judge`, a plan has no usual rules on metrics.
const JUDGE_BY_PROBES: u8 = 1;
const ALL_MACHINES: Rung = Rung::Permille(1_000);

/// A trial must outlast the reboot, since a machine that is silent for longer counts as bad.
const BOOT_TRIAL_MIN_S: u32 = 600;
/// After a stop, the reboots into the old version are spread over this time for each machine.
const BOOT_SPREAD_PER_MACHINE_S: u32 = 300;
const BOOT_SPREAD_MAX_S: u32 = 3_600;

/// A value that grows evenly from `small` at [`SMALL_FLEET`] machines to `large` at [`LARGE_FLEET`].
struct BySize {
    small: u32,
    large: u32,
}

impl BySize {
    /// Returns the value for `fleet`, rounded down to a multiple of `rounding`.
    fn for_fleet(self, fleet: &Fleet, rounding: u32) -> u32 {
        let beyond_small = fleet.machines().clamp(SMALL_FLEET, LARGE_FLEET) - SMALL_FLEET;
        let growth = self.large.saturating_sub(self.small) * beyond_small / (LARGE_FLEET - SMALL_FLEET);
        (self.small + growth) / rounding * rounding
    }
}

/// Returns the default plan of a large fleet, with the usual rules on metrics.
pub fn measured_plan() -> Plan {
    Plan { judge: JUDGE_BY_OLD, ..Plan::default() }
}

/// Returns the general default, on which the others build. `measured` adds the usual rules on metrics.
pub fn default_plan(fleet: &Fleet, measured: bool) -> Plan {
    let judge = if measured { JUDGE_BY_OLD } else { JUDGE_BY_PROBES };
    let mut plan = Plan { judge, ..Plan::default() };

    // If the policy forbids the usual waves, its own are taken.
    let wave_limits = ReleaseLimits { ladder: fleet.limits.ladder.clone(), ..ReleaseLimits::default() };
    if wave_limits.check(ComponentKind::Service, &plan, fleet.machines()).is_err() {
        plan.ladder = wave_limits.ladder;
    }

    if fleet.machines() < LARGE_FLEET {
        shorten_for_smaller_fleet(&mut plan, fleet);
    }
    lengthen_to_limits(&mut plan, &fleet.limits);
    plan.fit_hold();
    plan
}

/// Shares [`SMALL_ROLLOUT_S`] out among the rollout's steps, and each step between trial and bake.
fn shorten_for_smaller_fleet(plan: &mut Plan, fleet: &Fleet) {
    const ROUNDING_S: u32 = 10;

    let steps = fleet.steps(plan, fleet.machines()).len();
    let steps = u32::try_from(steps).unwrap_or(u32::MAX).max(1);
    let step_s = (SMALL_ROLLOUT_S / steps).saturating_sub(LIKELY.switch_s);
    let step_s = step_s.clamp(*SMALL_STEP_S.start(), *SMALL_STEP_S.end());
    let trial_s = SMALL_TRIAL_S.max(fleet.limits.trial_s).min(step_s);

    plan.trial_s = BySize { small: trial_s, large: plan.trial_s }.for_fleet(fleet, ROUNDING_S);
    plan.bake_s = BySize { small: step_s - trial_s, large: plan.bake_s }.for_fleet(fleet, ROUNDING_S);
}

fn lengthen_to_limits(plan: &mut Plan, limits: &ReleaseLimits) {
    plan.trial_s = plan.trial_s.max(limits.trial_s);
    plan.bake_s = plan.bake_s.max(limits.bake_s);
}

/// Returns the default for settings. It is quick: a bad setting shows in seconds, and going back moves no program.
pub fn default_settings_plan(fleet: &Fleet) -> Plan {
    let usual = default_plan(fleet, true);
    let mut plan = if fleet.machines() <= SMALL_FLEET {
        Plan { trial_s: 3, bake_s: 0, stage_s: 30, beacon_ms: 500, revert_spread_s: 0, ..usual }
    } else {
        Plan { trial_s: 30, bake_s: 30, revert_spread_s: 5, ..usual }
    };
    lengthen_to_limits(&mut plan, &fleet.limits);
    plan
}

/// Returns the plan for settings that change nothing for any service that runs, so that no trial could find a fault.
pub fn unread_settings_plan(fleet: &Fleet) -> Plan {
    let mut plan = Plan { trial_s: 1, bake_s: 0, whole_waves: true, ..default_settings_plan(fleet) };
    if fleet.limits.ladder.is_empty() {
        plan.ladder = vec![ALL_MACHINES];
    }
    lengthen_to_limits(&mut plan, &fleet.limits);
    plan
}

/// Returns the default of `swell deploy`, in which a trial ends as soon as it has served enough requests.
/// `is_first` says that no machine runs a version that could be protected.
pub fn default_deploy_plan(fleet: &Fleet, is_first: bool) -> Plan {
    const ROUNDING: u32 = 5;

    let limits = &fleet.limits;
    let scaled = |value: BySize| value.for_fleet(fleet, ROUNDING);
    let least = Enough::default();
    let mut plan = Plan {
        trial_s: scaled(BySize { small: 30, large: 600 }),
        bake_s: scaled(BySize { small: 5, large: 60 }).max(limits.bake_s),
        stage_s: scaled(BySize { small: 90, large: 600 }),
        revert_spread_s: scaled(BySize { small: 5, large: 30 }),
        enough: Some(Enough {
            requests: scaled(BySize { small: least.requests, large: 1_000 }),
            after_s: scaled(BySize { small: least.after_s, large: 120 }),
        }),
        ..default_plan(fleet, true)
    };

    if is_first {
        if limits.ladder.is_empty() {
            plan.ladder = vec![Rung::Nodes(1), ALL_MACHINES];
        }
        plan.trial_s = least.after_s;
        plan.bake_s = limits.bake_s;
        plan.whole_waves = true;
    }
    plan.lengthen_trial(limits.trial_s);
    plan.fit_hold();
    plan
}

/// Returns the default of `swell component remove`. No request comes that a longer trial could wait for.
pub fn default_removal_plan(fleet: &Fleet) -> Plan {
    let mut plan = default_deploy_plan(fleet, false);
    if let Some(enough) = plan.enough {
        plan.trial_s = enough.after_s;
    }
    plan.lengthen_trial(fleet.limits.trial_s);
    plan
}

/// Returns the default for kernels and systems, which leaves time for reboots.
pub fn default_boot_plan(fleet: &Fleet) -> Plan {
    let usual = default_plan(fleet, true);
    let trial_s = usual.trial_s.max(BOOT_TRIAL_MIN_S);
    let hold_s = usual.hold_s.saturating_add(trial_s - usual.trial_s);
    let revert_spread_s = BOOT_SPREAD_PER_MACHINE_S.saturating_mul(fleet.machines()).min(BOOT_SPREAD_MAX_S);
    Plan { trial_s, hold_s, revert_spread_s, ..usual }
}

/// Returns the plan for an upgrade of the operating system. The applications judge it, by their own probes and rules.
pub fn default_upgrade_plan(fleet: &Fleet) -> Plan {
    const TRIAL_S: u32 = 120;
    const HOLD_S: RangeInclusive<u32> = 2 * 3_600..=14 * 86_400;

    let mut plan = Plan { trial_s: TRIAL_S, bake_s: 0, ..default_plan(fleet, false) };
    // A machine may wait for all others of its wave.
    plan.hold_s = plan.stage_s.saturating_mul(fleet.machines()).clamp(*HOLD_S.start(), *HOLD_S.end());
    lengthen_to_limits(&mut plan, &fleet.limits);
    plan.hold_s = plan.hold_s.max(plan.trial_s.saturating_add(plan.bake_s));
    plan
}

//! Compares a plan's times with a component that starts slowly, because its probe is delayed or it needs a reboot.

use std::time::Duration;

use groundswell_protocol::bounds::{SILENCE, SWITCH_TIMEOUT};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::probe::Probe;

use crate::definition::Definition;

/// A time below this counts as too short for a reboot.
const REBOOT_S: u32 = 120;
/// How long after its trial a machine may still be silent.
const SILENCE_S: u64 = SILENCE.0 / 1_000;

/// Lengthens the canary's trial if it would end before a delayed `[live]` probe has answered, and says so. `reader` is
/// the service that has the probe, if the plan is of its settings.
pub fn lengthen_trial_for_probe(
    plan: &mut Plan,
    live: &Probe,
    reader: Option<&ComponentName>,
) -> Option<String> {
    if live.initial_delay_ms == 0 {
        return None;
    }
    let mut verdict_ms = live.initial_delay_ms.saturating_add(live.timeout_ms);
    if reader.is_some() {
        // A reader may take settings without a restart, and they are judged only by whether it fails often enough.
        verdict_ms = verdict_ms.saturating_add(live.period_ms.saturating_mul(live.failure_threshold));
    }
    let needed = verdict_ms.div_ceil(1000) + 1;
    let before = plan.shortest_trial_s();
    if before >= needed {
        return None;
    }

    plan.hold_s = plan.hold_s.saturating_add(needed.saturating_sub(plan.trial_s));
    plan.lengthen_canary_trial(needed);
    let whose = reader.map_or_else(|| "its".to_owned(), |name| format!("{name}'s"));
    Some(format!(
        "its trial lasts {needed} s instead of {before} s, to outlast the `delay` of {whose} [live] probe"
    ))
}

/// Fits an application's plan to a further process, which may take all its `grace` to finish a job.
pub fn fit_to_process(plan: &mut Plan, process: &Definition) {
    // These are written for the main process's ports and metrics.
    plan.probes.clear();
    plan.rules.clear();
    plan.objective = None;
    plan.traffic.clear();
    plan.traffic_by = Plan::default().traffic_by;
    plan.keep_old_s = None;
    drop_checks(plan);
    allow_for_grace(plan, process.grace());
}

/// Drops the checks of the rings and of the canary, from a release that they are not written for.
pub fn drop_checks(plan: &mut Plan) {
    plan.canary.check = None;
    for ring in &mut plan.rings {
        ring.check = None;
    }
}

/// Lengthens a plan whose switch may wait so long for a process to end.
pub fn allow_for_grace(plan: &mut Plan, grace: Duration) {
    // Jurors give a machine twice its trial, and the time of a usual switch.
    let extra_s = grace.as_secs().saturating_sub(SWITCH_TIMEOUT.0 / 1_000);
    let extra_s = u32::try_from(extra_s).unwrap_or(u32::MAX);
    plan.trial_s = plan.trial_s.max(extra_s / 2);
    plan.hold_s = plan.hold_s.saturating_add(extra_s.saturating_mul(2));
}

/// Warns of times that are too short for a reboot.
pub fn boot_warnings(plan: &Plan) -> impl Iterator<Item = String> {
    let mut warnings = Vec::new();
    if plan.trial_s < REBOOT_S {
        warnings.push(format!(
            "a machine that is not back from its reboot after {} s counts as bad: raise `trial`",
            u64::from(plan.trial_s) + SILENCE_S
        ));
    }
    if plan.revert_spread_s < REBOOT_S {
        warnings.push(format!(
            "after a stop, all machines would reboot within {} s: raise `revert_spread`",
            plan.revert_spread_s
        ));
    }
    warnings.into_iter()
}

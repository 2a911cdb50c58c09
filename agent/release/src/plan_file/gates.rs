//! Describes a plan's gates in words: the lane, schedule, rings, checks and budgets that can make its rollout wait.

use groundswell_protocol::measure::Action;
use groundswell_protocol::trust::plan::written::write_time;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::rings::Check;
use groundswell_protocol::trust::schedule::Schedule;
use groundswell_protocol::trust::schedule::written::format_time;
use groundswell_protocol::trust::unavailable::machines;

use super::fleet::Fleet;

fn joined<T: ToString>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// Describes the plan's gates to its signers, a line each. Commands are never shortened.
pub fn describe(plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    if !plan.lane.is_normal() {
        lines.push(format!("lane: {}", plan.lane.as_str()));
    }
    lines.extend(describe_schedule(&plan.schedule));
    if !plan.rings.is_empty() {
        lines.push(format!("environments: {}", joined(plan.rings.iter().map(|ring| &ring.name), ", then ")));
    }
    lines.extend(describe_rings(plan));
    lines.extend(describe_canary(plan));
    lines.extend(describe_budgets(plan, None));
    lines
}

/// Lists what a good release may have to wait for, and what stops it.
pub fn holds(plan: &Plan, fleet: Option<&Fleet>) -> Vec<String> {
    let mut lines =
        describe_schedule(&fleet.map_or_else(|| plan.schedule.clone(), |fleet| fleet.schedule(plan)));
    lines.extend(describe_rings(plan));
    lines.extend(describe_canary(plan));
    lines.extend(describe_budgets(plan, fleet));
    lines.push(format!(
        "failures: {} of the open machines hold it and {} stop it; with four or more jurors, two machines at least",
        Rung::Permille(plan.hold_permille),
        Rung::Permille(plan.stop_permille)
    ));
    if plan.all_rules().iter().any(|rule| rule.then != Action::Warn) {
        lines.push("rules: one that fires, or has too little data".to_owned());
    }
    if let Some(quorum) = fleet.map(Fleet::quorum) {
        lines.push(format!("jurors: {} of {} must reach each other", quorum.quorum, quorum.jurors));
    }
    lines.push("operators: a pause, or a pin on an environment or on the component".to_owned());
    lines.push(format!("a stall: {} without progress stops it", write_time(plan.hold_s)));
    lines
}

fn describe_schedule(schedule: &Schedule) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(start) = schedule.start {
        let zone = schedule.local_time("").or(schedule.time_zones.first());
        lines.push(format!("start: no trial begins before {}", format_time(start, zone)));
    }
    if !schedule.windows.is_empty() {
        lines.push(format!("window: trials begin only {}", joined(&schedule.windows, " or ")));
    }
    if !schedule.blackout.is_empty() {
        lines.push(format!("blackout: no trial begins on {}", joined(&schedule.blackout, ", ")));
    }
    if !schedule.blackout.is_empty() || schedule.windows.iter().any(|window| window.time_zone.is_none()) {
        lines.push(format!("local time: {}", describe_local_times(schedule)));
    }
    lines
}

/// Lists the time zones by which the fleet's zones read windows and blackout days.
fn describe_local_times(schedule: &Schedule) -> String {
    if schedule.zone_times.is_empty() {
        return schedule.time_zone.as_deref().unwrap_or("UTC").to_owned();
    }
    let mut times: Vec<String> =
        schedule.zone_times.iter().map(|(zone, time)| format!("{time} in {zone}")).collect();
    if let Some(default) = &schedule.time_zone {
        times.push(format!("{default} elsewhere"));
    }
    times.join(", ")
}

fn describe_rings(plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    for ring in &plan.rings {
        let name = &ring.name;
        if ring.any_time {
            lines.push(format!("any time: {name} ignores windows and blackout days"));
        }
        if ring.approve {
            lines.push(format!("approval: {name} opens only after `swell rollout approve`"));
        }
        if ring.soak_s > 0 {
            lines.push(format!(
                "soak: {name} must stay healthy for {} before the next environment",
                write_time(ring.soak_s)
            ));
        }
        if let Some(check) = &ring.check {
            lines.push(describe_check(&format!("a machine of {name}"), check));
        }
    }
    lines
}

/// Describes what the machines after the canary wait for.
pub fn describe_canary(plan: &Plan) -> Vec<String> {
    let mut lines =
        Vec::from_iter(plan.canary.check.as_ref().map(|check| describe_check("the canary", check)));
    if plan.canary.approve {
        lines.push("approval: the machines after the canary wait for `swell rollout approve`".to_owned());
    }
    lines
}

fn describe_check(who: &str, check: &Check) -> String {
    format!(
        "check: {who} runs {:?}, which must succeed within {}",
        check.command,
        write_time(check.timeout_s)
    )
}

/// Says how many machines may be unavailable at once, if the plan limits that.
fn describe_budgets(plan: &Plan, fleet: Option<&Fleet>) -> Option<String> {
    let mut budgets = Vec::new();
    if let Some(budget) = plan.unavailable.zone {
        budgets.push(format!("{budget} of each zone"));
    }
    if let Some(budget) = plan.unavailable.fleet {
        budgets.push(match (budget, fleet) {
            (Rung::Permille(_), Some(fleet)) => {
                format!("{budget} of the fleet ({})", machines(budget, fleet.census_size() as usize))
            }
            _ => format!("{budget} of the fleet"),
        });
    }
    if budgets.is_empty() {
        return None;
    }
    Some(format!("budget: at most {} down or on trial, over all rollouts", budgets.join(" and ")))
}

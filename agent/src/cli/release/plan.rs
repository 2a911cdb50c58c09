//! `swell release plan`: prints the default plan or validates a plan file.

use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::measure::Metric;
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::trust::plan::Plan;
use serde::Serialize;

use crate::cli::failure::CliError;
use crate::cli::formatting::span;
use crate::cli::screen::{CommandOutput, Screen};
use groundswell_agent::scrape::check_selector;
use groundswell_release::plan_file::{DEFAULT_PLAN, measured_plan, read, rules};
use groundswell_release::problem::Problem;

/// Prints the default plan with every field explained, or checks one
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell release plan > plan.toml
  swell release plan --check plan.toml --members 40")]
pub(in crate::cli) struct PlanArgs {
    /// Check this plan instead
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    /// Show the waves for this many nodes
    #[arg(long, value_name = "N", requires = "check", value_parser = clap::value_parser!(u32).range(1..))]
    members: Option<u32>,
}

#[derive(Default, Serialize)]
struct PlanReport {
    plan: Plan,
    targets: Option<Vec<u32>>,
    /// How many nodes are open after each step of a rollout in which all goes well.
    #[serde(skip_serializing_if = "Option::is_none")]
    steps: Option<Vec<u32>>,
    /// Duration of such a rollout, excluding downloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    least_seconds: Option<u64>,
    /// All rules and the objective, in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rules: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

pub(super) fn run(args: &PlanArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let Some(path) = &args.check else {
        return Ok(CommandOutput::new(
            DEFAULT_PLAN.to_owned(),
            &PlanReport { plan: measured_plan(), ..PlanReport::default() },
        ));
    };
    let plan = read_checked(path)?;
    if let Some(members) = args.members {
        rules::check_controls(&plan, members, &format!("cannot use the plan {}", path.display()))?;
    }
    let targets = args.members.map(|members| plan.targets(members));
    let mut text = format!("{} is a sound plan\n", path.display());
    if let Some(targets) = &targets {
        let sizes: Vec<String> = targets.iter().map(u32::to_string).collect();
        text.push_str(&format!("nodes open after each wave: {}\n", sizes.join(", ")));
    }
    let steps = args.members.map(|members| steps(&plan, members));
    let step_seconds = u64::from(plan.trial_s) + u64::from(plan.bake_s);
    let least_seconds = steps.as_ref().map(|steps| steps.len() as u64 * step_seconds);
    if let (Some(steps), Some(seconds)) = (&steps, least_seconds) {
        let sizes: Vec<String> = steps.iter().map(u32::to_string).collect();
        let (each, all) = (span(step_seconds * 1000), span(seconds * 1000));
        text.push_str(&format!("if all goes well: {all}, in steps of {each} to {}\n", sizes.join(", ")));
    }
    let (rules, warnings) = (rules::describe(&plan), rules::warnings(&plan));
    text.extend(rules.iter().map(|line| format!("{line}\n")));
    text.extend(warnings.iter().map(|warning| screen.warn(&format!("warning: {warning}")) + "\n"));
    Ok(CommandOutput::new(text, &PlanReport { plan, targets, steps, least_seconds, rules, warnings }))
}

/// Also checks selectors, whose syntax only the agent knows.
pub(super) fn read_checked(path: &Path) -> Result<Plan, Problem> {
    let plan = read(path)?;
    for (rule, number) in plan.rules.iter().zip(1..) {
        if let Metric::Exposed { selector, .. } = &rule.metric {
            check_selector(selector).map_err(|why| {
                let what = format!("cannot use the plan {}", path.display());
                let todo = "write a name with or without labels, like 'jobs{state=\"waiting\"}'";
                Problem::bad_input(what, format!("rule {number}: {why}"), todo)
            })?;
        }
    }
    Ok(plan)
}

/// How many nodes are open after each step when every one proves healthy. While members are jurors, a step puts no
/// more of them on trial than the quorum can spare.
fn steps(plan: &Plan, members: u32) -> Vec<u32> {
    let quorum = Quorum::of(members);
    let all_are_jurors = usize::try_from(members).is_ok_and(|members| members <= JURY_MAX);
    let spare = if all_are_jurors { members.saturating_sub(quorum.quorum).max(1) } else { members };
    let mut steps = Vec::new();
    let mut open = 0;
    for target in plan.targets(members) {
        while open < target {
            open = target.min(open.saturating_add(spare));
            steps.push(open);
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_fleets_take_more_steps_than_the_plan_has_waves() {
        let plan = Plan::default();
        assert_eq!(steps(&plan, 3), [1, 2, 3]);
        assert_eq!(steps(&plan, 12), [1, 4, 8, 12]);
        assert_eq!(steps(&plan, 40), [1, 4, 16, 20, 33, 40]);
        assert_eq!(steps(&plan, 100), plan.targets(100));
    }
}

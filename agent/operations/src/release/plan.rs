//! `swell release plan`: prints a plan to start from, or checks one against the fleet.

mod fleet;
mod rehearsal;
mod report;

use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_protocol::bounds::MEMBERS_MAX;
use groundswell_protocol::measure::Metric;
use groundswell_protocol::trust::plan::preset::Preset;
use groundswell_release::plan_file::{
    Fleet, PlanFile, default_plan, estimate, fitting_expiry, measured_plan, rules, template,
};
use groundswell_release::problem::Problem;
use groundswell_scrape::check_selector;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::clock;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::count;

use self::fleet::KnownFleet;
use self::report::PlanReport;
use crate::context::Context;
use crate::options::parse_days;

/// Prints a commented plan, or checks a plan and shows its waves, its duration and what can hold it
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell release plan > plan.toml
  swell release plan --preset canary > plan.toml
  swell release plan --check plan.toml
  swell release plan --check plan.toml --machines 40
  swell release plan --check plan.toml --try")]
pub struct PlanArgs {
    /// immediate, rolling, canary, blue-green, slow or emergency [default: none; the plan that fits the fleet's size]
    #[arg(long, value_name = "NAME", conflicts_with_all = ["check", "rehearse"])]
    preset: Option<Preset>,
    /// Check this plan instead
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    /// Check the plan, and simulate a good release with it [default: the file of --check]
    #[arg(long = "try", value_name = "FILE", num_args = 0..=1)]
    rehearse: Option<Option<PathBuf>>,
    /// With --try: how many simulations to run [default: 20, or as many as take about a minute]
    #[arg(long, value_name = "N", requires = "rehearse", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    runs: Option<u64>,
    /// Instead of your fleet, assume this many machines, without environments and zones
    #[arg(long, value_name = "N", conflicts_with = "dir", value_parser = clap::value_parser!(u32).range(1..=MEMBERS_MAX as i64))]
    machines: Option<u32>,
    /// Check it for a release that expires after this time [default: 30d, or more if the plan needs that]
    #[arg(long = "expires", value_name = "TIME", value_parser = parse_days::<3_650>)]
    expires_days: Option<u32>,
}

pub(super) fn run(args: &PlanArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let usage = |why| Problem::usage("cannot try the plan", why, "write --try plan.toml");
    match (&args.check, &args.rehearse) {
        (Some(checked), Some(Some(tried))) if checked != tried => {
            Err(usage("--check and --try name different files"))
        }
        (Some(path), _) | (None, Some(Some(path))) => check(path, args, context),
        (None, Some(None)) => Err(usage("no plan file is named")),
        (None, None) => print_template(args, context),
    }
}

fn print_template(args: &PlanArgs, context: &Context) -> Result<CommandOutput, Problem> {
    if let Some(preset) = args.preset {
        let report = PlanReport { plan: preset.plan(), ..PlanReport::default() };
        return Ok(CommandOutput::new(template::of_preset(preset), &report));
    }
    let (plan, size) = match KnownFleet::find(args, context)? {
        Some(KnownFleet { fleet, .. }) => (default_plan(&fleet, true), count(fleet.machines(), "machine")),
        None => (measured_plan(), "a large fleet".to_owned()),
    };
    let text = template::of_default(&plan, &format!("Its waves and times are the default for {size}."));
    Ok(CommandOutput::new(text, &PlanReport { plan, ..PlanReport::default() }))
}

fn check(path: &Path, args: &PlanArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let file = read_file(path)?;
    let plan = &file.plan;
    let known = KnownFleet::find(args, context)?;
    let fleet = known.as_ref().map(|known| &known.fleet);
    let now = unix_seconds();
    let expires = match args.expires_days {
        Some(days) => clock::in_days(days),
        None => fitting_expiry(plan, fleet.unwrap_or(&Fleet::of_size(1)), now),
    };

    let mut warnings = match &known {
        Some(known) => known.check(&file, now, expires)?,
        None => file.check_calendar(now, expires)?,
    };
    warnings.extend(rules::warnings(plan));

    let times = fleet.and_then(|fleet| estimate(plan, fleet, now));
    let mut report = PlanReport { warnings, ..PlanReport::of(plan, fleet, times, now) };
    if args.rehearse.is_some() {
        report.tried = Some(rehearsal::run(plan, known.as_ref(), args.runs, now..expires, context.screen)?);
    }

    let mut text = report.describe(path, known.as_ref(), now, context.screen);
    if file.leaves_rules_open() {
        text += "it has no `judge`, so the usual rules apply only if the release has a component.toml\n";
    }
    let has_failed = report.tried.is_some_and(|tried| tried.breached > 0 || tried.completed == 0);
    Ok(CommandOutput::new(text, &report).with_success(!has_failed))
}

/// Reads a plan file, and also checks its selectors, whose syntax only the agent knows.
pub(super) fn read_file(path: &Path) -> Result<PlanFile, Problem> {
    let file = PlanFile::read(path)?;
    for (rule, number) in file.plan.rules.iter().zip(1..) {
        if let Metric::Exposed { selector, .. } = &rule.metric {
            check_selector(selector).map_err(|why| {
                let what = format!("cannot use the plan {}", path.display());
                let todo = "write a name with or without labels, like 'jobs{state=\"waiting\"}'";
                Problem::bad_input(what, format!("rule {number}: {why}"), todo)
            })?;
        }
    }
    Ok(file)
}

//! `swell release plan`: prints a plan to start from, or checks one against the fleet.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::release::plan::rehearsal::{Durations, RELEASE_BYTES};
use groundswell_operations::release::plan::{KnownFleet, PlanCheck, PlanReport, read_file};
use groundswell_protocol::bounds::MEMBERS_MAX;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::plan::preset::{Preset, SMALL_FLEET};
use groundswell_protocol::trust::plan::written::write_time;
use groundswell_protocol::trust::schedule::written::format_time;
use groundswell_release::plan_file::defaults::default_plan;
use groundswell_release::plan_file::estimate::{Delays, Estimate, LIKELY, RingWaves};
use groundswell_release::plan_file::{Fleet, describe_later, describe_watch, template};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, count, span};

use crate::options::parse_days;

/// Longer lists of steps are shortened.
const STEPS_SHOWN_MAX: usize = 12;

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

pub(super) fn run(args: &PlanArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let usage = |why| Problem::usage("cannot try the plan", why, "write --try plan.toml");
    match (&args.check, &args.rehearse) {
        (Some(checked), Some(Some(tried))) if checked != tried => {
            Err(usage("--check and --try name different files"))
        }
        (Some(path), _) | (None, Some(Some(path))) => check(path, args, context, screen),
        (None, Some(None)) => Err(usage("no plan file is named")),
        (None, None) => print_template(args, context),
    }
}

fn print_template(args: &PlanArgs, context: &Context) -> Result<CommandOutput, Problem> {
    if let Some(preset) = args.preset {
        let report = PlanReport { plan: preset.plan(), ..PlanReport::default() };
        return Ok(CommandOutput::new(template::of_preset(preset), &report));
    }
    let (plan, size) = match KnownFleet::find(args.machines, context)? {
        Some(KnownFleet { fleet, .. }) => (default_plan(&fleet), count(fleet.machines(), "machine")),
        None => (default_plan(&Fleet::of_size(SMALL_FLEET)), format!("up to {SMALL_FLEET} machines")),
    };
    let text = template::of_default(
        &plan,
        &format!("The waves and times in its comments are the default for {size}."),
    );
    Ok(CommandOutput::new(text, &PlanReport { plan, ..PlanReport::default() }))
}

fn check(path: &Path, args: &PlanArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let mut file = read_file(path)?;
    let known = KnownFleet::find(args.machines, context)?;
    let now = unix_seconds();
    let check = PlanCheck {
        now,
        expires_days: args.expires_days,
        rehearses: args.rehearse.is_some(),
        runs: args.runs,
    };
    let report = check.run(&mut file, known.as_ref(), context)?;

    let mut text = describe(&report, path, known.as_ref(), now, screen);
    if file.leaves_rules_open() {
        text += "it has no `judge`, so the usual rules and the watch need a release with a component.toml\n";
    }
    let has_failed = report.tried.is_some_and(|tried| tried.breached > 0 || tried.completed == 0);
    Ok(CommandOutput::new(text, &report).with_success(!has_failed))
}

fn list_steps(steps: &[u32]) -> String {
    let shown: Vec<String> = steps.iter().take(STEPS_SHOWN_MAX).map(u32::to_string).collect();
    let more =
        if steps.len() > STEPS_SHOWN_MAX { format!(", … ({} in all)", steps.len()) } else { String::new() };
    format!("{}{more}", shown.join(", "))
}

fn describe(
    report: &PlanReport,
    path: &Path,
    known: Option<&KnownFleet>,
    now: u64,
    screen: Screen,
) -> String {
    let mut text = format!("{} is a valid plan", path.display());
    text.push_str(&describe_fleet(known, screen));
    if let Some(times) = &report.estimate {
        text.push_str(&describe_waves(report, &times.rings, screen));
        text.push_str(&describe_times(report, times, now, screen));
    }
    if let Some(watch) = report.plan.watch.and_then(describe_watch) {
        let _ = writeln!(text, "\n{}\n  {watch}", screen.strong("once it is done"));
    }
    if let Some(tried) = &report.tried {
        text.push_str(&describe_runs(tried, screen));
    }
    for (heading, lines) in [("what can hold it", &report.holds), ("rules", &report.rules)] {
        if !lines.is_empty() {
            let _ = writeln!(text, "\n{}", screen.strong(heading));
            text.extend(lines.iter().map(|line| format!("  {line}\n")));
        }
    }
    text + &render_warnings(&report.warnings, screen)
}

fn describe_waves(report: &PlanReport, rings: &[RingWaves], screen: Screen) -> String {
    let row = |ring: &RingWaves| {
        let name = ring.ring.clone().unwrap_or_else(|| "all".to_owned());
        [name, ring.machines.to_string(), list_steps(&ring.targets), list_steps(&ring.steps)]
    };
    let rows: Vec<_> = rings.iter().map(row).collect();
    let mut note = format!(
        "a step is a trial of {} and a bake of {}",
        write_time(report.plan.trial_s),
        write_time(report.plan.bake_s)
    );
    if let Some(later) = describe_later(&report.plan) {
        let _ = write!(note, "; {later}");
    }
    if report.steps != report.targets {
        note.push_str("; waves are split so that a quorum of jurors stays off trial");
    }
    let heading = ["ENVIRONMENT", "MACHINES", "OPEN AFTER EACH WAVE", "AFTER EACH STEP"];
    format!("\n{}{}\n", table(screen, heading, &rows), screen.faint(&note))
}

fn describe_times(report: &PlanReport, times: &Estimate, now: u64, screen: Screen) -> String {
    let schedule = &report.plan.schedule;
    let zone = schedule.local_time("").or(schedule.time_zones.first());
    let line = |label: &str, at: u64| {
        let nearest_minute = (at + 30) / 60 * 60;
        format!("  {label:<14} {}, after {}\n", format_time(nearest_minute, zone), span((at - now) * 1000))
    };
    let mut text = format!("\n{}\n", screen.strong("if it is published now, and all machines prove healthy"));
    if times.begins > now {
        text.push_str(&line("first trial", times.begins));
    }
    text.push_str(&line("earliest end", times.earliest_end));
    text.push_str(&line("likeliest end", times.likeliest_end));

    let Delays { fetch_s, switch_s, check_s, approval_s, .. } = LIKELY;
    let mut assumed =
        format!("likeliest assumes {fetch_s} s for the first fetch, {switch_s} s for each switch");
    let goes_by_rings = times.rings.iter().any(|waves| waves.ring.is_some());
    let Plan { rings, canary, .. } = &report.plan;
    if canary.check.is_some() || goes_by_rings && rings.iter().any(|ring| ring.check.is_some()) {
        let _ = write!(assumed, ", {} for a check", write_time(check_s));
    }
    if canary.approve || goes_by_rings && rings.iter().any(|ring| ring.approve) {
        let _ = write!(assumed, ", {} for an approval", write_time(approval_s));
    }
    let _ = writeln!(text, "  {}", screen.faint(&format!("{assumed}, and no other rollout")));
    text
}

fn describe_runs(tried: &Durations, screen: Screen) -> String {
    let Durations { runs, completed, stopped, breached, milliseconds, .. } = *tried;
    let mut text = format!("\n{}\n", screen.strong("in the simulator"));
    let _ = write!(text, "  {:<14} {completed} done, {stopped} stopped", count(runs, "run"));
    if completed + stopped < runs {
        let _ = write!(text, ", {} without an end", runs - completed - stopped);
    }
    // To the second: after a wait of days, the runs still differ by minutes only.
    let exactly = |ms: u64| write_time(u32::try_from(ms / 1000).unwrap_or(u32::MAX));
    let [median, p5, p95, worst] =
        [milliseconds.median, milliseconds.p5, milliseconds.p95, milliseconds.worst].map(exactly);
    let _ = writeln!(
        text,
        "\n  median         {median}\n  middle 90 %    {p5} to {p95}\n  longest        {worst}"
    );
    let assumed =
        format!("a good release of {}; approvals come at once, and checks pass", bytes(RELEASE_BYTES));
    let _ = writeln!(text, "  {}", screen.faint(&assumed));
    if breached > 0 {
        let bug = format!(
            "{} broke a safety rule: that is a bug in swell, not in the plan",
            count(breached, "run")
        );
        let _ = writeln!(text, "  {}", screen.bad(&bug));
    }
    text
}

/// Ends the report's first line with the fleet that the plan was checked for.
fn describe_fleet(known: Option<&KnownFleet>, screen: Screen) -> String {
    let Some(known) = known else {
        let hint = screen.faint("for its waves and its end, name a fleet with --dir or --machines");
        return format!("\n{hint}\n");
    };
    let machines = count(known.fleet.machines(), "machine");
    if known.bundle.is_some() {
        format!(" for this fleet of {machines}\n")
    } else {
        format!(" for {machines}, leaving environments and zones aside\n")
    }
}

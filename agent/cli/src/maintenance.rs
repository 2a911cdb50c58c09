//! `swell maintenance`: lists and runs the routine jobs of one machine, and warns of resources that run out there.

use std::fmt::Write;

use clap::{Args, Subcommand};
use groundswell_api::maintenance::{JobView, MaintenanceView, Outcome, RunRequest};
use groundswell_operations::context::Context;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{bytes, literal, span, when};

/// Shows and runs a machine's maintenance jobs: backups, clean-ups, log rotation and disk checks
#[derive(Subcommand, Debug)]
pub enum MaintenanceVerb {
    List(ListArgs),
    Run(RunArgs),
}

/// Lists the jobs with their last results and next runs, and the disks
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell maintenance list
  swell maintenance list --agent ssh://web-1 --json

Jobs are the [[maintenance]] sections of agent.toml. The JSON has the last ten runs of each.")]
pub struct ListArgs;

/// Runs a job now, even outside its window, and waits for the result
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell maintenance run backup
  swell maintenance run vacuum --agent ssh://db-1

Components on trial are left alone. The job's next scheduled run does not change. Exits with 1 if the run fails.")]
pub struct RunArgs {
    /// The job's name
    #[arg(value_parser = |name: &str| ComponentName::new(&name.trim().to_lowercase()).map_err(|_| "no job can have this name"))]
    name: ComponentName,
    /// Run the job only if it is due on this machine now; the job's systemd timer uses this
    #[arg(long)]
    if_due: bool,
}

pub(crate) fn run(
    verb: MaintenanceVerb,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    match verb {
        MaintenanceVerb::List(_) => list(context, screen),
        MaintenanceVerb::Run(args) => run_job(&args, context, screen),
    }
}

fn list(context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let status = context.machine_daemon()?.status()?;
    let text = render(&status.maintenance, status.now_unix_ms / 1_000, screen);
    Ok(CommandOutput::new(text, &status.maintenance))
}

fn run_job(args: &RunArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let name = &args.name;
    let request = RunRequest { if_due: args.if_due };
    let _spinner = spinner("running", screen);
    let daemon = context.machine_daemon()?;
    let answer = daemon.request(async |client| client.run_job(name.as_str(), request).await)?;

    let Some(run) = &answer.run else {
        return Ok(CommandOutput::new(format!("{name}: {}\n", literal(&answer.what)), &answer));
    };
    let text =
        format!("{name}: {} after {}: {}\n", run.outcome.as_str(), span(run.took_ms), literal(&run.what));
    Ok(CommandOutput::new(text, &answer).with_success(run.outcome == Outcome::Ok))
}

fn render(view: &MaintenanceView, now: u64, screen: Screen) -> String {
    let rows: Vec<_> = view.jobs.iter().map(|job| row(job, now)).collect();
    let mut text = if rows.is_empty() {
        "no jobs: add a [[maintenance]] section to agent.toml, as with job = \"backup\", then `swell reload`\n".to_owned()
    } else {
        table(screen, ["NAME", "JOB", "SCHEDULE", "LAST", "NEXT"], &rows)
    };

    text.push('\n');
    for job in &view.jobs {
        if let Some(run) = job.runs.first().filter(|run| run.outcome == Outcome::Ok) {
            let _ = writeln!(text, "ok      {}: {}", job.name, literal(&run.what));
        }
    }
    for disk in &view.disks {
        let _ = writeln!(
            text,
            "disk    {}: {} of {} free",
            literal(&disk.path),
            bytes(disk.free_bytes),
            bytes(disk.bytes)
        );
    }
    text + &problems(view, now, screen)
}

fn row(job: &JobView, now: u64) -> [String; 5] {
    let last_run = match job.runs.first() {
        Some(run) => format!("{} {}", run.outcome.as_str(), when(run.began, now)),
        None => "-".to_owned(),
    };
    [job.name.clone(), job.job.clone(), literal(&job.schedule), last_run, describe_next_run(job, now)]
}

fn describe_next_run(job: &JobView, now: u64) -> String {
    if let Some(since) = job.running_since {
        return format!("runs, begun {}", when(since, now));
    }
    if let Some(why) = &job.waits {
        return format!("waits: {}", literal(why));
    }
    match job.next {
        None => "-".to_owned(),
        Some(slot) if slot.at <= now => "now".to_owned(),
        Some(slot) if job.timer.is_some() => format!("{}, by timer", when(slot.at, now)),
        Some(slot) => when(slot.at, now),
    }
}

/// Returns a line for each job whose last run did not succeed, and for each resource that runs out.
pub(crate) fn problems(view: &MaintenanceView, now: u64, screen: Screen) -> String {
    let mut text = String::new();
    for job in &view.jobs {
        if let Some(run) = job.runs.first().filter(|run| run.outcome != Outcome::Ok) {
            let name = &job.name;
            let what = literal(&run.what);
            let line = format!(
                "job {name}, {}: {what}; `swell maintenance run {name}` repeats it",
                when(run.began, now)
            );
            let _ = writeln!(text, "{:7} {}", run.outcome.as_str(), screen.bad(&line));
        }
    }
    for warning in &view.warnings {
        let line = literal(&format!("{}: {}", warning.what, warning.todo));
        let _ = writeln!(text, "warning {}", screen.warn(&line));
    }
    text
}

//! `swell component clean`: removes old versions, and says why the others stay.

use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use groundswell_api::calls::permit::Order;
use groundswell_api::versions::{CleanReport, CleanRequest, CleanedVersion, Reason};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{bytes, count, literal};

use crate::context::Context;
use crate::options::{ReasonArgs, parse_size, parse_time};
use crate::orders;

/// Removes old versions from one machine
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell component clean --dry-run                  # what stays, and why
  swell component clean web --versions 0           # all that can be removed
  swell component clean --age 30d --bytes 2GB
  swell component clean --machine web-7

The agent applies each component's `keep` in agent.toml automatically. A limit given here overrides it for this \
run. The active version, the rollback target and versions that a rollout needs are kept. \
Of a removed component that you name, `--bytes 0B` also deletes the rollback target.")]
pub struct CleanArgs {
    /// The component [default: all]
    #[arg(value_parser = ComponentName::new)]
    component: Option<ComponentName>,
    /// Only show what would be removed
    #[arg(long)]
    dry_run: bool,
    /// Keep at most this many old versions of a component
    #[arg(long, value_name = "N")]
    versions: Option<u16>,
    /// Keep only old versions that ran within this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    age: Option<Duration>,
    /// Limit the disk space of a component's old versions to this size
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bytes: Option<u64>,
    /// Another member, by name or id. This needs the operator's key
    #[arg(long, value_name = "MACHINE")]
    machine: Option<String>,
    #[command(flatten)]
    reason: ReasonArgs,
}

pub fn run(args: CleanArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let CleanArgs { component, dry_run, versions, age, bytes, machine, reason } = args;
    let age_ms = age.map(|age| age.as_millis().try_into().unwrap_or(u64::MAX));
    let request = CleanRequest { component, dry_run, versions, age_ms, bytes };

    let report = match machine {
        Some(machine) => clean_member(&machine, request, &reason.reason, context)?,
        None => clean_here(&request, context)?,
    };
    Ok(CommandOutput::new(render(&report, context.screen), &report).with_success(report.errors.is_empty()))
}

fn clean_here(request: &CleanRequest, context: &Context) -> Result<CleanReport, Problem> {
    let _spinner = spinner("cleaning", context.screen);
    context.machine_daemon()?.request(async |client| client.clean(request).await)
}

fn clean_member(
    machine: &str,
    request: CleanRequest,
    reason: &str,
    context: &Context,
) -> Result<CleanReport, Problem> {
    let daemon = context.daemon()?;
    let keys = context.keys(RoleName::Operator)?;
    let status = daemon.status()?.node;
    let machine = orders::find_member(machine, &status, context)?;
    let what = format!("cannot clean {machine}");
    let command =
        orders::Command::of_operators(&daemon, &machine, Order::Clean { request }, reason, &what, &keys)?;
    command.give(&daemon, "cleaning", &*context.observer)
}

fn render(report: &CleanReport, screen: Screen) -> String {
    let mut text = String::new();
    if !report.versions.is_empty() {
        let rows: Vec<_> = report.versions.iter().map(|version| row(version, report.dry_run)).collect();
        text = table(screen, ["COMPONENT", "VERSION", "TREE", "SIZE", "", "WHY"], &rows);
    }
    for error in &report.errors {
        let _ = writeln!(text, "error   {}", screen.bad(error));
    }
    let removed = report.versions.iter().filter(|version| version.removed).count() as u64;
    let versions = count(removed, "version");
    let freed = bytes(report.freed_bytes);
    if removed == 0 {
        text.push_str("nothing to remove\n");
    } else if report.dry_run {
        let _ = writeln!(text, "would remove {versions} and free {freed}");
    } else {
        let _ = writeln!(text, "removed {versions} and freed {freed}");
    }
    text
}

fn row(cleaned: &CleanedVersion, dry_run: bool) -> [String; 6] {
    let fate = if !cleaned.removed {
        "stays"
    } else if dry_run {
        "would go"
    } else {
        "removed"
    };
    let why = match cleaned.reason {
        Reason::Active => "the active one",
        Reason::Fallback => "the rollback target",
        Reason::Rollout => "a task or a rollout needs it",
        Reason::WithinRule => "within the limits",
        Reason::TooMany => "over the limit on versions",
        Reason::TooOld => "over the limit on age",
        Reason::TooLarge => "over the limit on bytes",
        Reason::Unconfirmed => "not confirmed here",
    };
    let version = literal(cleaned.version.as_deref().unwrap_or("-"));
    [
        cleaned.component.to_string(),
        version,
        cleaned.tree.short(),
        bytes(cleaned.bytes),
        fate.to_owned(),
        why.to_owned(),
    ]
}

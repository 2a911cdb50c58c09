//! `swell component clean`: removes old versions, and says why the others stay.

use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use groundswell_api::versions::{CleanReport, CleanRequest, CleanedVersion, Reason};
use groundswell_operations::component::clean::{Clean, summary};
use groundswell_operations::context::Context;
use groundswell_operations::operation::Finished;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{bytes, literal};

use crate::operate::{self, Command, Consent};
use crate::options::{ReasonArgs, parse_size, parse_time};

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

pub(super) fn run(args: CleanArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let CleanArgs { component, dry_run, versions, age, bytes, machine, reason } = args;
    let age_ms = age.map(|age| age.as_millis().try_into().unwrap_or(u64::MAX));
    // Only the machine knows its versions, so a dry run is a request to it too.
    let request = CleanRequest { component, dry_run, versions, age_ms, bytes };
    operate::run(Clean { request, machine, reason: reason.reason }, Consent::default(), context, screen)
}

impl Command for Clean {
    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let report = finished.outcome;
        Ok(CommandOutput::new(render(&report, screen), &report).with_success(report.errors.is_empty()))
    }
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
    text + &summary(report) + "\n"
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

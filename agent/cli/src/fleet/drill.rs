//! `swell fleet drill`.

#![cfg(target_os = "linux")]

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use groundswell_operations::backups::{Place, parse_at};
use groundswell_operations::context::Context;
use groundswell_operations::recovery::drill::{self, DrillReport, DrillRequest};
use groundswell_release::problem::Problem;
use groundswell_state::backup::freshness::LOSS_MAX;
use groundswell_state::restore_points::At;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::span;

use crate::options::SecretsKeyArgs;
use crate::recovery_key::RecoveryArgs;

/// Rehearses the loss of every machine, and measures how long a restore takes
#[derive(Args, Debug)]
#[command(
    after_help = "The drill uses your keys to restore the backup into three isolated agents on this machine. They \
build the releases and fetch state, but start no program. Exits with 1 if that takes over 2 hours, if over 30 \
minutes of data would be lost, if the backup is stale or lacks something, or if your keys cannot \
restore all of it.

EXAMPLES:
  swell fleet drill /backup/shop                   # is this backup good?
  swell fleet drill 's3://backups/shop?region=eu-west-1'
  swell fleet drill --agent ssh://web-1            # with a fresh one"
)]
pub struct DrillArgs {
    /// A directory from `swell fleet backup`, or an s3:// address [default: a new one, from the agent]
    backup: Option<Place>,
    /// From S3, take the newest backup up to this time, such as "2 hours ago" or 2027-01-31T12:00Z
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = parse_at)]
    at: Option<At>,
    /// The directory for temporary files, which need about seven times the backup's size
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    scratch: PathBuf,
    #[command(flatten)]
    recovery: RecoveryArgs,
    #[command(flatten)]
    secrets_key: SecretsKeyArgs,
}

pub(super) fn run(args: DrillArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let request = DrillRequest {
        backup: args.backup,
        at: args.at,
        scratch: args.scratch,
        recovery: args.recovery.key(),
        secrets_key: args.secrets_key.key(),
    };
    let report = drill::run(&request, context)?;
    Ok(CommandOutput::new(render(&report, screen), &report).with_success(report.passed))
}

fn render(report: &DrillReport, screen: Screen) -> String {
    let mut text: String =
        report.steps.iter().map(|step| format!("{:>10}  {}\n", span(step.ms), step.what)).collect();
    text += &format!(
        "\nback in     {} (at most 2 h), besides setting machines up and starting programs\n",
        span(report.restore_ms)
    );
    text += &format!("would lose  {} (at most 30 min), the age of {}\n", span(report.lost_ms), report.oldest);
    if Duration::from_millis(report.lost_ms) > LOSS_MAX {
        text += "hint: back up every 15 minutes, and see `copies` in `swell status` on that machine\n";
    }
    text.extend(report.gaps.iter().map(|gap| screen.bad(&format!("also lost   {gap}\n"))));
    let verdict = if report.passed { screen.good("passed\n") } else { screen.bad("FAILED\n") };
    text + &verdict
}

//! `swell fleet backup`.

use std::num::NonZeroU16;
use std::path::PathBuf;

use clap::Args;
use groundswell_operations::backups::Place;
use groundswell_operations::context::Context;
use groundswell_operations::recovery::backup::{BackupReport, BackupRequest};
use groundswell_protocol::identity::PublicKey;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, count, when};

use super::lines::render_notes;
use crate::recovery_key::RecoveryArgs;

/// Backs up everything that is needed to restore the fleet, except keys
#[derive(Args, Debug)]
#[command(
    after_help = "Later backups to the same place fetch only what is new. Exits with 1 if something could not be \
saved, or if saved state is stale or incomplete. A backup to a directory needs no key. S3 needs recovery.key, \
$AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY; with [backup] in its agent.toml, a machine sends backups to S3 \
automatically.

EXAMPLES:
  swell fleet backup /backup/shop --agent ssh://web-1
  swell fleet backup 's3://backups/shop?region=eu-west-1'
  swell fleet backup 's3://backups/shop?endpoint=https://s3.example' --prune"
)]
pub struct BackupArgs {
    /// A new directory, an earlier backup, or an s3:// address
    #[arg(value_name = "FOLDER")]
    place: Place,
    /// In S3, keep one backup a day for this many days, in addition to the newest 24 [default: 30]
    #[arg(long, value_name = "DAYS")]
    keep_days: Option<NonZeroU16>,
    /// Only remove old backups from S3. Use this if the machines' access key cannot delete
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    recovery: RecoveryArgs,
    /// The data directory of the agent that runs this command
    #[arg(long, hide = true, requires = "encrypt_for")]
    agent_data: Option<PathBuf>,
    /// That agent's public recovery key
    #[arg(long, hide = true, requires = "agent_data", value_parser = parse_key)]
    encrypt_for: Option<PublicKey>,
}

fn parse_key(text: &str) -> Result<PublicKey, &'static str> {
    text.parse().map_err(|_| "it is not a public key")
}

pub(super) fn run(args: BackupArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let request = BackupRequest {
        place: args.place,
        keep_days: args.keep_days,
        recovery: args.recovery.key(),
        sender: args.agent_data.zip(args.encrypt_for),
    };
    if args.prune {
        let removed = request.prune(context)?;
        let text = format!("removed {}\n", count(removed, "old backup"));
        return Ok(CommandOutput::new(text, &serde_json::json!({ "removed": removed })));
    }
    Ok(render(&request.run(context)?, &request.place, screen))
}

fn render(report: &BackupReport, place: &Place, screen: Screen) -> CommandOutput {
    let releases = if report.releases.is_empty() { "none".to_owned() } else { report.releases.join(", ") };
    let mut age = String::new();
    if let Some(unix_ms) = report.state_unix_ms {
        let now = unix_seconds();
        age = format!(", with the writes until {}", when(now.min(unix_ms / 1000), now));
    }
    let mut text = format!(
        "releases {releases} ({})\nstate    {} ({}, encrypted){age}\nhistory  {}\n",
        bytes(report.release_bytes),
        count(report.copies, "snapshot"),
        bytes(report.state_bytes),
        count(report.rollouts, "rollout"),
    );
    if !report.is_unsent {
        text +=
            &format!("saved in {place}, with {} fetched; it holds no keys\n", bytes(report.fetched_bytes));
    }
    text += &render_notes(&report.notes);
    for gap in &report.gaps {
        text += &screen.bad(&format!("missing: {gap}\n"));
    }
    CommandOutput::new(text, report).with_success(report.gaps.is_empty())
}

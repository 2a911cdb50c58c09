//! `swell fleet replace`.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::backups::{Place, parse_at};
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Finished, Plan, Proposal};
use groundswell_operations::recovery::replace::Replace;
use groundswell_release::problem::Problem;
use groundswell_state::restore_points::At;
use groundswell_terminal::screen::{CommandOutput, Screen};

use super::lines::render_lines;
use super::recovered;
use crate::operate::{self, Command, DryRunArgs, Question};
use crate::options::{BadValue, SecretsKeyArgs};
use crate::recovery_key::RecoveryArgs;

/// Replaces a dead machine with another, which gets its labels and state
#[derive(Args, Debug)]
#[command(
    after_help = "Run `swell join` on the new machine first, with the same components, and do not admit it.
Or name an existing member, which then takes over the dead machine's stateful replicas.
It waits until the applications serve there, and exits with 1 if one does not. Running it again continues.

EXAMPLES:
  swell fleet replace db-1 --agent ssh://web-1
  swell fleet replace 3b1f09c2 db-4 --yes"
)]
pub struct ReplaceArgs {
    /// The dead member, by name or id
    dead: String,
    /// The new machine or a member, by name or fingerprint [default: the waiting machine with the same name, else the
    /// only waiting machine]
    new: Option<String>,
    /// Take releases from this backup, and state if no member has a newer copy
    #[arg(long, value_name = "FOLDER", value_parser = parse_directory)]
    backup: Option<PathBuf>,
    /// Take the newest copies up to this time, such as "2 hours ago" or 2027-01-31T12:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_at, conflicts_with = "without_state")]
    at: Option<At>,
    /// Let its services start with empty state
    #[arg(long, conflicts_with = "backup")]
    without_state: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    preview: DryRunArgs,
    #[command(flatten)]
    recovery: RecoveryArgs,
    #[command(flatten)]
    secrets_key: SecretsKeyArgs,
}

fn parse_directory(text: &str) -> Result<PathBuf, BadValue> {
    match text.parse::<Place>().map_err(BadValue::of)? {
        Place::Folder(path) => Ok(path),
        Place::Bucket(_) => {
            Err(BadValue("name a directory; `swell fleet restore` reads a backup in S3".to_owned()))
        }
    }
}

pub(super) fn run(args: ReplaceArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let request = Replace {
        dead: args.dead,
        new: args.new,
        backup: args.backup,
        at: args.at,
        without_state: args.without_state,
        recovery: args.recovery.key(),
        secrets_key: args.secrets_key.key(),
    };
    operate::run(request, args.preview.consent_with(args.yes), context, screen)
}

impl Command for Replace {
    const REPORT_HAS_PLAN: bool = true;

    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        if proposal.plan().done_before.is_some() {
            return None;
        }
        Some(Question { text: "Go on?".to_owned(), otherwise: "nothing was replaced".to_owned() })
    }

    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { plan, outcome, .. } = finished;
        let text = match &plan.done_before {
            Some((old, new)) => format!("{} was replaced by {} already\n", old.with_id(), new.with_id()),
            None => render_lines(&plan.outline().steps),
        };
        Ok(recovered::output(text, &plan.succession, &outcome, screen))
    }
}

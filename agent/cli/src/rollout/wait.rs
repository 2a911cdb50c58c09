//! `swell rollout wait`: follows a rollout as `swell deploy` does.

use std::process::ExitCode;

use clap::Args;
use groundswell_terminal::failure::CliError;

use super::find::{RolloutMatch, RolloutSelector};
use super::past;
use crate::context::Context;
use crate::following::{Followed, Until, follow};

/// Waits until a rollout finishes, or until it needs an operator or a later time window
#[derive(Args, Debug)]
#[command(
    after_help = "Exits with 0 when it is done, with 1 when it was stopped, and with 8 when it waits or may still go live.
Ctrl-C leaves it running.

EXAMPLES:
  swell rollout wait
  swell rollout wait web --to-the-end"
)]
pub struct WaitArgs {
    #[command(flatten)]
    which: RolloutSelector,
    /// Also wait through approvals, windows, pins and pauses
    #[arg(long)]
    to_the_end: bool,
}

pub(super) fn run(args: &WaitArgs, context: &Context) -> Result<ExitCode, CliError> {
    let daemon = context.daemon()?;
    let status = daemon.status()?.node;
    let until = if args.to_the_end { Until::End } else { Until::Wait };
    let followed = match args.which.find(&status, || past::records(context))? {
        RolloutMatch::Tracked(rollout) => follow(daemon, &[rollout.rollout], until, context)?,
        RolloutMatch::Past(record) => Followed::of_record(&record),
    };
    followed.print(String::new(), &followed, context)
}

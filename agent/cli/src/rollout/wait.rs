//! `swell rollout wait`: follows a rollout as `swell deploy` does.

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::following::Until;
use groundswell_operations::rollout::wait::wait;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};

use super::WhichArgs;
use crate::following::describe;

/// Waits until a rollout finishes, or until it needs an operator or a later time window
#[derive(Args, Debug)]
#[command(
    after_help = "Exits with 0 when it is done, with 1 when it was stopped or a machine cannot install an upgrade, and with 8 when it waits or may still go live.
Ctrl-C leaves it running.

EXAMPLES:
  swell rollout wait
  swell rollout wait web --to-the-end"
)]
pub struct WaitArgs {
    #[command(flatten)]
    which: WhichArgs,
    /// Also wait through approvals, windows, pins and pauses
    #[arg(long)]
    to_the_end: bool,
}

pub(super) fn run(args: &WaitArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let until = if args.to_the_end { Until::End } else { Until::Wait };
    let followed = wait(&args.which.selector(), until, context)?;
    Ok(CommandOutput::new(describe(&followed, context, screen), &followed).with_failure(followed.failure()))
}

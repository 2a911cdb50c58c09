//! `swell rollout wait`: follows a rollout as `swell deploy` does.

use std::process::ExitCode;

use clap::Args;
use groundswell_application::may_be_process_of;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_release::problem::Problem;

use super::find::{RolloutMatch, RolloutSelector};
use super::past;
use crate::catalog::tracked_rollout;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::following::{Followed, Naming, Outcome, Until, follow};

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
    which: RolloutSelector,
    /// Also wait through approvals, windows, pins and pauses
    #[arg(long)]
    to_the_end: bool,
}

pub(super) fn run(args: &WaitArgs, context: &Context) -> Result<ExitCode, Problem> {
    let daemon = context.daemon()?;
    let status = daemon.status()?.node;
    let until = if args.to_the_end { Until::End } else { Until::Wait };
    let followed = match args.which.find(&status, || past::records(context))? {
        RolloutMatch::Tracked(rollout) => follow_with_processes(daemon, rollout, until, context)?,
        RolloutMatch::Past(record) => Followed::of_record(&record, &status),
    };
    followed.print(String::new(), &followed, context)
}

/// In a rollback, an application's main process is done before the others.
fn follow_with_processes(
    daemon: Daemon,
    main: &RolloutStatus,
    until: Until,
    context: &Context,
) -> Result<Followed, Problem> {
    let followed = follow(daemon, &[main.rollout], until, Naming::InBundles, context)?;
    let parts = main.gates.bundle.iter().filter(|part| may_be_process_of(&part.component, &main.component));
    let mut others: Vec<_> = parts.filter_map(|part| part.rollout).collect();
    if followed.outcome != Outcome::Done || others.is_empty() {
        return Ok(followed);
    }

    let daemon = context.daemon()?;
    let status = daemon.status()?.node;
    others.retain(|id| tracked_rollout(&status, *id).is_some_and(|rollout| rollout.ending.is_none()));
    if others.is_empty() {
        return Ok(followed);
    }
    let rest = follow(daemon, &others, until, Naming::Always, context)?;
    Ok(if rest.outcome == Outcome::Done { followed } else { rest })
}

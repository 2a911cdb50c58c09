//! `swell fleet drain`: moves a machine's replicas to others, and keeps new ones from it.

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::operation::Finished;
use groundswell_operations::replicas::drain::{Drain, Undrain};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};

use crate::operate::{self, Command, DryRunArgs};
use crate::options::{TrustArgs, next, parse_note};

/// Moves a machine's replicas elsewhere, and places no new ones on it until the drain is lifted
#[derive(Args, Debug)]
#[command(after_help = "Each replica stops only once its replacement is ready. Needs the operator's key.
Exits with 8 if a replica cannot be placed elsewhere: it keeps running, and the drain stays in force.

EXAMPLES:
  swell fleet drain web-3 --reason 'new disk'
  swell fleet drain web-3 --lift")]
pub struct DrainArgs {
    /// A member, by name or id
    machine: String,
    /// Allow replicas on the machine again. Replicas that have moved do not move back automatically
    #[arg(long)]
    lift: bool,
    /// The reason, recorded in the history
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    reason: String,
    /// Do not wait for the replicas to move
    #[arg(long)]
    detach: bool,
    /// Do not ask for confirmation before an exclusive replica stops
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    preview: DryRunArgs,
    #[command(flatten)]
    own: TrustArgs,
}

pub(crate) fn run(args: &DrainArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let machine = args.machine.clone();
    let reason = args.reason.clone();
    let trust = args.own.trust();
    let consent = args.preview.consent_with(args.yes);
    if args.lift {
        return operate::run(Undrain { machine, reason, trust }, consent, context, screen);
    }
    operate::run(Drain { machine, detach: args.detach, reason, trust }, consent, context, screen)
}

impl Command for Drain {
    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let drained = finished.outcome;
        let lines = drained.lines(|warning| screen.warn(warning));
        Ok(CommandOutput::new(lines.join("\n") + "\n", &drained.directive))
    }
}

impl Command for Undrain {
    fn report(finished: Finished<Self>, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let text = finished.plan.summary() + "\n" + &next("fleet rebalance", context, screen);
        Ok(CommandOutput::new(text, &finished.outcome))
    }
}

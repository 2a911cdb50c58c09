//! `swell flag kill`: an operator's order that fixes a flag's answer on every machine at once.

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::operation::Finished;
use groundswell_operations::settings::kill::KillFlag;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings};
use groundswell_units::formatting::literal;

use crate::operate::{self, Command, DryRunArgs};
use crate::options::{TrustArgs, parse_note};

/// Turns a flag off on every machine at once, until the kill is lifted
#[derive(Args, Debug)]
#[command(
    after_help = "Needs the operator's key, but no release. Later releases of the flag do not lift the kill.

EXAMPLES:
  swell flag kill new-checkout --reason 'charges twice'
  swell flag kill search-engine --variant old
  swell flag kill new-checkout --lift"
)]
pub struct KillArgs {
    #[arg(value_parser = parse_note)]
    flag: String,
    /// The variant to serve [default: the one whose value is false, else each caller's own default]
    #[arg(long, value_parser = parse_note, conflicts_with = "lift")]
    variant: Option<String>,
    /// The reason, recorded in the history
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    reason: String,
    /// Lift the kill, so that the flag's own rules apply again
    #[arg(long)]
    lift: bool,
    /// Kill it even if this agent has no such flag or variant
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    own: TrustArgs,
    #[command(flatten)]
    preview: DryRunArgs,
}

pub(super) fn run(args: KillArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let KillArgs { flag, variant, reason, lift, force, own, preview } = args;
    let request = KillFlag { flag, variant, reason, lift, force, trust: own.trust() };
    operate::run(request, preview.consent(), context, screen)
}

impl Command for KillFlag {
    /// The report has all of the plan.
    const ANNOUNCES: bool = false;

    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { plan, outcome: kill, .. } = finished;
        let text = format!("{} answers {}\n", screen.strong(&literal(&kill.flag)), literal(&plan.answer));
        Ok(CommandOutput::new(text + &render_warnings(&plan.warnings, screen), &kill))
    }
}

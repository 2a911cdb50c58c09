//! `swell fleet rebalance`: moves replicas to machines that suit them clearly better.

use clap::Args;
use groundswell_explain::Wording;
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Finished, Proposal};
use groundswell_operations::replicas::rebalance::{Move, Rebalance};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::count;

use crate::operate::{self, Command, Consent};

/// Moves replicas to machines that suit them better, for example after adding machines
#[derive(Args, Debug)]
#[command(after_help = "One replica moves at a time, and stops only once its replacement is ready.
Exclusive replicas and those with state stay. Needs the operator's key.

EXAMPLES:
  swell fleet rebalance --dry-run
  swell fleet rebalance web")]
pub struct RebalanceArgs {
    /// Only these components
    #[arg(value_parser = ComponentName::new)]
    components: Vec<ComponentName>,
    /// Only show what would move
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn run(args: &RebalanceArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let consent = Consent { dry_run: args.dry_run, ..Consent::default() };
    operate::run(Rebalance { components: args.components.clone() }, consent, context, screen)
}

impl Command for Rebalance {
    fn preview(proposal: &Proposal<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        let plan = proposal.plan();
        Ok(render(&plan.moves, &plan.unsettled, true, &proposal.facts().wording))
    }

    fn report(finished: Finished<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        Ok(render(&finished.outcome, &finished.plan.unsettled, false, &finished.facts.wording))
    }
}

fn render(moves: &[Move], unsettled: &[String], is_dry_run: bool, wording: &Wording) -> CommandOutput {
    let (verb, remark) =
        if is_dry_run { ("would move", ", none made in this dry run") } else { ("moved", "") };
    let mut text: String = moves.iter().map(|step| format!("{verb} {}\n", step.describe(wording))).collect();
    for group in unsettled {
        text += &format!("{group} stays as it is, since not all its replicas are ready\n");
    }
    if moves.is_empty() {
        text += "no replica has a clearly better machine\n";
    } else {
        text += &format!("{}{remark}\n", count(moves.len() as u64, "move"));
    }
    CommandOutput::new(text, &moves)
}

//! `swell fleet retire`: removes nodes from the census.

use clap::Args;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::census::retire;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt::print_labelled_note;
use groundswell_terminal::screen::CommandOutput;

use super::census_change;
use super::handover::Handover;
use super::min_agent::MinAgentArgs;
use crate::context::Context;
use crate::members::find_nodes;

/// Removes machines from the member list. Members then refuse their connections
#[derive(Args, Debug)]
#[command(
    after_help = "A machine that has current data is refused. Move that first with `swell component move`, or if the \
machine is dead, use `swell fleet replace`. `--accept lost-data` retires it with its data.

A rollout in progress keeps the member list that its release was built with.

EXAMPLES:
  swell fleet retire 3b1f...
  swell fleet retire 3b1f... 9c04..."
)]
pub struct RetireArgs {
    /// The machines, by name, id, id prefix or libp2p peer id
    #[arg(required = true, value_name = "MACHINE")]
    nodes: Vec<String>,
    #[command(flatten)]
    least_agent: MinAgentArgs,
}

pub fn run(args: &RetireArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let directory = &context.directory;
    let handover = Handover::connect(context)?;
    let _lock = directory.lock()?;
    let mut bundle = handover.newest(directory.read_bundle()?)?;
    let nodes = find_nodes(&args.nodes, &bundle, directory)?;
    let keys = context.keys(RoleName::Enrol)?;

    let needs = args.least_agent.resolve_for_members(&bundle, &handover, &nodes, &context.names())?;
    let change = retire(&mut bundle, &nodes, needs, &keys)?;
    handover.check_departures(&bundle, context)?;

    let retires_agent = handover.status()?.is_some_and(|agent| nodes.contains(&agent.node.node));
    let notes = handover.lost_failovers(&bundle, context)?;
    census_change::save(&bundle, &handover, context)?;
    if retires_agent && context.uses_remembered_agent() && !context.screen.json {
        print_labelled_note(
            "this retires the machine of the remembered agent: choose another with `swell fleet agent AGENT`",
        );
    }
    Ok(census_change::report(&bundle, change, "", notes, &handover, context))
}

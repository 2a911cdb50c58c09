//! `swell component start`, `stop` and `restart`.

use clap::Args;
use groundswell_api::components::{Action, ActionOutcome};
use groundswell_operations::component::actions::{Act, ActHere};
use groundswell_operations::component::as_is::StartAsIs;
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Finished, Proposal};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen};
use serde_json::json;

use crate::operate::{self, Command, Consent, DryRunArgs, Question};
use crate::options::{AudienceArgs, ReasonArgs};

#[derive(Args, Debug)]
pub struct Target {
    /// The component, or an application with all its processes; NAME-main is its main process alone
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// Other members by name or id, separated by commas; or `all` for every member that has the component. This needs
    /// the operator's key
    #[arg(long, value_name = "MACHINE", value_delimiter = ',')]
    machine: Vec<String>,
    #[command(flatten)]
    audience: AudienceArgs,
    #[command(flatten)]
    reason: ReasonArgs,
    /// Do not ask for confirmation before causing downtime on another machine
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    preview: DryRunArgs,
}

#[derive(Args, Debug)]
pub struct StartArgs {
    #[command(flatten)]
    target: Target,
    /// Start on whatever is in its state directories, even nothing, as the next generation of its data. Asks for
    /// confirmation unless --yes is given
    #[arg(long)]
    as_is: bool,
}

pub(super) fn start(args: StartArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    if !args.as_is {
        return run(args.target, Action::Start, context, screen);
    }
    let Target { component, machine, audience, reason, yes, preview } = args.target;
    let start =
        StartAsIs { component, machines: machine, audience: audience.select(), reason: reason.reason };
    operate::run(start, preview.consent_with(yes), context, screen)
}

pub(super) fn run(
    target: Target,
    action: Action,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    let Target { component, machine, audience, reason, yes, preview } = target;
    let act =
        Act { component, action, machines: machine, audience: audience.select(), reason: reason.reason };
    act_anywhere(act, preview.consent_with(yes), context, screen)
}

/// Acts on the machines that are named, or else on this one.
pub(super) fn act_anywhere(
    act: Act,
    consent: Consent,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    if !act.machines.is_empty() {
        return operate::run(act, consent, context, screen);
    }
    if !act.audience.is_everybody() {
        let what = "cannot choose machines by their labels";
        let why = "without --machine, the command applies only to this machine";
        return Err(Problem::usage(what, why, "add --machine all"));
    }

    let predicts = consent.dry_run || (prompt::is_interactive() && !screen.json);
    let here = ActHere { component: act.component, action: act.action, predicts };
    // This never asks, since scripts have always used it.
    operate::run(here, Consent { yes: true, ..consent }, context, screen)
}

fn render(outcome: &ActionOutcome) -> CommandOutput {
    CommandOutput::new(format!("{}\n", outcome.what), outcome)
}

impl Command for Act {
    fn report(finished: Finished<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        let Finished { plan, outcome: taken, .. } = finished;
        if let ([_], [(_, outcome)]) = (&plan.turns[..], &taken[..]) {
            return Ok(render(outcome));
        }
        let mut machines = Vec::new();
        for (turn, outcome) in &taken {
            machines
                .push(json!({ "machine": turn.machine, "component": turn.component, "what": outcome.what }));
        }
        Ok(CommandOutput::new(plan.summary(&taken) + "\n", &json!({ "machines": machines })))
    }
}

impl Command for ActHere {
    fn report(finished: Finished<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        Ok(render(&finished.outcome))
    }
}

impl Command for StartAsIs {
    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        Some(Question { text: "Go on?".to_owned(), otherwise: proposal.plan().failure() })
    }

    fn report(finished: Finished<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        Ok(render(&finished.outcome))
    }
}

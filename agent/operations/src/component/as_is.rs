//! `swell component start --as-is`: lets one machine start a component on whatever data it has.

use groundswell_api::calls::permit::Order;
use groundswell_api::components::{Action, ActionOutcome};
use groundswell_api::messages::AgentStatus;
use groundswell_application::single_process;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;

use super::actions::{Target, check_exists};
use crate::context::Context;
use crate::members::{self, Machine};
use crate::orders;
use crate::replicas::homes::holders;

pub fn run(target: &Target, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let agent = daemon.fleet_status(&*context.observer)?;
    let component = &single_process(&target.component, &agent.node);
    let what = format!("{component} was not started");
    let machine = choose_machine(target, component, &agent, &what, context)?;
    check_exists(component, std::slice::from_ref(&machine), &agent)?;
    if !target.yes {
        let question = format!(
            "{component} will start on {machine} with whatever is in its state directories there, even nothing. \
             That becomes the next generation of its data; earlier copies stay in the history. Go on?"
        );
        prompt::confirm(&question, &what)?;
    }

    let action = Action::StartAsIs;
    let label = format!("starting on {machine}");
    // Like a plain start, this needs no key on the machine itself.
    let is_here = target.machine.is_empty() && is_own(&machine, &agent, context);
    let outcome: ActionOutcome = if is_here {
        let _spinner = spinner(&label, context.screen);
        daemon.request(async |client| client.act(component, &action).await)?
    } else {
        let keys = context.keys(RoleName::Operator)?;
        let order = Order::Act { component: component.clone(), action };
        let command =
            orders::Command::of_operators(&daemon, &machine, order, &target.reason.reason, &what, &keys)?;
        command.give(&daemon, &label, &*context.observer)?
    };
    Ok(CommandOutput::new(format!("{}\n", outcome.what), &outcome))
}

/// Whether the command was directed at this machine's agent, and does not merely pass through it.
fn is_own(machine: &Machine, agent: &AgentStatus, context: &Context) -> bool {
    machine.node == agent.node.node && !context.uses_remembered_agent()
}

/// Returns the machine of `--machine`, else the one that the component is bound to, else the one that has it. Of
/// several, it takes the agent's own.
fn choose_machine(
    target: &Target,
    component: &ComponentName,
    agent: &AgentStatus,
    what: &str,
    context: &Context,
) -> Result<Machine, Problem> {
    let audience = target.audience.select();
    let bound = holders(&agent.node, component, &audience);
    let mut machines = if !target.machine.is_empty() {
        orders::find_machines(&target.machine, &audience, component, agent, context)?
    } else if bound.is_empty() {
        orders::find_machines(&["all".to_owned()], &audience, component, agent, context).map_err(|error| {
            Problem { todo: format!("name a machine with --machine; {}", error.todo), ..error }
        })?
    } else {
        let names = context.wording(&agent.node).names;
        bound.into_iter().map(|node| Machine::of(node, &names)).collect()
    };

    if machines.len() == 1 {
        return Ok(machines.remove(0));
    }
    if target.machine.is_empty()
        && let Some(own) = machines.iter().find(|machine| is_own(machine, agent, context))
    {
        return Ok(own.clone());
    }
    let why = format!("--as-is is for one machine, and this could mean {}", members::list(&machines));
    Err(Problem::usage(what, why, "name one with --machine"))
}

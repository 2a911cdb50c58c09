//! Starts, stops, restarts and scales a component, on this machine or on others in turn.

use clap::Args;
use groundswell_api::calls::permit::Order;
use groundswell_api::components::{Action, ActionOutcome, ComponentState};
use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::effects::{self, Effects};
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use serde_json::json;

use crate::context::Context;
use crate::members::{self, Named};
use crate::options::{AudienceArgs, ReasonArgs};
use crate::orders;

#[derive(Args, Debug)]
pub struct Target {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// Other members by name or id, separated by commas; or `all` that have it. That needs the operator's key
    #[arg(long, alias = "on", value_name = "MACHINE", value_delimiter = ',')]
    machine: Vec<String>,
    #[command(flatten)]
    audience: AudienceArgs,
    #[command(flatten)]
    reason: ReasonArgs,
    /// Do not ask before downtime on another machine
    #[arg(long)]
    yes: bool,
}

impl Target {
    pub(super) fn new(
        component: ComponentName,
        machine: Option<String>,
        reason: ReasonArgs,
        yes: bool,
    ) -> Self {
        Self { component, machine: Vec::from_iter(machine), audience: AudienceArgs::default(), reason, yes }
    }
}

/// Nothing for an action that no operator is asked about.
fn effects_of(
    action: &Action,
    component: &ComponentName,
    machines: &[NodeId],
    agent: &AgentStatus,
    context: &Context,
) -> Effects {
    let wording = context.wording(&agent.node);
    match (action, machines) {
        (Action::Start, _) => effects::of_start(component, machines, &wording),
        (Action::Stop, _) => effects::of_stop(agent, component, machines, &wording),
        (Action::Restart, _) => effects::of_restart(agent, component, machines, &wording),
        (Action::Scale { instances }, [node]) => {
            effects::of_instances(agent, component, node, Some(*instances), &wording)
        }
        (Action::ScaleAuto, [node]) => effects::of_instances(agent, component, node, None, &wording),
        _ => Effects::default(),
    }
}

fn stays_stopped(
    agent: &AgentStatus,
    machine: &Named,
    (component, action): (&ComponentName, &Action),
) -> bool {
    let own = agent.health.report_of(&machine.node).and_then(|report| report.component(component));
    *action == Action::Restart && own.is_some_and(|own| own.state == ComponentState::Stopped)
}

/// The machines, and what will happen. `all` leaves out those that are off, and for a restart those where it is stopped.
pub(crate) fn choose(
    (texts, audience): (&[String], &Select),
    (component, action): (&ComponentName, &Action),
    agent: &AgentStatus,
    context: &Context,
) -> Result<(Vec<Named>, Effects), CliError> {
    let mut machines = orders::find_machines((texts, audience), component, agent, context)?;
    let lacks_it =
        |one: &Named| agent.health.report_of(&one.node).is_some_and(|own| own.component(component).is_none());
    if machines.iter().all(lacks_it) && agent.node.rollouts.iter().all(|one| one.component != *component) {
        return Err(orders::no_such_component(component.as_str(), agent));
    }
    let mut left_out = Vec::new();
    if orders::means_all(texts) {
        if agent.node.members.iter().filter(|member| !member.enrolment.is_device()).nth(JURY_MAX).is_some() {
            let why = format!("above {JURY_MAX} machines no agent knows all that have it");
            return Err(CliError::new(
                Code::Refused,
                "cannot use --machine all",
                why,
                "name the machines, or release it again",
            ));
        }
        (left_out, machines) = machines.into_iter().partition(|one| {
            agent.health.is_unanswered(&one.node) || stays_stopped(agent, one, (component, action))
        });
    }
    let why = format!("{}, where it is stopped or the agent does not answer", members::list(&left_out));
    if machines.is_empty() {
        return Err(CliError::new(
            Code::Refused,
            "nothing was done",
            format!("it is only on {why}"),
            "see `swell status`",
        ));
    }
    machines.iter().try_for_each(|one| orders::check_agent(one, &agent.node, "nothing was done"))?;
    let nodes: Vec<NodeId> = machines.iter().map(|one| one.node).collect();
    let mut effects = effects_of(action, component, &nodes, agent, context);
    effects.lines.extend((!left_out.is_empty()).then(|| format!("left out: {why}")));
    Ok((machines, effects))
}

pub(super) fn act(
    target: &Target,
    action: &Action,
    label: &str,
    context: &Context,
) -> Result<CommandOutput, CliError> {
    let component = &target.component;
    let audience = target.audience.select();
    if target.machine.is_empty() {
        if !audience.is_everybody() {
            let why = "without --machine it is about this machine alone";
            return Err(CliError::new(
                Code::Usage,
                "cannot choose machines by their labels",
                why,
                "add --machine all",
            ));
        }
        return act_here(target, action, label, context);
    }
    let daemon = context.daemon()?;
    let agent = daemon.fleet_status(context.screen)?;
    let (machines, effects) = choose((&target.machine, &audience), (component, action), &agent, context)?;
    let keys = context.keys(RoleName::Operator)?;
    let mut outcomes = Vec::new();
    orders::announce(&effects, target.yes, context)?;
    for (index, machine) in machines.iter().enumerate() {
        // Somebody may have stopped it while the earlier machines took their turns.
        if index > 0
            && orders::means_all(&target.machine)
            && stays_stopped(&daemon.fleet_status(context.screen)?, machine, (component, action))
        {
            prompt::print_note(&format!("{machine}: left out, since it has been stopped meanwhile"));
            continue;
        }
        let what = format!("{label} {component} on {machine} failed");
        let order = Order::Act { component: component.clone(), action: action.clone() };
        let outcome =
            orders::explained_command(&daemon, machine, (order, &target.reason.reason), &what, &keys)
                .and_then(|call| {
                    let _spinner = spinner(&format!("{label} on {machine}"), context.screen);
                    daemon
                        .call::<ActionOutcome>(machine.node, call)
                        .map_err(|error| orders::failure(&what, &error))
                });
        let outcome = outcome.map_err(|mut error| {
            if error.code == Code::Local {
                error.todo = format!("`swell logs {component} --machine {machine}` may say more");
            }
            if let rest @ [_, ..] = &machines[index + 1..] {
                error.todo += &format!("; nothing was done on {}", members::list(rest));
            }
            error
        })?;
        if machines.len() == 1 {
            return Ok(CommandOutput::new(format!("{}\n", outcome.what), &outcome));
        }
        if !context.screen.json {
            prompt::print_note(&format!("{machine}: {}", outcome.what));
        }
        outcomes.push(json!({ "machine": machine, "what": outcome.what }));
    }
    Ok(CommandOutput::new(format!("done on {} machines\n", outcomes.len()), &json!({ "machines": outcomes })))
}

/// It never asks, since scripts have always used it.
fn act_here(
    target: &Target,
    action: &Action,
    label: &str,
    context: &Context,
) -> Result<CommandOutput, CliError> {
    let daemon = context.machine_daemon().map_err(|error| CliError {
        todo: format!("choose a member with --machine NAME, or {}", error.todo),
        ..error
    })?;
    let component = &target.component;
    if prompt::is_interactive() && !context.screen.json {
        let agent = daemon.fleet_status(context.screen)?;
        if agent.health.report_of(&agent.node.node).is_some_and(|own| own.component(component).is_some()) {
            orders::announce(
                &effects_of(action, component, &[agent.node.node], &agent, context),
                true,
                context,
            )?;
        }
    }
    let _spinner = spinner(label, context.screen);
    let outcome = daemon.request(async |client| client.act(component, action).await)?;
    Ok(CommandOutput::new(format!("{}\n", outcome.what), &outcome))
}

//! `swell component start`, `stop`, `restart` and `scale`: acts on this machine, or on others one after the other.

use clap::Args;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request;
use groundswell_api::components::{Action, ActionOutcome, ComponentState};
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::MachineReport;
use groundswell_explain::health::effects::{self, Effects};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys::AnySigner;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use serde_json::json;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::{self, Machine};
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

/// Predicts the effects of an action. There are none for an action that no operator is asked about.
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

/// Returns whether the action is a restart, and the component is stopped on this machine.
fn stays_stopped(agent: &AgentStatus, machine: &Machine, component: &ComponentName, action: &Action) -> bool {
    if *action != Action::Restart {
        return false;
    }
    agent.health.report_of(&machine.node).is_some_and(|report| is_stopped(report, component))
}

fn is_stopped(report: &MachineReport, component: &ComponentName) -> bool {
    report.component(component).is_some_and(|report| report.state == ComponentState::Stopped)
}

/// Fails if the component has no rollout, and every one of the machines reports that it lacks it.
fn check_exists(
    component: &ComponentName,
    machines: &[Machine],
    agent: &AgentStatus,
) -> Result<(), CliError> {
    let has_rollout = agent.node.rollouts.iter().any(|rollout| rollout.component == *component);
    let is_absent = machines.iter().all(|machine| {
        agent.health.report_of(&machine.node).is_some_and(|report| report.component(component).is_none())
    });
    if is_absent && !has_rollout {
        return Err(orders::no_such_component(component.as_str(), agent));
    }
    Ok(())
}

/// An action, and where the operator wants it.
#[derive(Clone, Copy)]
pub(crate) struct ActionScope<'a> {
    pub(crate) action: &'a Action,
    pub(crate) component: &'a ComponentName,
    /// The values of `--machine`.
    pub(crate) machines: &'a [String],
    pub(crate) audience: &'a Select,
}

/// Returns the machines to act on, and what will happen there. `--machine all` leaves out those that are off, and
/// for a restart those where the component is stopped.
pub(crate) fn choose(
    scope: ActionScope<'_>,
    agent: &AgentStatus,
    context: &Context,
) -> Result<(Vec<Machine>, Effects), CliError> {
    let ActionScope { action, component, machines: texts, audience } = scope;
    let mut machines = orders::find_machines(texts, audience, component, agent, context)?;
    check_exists(component, &machines, agent)?;

    let mut left_out = Vec::new();
    if orders::means_all(texts) {
        (left_out, machines) = machines.into_iter().partition(|machine| {
            agent.health.is_unanswered(&machine.node) || stays_stopped(agent, machine, component, action)
        });
    }
    let skipped = format!("{}, where it is stopped or the agent does not answer", members::list(&left_out));
    if machines.is_empty() {
        let why = format!("it is only on {skipped}");
        return Err(CliError::new(Code::Refused, "nothing was done", why, "see `swell status`"));
    }
    for machine in &machines {
        orders::check_agent(machine, &agent.node, "nothing was done")?;
    }

    let nodes: Vec<NodeId> = machines.iter().map(|machine| machine.node).collect();
    let mut effects = effects_of(action, component, &nodes, agent, context);
    if !left_out.is_empty() {
        effects.lines.push(format!("left out: {skipped}"));
    }
    Ok((machines, effects))
}

/// Performs the action on the machines of `--machine`, or else on this one. `label` names it, as in "starting".
pub(super) fn act(
    target: &Target,
    action: &Action,
    label: &str,
    context: &Context,
) -> Result<CommandOutput, CliError> {
    let request = ActionRequest { target, action, label, context };
    if !target.machine.is_empty() {
        return request.run_on_members();
    }
    if !target.audience.select().is_everybody() {
        let what = "cannot choose machines by their labels";
        let why = "without --machine it is about this machine alone";
        return Err(CliError::new(Code::Usage, what, why, "add --machine all"));
    }
    request.run_here()
}

/// Numbers the lines of a command that has more of them than a screen.
fn describe_position(index: usize, total: usize) -> String {
    const UNNUMBERED_MAX: usize = 20;
    if total <= UNNUMBERED_MAX {
        return String::new();
    }
    format!("[{}/{total}] ", index + 1)
}

struct ActionRequest<'a> {
    target: &'a Target,
    action: &'a Action,
    label: &'a str,
    context: &'a Context,
}

impl ActionRequest<'_> {
    /// Acts on the agent's own machine. This never asks for confirmation, since scripts have always used it.
    fn run_here(&self) -> Result<CommandOutput, CliError> {
        let Self { target, action, label, context } = *self;
        let component = &target.component;
        let daemon = context.machine_daemon().map_err(|error| CliError {
            todo: format!("choose a member with --machine NAME, or {}", error.todo),
            ..error
        })?;

        if prompt::is_interactive() && !context.screen.json {
            let agent = daemon.fleet_status(context.screen)?;
            let node = agent.node.node;
            if agent.health.report_of(&node).is_some_and(|report| report.component(component).is_some()) {
                orders::announce(&effects_of(action, component, &[node], &agent, context), context);
            }
        }

        let _spinner = spinner(label, context.screen);
        let outcome = daemon.request(async |client| client.act(component, action).await)?;
        Ok(CommandOutput::new(format!("{}\n", outcome.what), &outcome))
    }

    /// Acts on one machine after the other, and stops at the first failure.
    fn run_on_members(&self) -> Result<CommandOutput, CliError> {
        let Self { target, action, context, .. } = *self;
        let component = &target.component;
        let audience = target.audience.select();
        let daemon = context.daemon()?;
        let agent = daemon.fleet_status(context.screen)?;
        let scope = ActionScope { action, component, machines: &target.machine, audience: &audience };
        let (machines, effects) = choose(scope, &agent, context)?;
        let keys = context.keys(RoleName::Operator)?;
        orders::confirm_downtime(&effects, target.yes, context)?;

        let mut outcomes = Vec::new();
        for (index, machine) in machines.iter().enumerate() {
            // Somebody may have stopped it while the earlier machines took their turns.
            if index > 0 && *action == Action::Restart && orders::means_all(&target.machine) {
                let answer = daemon.ask(machine.node, &request::Report);
                if answer.is_ok_and(|(report, _)| is_stopped(&report, component)) {
                    prompt::print_note(&format!("{machine}: left out, since it has been stopped meanwhile"));
                    continue;
                }
            }

            let outcome = match self.send(&daemon, machine, &keys) {
                Ok(outcome) => outcome,
                Err(error) => return Err(self.with_hints(error, machine, &machines[index + 1..])),
            };
            if machines.len() == 1 {
                return Ok(CommandOutput::new(format!("{}\n", outcome.what), &outcome));
            }
            if !context.screen.json {
                let position = describe_position(index, machines.len());
                prompt::print_note(&format!("{position}{machine}: {}", outcome.what));
            }
            outcomes.push(json!({ "machine": machine, "what": outcome.what }));
        }

        let text = format!("done on {} machines\n", outcomes.len());
        Ok(CommandOutput::new(text, &json!({ "machines": outcomes })))
    }

    /// Signs the order for one machine, and waits for its outcome.
    fn send(
        &self,
        daemon: &Daemon,
        machine: &Machine,
        keys: &[AnySigner],
    ) -> Result<ActionOutcome, CliError> {
        let Self { target, action, label, context } = *self;
        let component = &target.component;
        let what = format!("{label} {component} on {machine} failed");
        let order = Order::Act { component: component.clone(), action: action.clone() };
        let request = orders::explained_command(daemon, machine, order, &target.reason.reason, &what, keys)?;

        let _spinner = spinner(&format!("{label} on {machine}"), context.screen);
        daemon.ask(machine.node, &request).map_err(|error| orders::failure(&what, &error))
    }

    /// Adds where to look for the cause of a failure on `machine`, and which machines did not get their turn.
    fn with_hints(&self, mut error: CliError, machine: &Machine, remaining: &[Machine]) -> CliError {
        if error.code == Code::Local {
            let component = &self.target.component;
            error.todo = format!("`swell logs {component} --machine {machine}` may say more");
        }
        if !remaining.is_empty() {
            error.todo += &format!("; nothing was done on {}", members::list(remaining));
        }
        error
    }
}

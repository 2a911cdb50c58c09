//! `swell component start`, `stop`, `restart` and `scale`: acts on this machine, or on others one after the other.

use std::collections::BTreeSet;

use clap::Args;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request;
use groundswell_api::components::{Action, ActionOutcome, ComponentState};
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::MachineReport;
use groundswell_application::single_process;
use groundswell_explain::health::effects::{self, Effects};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::audiences;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::count;
use serde_json::json;

use crate::catalog::Agent;
use crate::catalog::model::resolve;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::{self, Machine};
use crate::options::{AudienceArgs, ReasonArgs};
use crate::orders;
use crate::replicas::scale::check_has_replicas;

#[derive(Args, Debug)]
pub struct Target {
    /// The component, or an application with all its processes; NAME-main is its main process alone
    #[arg(value_parser = ComponentName::new)]
    pub component: ComponentName,
    /// Other members by name or id, separated by commas; or `all` for every member that has the component. This needs
    /// the operator's key
    #[arg(long, value_name = "MACHINE", value_delimiter = ',')]
    pub machine: Vec<String>,
    #[command(flatten)]
    pub audience: AudienceArgs,
    #[command(flatten)]
    pub reason: ReasonArgs,
    /// Do not ask for confirmation before causing downtime on another machine
    #[arg(long)]
    pub yes: bool,
}

impl Target {
    pub fn new(component: ComponentName, machine: Option<String>, reason: ReasonArgs, yes: bool) -> Self {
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
        (Action::Stop | Action::Scale { instances: 0 }, _) => {
            effects::of_stop(agent, component, machines, &wording)
        }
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
pub fn check_exists(
    component: &ComponentName,
    machines: &[Machine],
    agent: &AgentStatus,
) -> Result<(), Problem> {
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
pub struct ActionScope<'a> {
    pub action: &'a Action,
    pub component: &'a ComponentName,
    /// The values of `--machine`.
    pub machines: &'a [String],
    pub audience: &'a Select,
}

/// Returns the machines to act on, and what will happen there. `--machine all` leaves out those that are off, and
/// for a restart those where the component is stopped.
pub fn choose(
    scope: ActionScope<'_>,
    agent: &AgentStatus,
    context: &Context,
) -> Result<(Vec<Machine>, Effects), Problem> {
    let ActionScope { action, component, machines: texts, audience } = scope;
    let component = &single_process(component, &agent.node);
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
        return Err(Problem::refused("nothing was done", why, "see `swell status`"));
    }

    let nodes: Vec<NodeId> = machines.iter().map(|machine| machine.node).collect();
    let mut effects = effects_of(action, component, &nodes, agent, context);
    if !left_out.is_empty() {
        effects.lines.push(format!("left out: {skipped}"));
    }
    let chosen = agent.node.members.iter().filter(|member| nodes.contains(&member.enrolment.node));
    let environments: BTreeSet<&str> = chosen.map(|member| member.enrolment.ring.as_str()).collect();
    if environments.len() > 1 && orders::means_all(texts) {
        let names = Vec::from_iter(environments).join(", ");
        effects.lines.push(format!("this is in the environments {names}; --ring chooses one"));
    }
    Ok((machines, effects))
}

/// Performs the action on the machines of `--machine`, or else on this one. `label` names it, as in "starting".
pub fn act(
    target: &Target,
    action: &Action,
    label: &str,
    context: &Context,
) -> Result<CommandOutput, Problem> {
    let request = ActionRequest { target, action, label, context };
    if !target.machine.is_empty() {
        return request.run_on_members();
    }
    if !target.audience.select().is_everybody() {
        let what = "cannot choose machines by their labels";
        let why = "without --machine, the command applies only to this machine";
        return Err(Problem::usage(what, why, "add --machine all"));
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
    /// Returns the components to act on. A number of instances is meant for one process.
    fn components(&self, agent: Agent<'_>) -> Result<Vec<ComponentName>, Problem> {
        if matches!(self.action, Action::Scale { .. } | Action::ScaleAuto) {
            return Ok(vec![single_process(&self.target.component, agent.node)]);
        }
        let components = resolve(&self.target.component, &self.target.audience.select(), agent)?;
        if matches!(self.action, Action::Start | Action::Restart) {
            self.check_replicas(&components, agent.node)?;
        }
        Ok(components)
    }

    /// Points out the processes that are scaled to 0 replicas, and fails if all are.
    fn check_replicas(&self, components: &[ComponentName], status: &Status) -> Result<(), Problem> {
        let machines = self.addressed_machines(status)?;
        let mut refusals = Vec::new();
        for component in components {
            refusals.extend(check_has_replicas(component, &machines, status).err());
        }
        if refusals.len() == components.len() {
            return Err(refusals.remove(0));
        }
        for refusal in refusals {
            prompt::print_note(&format!("{}; to start it, {}", refusal.why, refusal.todo));
        }
        Ok(())
    }

    /// Returns the machines that the options mean, whether or not they have the component.
    fn addressed_machines(&self, status: &Status) -> Result<Vec<NodeId>, Problem> {
        let texts = &self.target.machine;
        if texts.is_empty() {
            return Ok(vec![status.node]);
        }
        if orders::means_all(texts) {
            let audience = self.target.audience.select();
            return Ok(audiences::members(status, &audience).map(|member| member.node).collect());
        }
        Ok(orders::named_machines(texts, status, self.context)?.iter().map(|machine| machine.node).collect())
    }

    /// Whether an action on a whole application concerns this process on this machine. A machine without a report is
    /// tried, so that its silence is not taken for success.
    fn concerns(&self, process: &ComponentName, node: &NodeId, agent: &AgentStatus) -> bool {
        let Some(report) = agent.health.report_of(node) else { return true };
        if *self.action == Action::Restart && is_stopped(report, process) {
            return false;
        }
        report.component(process).is_some_and(|report| report.traits.downtime.is_some())
    }

    /// Acts on the agent's own machine. This never asks for confirmation, since scripts have always used it.
    fn run_here(&self) -> Result<CommandOutput, Problem> {
        let context = self.context;
        let daemon = context.machine_daemon().map_err(|error| Problem {
            todo: format!("choose a member with --machine NAME, or {}", error.todo),
            ..error
        })?;
        let mut components = self.components(Agent { daemon: &daemon, node: &daemon.status()?.node })?;
        if components.len() > 1 {
            let agent = daemon.fleet_status(&*context.observer)?;
            components.retain(|process| self.concerns(process, &agent.node.node, &agent));
        }

        // If no process is here, the agent says why.
        let mut outcome = self.act_here(components.first().unwrap_or(&self.target.component), &daemon)?;
        for process in components.iter().skip(1) {
            outcome.what += &format!("\n{}", self.act_here(process, &daemon)?.what);
        }
        Ok(CommandOutput::new(format!("{}\n", outcome.what), &outcome))
    }

    fn act_here(&self, component: &ComponentName, daemon: &Daemon) -> Result<ActionOutcome, Problem> {
        let Self { action, label, context, .. } = *self;
        if prompt::is_interactive() && !context.screen.json {
            let agent = daemon.fleet_status(&*context.observer)?;
            let node = agent.node.node;
            if agent.health.report_of(&node).is_some_and(|report| report.component(component).is_some()) {
                orders::announce(&effects_of(action, component, &[node], &agent, context), context);
            }
        }

        let _spinner = spinner(label, context.screen);
        daemon.request(async |client| client.act(component, action).await)
    }

    /// Returns the turns in their order, and what will happen.
    fn plan(&self, daemon: &Daemon, agent: &AgentStatus) -> Result<(Vec<Turn>, Effects), Problem> {
        let Self { target, action, context, .. } = *self;
        let audience = target.audience.select();
        let components = self.components(Agent { daemon, node: &agent.node })?;
        let mut wanted = Vec::new();
        if components.len() > 1 {
            for process in &components {
                wanted.push((process, self.machines_for(process, agent)?));
            }
            wanted.retain(|(_, machines)| !machines.is_empty());
        }
        if wanted.is_empty() {
            wanted.push((&components[0], target.machine.clone()));
        }

        let mut turns = Vec::new();
        let mut all_effects = Effects::default();
        for (component, texts) in wanted {
            let scope = ActionScope { action, component, machines: &texts, audience: &audience };
            let (machines, effects) = choose(scope, agent, context)?;
            turns.extend(machines.into_iter().map(|machine| Turn { component: component.clone(), machine }));
            all_effects.has_downtime |= effects.has_downtime;
            all_effects.lines.extend(effects.lines);
        }
        Ok((turns, all_effects))
    }

    /// Returns those values of `--machine` that concern one process of an application.
    fn machines_for(&self, process: &ComponentName, agent: &AgentStatus) -> Result<Vec<String>, Problem> {
        let texts = &self.target.machine;
        if orders::means_all(texts) {
            let audience = self.target.audience.select();
            let runs_somewhere = audiences::members(&agent.node, &audience).any(|member| {
                agent.health.report_of(&member.node).is_some() && self.concerns(process, &member.node, agent)
            });
            return Ok(if runs_somewhere { texts.clone() } else { Vec::new() });
        }
        let mut concerned = Vec::new();
        for text in texts.iter().filter(|text| !text.trim().is_empty()) {
            if self.concerns(process, &orders::find_member(text, &agent.node, self.context)?.node, agent) {
                concerned.push(text.clone());
            }
        }
        Ok(concerned)
    }

    /// Acts on one machine after the other, and stops at the first failure.
    fn run_on_members(&self) -> Result<CommandOutput, Problem> {
        let Self { target, action, context, .. } = *self;
        let daemon = context.daemon()?;
        let (turns, effects) = self.plan(&daemon, &daemon.fleet_status(&*context.observer)?)?;
        let keys = context.keys(RoleName::Operator)?;
        orders::confirm_downtime(&effects, target.yes, context)?;

        let mut outcomes = Vec::new();
        let mut reached = BTreeSet::new();
        for (index, turn) in turns.iter().enumerate() {
            let Turn { component, machine } = turn;
            // Somebody may have stopped it while the earlier machines took their turns.
            if index > 0 && *action == Action::Restart && orders::means_all(&target.machine) {
                let answer = daemon.ask(machine.node, &request::Report);
                if answer.is_ok_and(|(report, _)| is_stopped(&report, component)) {
                    prompt::print_note(&format!("{machine}: left out, since it has been stopped meanwhile"));
                    continue;
                }
            }

            let outcome = self
                .send(&daemon, turn, &keys)
                .map_err(|error| turn.with_hints(error, &turns[index + 1..]))?;
            if turns.len() == 1 {
                return Ok(CommandOutput::new(format!("{}\n", outcome.what), &outcome));
            }
            if !context.screen.json {
                let position = describe_position(index, turns.len());
                prompt::print_note(&format!("{position}{machine}: {}", outcome.what));
            }
            outcomes.push(json!({ "machine": machine, "component": component, "what": outcome.what }));
            reached.insert(machine.node);
        }

        let text = format!("done on {}\n", count(reached.len() as u64, "machine"));
        Ok(CommandOutput::new(text, &json!({ "machines": outcomes })))
    }

    /// Signs the order for one machine, and waits for its outcome.
    fn send(&self, daemon: &Daemon, turn: &Turn, keys: &[AnySigner]) -> Result<ActionOutcome, Problem> {
        let Self { target, action, label, context } = *self;
        let Turn { component, machine } = turn;
        let what = format!("{label} {component} on {machine} failed");
        let order = Order::Act { component: component.clone(), action: action.clone() };
        let command =
            orders::Command::of_operators(daemon, machine, order, &target.reason.reason, &what, keys)?;
        command.give(daemon, &format!("{label} on {machine}"), &*context.observer)
    }
}

/// The action on one component of one machine.
struct Turn {
    component: ComponentName,
    machine: Machine,
}

impl Turn {
    /// Adds where to look for the cause of this turn's failure, and who did not get a turn.
    fn with_hints(&self, mut error: Problem, remaining: &[Self]) -> Problem {
        let Self { component, machine } = self;
        if error.kind == ProblemKind::Local {
            error.todo = format!("`swell logs {component} --machine {machine}` may say more");
        }
        let own = remaining.iter().filter(|turn| turn.component == *component);
        let machines: Vec<Machine> = own.map(|turn| turn.machine.clone()).collect();
        if !machines.is_empty() {
            error.todo += &format!("; nothing was done on {}", members::list(&machines));
        }
        if machines.len() < remaining.len() {
            error.todo += "; nothing was done to the processes after it";
        }
        error
    }
}

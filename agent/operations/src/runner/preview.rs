//! Says what an operation would do, in the words that its command prints first.

use futures::StreamExt;
use groundswell_api::components::Action;
use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::effects::{self, Effects};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::MAIN_PROCESS;
use groundswell_release::problem::Problem;
use groundswell_web::operations::Preview;

use super::output::{Diagnostic, DiagnosticKind, RollbackDryRun};
use super::process::{Line, Process};
use crate::component::actions::{ActionScope, choose};
use crate::context::Context;
use crate::options::{AudienceArgs, parse_time};
use crate::orders::find_member;
use crate::replicas::GroupArgs;

const NOTHING: &str = "nothing was done";

/// Previews any operation but a rollback, which needs a dry run.
pub(super) fn from_status(
    mut operation: Operation,
    agent: &AgentStatus,
    context: &Context,
) -> Result<Preview, Problem> {
    let wording = context.wording(&agent.node);
    let value = operation.value.trim();
    let machine = || find_member(&operation.machines, &agent.node, context).map(|machine| machine.node);

    let effects = match operation.verb {
        Verb::Restart => resolve_machines(&mut operation, &Action::Restart, agent, context)?,
        Verb::Start => resolve_machines(&mut operation, &Action::Start, agent, context)?,
        Verb::Scale if operation.scales_replicas() => {
            let audience = audience(&operation);
            let group = GroupArgs { component: component(&operation)?, audience: AudienceArgs::of(audience) };
            effects::of_replicas(group.find(&agent.node, NOTHING)?, parse_number(value)?)
        }
        Verb::Scale => {
            effects::of_instances(agent, &component(&operation)?, &machine()?, parse_number(value)?, &wording)
        }
        Verb::Drain => effects::of_drain(agent, &machine()?, &wording),
        Verb::Undrain => {
            let name = wording.machine(&machine()?);
            Effects::harmless(format!("{name} may get replicas again; none moves back automatically"))
        }
        Verb::Task => effects::of_task(&component(&operation)?, value, &machine()?, &wording),
        Verb::Clean => Effects::harmless(format!(
            "{} removes all old versions, except rollback targets and those that a rollout needs; nothing is interrupted",
            wording.machine(&machine()?)
        )),
        Verb::Silence => {
            let duration = parse_time(value).map_err(mistake)?;
            let until = wording.time(wording.now.saturating_add(duration.as_secs()));
            Effects::harmless(format!(
                "nobody is notified of its problems until {until}; they are still shown"
            ))
        }
        Verb::Unsilence => Effects::harmless("its problems are notified again".to_owned()),
        Verb::Logs | Verb::Rollback => {
            return Err(mistake("this is no operation that is confirmed here".to_owned()));
        }
    };
    Ok(Preview { operation, effects, details: String::new() })
}

/// Writes the machines of a start or restart into the operation by name, since `all` could mean others by the time
/// that it is confirmed. Returns its effects on them.
fn resolve_machines(
    operation: &mut Operation,
    action: &Action,
    agent: &AgentStatus,
    context: &Context,
) -> Result<Effects, Problem> {
    let wanted: Vec<String> = operation.machines.split(',').map(str::to_owned).collect();
    let audience = audience(operation);
    let component = component(operation)?;
    let scope = ActionScope { action, component: &component, machines: &wanted, audience: &audience };
    let (machines, effects) = choose(scope, agent, context)?;

    let names = context.wording(&agent.node).names;
    let arguments: Vec<String> = machines.iter().map(|machine| names.argument(&machine.node)).collect();
    operation.machines = arguments.join(",");

    // An application's name would mean all its processes, and these effects are those of the main one.
    let reports = machines.iter().filter_map(|machine| agent.health.report_of(&machine.node));
    let mut running = reports.flat_map(|report| &report.components);
    if running.any(|other| other.traits.application.as_ref() == Some(&component)) {
        operation.component = format!("{component}-{MAIN_PROCESS}");
    }
    Ok(effects)
}

fn component(operation: &Operation) -> Result<ComponentName, Problem> {
    ComponentName::new(&operation.component).map_err(|error| mistake(error.to_string()))
}

fn audience(operation: &Operation) -> Select {
    if operation.environment.is_empty() {
        return Select::default();
    }
    Select { rings: vec![operation.environment.clone()], ..Select::default() }
}

/// Returns `None` for `auto`.
fn parse_number(value: &str) -> Result<Option<u16>, Problem> {
    if value.eq_ignore_ascii_case("auto") {
        return Ok(None);
    }
    value.parse().map(Some).map_err(|_| mistake(format!("{value:?} is neither a number nor `auto`")))
}

fn mistake(why: String) -> Problem {
    Problem::usage(NOTHING, why, "go back, and correct it")
}

/// Previews a rollback by its dry run. The version that this finds is the one that is signed later.
pub(super) async fn of_rollback(dry_run: Process) -> Result<Preview, Problem> {
    let operation = dry_run.operation.clone();
    let mut lines = dry_run.start();
    let mut json = String::new();
    let mut diagnostics = Vec::new();
    while let Some(line) = lines.next().await {
        match line {
            Line::Stdout(text) => json += &text,
            Line::Stderr(diagnostic) => diagnostics.push(diagnostic),
            Line::End { .. } => {}
        }
    }

    let report: RollbackDryRun = serde_json::from_str(&json).map_err(|_| why_failed(diagnostics))?;
    let Some(effects) = report.effects() else {
        let why = format!("{} is the fleet's version already, or on its way", report.version);
        return Err(Problem::refused(NOTHING, why, "see its rollout, or restart the component"));
    };
    let target: String = report.target.chars().take(16).collect();
    Ok(Preview { operation: operation.with(&target), effects, details: report.text })
}

fn why_failed(diagnostics: Vec<Diagnostic>) -> Problem {
    let mut lines = Vec::new();
    for diagnostic in diagnostics {
        if let DiagnosticKind::Problem(problem) = diagnostic.kind {
            return problem;
        }
        lines.push(diagnostic.text);
    }
    Problem::refused(NOTHING, lines.join(" "), "try it on the command line")
}

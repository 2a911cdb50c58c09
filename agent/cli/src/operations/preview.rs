//! Says what an operation would do, in the words that its command prints first.

use futures::StreamExt;
use groundswell_api::components::Action;
use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::effects::{self, Effects};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_web::operations::Preview;
use serde_json::Value;

use super::process::{Line, Process, problem};
use crate::component::acting::choose;
use crate::context::Context;
use crate::options::{AudienceArgs, parse_time};
use crate::orders::find_member;
use crate::replicas::GroupArgs;

const NOTHING: &str = "nothing was done";

pub(super) fn of(
    mut operation: Operation,
    agent: &AgentStatus,
    context: &Context,
) -> Result<Preview, CliError> {
    let mistake = |why: String| CliError::new(Code::Usage, NOTHING, why, "go back, and correct it");
    let status = &agent.node;
    let wording = context.wording(&agent.node);
    let value = operation.value.trim();
    let component = || ComponentName::new(&operation.component).map_err(|error| mistake(error.to_string()));
    let machine = || find_member(&operation.machines, status, context).map(|machine| machine.node);
    let number = || match value.parse() {
        _ if value.eq_ignore_ascii_case("auto") => Ok(None),
        number => number.map(Some).map_err(|_| mistake(format!("{value:?} is neither a number nor `auto`"))),
    };
    let rings = Vec::from_iter(Some(operation.environment.clone()).filter(|ring| !ring.is_empty()));
    let audience = Select { rings, ..Select::default() };
    let only = |line: String| Effects { lines: vec![line], has_downtime: false };
    let effects = match operation.verb {
        Verb::Restart | Verb::Start => {
            let action = if operation.verb == Verb::Start { Action::Start } else { Action::Restart };
            let texts: Vec<String> = operation.machines.split(',').map(str::to_owned).collect();
            let (machines, effects) = choose((&texts, &audience), (&component()?, &action), agent, context)?;
            // `all` could mean others by the time that it is confirmed.
            operation.machines =
                machines.iter().map(|one| wording.names.argument(&one.node)).collect::<Vec<_>>().join(",");
            effects
        }
        Verb::Scale if operation.machines.is_empty() => {
            let group = GroupArgs { component: component()?, audience: AudienceArgs::of(audience) };
            effects::of_replicas(group.find(status, NOTHING)?, number()?)
        }
        Verb::Scale => effects::of_instances(agent, &component()?, &machine()?, number()?, &wording),
        Verb::Drain => effects::of_drain(agent, &machine()?, &wording),
        Verb::Undrain => only(format!(
            "{} may get replicas again; none comes back by itself",
            wording.machine(&machine()?)
        )),
        Verb::Task => effects::of_task(&component()?, value, &machine()?, &wording),
        Verb::Clean => only(format!(
            "{} removes all old versions, except those to go back to and those that a rollout needs; nothing is interrupted",
            wording.machine(&machine()?)
        )),
        Verb::Silence => {
            let until = wording.now.saturating_add(parse_time(value).map_err(mistake)?.as_secs());
            only(format!(
                "nobody is told of its troubles until {}; they are still shown",
                wording.time(until)
            ))
        }
        Verb::Unsilence => only("people are told of its troubles again".to_owned()),
        Verb::Logs | Verb::Rollback => {
            return Err(mistake("this is no operation that is confirmed here".to_owned()));
        }
    };
    Ok(Preview { operation, effects, details: String::new() })
}

/// `process` is its dry run. The version that it finds is the one that is signed later.
pub(super) async fn of_rollback(process: Process) -> Result<Preview, Problem> {
    let operation = process.operation.clone();
    let mut lines = process.start();
    let mut output = String::new();
    let mut errors = Vec::new();
    while let Some(line) = lines.next().await {
        match line {
            Line::Output(text) => output += &text,
            Line::Error(text) => errors.push(text),
            Line::End(_) => {}
        }
    }
    let report: Value = serde_json::from_str(&output).map_err(|_| {
        let other = || Problem::refused(NOTHING, errors.join(" "), "try it on the command line");
        errors.iter().find_map(|line| problem(line)).unwrap_or_else(other)
    })?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let Some(effects) = report["effects"].as_array() else {
        let why = format!("{} is the fleet's version already, or on its way", text(&report["version"]));
        return Err(Problem::refused(NOTHING, why, "see its rollout, or restart the component"));
    };
    let details = text(&report["text"]);
    let warnings = details.lines().filter(|line| line.starts_with("warning")).map(str::to_owned);
    let lines: Vec<String> = effects.iter().map(text).chain(warnings).collect();
    let effects = Effects { has_downtime: lines.iter().any(|line| line.starts_with("downtime")), lines };
    let target: String = text(&report["target"]).chars().take(16).collect();
    Ok(Preview { operation: operation.with(&target), effects, details })
}

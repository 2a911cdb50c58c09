//! `swell component task`: runs one of a definition's tasks on a machine, and shows its output.

use std::collections::BTreeSet;
use std::io::{self, Write};

use clap::Args;
use groundswell_api::Client;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request::Obey;
use groundswell_api::calls::{CallError, CallErrorKind, Caller};
use groundswell_api::output::OUTPUT_ELSEWHERE;
use groundswell_explain::health::effects::of_task;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::{literal, truncated_list};

use crate::context::Context;
use crate::members::{Machine, may_answer};
use crate::options::{AudienceArgs, ReasonArgs};
use crate::orders;

/// Runs one of a component's [tasks] on one machine, and shows its output
#[derive(Args, Debug)]
#[command(after_help = "It needs the operator's key, and is recorded in that machine's history.
Exits with 1 if the task fails. After Ctrl-C the task keeps running, and `swell logs` has its output.
A task with a schedule is refused while another run of it is in progress.

EXAMPLES:
  swell component task web reindex
  swell component task web reindex --ring staging
  swell component task web reindex --machine web-7")]
pub struct TaskArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// The task's name in [tasks]
    task: String,
    /// Where to run it, by name or id [default: any machine that runs the component]
    #[arg(long, value_name = "MACHINE", conflicts_with_all = ["zone", "ring", "class"])]
    machine: Option<String>,
    #[command(flatten)]
    audience: AudienceArgs,
    #[command(flatten)]
    reason: ReasonArgs,
}

pub fn run(args: &TaskArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let status = match args.machine {
        Some(_) => daemon.status()?.node,
        None => daemon.member_status(&*context.observer)?.node,
    };
    let machine = match &args.machine {
        Some(text) => orders::find_member(text, &status, context)?,
        None => args.choose_machine(&status, context)?,
    };
    let what = format!("cannot run the task {} on {machine}", args.task);
    let order = Order::Task { component: args.component.clone(), name: args.task.clone() };
    let keys = context.keys(RoleName::Operator)?;
    let command = orders::Command::of_operators(&daemon, &machine, order, &args.reason.reason, &what, &keys)?;
    let request = command.sign(&daemon, &*context.observer)?;
    let effects = of_task(&args.component, &args.task, &machine.node, &context.wording(&status));
    orders::announce(&effects, context);

    let mut output = Vec::new();
    let on_line = |line: String| {
        if context.screen.json {
            output.push(line);
        } else {
            // The task goes on if nobody reads.
            let _ = writeln!(io::stdout(), "{}", literal(&console::strip_ansi_codes(&line)));
        }
    };
    let failure = match daemon.run(async |client| run_task(client, machine.node, &request, on_line).await) {
        Ok(()) => None,
        Err(error) if is_task_failure(&error) => Some(error.to_string()),
        Err(error) => return Err(command.failure(&error)),
    };

    if !context.screen.json
        && let Some(why) = &failure
    {
        print_note(without_output_hint(why));
    }
    let succeeded = failure.is_none();
    let report =
        serde_json::json!({ "machine": machine, "succeeded": succeeded, "why": failure, "output": output });
    Ok(CommandOutput::new(String::new(), &report).with_success(succeeded))
}

/// Returns whether an error is reported as the task's result, and not as a failure to start it.
fn is_task_failure(error: &CallError) -> bool {
    error.kind() == CallErrorKind::Failed
}

/// Sends the request, and hands each line of the task's output to `on_line` until the task ends.
async fn run_task(
    client: &Client,
    node: NodeId,
    request: &Obey<Option<String>>,
    mut on_line: impl FnMut(String),
) -> Result<(), CallError> {
    let mut answers = client.subscribe(node, request).await?;
    while let Some(line) = answers.next().await? {
        on_line(line);
    }
    Ok(())
}

/// Removes the hint at where the output is, since it has just been shown. Agents send the failure and that hint as
/// one string.
fn without_output_hint(failure: &str) -> &str {
    failure.split_once(OUTPUT_ELSEWHERE).map_or(failure, |(why, _)| why)
}

impl TaskArgs {
    /// Chooses a machine that answers, preferring one that runs the component. It never guesses among environments.
    fn choose_machine(&self, status: &Status, context: &Context) -> Result<Machine, Problem> {
        let what = format!("cannot run the task {}", self.task);
        let select = self.audience.select();
        let releases = audiences::done(status, &self.component, &select);
        let mut members: Vec<_> =
            status.members.iter().filter(|member| select.selects(&member.enrolment)).collect();
        members.retain(|member| releases.iter().any(|release| release.select.selects(&member.enrolment)));

        let rings: BTreeSet<&str> = members.iter().map(|member| member.enrolment.ring.as_str()).collect();
        if rings.len() > 1 {
            let why = format!(
                "{} is in several environments: {}",
                self.component,
                truncated_list(&Vec::from_iter(rings), 8)
            );
            return Err(Problem::usage(what, why, "name one with --ring, or a --machine"));
        }

        members.retain(|member| may_answer(member, status));
        let is_done = |rollout| releases.iter().any(|release| release.rollout == rollout);
        let chosen = members.iter().max_by_key(|member| {
            let runs_it = member.installed.iter().any(|slot| is_done(slot.rollout));
            (runs_it, member.enrolment.node == status.node, member.linked)
        });

        let Some(member) = chosen else {
            let why = format!("no machine that answers has a release of {} that is done", self.component);
            return Err(Problem::not_found(what, why, "see `swell status`, or name a --machine"));
        };
        Ok(Machine::of(member.enrolment.node, &context.wording(status).names))
    }
}

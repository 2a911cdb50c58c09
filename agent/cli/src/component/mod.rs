//! `swell component`: lists the subcommands, and hands each to its module.

mod relocate;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use groundswell_api::components::Action;
use groundswell_operations::agent_trust::AgentTrust;
use groundswell_operations::component::actions::{Target, act};
use groundswell_operations::component::{as_is, check, clean, diff, history, list, task};
use groundswell_operations::context::Context;
use groundswell_operations::options::ReasonArgs;
use groundswell_operations::replicas::{GroupArgs, recommend, scale};
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_terminal::screen::{CommandOutput, Screen};

/// Checks component definitions, and controls components on any machine
#[derive(Subcommand, Debug)]
pub enum ComponentVerb {
    Check(check::CheckArgs),
    List(list::ListArgs),
    /// Starts a component that was stopped or has failed
    #[command(after_help = "EXAMPLES:\n  swell component start web
  swell component start db --as-is --machine db-2

If a completed release has failed on this machine, it is also retried immediately.

A service stays down if its data is missing or outdated. `swell snapshot restore NAME --at now` brings the data back, \
and --as-is does without it. That is for one machine: by default the one that the component is bound to, or the only \
one that has it. With --machine, it may be one that has no version of it yet, and later releases then go there.")]
    Start(StartArgs),
    /// Stops a component until it is started again
    #[command(after_help = "EXAMPLES:
  swell component stop web

It stays stopped across restarts of the agent and the machine. Its releases wait meanwhile.")]
    Stop(Target),
    /// Replaces a component's processes with new ones of the same version
    #[command(
        after_help = "EXAMPLES:\n  swell component restart web\n  swell component restart web --machine web-7\n  swell component restart web --machine all --ring staging"
    )]
    Restart(Target),
    Scale(ScaleArgs),
    Move(relocate::MoveArgs),
    Recommend(recommend::RecommendArgs),
    Task(task::TaskArgs),
    Remove(crate::deploy::removal::RemoveArgs),
    History(history::HistoryArgs),
    Diff(diff::DiffArgs),
    Clean(clean::CleanArgs),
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

/// Sets a component's number of replicas in the fleet, or of instances on one machine
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell component scale web --replicas 5
  swell component scale web --replicas auto --ring staging
  swell component scale web 4 --machine web-7

A fixed number overrides autoscaling, across restarts and releases, until you set `auto`. --replicas needs the \
operator's key.")]
pub struct ScaleArgs {
    #[command(flatten)]
    group: GroupArgs,
    /// The number of instances on one machine, within `instances` in its definition; or `auto`, to follow the load
    #[arg(value_parser = parse_instances, required_unless_present = "replicas")]
    #[arg(conflicts_with_all = ["zone", "ring", "class", "label", "detach"])]
    instances: Option<Action>,
    /// Another member, by name or id. This needs the operator's key
    #[arg(long, value_name = "MACHINE")]
    machine: Option<String>,
    /// The number of machines that run it, within `replicas` in its definition; or `auto`
    #[arg(long, value_name = "N", value_parser = scale::parse_number, conflicts_with_all = ["instances", "machine"])]
    replicas: Option<scale::Number>,
    /// Do not wait until the replicas are ready
    #[arg(long)]
    detach: bool,
    /// Do not ask for confirmation before causing downtime on another machine
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    own: AgentTrust,
}

/// Scales the replicas in the fleet with `--replicas`, and otherwise the instances on one machine.
fn scale(args: ScaleArgs, context: &Context) -> Result<CommandOutput, Problem> {
    if let Some(number) = args.replicas {
        let request = scale::Request {
            group: &args.group,
            number,
            detach: args.detach,
            reason: &args.reason.reason,
            trust: &args.own,
        };
        return scale::run(&request, context);
    }

    let target = Target::new(args.group.component, args.machine, args.reason, args.yes);
    let action = args.instances.unwrap_or(Action::ScaleAuto);
    act(&target, &action, "scaling", context).map_err(|mut error| {
        if error.kind == ProblemKind::Unreachable {
            error.todo.push_str("; --replicas sets the number of machines");
        }
        error
    })
}

pub(crate) fn run(verb: ComponentVerb, context: &Context, screen: Screen) -> Result<ExitCode, Problem> {
    let output = match verb {
        ComponentVerb::Check(args) => return check::run(&args, screen),
        ComponentVerb::List(args) => list::run(&args, context),
        ComponentVerb::Start(args) if args.as_is => as_is::run(&args.target, context),
        ComponentVerb::Start(args) => act(&args.target, &Action::Start, "starting", context),
        ComponentVerb::Stop(target) => act(&target, &Action::Stop, "stopping", context),
        ComponentVerb::Restart(target) => act(&target, &Action::Restart, "restarting", context),
        ComponentVerb::Scale(args) => scale(args, context),
        ComponentVerb::Move(args) => relocate::run(args, context, screen),
        ComponentVerb::Recommend(args) => recommend::run(&args, context),
        ComponentVerb::Task(args) => task::run(&args, context),
        ComponentVerb::Remove(args) => crate::deploy::removal::run(&args, context, screen),
        ComponentVerb::History(args) => history::run(&args, context),
        ComponentVerb::Diff(args) => diff::run(args, context),
        ComponentVerb::Clean(args) => clean::run(args, context),
    };
    screen.print(&output?)
}

fn parse_instances(text: &str) -> Result<Action, &'static str> {
    if text.trim().eq_ignore_ascii_case("auto") {
        return Ok(Action::ScaleAuto);
    }
    let instances = text.trim().parse().map_err(|_| "write a number of instances, or `auto`")?;
    Ok(Action::Scale { instances })
}

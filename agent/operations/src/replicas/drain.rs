//! `swell fleet drain`: moves a machine's replicas to others, and keeps new ones from it.

use clap::Args;
use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::effects::of_drain;
use groundswell_explain::health::member;
use groundswell_explain::replicas::{describe_machines, drained, name};
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::{shell_word, truncated_list};

use super::directive::DirectiveRequest;
use super::{has_replica_on, offers_of, wait_while};
use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::Machine;
use crate::options::parse_note;
use crate::orders::{confirm_downtime, find_member};

/// Moves a machine's replicas elsewhere, and places no new ones on it until the drain is lifted
#[derive(Args, Debug)]
#[command(after_help = "Each replica stops only once its replacement is ready. Needs the operator's key.
Exits with 8 if a replica cannot be placed elsewhere: it keeps running, and the drain stays in force.

EXAMPLES:
  swell fleet drain web-3 --reason 'new disk'
  swell fleet drain web-3 --lift")]
pub struct DrainArgs {
    /// A member, by name or id
    machine: String,
    /// Allow replicas on the machine again. Replicas that have moved do not move back automatically
    #[arg(long)]
    lift: bool,
    /// The reason, recorded in the history
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    reason: String,
    /// Do not wait for the replicas to move
    #[arg(long)]
    detach: bool,
    /// Do not ask for confirmation before an exclusive replica stops
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    own: AgentTrust,
}

pub fn run(args: &DrainArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let agent = daemon.member_status(&*context.observer)?;
    let machine = find_member(&args.machine, &agent.node, context)?;
    if args.lift {
        lift(args, &machine, &agent.node, &daemon, context)
    } else {
        drain(args, &machine, &agent, &daemon, context)
    }
}

impl DrainArgs {
    fn request(&self, machine: &Machine) -> DirectiveRequest<'_> {
        DirectiveRequest {
            demand: Demand::Drain { node: machine.node },
            is_lifted: self.lift,
            reason: &self.reason,
        }
    }
}

fn lift(
    args: &DrainArgs,
    machine: &Machine,
    status: &Status,
    daemon: &Daemon,
    context: &Context,
) -> Result<CommandOutput, Problem> {
    let what = format!("{machine} was not opened");
    if !drained(&status.placement).any(|(node, _)| node == machine.node) {
        let todo = "`swell status` shows those that are";
        return Err(Problem::not_found(what, "it is not drained", todo));
    }

    let directive = args.request(machine).submit(daemon, &args.own, &what, context)?;
    let text = format!("{machine} takes replicas again\n") + &context.next("fleet rebalance");
    Ok(CommandOutput::new(text, &directive))
}

fn drain(
    args: &DrainArgs,
    machine: &Machine,
    agent: &AgentStatus,
    daemon: &Daemon,
    context: &Context,
) -> Result<CommandOutput, Problem> {
    let before = &agent.node;
    let effects = of_drain(agent, &machine.node, &context.wording(before));
    confirm_downtime(&effects, args.yes, context)?;
    let what = format!("{machine} was not drained");
    let directive = args.request(machine).submit(daemon, &args.own, &what, context)?;

    let groups = before.placement.groups.iter().filter(|group| has_replica_on(group, machine.node));
    let (with_state, moving): (Vec<_>, Vec<_>) = groups.partition(|group| group.fixed.is_some());
    let mut text = String::new();
    if !args.detach {
        text += &wait_for_replacements(machine, &moving, daemon, context)?;
    }
    if !moving.is_empty() && offers_of(daemon, &[machine.node]).is_empty() {
        let warning = format!("{machine} does not answer, so its replicas may run until it is back\n");
        text += &context.screen.warn(&warning);
    }

    let word = shell_word(&args.machine);
    for group in with_state {
        let todo = format!("swell component move {} --from {word} --to MACHINE", group.component);
        let warning = format!("stays   {}, since it has state: `{todo}` moves it\n", name(group));
        text += &context.screen.warn(&warning);
    }
    let others = components_without_replicas(machine, before);
    if !others.is_empty() {
        text += &format!("stays   what has no replicas: {}\n", truncated_list(&others, 8));
    }
    text += &format!("{machine} takes no replicas until `swell fleet drain {word} --lift`\n");
    Ok(CommandOutput::new(text, &directive))
}

/// Waits until the `moving` groups have left the machine, and returns a line for each that says where it is now.
fn wait_for_replacements(
    machine: &Machine,
    moving: &[&GroupStatus],
    daemon: &Daemon,
    context: &Context,
) -> Result<String, Problem> {
    let is_moving = |group: &GroupStatus| moving.iter().any(|other| other.id == group.id);
    let is_pending = |group: &GroupStatus| {
        if group.fixed.is_some() {
            return false;
        }
        // It is not enough that the replica is gone: an exclusive one ends before its replacement starts, and one on
        // a silent machine is just forgotten.
        let lacks_replacement = is_moving(group) && group.ready() < usize::from(group.wanted);
        has_replica_on(group, machine.node) || lacks_replacement
    };
    let what = format!("not all replicas of {machine} are replaced");
    let status = daemon.status()?.node;
    let rings = Vec::from_iter(member(&status, &machine.node).map(|member| member.enrolment.ring.clone()));
    let environment = Select { rings, ..Select::default() };
    let after = wait_while(daemon, &environment, "waiting for the replacements", &what, context, is_pending)?;

    let wording = context.wording(&after);
    let mut text = String::new();
    for group in after.placement.groups.iter().filter(|group| is_moving(group)) {
        text += &format!("moved   {}, now on {}\n", name(group), describe_machines(group, &wording));
    }
    Ok(text)
}

/// Returns the components on the machine that a drain does not move, since they have no replicas.
fn components_without_replicas<'a>(machine: &Machine, status: &'a Status) -> Vec<&'a ComponentName> {
    let Some(member) = status.members.iter().find(|member| member.enrolment.node == machine.node) else {
        return Vec::new();
    };
    let mut components = Vec::new();
    for rollout in &status.rollouts {
        let is_installed = member.installed.iter().any(|installed| installed.rollout == rollout.rollout);
        let has_replicas = status.placement.groups.iter().any(|group| group.component == rollout.component);
        if is_installed && !has_replicas {
            components.push(&rollout.component);
        }
    }
    components
}

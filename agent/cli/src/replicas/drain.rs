//! `swell fleet drain`: moves a machine's replicas to others, and keeps new ones from it.

use clap::Args;
use groundswell_explain::health::effects::of_drain;
use groundswell_explain::replicas::{describe_machines, drained, name};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::Demand;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::shell_word;

use super::{direct, offers_of, wait_for};
use crate::context::Context;
use crate::options::parse_note;
use crate::orders::{announce, find_member};
use crate::own_bundle::LocalBundleArgs;

/// Moves a machine's replicas elsewhere, and keeps new ones from it until that is lifted
#[derive(Args, Debug)]
#[command(after_help = "Each replica stops only once its replacement is ready. Needs the operator's key.
Exits with 8 if a replica finds no place: it keeps running, and the drain stays in force.

EXAMPLES:
  swell fleet drain web-3 --reason 'new disk'
  swell fleet drain web-3 --lift")]
pub struct DrainArgs {
    /// A member, by name or id
    machine: String,
    /// Let it take replicas again. None comes back by itself
    #[arg(long)]
    lift: bool,
    /// Why, for the history
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    reason: String,
    /// Do not wait for the replicas to move
    #[arg(long)]
    detach: bool,
    /// Do not ask before an exclusive replica stops
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    own: LocalBundleArgs,
}

pub(crate) fn run(args: &DrainArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let daemon = context.daemon()?;
    let agent = daemon.status()?;
    let before = &agent.node;
    let machine = find_member(&args.machine, before, context)?;
    let what = format!("{machine} was not {}", if args.lift { "opened" } else { "drained" });
    if args.lift && drained(&before.placement).all(|(node, _)| node != machine.node) {
        return Err(CliError::new(
            Code::NotFound,
            what,
            "it is not drained",
            "`swell status` shows those that are",
        ));
    }
    if !args.lift {
        announce(&of_drain(&agent, &machine.node, &context.wording(before)), args.yes, context)?;
    }
    let demand = Demand::Drain { node: machine.node };
    let directive = direct(&daemon, (demand, args.lift, &args.reason), &args.own, &what, context)?;
    if args.lift {
        let text = format!("{machine} takes replicas again\n") + &context.next("fleet rebalance");
        return Ok(CommandOutput::new(text, &directive));
    }
    let is_there = |group: &GroupStatus| group.replicas.iter().any(|replica| replica.node == machine.node);
    let (staying, moving): (Vec<_>, Vec<_>) = before
        .placement
        .groups
        .iter()
        .filter(|group| is_there(group))
        .partition(|group| group.fixed.is_some());
    let mut text = String::new();
    if !args.detach {
        // An exclusive replica ends before its replacement starts, and one on a silent machine is just forgotten.
        let awaited = |group: &GroupStatus| {
            let is_replaced = group.ready() >= usize::from(group.wanted);
            group.fixed.is_none()
                && (is_there(group) || !is_replaced && moving.iter().any(|one| one.id == group.id))
        };
        let unfinished = format!("not all replicas of {machine} are replaced");
        let after = wait_for(&daemon, ("waiting for the replacements", &unfinished), context, awaited)?;
        for group in after.placement.groups.iter().filter(|group| moving.iter().any(|one| one.id == group.id))
        {
            text += &format!(
                "moved   {}, now on {}\n",
                name(group),
                describe_machines(group, &context.wording(&after))
            );
        }
    }
    if !moving.is_empty() && offers_of(&daemon, &[machine.node]).is_empty() {
        text += &context
            .screen
            .warn(&format!("{machine} does not answer, so its replicas may run until it is back\n"));
    }
    let word = shell_word(&args.machine);
    for group in staying {
        let todo = format!("swell component move {} --from {word} --to MACHINE", group.component);
        text += &context
            .screen
            .warn(&format!("stays   {}, since it has state: `{todo}` moves it\n", name(group)));
    }
    let installed = before.members.iter().filter(|member| member.enrolment.node == machine.node);
    let runs = |rollout: &&groundswell_protocol::node::status::RolloutStatus| {
        installed.clone().flat_map(|member| &member.installed).any(|one| one.rollout == rollout.rollout)
            && before.placement.groups.iter().all(|group| group.component != rollout.component)
    };
    let others: Vec<_> = before.rollouts.iter().filter(runs).map(|rollout| &rollout.component).collect();
    if !others.is_empty() {
        text += &format!(
            "stays   what has no replicas: {}\n",
            groundswell_units::formatting::truncated_list(&others, 8)
        );
    }
    text += &format!("{machine} takes no replicas until `swell fleet drain {word} --lift`\n");
    Ok(CommandOutput::new(text, &directive))
}

//! `swell fleet rebalance`: moves replicas to machines that suit them clearly better, one after the other.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use groundswell_api::calls::permit::Order;
use groundswell_explain::replicas::name;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::{Choice, Merit, Offer};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::count;
use serde::Serialize;

use super::{informed_status, offers_of, wait_for};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::is_heard;
use crate::orders;

const WHAT: &str = "the fleet was not rebalanced";
/// In a machine's score. It is more than uptime and files at hand make up together, and one replica's weight.
const GAIN_MIN: i64 = 190;
/// In a large fleet, beside a sample of the others.
const HOLDERS_ASKED: usize = 4 * JURY_MAX;

/// Moves replicas to machines that suit them better, as after adding machines
#[derive(Args, Debug)]
#[command(after_help = "One replica moves at a time, and stops only once its replacement is ready.
Exclusive replicas and those with state stay. Needs the operator's key.

EXAMPLES:
  swell fleet rebalance --dry-run
  swell fleet rebalance web")]
pub struct RebalanceArgs {
    /// Only these components
    #[arg(value_parser = ComponentName::new)]
    components: Vec<ComponentName>,
    /// Only show what would move
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct Move {
    component: ComponentName,
    group: GroupId,
    from: NodeId,
    /// After a dry run, where it would probably go.
    to: Option<NodeId>,
}

pub(crate) fn run(args: &RebalanceArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let daemon = context.daemon()?;
    let status = informed_status(&daemon, WHAT, context)?;
    let bundle = daemon.bundle()?;
    for component in &args.components {
        let own = super::GroupArgs { component: component.clone(), audience: Default::default() };
        if status.placement.groups.iter().all(|group| group.component != *component) {
            own.find(&status, WHAT)?;
        }
    }
    let is_meant =
        |group: &&GroupStatus| args.components.is_empty() || args.components.contains(&group.component);
    let is_movable =
        |group: &&GroupStatus| group.fixed.is_none() && !group.rules.is_exclusive && group.is_done;
    let (groups, busy): (Vec<_>, Vec<_>) = status
        .placement
        .groups
        .iter()
        .filter(is_meant)
        .filter(is_movable)
        .partition(|group| group.is_settled());
    let mut offers = offers_of(&daemon, &machines_to_ask(&status, &groups));
    let mut moves = bundle.census().map(|census| plan(census, &groups, &mut offers)).unwrap_or_default();
    let wording = context.wording(&status);
    let mut text = String::new();
    for one in &mut moves {
        if !args.dry_run {
            one.to = carry_out(one, &daemon, context)?;
        }
        let to = one.to.map_or_else(|| "another machine".to_owned(), |to| wording.machine(&to));
        let verb = if args.dry_run { "would move" } else { "moved" };
        let line = format!("{verb} {} from {} to {to}\n", one.component, wording.machine(&one.from));
        if !context.screen.json {
            context.screen.print(&CommandOutput::new(line, &()))?;
        }
    }
    text.extend(
        busy.iter()
            .map(|group| format!("{} stays as it is, since not all its replicas are ready\n", name(group))),
    );
    text += &match moves.len() {
        0 => "no replica has a clearly better machine\n".to_owned(),
        moved => format!(
            "{}{}\n",
            count(moved as u64, "move"),
            if args.dry_run { ", none made in this dry run" } else { "" }
        ),
    };
    Ok(CommandOutput::new(text, &moves))
}

fn machines_to_ask(status: &Status, groups: &[&GroupStatus]) -> Vec<NodeId> {
    let holders: BTreeSet<NodeId> =
        groups.iter().flat_map(|group| &group.replicas).map(|one| one.node).collect();
    let heard =
        status.members.iter().filter(|member| is_heard(member, status)).map(|member| member.enrolment.node);
    let others = heard.filter(|node| !holders.contains(node)).take(HOLDERS_ASKED);
    holders.iter().copied().take(HOLDERS_ASKED).chain(others).collect()
}

fn is_clearly_better(new: Merit, old: Merit) -> bool {
    let classes = (new.1, new.2).cmp(&(old.1, old.2));
    let gain = new.3 - old.3;
    classes.is_gt() || classes.is_eq() && gain >= GAIN_MIN
}

/// No replica moves twice.
fn plan(census: &Census, groups: &[&GroupStatus], offers: &mut BTreeMap<NodeId, Offer>) -> Vec<Move> {
    let mut moves = Vec::new();
    let doubted = BTreeSet::new();
    // These would keep replicas from machines that have just joined.
    offers.values_mut().for_each(|offer| (offer.uptime_s, offer.staged) = (0, Vec::new()));
    for group in groups {
        let component = &group.component;
        let rules = &group.rules;
        let choice = Choice { group: group.id, component, replicas: rules, census, doubted: &doubted };
        let is_for = |node: &NodeId| {
            census.member(node).is_some_and(|member| {
                group.audience.includes(census, member)
                    && !group.yields_to.iter().any(|all| all.includes(census, member))
            })
        };
        let mut holders: BTreeSet<NodeId> = group.replicas.iter().map(|replica| replica.node).collect();
        let mut order = Vec::from_iter(holders.clone());
        order.sort_by_key(|node| std::cmp::Reverse(offers.get(node).map(|offer| offer.replicas)));
        for from in order {
            let Some(mut without) = offers.get(&from).cloned() else { continue };
            without.remove(component, &rules.needs);
            let zones = choice.zones(holders.iter().filter(|node| **node != from));
            let others = offers.iter().filter(|(node, _)| is_for(node));
            let best = others
                .filter_map(|(node, offer)| Some((choice.merit(node, offer, &zones).ok()?, *node)))
                .max();
            let here = choice.merit(&from, &without, &zones);
            let Some((_, to)) =
                best.filter(|(merit, _)| here.is_ok_and(|here| is_clearly_better(*merit, here)))
            else {
                continue;
            };
            offers.insert(from, without);
            offers.entry(to).and_modify(|offer| offer.add(component, rules));
            holders.remove(&from);
            holders.insert(to);
            moves.push(Move { component: component.clone(), group: group.id, from, to: Some(to) });
        }
    }
    moves
}

/// Returns the machine that the planner has chosen.
fn carry_out(one: &Move, daemon: &Daemon, context: &Context) -> Result<Option<NodeId>, CliError> {
    let before = daemon.status()?.node;
    let machine = orders::find_member(&one.from.to_string(), &before, context)?;
    let what = format!("{} was not moved from {machine}", one.component);
    let call = orders::command(
        daemon,
        &machine,
        Order::Vacate { component: one.component.clone() },
        &what,
        context,
    )?;
    daemon.call::<()>(one.from, call).map_err(|error| orders::failure(&what, &error))?;
    let awaited =
        |group: &GroupStatus| group.id == one.group && group.replicas.iter().any(|own| own.node == one.from);
    let after =
        wait_for(daemon, (&format!("moving {} from {machine}", one.component), &what), context, awaited)?;
    let holders = |status: &Status| -> BTreeSet<NodeId> {
        let groups = status.placement.groups.iter().filter(|group| group.id == one.group);
        groups.flat_map(|group| &group.replicas).map(|replica| replica.node).collect()
    };
    Ok(holders(&after).difference(&holders(&before)).next().copied())
}

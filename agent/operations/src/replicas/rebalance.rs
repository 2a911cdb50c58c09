//! Moves replicas to machines that suit them clearly better, one after the other.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_api::calls::permit::Order;
use groundswell_explain::Wording;
use groundswell_explain::outline::Outline;
use groundswell_explain::replicas::name;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::{Choice, Merit, Offer};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;
use serde::Serialize;

use super::{groups_of, has_replica_on, informed_status, offers_of, wait_while};
use crate::context::Context;
use crate::courier::{Authority, Courier};
use crate::daemon::Daemon;
use crate::members::may_answer;
use crate::operation::{Operation, Plan};
use crate::orders;

const WHAT: &str = "the fleet was not rebalanced";
/// How much higher a machine's score must be for a move. It is more than uptime and files at hand make up together,
/// and one replica's weight.
const GAIN_MIN: i64 = 190;
/// How many machines without replicas are asked in a large fleet, unless there are more holders than this.
const OTHERS_ASKED: usize = 256;

pub struct Rebalance {
    /// Without any, all components are meant.
    pub components: Vec<ComponentName>,
}

pub struct RebalanceFacts {
    status: Status,
    census: Option<Arc<Census>>,
    offers: BTreeMap<NodeId, Offer>,
    pub wording: Wording,
}

pub struct RebalancePlan {
    pub moves: Vec<Move>,
    /// The groups that stay as they are, since not all their replicas are ready.
    pub unsettled: Vec<String>,
    outline: Outline,
}

#[derive(Clone, Serialize)]
pub struct Move {
    component: ComponentName,
    group: GroupId,
    from: NodeId,
    /// Where it went or, in a plan, where it will probably go.
    to: Option<NodeId>,
}

impl Move {
    pub fn describe(&self, wording: &Wording) -> String {
        let to = self.to.map_or_else(|| "another machine".to_owned(), |to| wording.machine(&to));
        format!("{} from {} to {to}", self.component, wording.machine(&self.from))
    }
}

impl Plan for RebalancePlan {
    fn outline(&self) -> Outline {
        self.outline.clone()
    }
}

impl Operation for Rebalance {
    type Facts = RebalanceFacts;
    type Plan = RebalancePlan;
    type Outcome = Vec<Move>;

    fn gather(&self, context: &Context) -> Result<RebalanceFacts, Problem> {
        let daemon = context.daemon()?;
        let status = informed_status(&daemon, &Select::default(), WHAT, context)?;
        let census = daemon.bundle()?.census().cloned();
        let mut groups = movable_groups(&self.components, &status)?;
        groups.retain(|group| group.is_settled());
        let offers = offers_of(&daemon, &machines_to_ask(&status, &groups));
        Ok(RebalanceFacts { wording: context.wording(&status), status, census, offers })
    }

    fn plan(&self, facts: &RebalanceFacts) -> Result<RebalancePlan, Problem> {
        let groups = movable_groups(&self.components, &facts.status)?;
        let (settled, unsettled): (Vec<_>, Vec<_>) = groups.into_iter().partition(|group| group.is_settled());
        let moves = match &facts.census {
            Some(census) => plan_moves(census, &settled, facts.offers.clone()),
            None => Vec::new(),
        };

        let mut outline = Outline::default();
        for step in &moves {
            outline.steps.push(format!("will move {}", step.describe(&facts.wording)));
        }
        if !moves.is_empty() {
            outline.signs.push(count(moves.len() as u64, "order"));
        }
        Ok(RebalancePlan { moves, unsettled: unsettled.into_iter().map(name).collect(), outline })
    }

    fn apply(
        &self,
        plan: &RebalancePlan,
        _: &mut RebalanceFacts,
        context: &Context,
    ) -> Result<Vec<Move>, Problem> {
        let daemon = context.daemon()?;
        let mut made = Vec::new();
        for step in &plan.moves {
            let to = carry_out(step, &daemon, context).map_err(|mut error| {
                if !made.is_empty() {
                    error.todo += &format!("; it came after {}", count(made.len() as u64, "successful move"));
                }
                error
            })?;
            made.push(Move { to, ..step.clone() });
        }
        Ok(made)
    }
}

/// Returns the groups that may move, of these components or else of all. Fails for a component without replicas.
fn movable_groups<'a>(
    components: &[ComponentName],
    status: &'a Status,
) -> Result<Vec<&'a GroupStatus>, Problem> {
    for component in components {
        groups_of(component, status, WHAT)?;
    }
    let groups = status.placement.groups.iter().filter(|group| {
        let is_meant = components.is_empty() || components.contains(&group.component);
        let is_movable = group.fixed.is_none() && !group.rules.is_exclusive && group.is_done;
        is_meant && is_movable
    });
    Ok(groups.collect())
}

fn machines_to_ask(status: &Status, groups: &[&GroupStatus]) -> Vec<NodeId> {
    let holders: BTreeSet<NodeId> =
        groups.iter().flat_map(|group| &group.replicas).map(|replica| replica.node).collect();
    let heard =
        status.members.iter().filter(|member| may_answer(member, status)).map(|member| member.enrolment.node);
    let others = heard.filter(|node| !holders.contains(node)).take(OTHERS_ASKED.max(holders.len()));
    holders.iter().copied().chain(others).collect()
}

/// Compares two machines. Preferred labels and then an emptier zone always decide, and the score only by a margin.
fn is_clearly_better(new: Merit, old: Merit) -> bool {
    let (_, new_labels, new_zone, new_score) = new;
    let (_, old_labels, old_zone, old_score) = old;
    match new_labels.cmp(&old_labels).then(new_zone.cmp(&old_zone)) {
        Ordering::Greater => true,
        Ordering::Equal => new_score - old_score >= GAIN_MIN,
        Ordering::Less => false,
    }
}

/// Plans the moves of all groups. No replica moves twice.
fn plan_moves(census: &Census, groups: &[&GroupStatus], mut offers: BTreeMap<NodeId, Offer>) -> Vec<Move> {
    // These would keep replicas from machines that have just joined.
    for offer in offers.values_mut() {
        offer.uptime_s = 0;
        offer.staged.clear();
    }

    let mut moves = Vec::new();
    for group in groups {
        moves.extend(plan_group(census, group, &mut offers));
    }
    moves
}

/// Plans the moves of one group, and updates `offers` as if they were made.
fn plan_group(census: &Census, group: &GroupStatus, offers: &mut BTreeMap<NodeId, Offer>) -> Vec<Move> {
    let GroupStatus { component, rules, .. } = group;
    let choice = Choice { group: group.id, component, replicas: rules, census, doubted: &BTreeSet::new() };
    let mut holders: BTreeSet<NodeId> = group.replicas.iter().map(|replica| replica.node).collect();
    let mut fullest_first = Vec::from_iter(holders.clone());
    fullest_first.sort_by_key(|node| Reverse(offers.get(node).map(|offer| offer.replicas)));

    let mut moves = Vec::new();
    for from in fullest_first {
        // Its own machine is rated like the others: as if the replica had yet to be placed.
        let Some(mut vacated) = offers.get(&from).cloned() else { continue };
        vacated.remove(component, &rules.needs);
        let zones = choice.zones(holders.iter().filter(|node| **node != from));
        let Ok(old_merit) = choice.merit(&from, &vacated, &zones) else { continue };

        let candidates = offers.iter().filter(|(node, _)| is_in_audience(group, node, census));
        let rated =
            candidates.filter_map(|(node, offer)| Some((choice.merit(node, offer, &zones).ok()?, *node)));
        let Some((new_merit, to)) = rated.max() else { continue };
        if !is_clearly_better(new_merit, old_merit) {
            continue;
        }

        offers.insert(from, vacated);
        offers.entry(to).and_modify(|offer| offer.add(component, rules));
        holders.remove(&from);
        holders.insert(to);
        moves.push(Move { component: component.clone(), group: group.id, from, to: Some(to) });
    }
    moves
}

fn is_in_audience(group: &GroupStatus, node: &NodeId, census: &Census) -> bool {
    let Some(member) = census.member(node) else { return false };
    let has_later_release = group.yields_to.iter().any(|later| later.includes(census, member));
    group.audience.includes(census, member) && !has_later_release
}

/// Asks the machine to give up its replica, and waits for that. Returns the machine that the fleet's planner has chosen.
fn carry_out(step: &Move, daemon: &Daemon, context: &Context) -> Result<Option<NodeId>, Problem> {
    let before = daemon.status()?.node;
    let machine = orders::find_member(&step.from.to_string(), &before, context)?;
    let what = format!("{} was not moved from {machine}", step.component);
    let order = Order::Vacate { component: step.component.clone() };
    let label = format!("moving {} from {machine}", step.component);
    let keys = context.keys(RoleName::Operator)?;
    let courier = Courier { context, daemon, authority: Authority::Operator(&keys, ""), what: &what };
    courier.give::<()>(&machine, order, &label)?;

    let is_pending = |group: &GroupStatus| group.id == step.group && has_replica_on(group, step.from);
    let after = wait_while(daemon, &Select::default(), &label, &what, context, is_pending)?;

    let old_holders = holders_in(&before, step.group);
    Ok(holders_in(&after, step.group).into_iter().find(|node| !old_holders.contains(node)))
}

fn holders_in(status: &Status, id: GroupId) -> BTreeSet<NodeId> {
    let groups = status.placement.groups.iter().filter(|group| group.id == id);
    groups.flat_map(|group| &group.replicas).map(|replica| replica.node).collect()
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample::bound_group;
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::placement::message::ReplicaState;
    use groundswell_protocol::placement::status::ReplicaStatus;
    use groundswell_release::testing::enrolment;
    use proptest::prelude::*;

    use super::*;

    fn replica(node: NodeId) -> ReplicaStatus {
        ReplicaStatus {
            node,
            seat: Some(0),
            state: ReplicaState::Ready,
            is_leaving: false,
            is_restarting: false,
            is_silent: false,
            usage: None,
        }
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(64))]

            /// Each machine may have the replica, has some others, and may be drained.
            #[test]
            fn a_replica_moves_at_most_once_and_only_to_an_emptier_machine_that_takes_it(
                machines in prop::collection::vec((any::<bool>(), 0..4_u32, any::<bool>()), 1..6),
            ) {
                let mut group = GroupStatus { fixed: None, ..bound_group("web", &[]) };
                let mut members = Vec::new();
                let mut offers = BTreeMap::new();
                for (number, (has_it, others, is_drained)) in (1..).zip(machines) {
                    let member = enrolment(number);
                    let mut offer = Offer { replicas: others, is_drained, ..Offer::default() };
                    if has_it {
                        offer.add(&group.component, &group.rules);
                        group.replicas.push(replica(member.node));
                    }
                    offers.insert(member.node, offer);
                    members.push(member);
                }
                let census = Census::new(1, 1, Digest([0; 32]), &members);

                let mut holders: BTreeSet<NodeId> = group.replicas.iter().map(|replica| replica.node).collect();
                let mut unmoved = holders.clone();
                let others = |node: &NodeId| offers[node].replicas - u32::from(has_replica_on(&group, *node));
                for Move { from, to, .. } in plan_moves(&census, &[&group], offers.clone()) {
                    let to = to.unwrap();
                    prop_assert!(unmoved.remove(&from) && holders.remove(&from) && holders.insert(to));
                    prop_assert!(!offers[&to].is_drained && others(&to) < others(&from));
                }
            }
    }
}

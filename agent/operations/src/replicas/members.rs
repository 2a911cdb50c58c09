//! Chooses the machines that a new release with replicas goes to, while it is built.
//!
//! Machines that have a replica (holders) keep it if the release still fits there, and state stays with its owners. For
//! the replicas that are then missing, the other machines are asked what they can offer, and the best are added.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_explain::replicas::{describe_obstacle_on, describe_obstacles};
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::{Choice, Obstacle, Obstacles, Offer, check_labels};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::{Placement, Replicas};
use groundswell_release::audiences;
use groundswell_release::definition::{Definition, SwitchMode};
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;

use super::homes::{self, Home};
use super::location::{Search, unfit_owner};
use super::standbys;
use super::{informed_status, offers_of};
use crate::catalog::predecessors::Predecessors;
use crate::catalog::{Agent, is_removal};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::datasets::Traces;
use crate::members::may_answer;

const WHAT: &str = "its replicas cannot be placed";

/// The release whose replicas are to be placed.
pub struct Wanted<'a> {
    pub component: &'a ComponentName,
    pub audience: &'a Select,
    pub definition: Option<&'a Definition>,
    pub census: Option<&'a Census>,
    /// The machines whose agents are too old for the release.
    pub left_out: &'a [NodeId],
    pub home: Home,
}

/// The caller's ways to learn about the running fleet.
#[derive(Clone, Copy)]
pub struct FleetAccess<'a> {
    /// Only a release with replicas needs an agent.
    pub daemon: Option<&'a Daemon>,
    /// A status that the caller has already. It shows whether the component had replicas before.
    pub status: Option<&'a Status>,
}

/// Returns where the replicas go, or `None` for a release without any.
pub fn choose(
    wanted: &Wanted<'_>,
    fleet: FleetAccess<'_>,
    warnings: &mut Vec<String>,
    context: &Context,
) -> Result<Option<Placement>, Problem> {
    let Some(definition) = wanted.definition else { return Ok(None) };
    let Some(census) = wanted.census else { return Ok(None) };
    let placement = find_placement(wanted, definition, census, fleet, warnings, context)?;
    if definition.failover().is_none() {
        return Ok(placement);
    }
    let refusal = match standbys::check(wanted.component, placement.as_ref(), wanted.audience, census) {
        Ok(warning) => {
            warnings.extend(warning);
            return Ok(placement);
        }
        Err(refusal) => refusal,
    };

    // A fleet that has lost machines must still be able to fix the service.
    let id = GroupId::of(wanted.component, wanted.audience);
    let status = fleet.daemon.map(Daemon::status).transpose()?;
    let mut groups = status.iter().flat_map(|status| &status.node.placement.groups);
    if placement.is_none() || !groups.any(|group| group.id == id && group.failover.is_some()) {
        return Err(refusal);
    }
    warnings.push(format!("its failover may not work: {}", refusal.why));
    Ok(placement)
}

fn find_placement(
    wanted: &Wanted<'_>,
    definition: &Definition,
    census: &Census,
    fleet: FleetAccess<'_>,
    warnings: &mut Vec<String>,
    context: &Context,
) -> Result<Option<Placement>, Problem> {
    let Some(rules) = definition.replica_rules() else {
        if let Some(placement) = keep_at_home(wanted, definition, census, fleet, warnings)? {
            return Ok(Some(placement));
        }
        let id = GroupId::of(wanted.component, wanted.audience);
        let had_some = |status: &Status| status.placement.groups.iter().any(|group| group.id == id);
        if !definition.is_removal() && fleet.status.is_some_and(had_some) {
            warnings.push("it has no `replicas` any more, so each of its targets will run it".to_owned());
        }
        return Ok(None);
    };
    let Some(daemon) = fleet.daemon else {
        let why = "only the fleet knows where they are and fit";
        return Err(Problem::usage(WHAT, why, "name an agent with --agent"));
    };

    let status = informed_status(daemon, wanted.audience, WHAT, context)?;
    let mut survey = Survey::new(wanted, &rules, census, &status);
    if rules.has_state {
        let Wanted { component, audience, .. } = *wanted;
        let agent = Agent { daemon, node: &status };
        let search = Search { agent, component, audience, replicas: Some(survey.target()) };
        survey.follow_data(&search.run(warnings)?);
    }
    place(survey, definition, daemon, warnings, context).map(Some)
}

/// Places a release without `replicas` on its home, if it has one. No grantor is asked for that.
fn keep_at_home(
    wanted: &Wanted<'_>,
    definition: &Definition,
    census: &Census,
    fleet: FleetAccess<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<Placement>, Problem> {
    let Wanted { component, audience, home, .. } = *wanted;
    if home == Home::EachMachine || definition.is_on_each_machine || !definition.has_process() {
        return Ok(None);
    }
    if let Home::Machine(node) = home {
        return Ok(Some(homes::placement(&BTreeSet::from([node]), &BTreeSet::new(), census)));
    }

    let Some(daemon) = fleet.daemon else { return Ok(None) };
    // It may have moved while the release was built.
    let status = daemon.status()?.node;
    let agent = Agent { daemon, node: &status };
    let machines = find_home(Search { agent, component, audience, replicas: None }, definition, warnings)?;
    if machines.is_empty() {
        return Ok(None);
    }

    // A wider audience may take in machines on each of which it runs already.
    let in_force = Predecessors::at(agent, component, audience, &daemon.bundle()?).in_force;
    if in_force.iter().any(|release| release.manifest.placement.is_none() && !is_removal(&release.manifest)) {
        return Ok(None);
    }

    let done = homes::all_holders(&status, component).into_iter().filter(|(_, group)| group.is_done);
    let settled: BTreeSet<NodeId> = done.map(|(node, _)| node).collect();
    Ok(Some(homes::placement(&machines, &settled, census)))
}

/// Returns the machines that a release without `replicas` is bound to. One without state goes where its leader goes.
fn find_home(
    search: Search<'_>,
    definition: &Definition,
    warnings: &mut Vec<String>,
) -> Result<BTreeSet<NodeId>, Problem> {
    let Search { agent, component, audience, .. } = search;
    if definition.state.is_some() {
        return search.run(warnings);
    }
    homes::check_state_is_within(agent.node, component, audience)?;
    let machines = homes::holders(agent.node, component, audience);
    match homes::leader_of(definition) {
        Some(leader) if !machines.is_empty() && machines == homes::holders(agent.node, leader, audience) => {
            // The leader's own release has the warnings.
            Search { component: leader, ..search }.run(&mut Vec::new())
        }
        _ => Ok(machines),
    }
}

fn place(
    mut survey: Survey<'_>,
    definition: &Definition,
    daemon: &Daemon,
    warnings: &mut Vec<String>,
    context: &Context,
) -> Result<Placement, Problem> {
    let mut offers = offers_of(daemon, &survey.machines_to_ask());
    if let Some(main) = definition.state_owner() {
        survey.expect_main_process(main, &mut offers);
    }
    survey.check_returning(&offers, context)?;
    let kept = survey.machines_to_keep(&offers);
    survey.free_dropped_holders(&kept, &mut offers);

    let to_add = survey.number_to_add(kept.len(), definition);
    if survey.rules.has_state && to_add > 0 {
        let others = offers.keys().filter(|node| !kept.contains(node)).copied().collect();
        survey.ask_for_old_state(others, daemon);
    }
    let (added, obstacles) = survey.choose_best(to_add, &kept, &mut offers);
    let why = describe_obstacles(&obstacles, survey.rules);
    if kept.is_empty() && added.is_empty() {
        let todo =
            "change [placement] or [resources], or add machines; `swell fleet show` lists their labels";
        return Err(Problem::refused(WHAT, format!("no machine fits: {why}"), todo));
    }

    for node in added.iter().filter(|node| survey.with_old_state.contains(node)) {
        let machine = context.wording(survey.status).machines(&[*node]);
        warnings.push(format!(
            "{machine} has the state of an earlier replica, and no other machine fits; the new one starts on that, or \
             stays down if it was moved away from there"
        ));
    }
    let placed = kept.len() + added.len();
    if added.len() < to_add && placed < survey.target() {
        let target = count(survey.target() as u64, "replica");
        warnings.push(format!("only {placed} of {target} find a place: {why}"));
    }
    warnings.extend(survey.unknown_labels());
    warnings.extend(survey.side_effects(&kept));

    let returning = kept.iter().filter(|node| survey.returning.contains(node));
    let index_of = |node| survey.census.index_of(node);
    Ok(Placement {
        members: kept.iter().chain(&added).filter_map(index_of).collect(),
        added: added.iter().chain(returning).filter_map(index_of).collect(),
        eligible: u32::try_from(survey.eligible.len()).unwrap_or(u32::MAX),
        replicas: survey.rules.clone(),
    })
}

/// Returns the machines that have a replica of the group, and are not giving it up.
pub(crate) fn holders_of(group: &GroupStatus) -> Vec<NodeId> {
    if let Some(fixed) = &group.fixed {
        return fixed.clone();
    }
    group.replicas.iter().filter(|replica| !replica.is_leaving).map(|replica| replica.node).collect()
}

/// What the census and the status say about the release's audience.
struct Survey<'a> {
    wanted: &'a Wanted<'a>,
    rules: &'a Replicas,
    census: &'a Census,
    status: &'a Status,
    id: GroupId,
    /// The present replicas of exactly this audience, if their first release is done.
    current: Option<&'a GroupStatus>,
    /// The machines of the audience that have a replica, with its group.
    holders: BTreeMap<NodeId, &'a GroupStatus>,
    /// The owners of its data that have no replica now.
    returning: Vec<NodeId>,
    /// Placement names a machine that the data has left.
    is_misplaced: bool,
    /// The machines whose labels fit, in the order in which they are asked.
    eligible: Vec<NodeId>,
    /// How many machines each obstacle rules out by their labels.
    ineligible: BTreeMap<Obstacle, u32>,
    /// The machines with the state of an earlier replica. They come last for a new replica, which would take itself
    /// for the one that left it there.
    with_old_state: BTreeSet<NodeId>,
}

impl<'a> Survey<'a> {
    fn new(wanted: &'a Wanted<'a>, rules: &'a Replicas, census: &'a Census, status: &'a Status) -> Self {
        let id = GroupId::of(wanted.component, wanted.audience);

        let mut eligible = Vec::new();
        let mut ineligible = BTreeMap::new();
        let mut in_audience = BTreeSet::new();
        let audience = census.members.iter().filter(|member| wanted.audience.includes(census, member));
        for member in audience.filter(|member| !wanted.left_out.contains(&member.node)) {
            in_audience.insert(member.node);
            match check_labels(rules, census, member) {
                Ok(()) => eligible.push(member.node),
                Err(obstacle) => *ineligible.entry(obstacle).or_default() += 1,
            }
        }
        eligible.sort_by_key(|node| (wanted.home != Home::Machine(*node), id.draw(node)));

        let groups: Vec<_> =
            status.placement.groups.iter().filter(|group| group.component == *wanted.component).collect();
        let mut holders = BTreeMap::new();
        for group in &groups {
            for node in holders_of(group) {
                if in_audience.contains(&node) {
                    holders.insert(node, *group);
                }
            }
        }
        let current = groups.into_iter().find(|group| group.id == id && group.is_done);

        Self {
            wanted,
            rules,
            census,
            status,
            id,
            current,
            holders,
            returning: Vec::new(),
            is_misplaced: false,
            eligible,
            ineligible,
            with_old_state: BTreeSet::new(),
        }
    }

    /// Keeps the replicas with state on these machines, and on no others.
    fn follow_data(&mut self, machines: &BTreeSet<NodeId>) {
        let placed = homes::holders(self.status, self.wanted.component, self.wanted.audience);
        self.is_misplaced = !placed.is_subset(machines);
        self.holders.retain(|node, group| group.fixed.is_none() || machines.contains(node));
        self.returning = machines.difference(&placed).copied().collect();
    }

    /// Counts the main process as running at its home, since the same bundle starts it there first.
    fn expect_main_process(&self, main: &ComponentName, offers: &mut BTreeMap<NodeId, Offer>) {
        for (node, offer) in offers {
            if [Home::EachMachine, Home::Machine(*node)].contains(&self.wanted.home) {
                offer.runs.push(main.clone());
            }
        }
    }

    /// Fails unless each owner that is to get its replica back can take it.
    fn check_returning(&self, offers: &BTreeMap<NodeId, Offer>, context: &Context) -> Result<(), Problem> {
        let component = self.wanted.component;
        for node in &self.returning {
            let wording = context.wording(self.status);
            let machine = wording.machine(node);
            if self.is_misplaced && self.rules.is_exclusive {
                // The seat is taken, and only a move frees it.
                let why = format!("the data of {component} is on {machine}, and its replica is elsewhere");
                let to = wording.names.argument(node);
                let todo = format!(
                    "run `swell component move {component} --to {to}` first, which transfers no data"
                );
                return Err(Problem::refused(WHAT, why, todo));
            }
            if self.wanted.left_out.contains(node) {
                let why = format!("the agent on {machine} is too old for the release");
                return Err(unfit_owner(component, &machine, &why, "update that agent"));
            }

            let member = self.census.member(node).ok_or(Obstacle::Silent);
            let fit =
                member.and_then(|member| check_labels(self.rules, self.census, member)).and_then(|()| {
                    let mut offer = offers.get(node).ok_or(Obstacle::Silent)?.clone();
                    // A first release that was stopped is still there.
                    if offer.runs.contains(component) {
                        offer.remove(component, &self.rules.needs);
                    }
                    offer.check(component, self.rules)
                });
            if let Err(obstacle) = fit {
                let why = describe_obstacle_on(&machine, obstacle, self.rules);
                return Err(unfit_owner(component, &machine, &why, "fix that"));
            }
        }
        Ok(())
    }

    /// Returns how many replicas there are to be. A number from an operator or from autoscaling carries over.
    fn target(&self) -> usize {
        let carried_over = match self.current {
            Some(GroupStatus { scaled_to: Some(number), .. }) => *number,
            Some(group) if self.rules.autoscaling.is_some() => group.wanted,
            _ => 0,
        };
        carried_over.clamp(self.rules.min, self.rules.max).into()
    }

    /// Returns how many machines the release needs beside the `kept` ones.
    fn number_to_add(&self, kept: usize, definition: &Definition) -> usize {
        let missing = self.target().saturating_sub(kept);
        if self.rules.has_state {
            return missing;
        }
        if self.rules.is_exclusive {
            let is_running = self.current.is_some() && kept > 0;
            return if is_running { 0 } else { missing };
        }
        // A version that must stop before the next starts is covered by one more replica meanwhile.
        let needs_cover = definition.switch_mode() == SwitchMode::InTurn && !definition.ports.is_empty();
        if needs_cover { missing.max(1) } else { missing }
    }

    /// Returns the machines to ask for an offer: in a large fleet a sample, and holders only if the release asks more
    /// of them.
    fn machines_to_ask(&self) -> Vec<NodeId> {
        let silent = self.status.members.iter().filter(|member| !may_answer(member, self.status));
        let silent: BTreeSet<NodeId> = silent.map(|member| member.enrolment.node).collect();
        let heard = self.eligible.iter().copied().filter(|node| !silent.contains(node));
        let (holders, mut machines): (Vec<_>, Vec<_>) =
            heard.partition(|node| self.holders.contains_key(node));

        machines.truncate(JURY_MAX + 2 * self.target().saturating_sub(self.holders.len()));
        machines.extend(holders.into_iter().filter(|node| self.asks_more_than(&self.holders[node].rules)));
        machines.retain(|node| !self.returning.contains(node));
        machines.extend(&self.returning);
        machines
    }

    fn asks_more_than(&self, old: &Replicas) -> bool {
        !old.needs.covers(&self.rules.needs)
            || old.beside != self.rules.beside
            || old.apart != self.rules.apart
    }

    fn ask_for_old_state(&mut self, machines: BTreeSet<NodeId>, daemon: &Daemon) {
        let agent = Agent { daemon, node: self.status };
        self.with_old_state = Traces::on(agent, self.wanted.component, machines).found;
    }

    /// Returns the machines that run the component and can go on.
    fn machines_to_keep(&self, offers: &BTreeMap<NodeId, Offer>) -> Vec<NodeId> {
        let component = self.wanted.component;
        let eligible = BTreeSet::from_iter(&self.eligible);
        let mut kept = Vec::new();
        for (node, group) in &self.holders {
            let has_room = offers.get(node).is_none_or(|offer| self.fits_in_place_of(group, offer));
            // State stays where it is, and its machine says what it lacks.
            if group.fixed.is_some() || (has_room && eligible.contains(node)) {
                kept.push(*node);
            }
        }

        kept.extend(&self.returning);

        // If it has run without replicas so far, the best of those machines keep it.
        let mut running = if self.is_misplaced { BTreeMap::new() } else { offers.clone() };
        running.retain(|node, offer| offer.runs.contains(component) && !self.holders.contains_key(node));
        for offer in running.values_mut() {
            offer.remove(component, &self.rules.needs);
        }
        let (best, _) = self.choose_best(self.target().saturating_sub(kept.len()), &kept, &mut running);
        kept.extend(best);

        if self.current.is_none() || self.rules.has_state {
            kept.truncate(self.target());
        }
        kept
    }

    /// Returns whether a new replica fits on a machine, once that of `old` is gone from it.
    fn fits_in_place_of(&self, old: &GroupStatus, offer: &Offer) -> bool {
        let mut offer = offer.clone();
        offer.remove(self.wanted.component, &old.rules.needs);
        offer.check(self.wanted.component, self.rules).is_ok()
    }

    /// Takes the replica out of the offers of holders that are not kept. They then show what they lack, rather than
    /// that they have one.
    fn free_dropped_holders(&self, kept: &[NodeId], offers: &mut BTreeMap<NodeId, Offer>) {
        for (node, group) in &self.holders {
            if !kept.contains(node)
                && let Some(offer) = offers.get_mut(node)
            {
                offer.remove(self.wanted.component, &group.rules.needs);
            }
        }
    }

    /// Chooses up to `count` machines beside `members`, and counts what rules out the others.
    fn choose_best(
        &self,
        count: usize,
        members: &[NodeId],
        offers: &mut BTreeMap<NodeId, Offer>,
    ) -> (Vec<NodeId>, Obstacles) {
        let choice = Choice {
            group: self.id,
            component: self.wanted.component,
            replicas: self.rules,
            census: self.census,
            doubted: &self.with_old_state,
        };

        let is_asked = |node: &&NodeId| offers.contains_key(node) || self.eligible.len() <= JURY_MAX;
        let others = self.eligible.iter().filter(|node| !members.contains(node));
        let candidates: Vec<NodeId> = others.filter(is_asked).copied().collect();
        let (chosen, found) = choice.choose(count, members, &candidates, offers);

        let mut obstacles = self.ineligible.clone();
        for (obstacle, machines) in found {
            *obstacles.entry(obstacle).or_default() += machines;
        }
        *obstacles.entry(Obstacle::HasOne).or_default() += u32::try_from(members.len()).unwrap_or(0);
        (chosen, obstacles.into_iter().filter(|(_, machines)| *machines > 0).collect())
    }

    /// Warns of what follows from the release, but does not show in its list of machines.
    fn side_effects(&self, members: &[NodeId]) -> Vec<String> {
        let component = self.wanted.component;
        let wanted = self.target();
        let mut warnings = Vec::new();
        for name in &self.rules.apart {
            if !self.status.rollouts.iter().any(|rollout| rollout.component == *name) {
                warnings.push(format!("it is to be apart from {name}, which the fleet does not have"));
            }
        }

        let runs_everywhere = self.status.placement.groups.iter().all(|group| group.component != *component)
            && !audiences::done(self.status, component, self.wanted.audience).is_empty();
        if runs_everywhere && !members.is_empty() {
            warnings.push("once this release is done, it stops on all other machines".to_owned());
        } else if self.holders.len() > wanted {
            warnings.push(format!(
                "once this release is done, {wanted} of its {} replicas stay",
                self.holders.len()
            ));
        }

        if members.iter().any(|node| !self.eligible.contains(node)) {
            warnings.push("a replica stays on a machine with the wrong label, since it has state: see `swell component move`".to_owned());
        }
        warnings
    }

    /// Warns of preferred labels that no machine has, since a mistyped preference would go unnoticed.
    fn unknown_labels(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (key, values) in &self.rules.prefer {
            let as_requirement =
                Replicas { require: vec![(key.clone(), values.clone())], ..Replicas::default() };
            let lacks_label =
                |member| check_labels(&as_requirement, self.census, member) == Err(Obstacle::Label);
            if self.census.members.iter().all(lacks_label) {
                warnings.push(format!("it prefers {key}={}, which no machine has", values.join("|")));
            }
        }
        warnings
    }
}

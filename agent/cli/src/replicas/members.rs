//! Chooses the members of a release with replicas: the machines that have one, and the best for those that are missing.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::calls::Call;
use groundswell_explain::replicas::describe_obstacles;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::committee::Committee;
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
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::formatting::count;

use super::{informed_status, offers_of};
use crate::agents::describe_members;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::is_heard;

const WHAT: &str = "its replicas cannot be placed";

pub(crate) struct Wanted<'a> {
    pub(crate) component: &'a ComponentName,
    pub(crate) audience: &'a Select,
    pub(crate) definition: Option<&'a Definition>,
    pub(crate) census: Option<&'a Census>,
    /// Their agents are too old.
    pub(crate) left_out: &'a [NodeId],
}

/// `None` for a release without replicas. `known` is a status that the caller has already.
pub(crate) fn choose(
    wanted: &Wanted<'_>,
    (daemon, known): (Option<&Daemon>, Option<&Status>),
    warnings: &mut Vec<String>,
    context: &Context,
) -> Result<Option<Placement>, CliError> {
    let (Some(definition), Some(census)) = (wanted.definition, wanted.census) else { return Ok(None) };
    let Some(rules) = definition.replica_rules() else {
        let id = GroupId::of(wanted.component, wanted.audience);
        let had_some = |status: &Status| status.placement.groups.iter().any(|group| group.id == id);
        if !definition.is_removal() && known.is_some_and(had_some) {
            warnings.push(
                "it has no `replicas` any more, so every machine of its audience will run it".to_owned(),
            );
        }
        return Ok(None);
    };
    let daemon = daemon.ok_or_else(|| {
        CliError::new(
            Code::Usage,
            WHAT,
            "only the fleet knows where they are and fit",
            "name an agent with --agent",
        )
    })?;
    let old: Vec<NodeId> = Committee::SeatGrantors
        .members(census)
        .into_iter()
        .filter(|node| wanted.left_out.contains(node))
        .collect();
    if !old.is_empty() {
        let why = format!(
            "{} must help to place them, with an agent that is too old",
            describe_members(&old, &context.names())
        );
        return Err(CliError::new(Code::Refused, WHAT, why, "update the agents first"));
    }
    let status = informed_status(daemon, WHAT, context)?;
    let mut survey = Survey::new(wanted, &rules, census, &status);
    let mut offers = offers_of(daemon, &survey.machines_to_ask());
    let mut members = survey.keeping(&mut offers);
    let missing = survey.count().saturating_sub(members.len());
    // A version that must stop before the next starts is covered by one more replica meanwhile.
    let is_covered = definition.switch_mode() == SwitchMode::InTurn && !definition.ports.is_empty();
    let more = match survey.own {
        Some(_) if rules.is_exclusive && !rules.has_state && !members.is_empty() => 0,
        _ if missing == 0 && is_covered && !rules.is_exclusive && !rules.has_state => 1,
        _ => missing,
    };
    if rules.has_state && survey.own.is_some() && more > 0 {
        let others: Vec<NodeId> = offers.keys().filter(|node| !members.contains(node)).copied().collect();
        let answers = daemon.call_each(&others, &Call::HasState { component: wanted.component.clone() });
        survey
            .with_old_state
            .extend(answers.into_iter().filter_map(|(node, has)| matches!(has, Ok(true)).then_some(node)));
    }
    let (added, obstacles) = survey.best(more, &members, &mut offers);
    warnings.extend(added.iter().filter(|node| survey.with_old_state.contains(node)).map(|node| {
        let machine = context.wording(&status).machines(&[*node]);
        format!("{machine} has the state of an earlier replica, and the new one starts on that; no other machine fits")
    }));
    let why = describe_obstacles(&obstacles, &rules);
    if members.is_empty() && added.is_empty() {
        let todo =
            "change [placement] or [resources], or add machines; `swell fleet show` lists their labels";
        return Err(CliError::new(Code::Refused, WHAT, format!("no machine fits: {why}"), todo));
    }
    if added.len() < missing.min(more) {
        let placed = members.len() + added.len();
        warnings.push(format!(
            "only {placed} of {} find a place: {why}",
            count(survey.count() as u64, "replica")
        ));
    }
    warnings.extend(survey.unknown_labels().chain(survey.surprises(&members)));
    members.extend(&added);
    let indexes = |nodes: &[NodeId]| nodes.iter().filter_map(|node| census.index_of(node)).collect();
    let eligible = u32::try_from(survey.eligible.len()).unwrap_or(u32::MAX);
    Ok(Some(Placement {
        members: indexes(&members),
        added: indexes(&added),
        eligible,
        replicas: rules.clone(),
    }))
}

/// What the status says of the audience.
struct Survey<'a> {
    wanted: &'a Wanted<'a>,
    rules: &'a Replicas,
    census: &'a Census,
    status: &'a Status,
    id: GroupId,
    /// The replicas of this very audience.
    own: Option<&'a GroupStatus>,
    /// The machines of the audience that have a replica, with its group.
    holders: BTreeMap<NodeId, &'a GroupStatus>,
    /// In the order in which they are asked.
    eligible: Vec<NodeId>,
    ineligible: BTreeMap<Obstacle, u32>,
    /// They come last for a new replica, which would take itself for the one that left it there.
    with_old_state: BTreeSet<NodeId>,
}

impl<'a> Survey<'a> {
    fn new(wanted: &'a Wanted<'a>, rules: &'a Replicas, census: &'a Census, status: &'a Status) -> Self {
        let id = GroupId::of(wanted.component, wanted.audience);
        let mut eligible = Vec::new();
        let mut ineligible = BTreeMap::new();
        let mut all = BTreeSet::new();
        let audience = census.members.iter().filter(|member| wanted.audience.includes(census, member));
        for member in audience.filter(|member| !wanted.left_out.contains(&member.node)) {
            all.insert(member.node);
            match check_labels(rules, census, member) {
                Ok(()) => eligible.push(member.node),
                Err(obstacle) => *ineligible.entry(obstacle).or_default() += 1,
            }
        }
        eligible.sort_by_key(|node| id.draw(node));
        let groups = || status.placement.groups.iter().filter(|group| group.component == *wanted.component);
        let of_group = |group: &'a GroupStatus| {
            let staying = group.replicas.iter().filter(|one| !one.is_leaving).map(|one| one.node);
            group
                .fixed
                .clone()
                .unwrap_or_else(|| staying.collect())
                .into_iter()
                .map(move |node| (node, group))
        };
        let holders = groups().flat_map(of_group).filter(|(node, _)| all.contains(node)).collect();
        let own = groups().find(|group| group.id == id && group.is_done);
        Self {
            wanted,
            rules,
            census,
            status,
            id,
            own,
            holders,
            eligible,
            ineligible,
            with_old_state: BTreeSet::new(),
        }
    }

    fn count(&self) -> usize {
        let is_steered = |group: &&GroupStatus| group.scaled_to.is_some() || self.rules.autoscaling.is_some();
        let now = self.own.filter(is_steered).map_or(0, |group| group.scaled_to.unwrap_or(group.wanted));
        now.clamp(self.rules.min, self.rules.max).into()
    }

    /// In a large fleet a sample, and the holders only if the release asks more of them.
    fn machines_to_ask(&self) -> Vec<NodeId> {
        let silent = self.status.members.iter().filter(|member| !is_heard(member, self.status));
        let silent: BTreeSet<NodeId> = silent.map(|member| member.enrolment.node).collect();
        let heard = || self.eligible.iter().copied().filter(|node| !silent.contains(node));
        let grows = |node: &NodeId| {
            self.holders.get(node).is_some_and(|GroupStatus { rules, .. }| {
                !rules.needs.covers(&self.rules.needs)
                    || (&rules.beside, &rules.apart) != (&self.rules.beside, &self.rules.apart)
            })
        };
        let sample = JURY_MAX + 2 * self.count().saturating_sub(self.holders.len());
        let others = heard().filter(|node| !self.holders.contains_key(node)).take(sample);
        others.chain(heard().filter(grows)).collect()
    }

    /// The machines that run it and can go on. Without replicas so far, the best of those that run it.
    fn keeping(&self, offers: &mut BTreeMap<NodeId, Offer>) -> Vec<NodeId> {
        let component = self.wanted.component;
        let eligible = BTreeSet::from_iter(&self.eligible);
        let fits = |(node, group): &(&NodeId, &&GroupStatus)| {
            let has_room = offers.get(node).is_none_or(|offer| {
                let mut offer = offer.clone();
                offer.remove(component, &group.rules.needs);
                offer.check(component, self.rules).is_ok()
            });
            // State stays where it is, and its machine says what it lacks.
            group.fixed.is_some() || has_room && eligible.contains(node)
        };
        let mut keeping: Vec<NodeId> = self.holders.iter().filter(fits).map(|(node, _)| *node).collect();
        let mut running = offers.clone();
        running.retain(|node, offer| offer.runs.contains(component) && !self.holders.contains_key(node));
        running.values_mut().for_each(|offer| offer.remove(component, &self.rules.needs));
        keeping.extend(self.best(self.count().saturating_sub(keeping.len()), &keeping, &mut running).0);
        if self.own.is_none() || self.rules.has_state {
            keeping.truncate(self.count());
        }
        // The others then show what they lack, rather than that they have one.
        for (node, group) in self.holders.iter().filter(|(node, _)| !keeping.contains(node)) {
            offers.entry(*node).and_modify(|offer| offer.remove(component, &group.rules.needs));
        }
        keeping
    }

    fn best(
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
        for (obstacle, machines) in
            found.into_iter().chain([(Obstacle::HasOne, u32::try_from(members.len()).unwrap_or(0))])
        {
            *obstacles.entry(obstacle).or_default() += machines;
        }
        (chosen, obstacles.into_iter().filter(|(_, machines)| *machines > 0).collect())
    }

    /// What follows from the release, and its list of machines does not show.
    fn surprises(&self, members: &[NodeId]) -> Vec<String> {
        let component = self.wanted.component;
        let wanted = self.count();
        let is_known = |name: &ComponentName| self.status.rollouts.iter().any(|one| one.component == *name);
        let unknown = self.rules.apart.iter().filter(|name| !is_known(name));
        let mut all: Vec<String> = unknown
            .map(|name| format!("it is to be apart from {name}, which the fleet does not have"))
            .collect();
        let runs_everywhere = self.status.placement.groups.iter().all(|group| group.component != *component)
            && !audiences::done(self.status, component, self.wanted.audience).is_empty();
        if runs_everywhere && !members.is_empty() {
            all.push("once this release is done, it stops on all other machines".to_owned());
        } else if self.holders.len() > wanted {
            all.push(format!(
                "once this release is done, {wanted} of its {} replicas stay",
                self.holders.len()
            ));
        }
        if members.iter().any(|node| !self.eligible.contains(node)) {
            all.push("a replica stays on a machine with the wrong label, since it has state: see `swell component move`".to_owned());
        }
        all
    }

    /// A mistyped preference would go unnoticed.
    fn unknown_labels(&self) -> impl Iterator<Item = String> {
        self.rules.prefer.iter().filter_map(|choice| {
            let only = Replicas { require: vec![choice.clone()], ..Replicas::default() };
            let mut members = self.census.members.iter();
            members
                .all(|member| check_labels(&only, self.census, member) == Err(Obstacle::Label))
                .then(|| format!("it prefers {}={}, which no machine has", choice.0, choice.1.join("|")))
        })
    }
}

//! Asks the fleet which machines own a component's data. Placement says only where it is to run.

use std::collections::BTreeSet;

use groundswell_api::calls::request;
use groundswell_api::messages::AgentStatus;
use groundswell_application::homes::is_bound_elsewhere;
use groundswell_application::homes::location::Owners;
use groundswell_explain::Wording;
use groundswell_explain::health::components::installations;
use groundswell_explain::health::member;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::state::{Claim, Ledger};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_release::signed::open_claim;
use groundswell_state::restore_points::FoundCopy;

use crate::catalog::Agent;
use crate::daemon::Daemon;
use crate::members::may_answer;

/// In a larger audience, the others count as silent.
const ASKED_FOR_STATE_MAX: usize = 256;

fn has_half_answered(witnesses: &[NodeId], answered: &BTreeSet<NodeId>) -> bool {
    witnesses.iter().filter(|witness| !answered.contains(witness)).count() <= witnesses.len() / 2
}

/// Returns the newest claim to each of the component's datasets that `members` know.
pub(crate) fn claims_of(component: &ComponentName, daemon: &Daemon, members: &[NodeId]) -> Vec<Claim> {
    let request = request::Datasets { component: Some(component.clone()), claims: Vec::new() };
    let answers =
        daemon.ask_each(members, &request).into_iter().flat_map(|(_, answer)| answer.unwrap_or_default());
    newest_claims(answers.filter_map(|signed| open_claim(&signed)))
}

/// Returns the newest claim to each dataset of `copies`, among those that were `saved` and those that the witnesses
/// know. The `silent` are not asked.
pub(crate) fn claims_for(
    copies: &[FoundCopy],
    saved: Vec<Claim>,
    silent: &[NodeId],
    daemon: &Daemon,
) -> Vec<Claim> {
    // An agent without documents knows no witnesses.
    let bundle = daemon.bundle().ok();
    let census = bundle.as_ref().and_then(FleetBundle::census);
    let mut witnesses =
        census.map(|census| Committee::Witnesses.members_everywhere(census)).unwrap_or_default();
    witnesses.retain(|witness| !silent.contains(witness));

    let mut claims = saved;
    for component in BTreeSet::from_iter(copies.iter().map(|found| &found.copy.head.component)) {
        claims.extend(claims_of(component, daemon, &witnesses));
    }
    newest_claims(claims)
}

fn newest_claims(claims: impl IntoIterator<Item = Claim>) -> Vec<Claim> {
    let mut ledger = Ledger::default();
    for claim in claims {
        ledger.merge(claim, ());
    }
    ledger.entries().map(|(claim, ())| claim.clone()).collect()
}

/// Returns the machines on which a component's state is in use.
pub(crate) fn machines_using(status: &AgentStatus, component: &ComponentName) -> Vec<NodeId> {
    let mut machines = Vec::new();
    for group in &status.node.placement.groups {
        if group.component == *component {
            machines.extend(group.fixed.iter().flatten().copied());
        }
    }
    // Another environment may run it without a placement.
    for installation in installations(status, &[]) {
        let has_it = installation.component == component && installation.version.is_some();
        if has_it && !is_bound_elsewhere(&status.node, component, &installation.node()) {
            machines.push(installation.node());
        }
    }
    machines
}

/// What is known of the data of one component that is bound to machines.
#[derive(Debug, Default)]
pub(crate) struct Datasets {
    /// The newest claim of each dataset.
    claims: Vec<Claim>,
}

impl Datasets {
    /// Asks the witnesses, the agent and the `suspects`, which know best of their own data. Fails unless half of the
    /// witnesses answer, since the others may be the ones that know of a move.
    ///
    /// They are those of the environments in `rings`, or the whole fleet's if it is empty or theirs are lost.
    pub(crate) fn ask(
        agent: Agent<'_>,
        component: &ComponentName,
        rings: &[String],
        suspects: &BTreeSet<NodeId>,
    ) -> Result<Self, Problem> {
        let Agent { daemon, node: status } = agent;
        let bundle = daemon.bundle()?;
        let census = bundle.census();
        let of_fleet = census.map(|census| Committee::Witnesses.members(census)).unwrap_or_default();
        let mut committees = Vec::new();
        if let Some(census) = census {
            committees.extend(rings.iter().map(|ring| Committee::Witnesses.members_in(census, ring)));
        }
        if committees.is_empty() {
            committees.push(of_fleet.clone());
        }
        let mut asked = suspects.clone();
        asked.extend(committees.iter().flatten().chain(&of_fleet));
        asked.insert(status.node);
        let (likely, unlikely): (Vec<NodeId>, Vec<NodeId>) = asked
            .into_iter()
            .partition(|node| member(status, node).is_some_and(|member| may_answer(member, status)));

        let request = request::Datasets { component: Some(component.clone()), claims: Vec::new() };
        let mut ledger = Ledger::default();
        let mut answered = BTreeSet::new();
        // A call to a dead machine takes long, so those are tried only if they are needed.
        for machines in [likely, unlikely] {
            for (node, claims) in daemon.answers(&machines, &request) {
                for claim in claims.iter().filter_map(open_claim) {
                    ledger.merge(claim, ());
                }
                answered.insert(node);
            }
            if committees.iter().all(|witnesses| has_half_answered(witnesses, &answered)) {
                return Ok(Self::new(ledger.claims_of(component)));
            }
        }
        if has_half_answered(&of_fleet, &answered) {
            return Ok(Self::new(ledger.claims_of(component)));
        }

        let witnesses =
            committees.iter().find(|witnesses| !has_half_answered(witnesses, &answered)).unwrap_or(&of_fleet);
        let silent: Vec<NodeId> =
            witnesses.iter().copied().filter(|witness| !answered.contains(witness)).collect();
        let what = format!("cannot tell which machine has the data of {component}");
        let why = format!(
            "half of the {} voters that record this must answer, and there is no answer from {}",
            witnesses.len(),
            Wording::of(status).machines(&silent)
        );
        let todo =
            "start those machines, or remove lost ones with `swell fleet replace` or `swell fleet retire`";
        Err(Problem::unreachable(what, why, todo))
    }

    pub(crate) fn new(mut claims: Vec<Claim>) -> Self {
        claims.retain(|claim| claim.is_bound);
        Self { claims }
    }

    pub(crate) fn claims(&self) -> &[Claim] {
        &self.claims
    }

    pub(crate) fn is_owner(&self, node: &NodeId) -> bool {
        self.claims.iter().any(|claim| claim.owner == *node && !claim.is_purged)
    }

    /// Whether the machine has had data in an environment other than this one.
    pub(crate) fn has_other_environment(&self, node: &NodeId, environment: &str) -> bool {
        self.claims.iter().any(|claim| claim.owner == *node && claim.environment != environment)
    }

    /// Whether the machine owns data, but none of this environment.
    pub(crate) fn owns_only_in_other_environments(&self, node: &NodeId, environment: &str) -> bool {
        let mut owned = self.claims.iter().filter(|claim| claim.owner == *node && !claim.is_purged);
        self.is_owner(node) && owned.all(|claim| claim.environment != environment)
    }

    /// Whether any claim concerns the audience, even one that says that the data was deleted.
    pub(crate) fn has_claims_for(&self, status: &Status, audience: &Select) -> bool {
        !self.claims_for(status, audience).is_empty()
    }

    pub(crate) fn owners(&self, status: &Status, audience: &Select) -> Owners {
        let mut owners = Owners::default();
        for claim in self.claims_for(status, audience).into_iter().filter(|claim| !claim.is_purged) {
            let kind = match member(status, &claim.owner) {
                Some(member) if audience.selects(&member.enrolment) => &mut owners.within,
                Some(_) => &mut owners.outside,
                None => &mut owners.retired,
            };
            kind.insert(claim.owner);
        }
        owners
    }

    fn claims_for(&self, status: &Status, audience: &Select) -> Vec<&Claim> {
        let mut nodes = BTreeSet::new();
        let mut environments = BTreeSet::new();
        for member in audiences::members(status, audience) {
            nodes.insert(member.node);
            environments.insert(&member.ring);
        }
        let is_relevant =
            |claim: &&Claim| nodes.contains(&claim.owner) || environments.contains(&claim.environment);
        self.claims.iter().filter(is_relevant).collect()
    }
}

/// Which machines have files or snapshots of a component. That is all the evidence where no agent has made a claim,
/// and it does not say whose are current.
#[derive(Debug, Default)]
pub(crate) struct Traces {
    pub found: BTreeSet<NodeId>,
    pub silent: BTreeSet<NodeId>,
}

impl Traces {
    pub(crate) fn on(agent: Agent<'_>, component: &ComponentName, machines: BTreeSet<NodeId>) -> Self {
        let status = agent.node;
        let is_on = |node: &NodeId| member(status, node).is_some_and(|member| may_answer(member, status));
        let asked: Vec<NodeId> = machines.iter().copied().filter(is_on).take(ASKED_FOR_STATE_MAX).collect();

        let mut traces = Self { found: BTreeSet::new(), silent: machines };
        let request = request::HasState { component: component.clone() };
        for (node, has_state) in agent.daemon.answers(&asked, &request) {
            traces.silent.remove(&node);
            if has_state {
                traces.found.insert(node);
            }
        }
        traces
    }

    pub(crate) fn in_audience(agent: Agent<'_>, component: &ComponentName, audience: &Select) -> Self {
        let machines = audiences::members(agent.node, audience).filter(|member| !member.is_device());
        Self::on(agent, component, machines.map(|member| member.node).collect())
    }

    /// Returns the machine that has some, if all others have said that they have none.
    pub(crate) fn only_machine(&self) -> Option<NodeId> {
        if self.found.len() != 1 || !self.silent.is_empty() {
            return None;
        }
        self.found.first().copied()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use groundswell_protocol::state::{DatasetId, Position};
    use groundswell_release::sample::{node, status};

    use super::*;

    /// Returns the claim of a sample machine to a dataset of its own.
    pub(crate) fn claim_of(owner: u8) -> Claim {
        Claim {
            dataset: DatasetId(owner.into()),
            component: ComponentName::new("db").unwrap(),
            environment: "production".to_owned(),
            owner: node(owner),
            position: Position::default(),
            began_from: None,
            restored_from: None,
            is_bound: true,
            is_purged: false,
        }
    }

    #[test]
    fn owners_are_those_of_the_audience_and_of_its_environments() {
        let mut status = status(Vec::new());
        status.members[1].enrolment.class = "other".to_owned();
        status.members[2].enrolment.ring = "staging".to_owned();
        let claims = vec![
            // Its machine has been given another environment since.
            Claim { environment: "default".to_owned(), ..claim_of(0) },
            claim_of(1),
            Claim { environment: "staging".to_owned(), ..claim_of(2) },
            Claim { is_purged: true, ..claim_of(3) },
            Claim { is_bound: false, ..claim_of(4) },
            claim_of(200),
        ];
        let audience = Select {
            rings: vec!["production".to_owned()],
            classes: vec!["server".to_owned()],
            ..Select::default()
        };
        assert_eq!(
            Datasets::new(claims).owners(&status, &audience),
            Owners { within: [node(0)].into(), outside: [node(1)].into(), retired: [node(200)].into() }
        );
    }

    #[test]
    fn purged_data_has_no_owner_but_is_known() {
        let status = status(Vec::new());
        let datasets = Datasets::new(vec![Claim { is_purged: true, ..claim_of(1) }]);
        assert!(!datasets.is_owner(&node(1)));
        assert!(datasets.has_claims_for(&status, &Select::default()));
    }
}

//! Enrols machines by their ids, changes their labels, or retires them. It needs no agent.

use groundswell_api::messages::AgentStatus;
use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;

use super::departures::Departures;
use super::enrol::Enrol;
use super::environments::Survey;
use super::environments::relabel::RelabelPlan;
use super::member_list::{self, Changes, NextList, describe_own_labels, members_of};
use super::min_agent::MinAgent;
use super::namesakes::{self, Namesake};
use super::store::Store;
use super::{handover, own_voters, second_state};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::find_nodes;
use crate::operation::{Operation, Plan};
use crate::replicas::standbys;
use crate::risks::Risk;

pub struct ChangeMembers {
    /// Ids, or the names of members.
    pub machines: Vec<String>,
    pub action: Action,
    pub min_agent: MinAgent,
}

pub enum Action {
    Enrol(Box<Enrol>),
    Retire,
}

pub struct Facts {
    store: Store,
    daemon: Option<Daemon>,
    keys: Vec<AnySigner>,
    /// The newer of the directory's and the agent's.
    bundle: FleetBundle,
    names: Admitted,
    changes: Changes,
    status: Option<AgentStatus>,
    survey: Option<Survey>,
    departures: Departures,
    namesakes: Vec<Namesake>,
    accepts_lost_orders: bool,
}

pub struct MembersPlan {
    pub next: NextList,
    /// What changes besides the numbers of members.
    pub details: Vec<String>,
    pub relabel: RelabelPlan,
    /// Whether the machine of the agent that gets the list leaves.
    pub retires_agent: bool,
    risks: Vec<String>,
    notes: Vec<String>,
}

pub struct ChangedMembers {
    /// The version of the member list.
    pub census: u32,
    pub handed_over: bool,
    pub notes: Vec<String>,
}

impl Plan for MembersPlan {
    fn outline(&self) -> Outline {
        let mut outline = self.next.outline();
        outline.signs.extend_from_slice(&self.relabel.signs);
        Outline { risks: self.risks.clone(), warnings: self.notes.clone(), ..outline }
    }
}

impl Operation for ChangeMembers {
    type Facts = Facts;
    type Plan = MembersPlan;
    type Outcome = ChangedMembers;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let daemon = handover::connect(context)?;
        let store = Store::read(&context.directory)?;
        let bundle = handover::newest(daemon.as_ref(), store.bundle.clone())?;
        let nodes = find_nodes(&self.machines, &bundle, &context.directory)?;
        let keys = context.keys(RoleName::Enrol)?;

        let mut changes = Changes::default();
        match &self.action {
            Action::Enrol(enrol) => {
                changes.coming.extend(nodes.iter().map(|node| enrol.enrolment(*node, &bundle)));
            }
            Action::Retire => changes.leaving.extend(nodes),
        }
        let members = members_of(&bundle);
        let names = store.names.clone().with_names_of(&members);
        let namesakes = namesakes::gather(&changes.coming, &members, &names, daemon.as_ref())?;

        let status = self.min_agent.ask(daemon.as_ref(), context)?;
        let mut survey = None;
        // Without an agent, a later handover checks who leaves.
        let mut departures = Departures::default();
        if let (Some(daemon), Some(status)) = (&daemon, &status) {
            let survey = survey.insert(Survey::of(daemon, status.node.clone(), context)?);
            departures = Departures::gather(daemon, survey, &bundle, &changes, context);
        }
        let accepts_lost_orders = context.accepts(Risk::LostOrders);
        Ok(Facts {
            store,
            daemon,
            keys,
            bundle,
            names,
            changes,
            status,
            survey,
            departures,
            namesakes,
            accepts_lost_orders,
        })
    }

    fn plan(&self, facts: &Facts) -> Result<MembersPlan, Problem> {
        let Facts { bundle, names, changes, status, survey, .. } = facts;
        let needs_agent =
            self.min_agent.resolve_for_members(bundle, status.as_ref(), &changes.leaving, names)?;
        let next =
            member_list::plan(bundle, names, &Changes { needs_agent: Some(needs_agent), ..changes.clone() })?;

        let mut details = Vec::new();
        let mut notes = namesakes::check(&facts.namesakes)?;
        let mut relabel = RelabelPlan::default();
        if let Action::Enrol(enrol) = &self.action {
            details.extend(enrol.check_name(&changes.coming, bundle, names)?);
            if let Some(survey) = survey
                && !enrol.separate_state
            {
                second_state::check(&changes.coming, survey)?;
            }
            enrol.check_a_voter_stays(bundle, &next.census)?;
            relabel = match survey {
                Some(survey) => enrol.relabel.plan(
                    &changes.coming,
                    bundle.newest_policy(),
                    survey,
                    facts.accepts_lost_orders,
                )?,
                None => enrol.relabel.plan_without_agent(&changes.coming, &members_of(bundle))?,
            };
        }
        let risks = facts.departures.check()?;

        if bundle.census().is_some_and(|census| !census.has_own_voters()) && next.census.has_own_voters() {
            details.push(own_voters::TAKEN.to_owned());
        }
        details.extend(describe_own_labels(&changes.coming, names));
        notes.extend_from_slice(&relabel.notes);
        if let Some(survey) = survey {
            notes.extend(standbys::lost_under(&next.census, &survey.node, &survey.wording));
            notes.extend(survey.describe_closed_hosts(&changes.leaving));
        }
        let retires_agent = status.as_ref().is_some_and(|status| changes.leaving.contains(&status.node.node));
        Ok(MembersPlan { next, details, relabel, retires_agent, risks, notes })
    }

    fn apply(
        &self,
        plan: &MembersPlan,
        facts: &mut Facts,
        context: &Context,
    ) -> Result<ChangedMembers, Problem> {
        let Facts { store, daemon, keys, bundle, names, changes, survey, .. } = facts;
        store.lock()?;
        // The list is signed first, so that no release is signed again in vain for want of an enrol key.
        let signed = plan.next.sign(bundle, false, keys)?;

        let mut notes = plan.notes.clone();
        let mut commit = || store.commit(&signed, names, daemon.as_ref());
        if let (Action::Enrol(enrol), Some(daemon), Some(survey)) =
            (&self.action, daemon.as_ref(), survey.as_ref())
        {
            notes.extend(enrol.relabel.prepare(&plan.relabel, &changes.coming, survey, daemon, context)?);
            commit()?;
            notes.extend(enrol.relabel.finish(&changes.coming, survey, daemon, context));
        } else {
            commit()?;
        }
        let census = signed.census().expect("BUG: a census was just signed").version;
        Ok(ChangedMembers { census, handed_over: daemon.is_some(), notes })
    }
}

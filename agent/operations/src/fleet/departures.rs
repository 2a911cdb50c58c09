//! Refuses a member list that lacks a machine with current data. A retired machine can hand nothing over.

use std::collections::BTreeSet;

use groundswell_api::calls::request;
use groundswell_application::homes::is_bound_elsewhere;
use groundswell_application::{Fleet, Release, environment};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{MemberStatus, Status};
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_settings::variables;
use groundswell_units::formatting::truncated_join;

use super::environments::Survey;
use super::member_list::Changes;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::losses::{NAMED_MAX, bound_to, leaving_members};
use crate::members::may_answer;
use crate::risks::Risk;

/// What the machines that leave would take with them.
#[derive(Default)]
pub(super) struct Departures {
    holdings: Vec<String>,
    remedies: Vec<String>,
    /// Whether the operator gives that up.
    is_accepted: bool,
    /// Whether the fleet directory has this member list already.
    is_saved: bool,
}

/// Fails if the bundle would retire a machine that has current data, unless the operator gives that up.
pub(crate) fn check(daemon: &Daemon, bundle: &FleetBundle, context: &Context) -> Result<(), Problem> {
    let status = daemon.status()?.node;
    if context.accepts(Risk::LostData) || leaving_members(&status, bundle).is_empty() {
        return Ok(());
    }
    let survey = Survey::of(daemon, status, context)?;
    Departures::gather(daemon, &survey, bundle, &Changes::default(), context).check()?;
    Ok(())
}

impl Departures {
    /// Asks the agent's members that the bundle lacks once it has these changes.
    pub(super) fn gather(
        daemon: &Daemon,
        survey: &Survey,
        bundle: &FleetBundle,
        changes: &Changes,
        context: &Context,
    ) -> Self {
        let Survey { node: status, model: fleet, wording } = survey;
        let is_accepted = context.accepts(Risk::LostData);
        let mut staying = member_ids(bundle);
        staying.retain(|node| !changes.leaving.contains(node));
        staying.extend(changes.coming.iter().map(|machine| machine.node));

        // `swell fleet replace` may have brought a machine's data to a member, and been cut off before the agent learned of it.
        let continued: BTreeSet<NodeId> =
            staying.iter().flat_map(|node| wording.names.with_predecessors(*node)).collect();
        let mut leaving = leaving_members(status, bundle);
        leaving
            .extend(status.members.iter().filter(|member| changes.leaving.contains(&member.enrolment.node)));
        leaving.retain(|member| !continued.contains(&member.enrolment.node));
        if leaving.is_empty() {
            return Self::default();
        }

        // Nobody waits for answers that could change nothing.
        let reachable = leaving.iter().filter(|member| !is_accepted && may_answer(member, status));
        let reachable: Vec<NodeId> = reachable.map(|member| member.enrolment.node).collect();
        let answers = daemon.answers(&reachable, &request::State);

        let mut holdings = Vec::new();
        let mut remedies = Vec::new();
        for member in leaving {
            let node = member.enrolment.node;
            let views = answers.get(&node);
            let reported = views.map(|views| views.iter().map(|view| view.component.clone()).collect());
            let name = wording.names.argument(&node);
            let own = audiences::as_named(status, &environment(&member.enrolment.ring));
            let to_other = format!("--from {name} --to MACHINE{}", audiences::options(&own));
            for component in current_data(member, reported, fleet, status) {
                holdings.push(format!("{name} has the data of {component}"));
                remedies.push(if views.is_none() {
                    format!("`swell fleet replace {name}`")
                } else if bound_to(status, &node).contains(&component) {
                    format!("`swell component move {component} {to_other}`")
                } else {
                    format!(
                        "`swell snapshot export {component} FILE.tar --machine {name}` and then {}",
                        Risk::LostData
                    )
                });
            }
            for component in last_variables(&member.enrolment, fleet, &staying, status) {
                holdings.push(format!("no machine that stays has {component}"));
                remedies.push(format!(
                    "`swell fleet admit` of another machine with the labels of {name}, while that is on"
                ));
            }
            if views.is_none() {
                continue;
            }
            for removal in kept_by_removals(&member.enrolment, fleet, daemon) {
                let component = removal.component();
                let options = audiences::options(removal.audience());
                holdings.push(format!("{name} has the data that the removal of {component} has kept"));
                remedies.push(format!(
                    "`swell rollback {component}{options}` and `swell component move {component} {to_other}`"
                ));
            }
        }

        remedies.dedup();
        let is_saved = context.directory.read_bundle().is_ok_and(|saved| member_ids(&saved) == staying);
        Self { holdings, remedies, is_accepted, is_saved }
    }

    /// Fails if data would be lost without consent. Returns what the operator gives up.
    pub(super) fn check(&self) -> Result<Vec<String>, Problem> {
        let Self { holdings, remedies, .. } = self;
        if holdings.is_empty() || self.is_accepted {
            return Ok(holdings.clone());
        }
        let mut todo = format!(
            "keep it with {}; or give up what is on that machine with {}",
            truncated_join(remedies, ", ", NAMED_MAX),
            Risk::LostData
        );
        if self.is_saved {
            todo += ". The fleet bundle on disk has this retirement already: `swell fleet enrol` with the machine's id and labels \
                 undoes it";
        }
        let why = format!(
            "{}, and a retired machine hands nothing over",
            truncated_join(holdings, ", ", NAMED_MAX)
        );
        Err(Problem::refused("no machine was retired", why, todo))
    }
}

/// Returns the variables of a machine that none of those `staying` has. They are stored nowhere else.
fn last_variables<'a>(
    machine: &Enrolment,
    fleet: &'a Fleet,
    staying: &BTreeSet<NodeId>,
    status: &Status,
) -> Vec<&'a ComponentName> {
    let mut components = Vec::new();
    for component in fleet.components().filter(|component| variables::application_of(component).is_some()) {
        let releases = fleet.done(component, &Select::default());
        let own = releases.into_iter().find(|release| release.audience().selects(machine));
        let Some(release) = own.filter(|release| !release.is_removal()) else { continue };

        let mut others = status.members.iter().filter(|member| staying.contains(&member.enrolment.node));
        if !others.any(|member| release.audience().selects(&member.enrolment)) {
            components.push(component);
        }
    }
    components
}

/// Returns the removals that have left state on a machine. Its copies end before its last writes.
fn kept_by_removals<'a>(machine: &Enrolment, fleet: &'a Fleet, daemon: &Daemon) -> Vec<&'a Release> {
    let mut removals = Vec::new();
    for component in fleet.components() {
        let releases = fleet.present(component, &Select::default());
        let own = releases.into_iter().find(|release| release.audience().selects(machine));
        let Some(removal) = own.filter(|release| release.is_removal()) else { continue };

        let has_files = daemon.ask(machine.node, &request::HasFiles { component: component.clone() });
        if matches!(has_files, Ok(false)) {
            continue;
        }
        // Files without any snapshot were disposable.
        let snapshots = daemon.ask(machine.node, &request::Snapshots { component: component.clone() });
        if !snapshots.is_ok_and(|snapshots| snapshots.is_empty()) {
            removals.push(removal);
        }
    }
    removals
}

fn member_ids(bundle: &FleetBundle) -> BTreeSet<NodeId> {
    bundle.census().iter().flat_map(|census| &census.members).map(|member| member.node).collect()
}

/// Returns the components whose current data is on a member. `reported` is what it says itself, if it answers.
fn current_data(
    member: &MemberStatus,
    reported: Option<BTreeSet<ComponentName>>,
    fleet: &Fleet,
    status: &Status,
) -> BTreeSet<ComponentName> {
    let node = &member.enrolment.node;
    let mut components = expected_state(&member.enrolment, fleet, status);
    if let Some(reported) = reported {
        // Its agent.toml may leave a component out. An agent that is starting reports no state yet.
        let is_installed =
            |release: &Release| member.installed.iter().any(|own| own.rollout == release.rollout);
        components.retain(|component| fleet.releases(component).iter().any(is_installed));
        components.extend(reported);
        components.retain(|component| !is_bound_elsewhere(status, component, node));
    }
    components.extend(bound_to(status, node));
    components
}

/// Returns the components of which a machine has state that is to be copied, as far as their releases say.
pub(crate) fn expected_state(machine: &Enrolment, fleet: &Fleet, status: &Status) -> BTreeSet<ComponentName> {
    let bound = bound_to(status, &machine.node);
    let mut components = BTreeSet::new();
    for component in fleet.components() {
        let releases = fleet.present(component, &Select::default());
        let Some(release) = releases.into_iter().find(|release| release.audience().selects(machine)) else {
            continue;
        };
        let is_here = release.manifest.placement.is_none() || bound.contains(component);
        let is_copied = release.definition.state.as_ref().is_some_and(|state| state.copies > 0);
        if is_here && is_copied && !release.is_removal() {
            components.insert(component.clone());
        }
    }
    components
}

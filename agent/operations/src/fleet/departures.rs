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

use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::losses::{NAMED_MAX, bound_to, leaving_members};
use crate::members::may_answer;
use crate::risks::Risk;

/// Fails if the bundle would retire a machine that has current data, unless the operator gives that up.
pub fn check(daemon: &Daemon, bundle: &FleetBundle, context: &Context) -> Result<(), Problem> {
    if context.accepts(Risk::LostData) {
        return Ok(());
    }
    let status = daemon.status()?.node;
    let mut leaving = leaving_members(&status, bundle);
    // `swell fleet replace` has brought their data to a member, and was cut off before the agent learned of it.
    let names = context.names();
    let staying = bundle.census().map(|census| census.member_ids().nodes).unwrap_or_default();
    let replaced: BTreeSet<NodeId> = staying.iter().flat_map(|node| names.with_predecessors(*node)).collect();
    leaving.retain(|member| !replaced.contains(&member.enrolment.node));
    if leaving.is_empty() {
        return Ok(());
    }

    let fleet = model::read(Agent { daemon, node: &status })?;
    let reachable = leaving.iter().filter(|member| may_answer(member, &status));
    let reachable: Vec<NodeId> = reachable.map(|member| member.enrolment.node).collect();
    let replies = daemon.ask_each(&reachable, &request::State);

    let wording = context.wording(&status);
    let mut holdings = Vec::new();
    let mut remedies = Vec::new();
    for member in leaving {
        let node = member.enrolment.node;
        let reply = replies.iter().find(|(asked, _)| *asked == node);
        let views = reply.and_then(|(_, views)| views.as_ref().ok());
        let reported = views.map(|views| views.iter().map(|view| view.component.clone()).collect());
        let name = wording.names.argument(&node);
        let own = audiences::as_named(&status, &environment(&member.enrolment.ring));
        let to_other = format!("--from {name} --to MACHINE{}", audiences::options(&own));
        for component in current_data(member, reported, &fleet, &status) {
            holdings.push(format!("{name} has the data of {component}"));
            remedies.push(if views.is_none() {
                format!("`swell fleet replace {name}`")
            } else if bound_to(&status, &node).contains(&component) {
                format!("`swell component move {component} {to_other}`")
            } else {
                format!(
                    "`swell snapshot export {component} FILE.tar --machine {name}` and then {}",
                    Risk::LostData
                )
            });
        }
        for component in last_variables(&member.enrolment, &fleet, &staying, &status) {
            holdings.push(format!("no machine that stays has {component}"));
            remedies.push(format!(
                "`swell fleet admit` of another machine with the labels of {name}, while that is on"
            ));
        }
        if views.is_none() {
            continue;
        }
        for removal in kept_by_removals(&member.enrolment, &fleet, daemon) {
            let component = removal.component();
            let options = audiences::options(removal.audience());
            holdings.push(format!("{name} has the data that the removal of {component} has kept"));
            remedies.push(format!(
                "`swell rollback {component}{options}` and `swell component move {component} {to_other}`"
            ));
        }
    }
    if holdings.is_empty() {
        return Ok(());
    }

    remedies.dedup();
    let mut todo = format!(
        "keep it with {}; or give up what is on that machine with {}",
        truncated_join(&remedies, ", ", NAMED_MAX),
        Risk::LostData
    );
    if is_saved(bundle, context) {
        todo += ". The fleet bundle on disk has this retirement already: `swell fleet enrol` with the machine's id and labels \
                 undoes it";
    }
    let why =
        format!("{}, and a retired machine hands nothing over", truncated_join(&holdings, ", ", NAMED_MAX));
    Err(Problem::refused("no machine was retired", why, todo))
}

/// Returns the variables of a machine that none of those `staying` has. They are stored nowhere else.
fn last_variables<'a>(
    machine: &Enrolment,
    fleet: &'a Fleet,
    staying: &[NodeId],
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

fn is_saved(bundle: &FleetBundle, context: &Context) -> bool {
    let members = |bundle: &FleetBundle| bundle.census().map(|census| census.member_ids().nodes);
    context.directory.read_bundle().is_ok_and(|saved| members(&saved) == members(bundle))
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
pub fn expected_state(machine: &Enrolment, fleet: &Fleet, status: &Status) -> BTreeSet<ComponentName> {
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

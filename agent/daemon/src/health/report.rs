//! The report that a machine gives when a member asks, and how a reader uses such reports to correct its status.

use groundswell_api::calls::CopyView;
use groundswell_api::components::{ComponentState, InstanceState};
use groundswell_api::maintenance::{MaintenanceView, Outcome, Resource};
use groundswell_api::messages::AgentStatus;
use groundswell_api::network::{Notice, Route};
use groundswell_api::output::without_output;
use groundswell_api::reports::{
    ComponentReport, Figures, MachineReport, MachineResources, Period, StateReport, TroubleKind,
};
use groundswell_explain::rules::without_data;
use groundswell_measuring::kernel_files::{field, read};
use groundswell_protocol::bounds::FULL_MESH_MAX;
use groundswell_protocol::facts::BeaconInstalled;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::MemberStatus;
use groundswell_protocol::trust::placement::Resources;

use super::Observation;
use super::charts::Chart;
use super::observation::ObservedComponent;
use super::own::OwnHealth;
use super::rules::figures;
use crate::process::VERSION;

/// How many points of the last quarter of an hour a report has.
const RECENT_POINTS: u64 = 20;

/// What other parts add to the report.
pub(crate) struct MachineDetails {
    pub(crate) started_unix_ms: u64,
    pub(crate) resources: Resources,
    pub(crate) routes: Vec<Route>,
    pub(crate) receivers: Vec<String>,
    pub(crate) audit_warning: Option<String>,
    pub(crate) is_journal_failing: bool,
    pub(crate) link_notices: Vec<Notice>,
    pub(crate) backup_unix_s: Option<u64>,
}

pub(super) fn machine_report(
    own: &OwnHealth,
    observation: Observation,
    details: MachineDetails,
) -> MachineReport {
    let mut copies = observation.copies.views;
    for copy in &mut copies {
        copy.remove_output();
    }
    let components = observation.components.iter();
    MachineReport {
        node: observation.node,
        agent: VERSION.to_owned(),
        started_unix_ms: details.started_unix_ms,
        clock_ahead_ms: 0,
        components: components
            .filter_map(|observed| component_report(own, observed, observation.running_s))
            .collect(),
        warnings: warnings(&observation.maintenance, &details, &copies),
        state: Some(StateReport {
            copies,
            sends_backups: observation.copies.sends_backups,
            backup_unix_s: details.backup_unix_s,
        }),
        routes: details.routes,
        receivers: details.receivers,
        schedules: observation.schedules,
        hosts: observation.hosts,
        updates: observation.maintenance.updates,
        resources: MachineResources {
            cores: details.resources.cpu_milli / 1000,
            load_milli: load_milli(),
            memory_bytes: details.resources.memory_bytes,
            available_memory_bytes: available_memory_bytes(),
            disks: observation.maintenance.disks,
        },
    }
}

/// Returns `None` if the component has no version here.
fn component_report(
    own: &OwnHealth,
    observed: &ObservedComponent,
    running_s: u64,
) -> Option<ComponentReport> {
    let ObservedComponent { status, view, .. } = observed;
    if view.state == ComponentState::Empty {
        return None;
    }
    let slot = status.installed.trial.as_ref().or(status.installed.active.as_ref())?;

    // The task's note of a switch that has failed stays, also when the version before it runs well.
    let is_well = view.state == ComponentState::Running && observed.health() == Some(Health::Healthy);
    let probe_note = status.health.as_ref().map_or("", |report| &report.note);
    let note = if is_well { probe_note } else { view.note.as_deref().unwrap_or(probe_note) };

    let running = view.instances.iter().filter(|instance| instance.state == InstanceState::Running).count();
    Some(ComponentReport {
        component: view.component.clone(),
        // Healing may run another than the core has installed.
        version: view.version.clone().unwrap_or_else(|| slot.version.clone()),
        rollout: slot.rollout,
        is_on_trial: status.installed.trial.is_some(),
        state: view.state,
        health: observed.health(),
        note: without_output(note),
        instances: running.try_into().unwrap_or(u16::MAX),
        restarts: view.instances.iter().fold(0, |sum, instance| sum.saturating_add(instance.restarts)),
        traits: observed.traits.clone(),
        figures: observed.own_condition().map(figures).unwrap_or_default(),
        recent: own.chart(&view.component).map(|chart| recent_traffic(chart, running_s)).unwrap_or_default(),
        unwatched: observed.own_condition().and_then(without_data),
    })
}

/// Returns the requests and errors of the last quarter of an hour, from the first point that has requests on.
fn recent_traffic(chart: &Chart, running_s: u64) -> Vec<Figures> {
    let points = chart.points(Period::QuarterHour, RECENT_POINTS, running_s);
    let measured = points.into_iter().skip_while(|point| point.requests.is_none());
    measured
        .map(|point| Figures { requests: point.requests, errors: point.errors, ..Figures::default() })
        .collect()
}

/// Words what is amiss on this machine without being a trouble.
fn warnings(maintenance: &MaintenanceView, details: &MachineDetails, copies: &[CopyView]) -> Vec<String> {
    let mut warnings = Vec::from_iter(details.audit_warning.clone());
    if details.is_journal_failing {
        warnings.push("its journal cannot be written, so it signs nothing: check its disk".to_owned());
    }
    for warning in maintenance.warnings.iter().filter(|warning| warning.of == Resource::Token) {
        warnings.push(format!("{}: {}", warning.what, warning.todo));
    }
    for notice in &details.link_notices {
        warnings.push(format!("{}: {}", notice.what, notice.todo));
    }
    for job in &maintenance.jobs {
        if let Some(run) = job.runs.first()
            && run.outcome != Outcome::Ok
        {
            warnings.push(format!(
                "its job {} has {}: `swell maintenance list` there says why",
                job.name,
                run.outcome.as_str()
            ));
        }
    }
    for copy in copies {
        if copy.is_failing
            && let Some(problem) = &copy.problem
        {
            warnings.push(format!("the state of {} is not copied: {problem}", copy.component));
        }
    }
    warnings
}

/// Returns the load of the last minute in thousandths. The kernel prints it with two decimals.
fn load_milli() -> Option<u64> {
    let hundredths: u64 = read("/proc/loadavg").split(' ').next()?.replace('.', "").parse().ok()?;
    Some(hundredths * 10)
}

fn available_memory_bytes() -> Option<u64> {
    field(&read("/proc/meminfo"), "MemAvailable:").map(|kib| kib << 10)
}

/// Overrides what members' beacons say with their reports and troubles. A beacon may be minutes old, and lists only
/// some of many components.
pub(crate) fn correct_beacons(status: &mut AgentStatus) {
    let AgentStatus { node, health, .. } = status;
    for report in &health.reports {
        let Some(member) = find_member(&mut node.members, report.node) else { continue };
        let as_in_beacon = |component: &ComponentReport| BeaconInstalled {
            rollout: component.rollout,
            healthy: component.is_ready(),
        };
        member.installed = report.components.iter().map(as_in_beacon).collect();
    }

    for trouble in health.troubles.iter().filter(|trouble| trouble.kind == TroubleKind::Unhealthy) {
        let Some(member) = find_member(&mut node.members, trouble.node) else { continue };
        for release in
            node.rollouts.iter().filter(|release| Some(&release.component) == trouble.component.as_ref())
        {
            for installed in
                member.installed.iter_mut().filter(|installed| installed.rollout == release.rollout)
            {
                installed.healthy = false;
            }
        }
    }
}

/// Takes the versions of agents from their reports. The core knows only what a member ran when they were last linked.
pub(crate) fn correct_versions(status: &mut AgentStatus) {
    let AgentStatus { node, health, .. } = status;
    let always_on = node.members.iter().filter(|member| !member.enrolment.is_device());
    let is_full_mesh = always_on.count() <= FULL_MESH_MAX;
    for member in &mut node.members {
        let id = member.enrolment.node;
        let is_first_hand = id == node.node || (member.linked && member.agent.is_some());
        if is_first_hand {
            continue;
        }
        if let Some(report) = health.report_of(&id) {
            member.agent = report.agent.parse().ok();
        } else if !is_full_mesh && !member.enrolment.is_device() {
            // A former neighbour may have been upgraded or rolled back since, and need never link again.
            member.agent = None;
        }
    }
}

fn find_member(members: &mut [MemberStatus], node: NodeId) -> Option<&mut MemberStatus> {
    let index = members.binary_search_by_key(&node, |member| member.enrolment.node).ok()?;
    members.get_mut(index)
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample::{fleet, large_fleet};
    use groundswell_protocol::version::AgentVersion;

    use super::*;

    const OLD: Option<AgentVersion> = Some(AgentVersion::PREVIOUS);
    const NEW: Option<AgentVersion> = Some(AgentVersion::OWN);

    #[test]
    fn in_a_large_fleet_no_version_outlasts_its_link_or_report() {
        let mut status = large_fleet();
        // It was never linked; it was rolled back; it was upgraded; it is linked; it has sent no report.
        let known = [(50, None), (51, NEW), (52, OLD), (53, OLD), (99, OLD)];
        for (index, agent) in known {
            status.node.members[index].agent = agent;
            status.node.members[index].linked = index == 53;
        }
        for index in [50, 51] {
            status.health.reports[index].agent = AgentVersion::PREVIOUS.to_string();
        }

        correct_versions(&mut status);
        assert_eq!(known.map(|(index, _)| status.node.members[index].agent), [OLD, OLD, NEW, OLD, None]);
    }

    #[test]
    fn in_a_full_mesh_a_machine_that_is_off_keeps_its_version() {
        let mut status = fleet();
        status.health.reports.pop();
        status.node.members[4].linked = false;
        status.node.members[4].agent = OLD;
        correct_versions(&mut status);
        assert_eq!(status.node.members[4].agent, OLD);
    }
}

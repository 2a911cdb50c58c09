//! One machine: its components, resources, links and warnings.

use groundswell_api::reports::MachineReport;
use groundswell_explain::devices::describe_link;
use groundswell_explain::health::components::Installation;
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::health::resources;
use groundswell_explain::model::{FleetModel, MachineDetail};
use groundswell_explain::{Severity, behind, replicas};
use groundswell_protocol::node::status::MemberStatus;
use groundswell_units::formatting::span;
use maud::{Html, html};

use super::attention::{buttons, installation_table, items};
use super::parts::{ROWS, cell, notice, titled_table};
use super::{Address, Details, Sections, View};

/// Fewer digits of an id could be a name.
const PREFIX_MIN: usize = 6;

fn find<'a>(view: &View<'a>, name: &str) -> Option<&'a MemberStatus> {
    let members = &view.snapshot.agent.node.members;
    let wanted = name.trim().to_lowercase();
    let has_name = |member: &&MemberStatus| {
        view.wording
            .names
            .name(&member.enrolment.node)
            .is_some_and(|known| known.eq_ignore_ascii_case(&wanted))
    };
    let has_id = |member: &&MemberStatus| {
        wanted.len() >= PREFIX_MIN && member.enrolment.node.to_string().starts_with(&wanted)
    };
    members.iter().find(has_name).or_else(|| members.iter().find(has_id))
}

pub(super) fn sections(
    view: &View<'_>,
    address: &Address,
    fleet: &FleetModel<'_>,
    details: &Details,
) -> Option<(String, Sections)> {
    let member = find(view, &address.name)?;
    let node = member.enrolment.node;
    let name = view.wording.machine(&node);
    let machine = fleet.machine(node);
    let heading = html! {
        h1 { (name) }
        p.soft { "Id " (node.short()) @for (key, value) in &machine.labels { ", " (key) " " (value) } "." }
    };
    let sections = vec![
        ("heading", heading),
        ("attention", warnings(view, fleet, details, member, &machine)),
        ("components", components(view, member, &fleet.without_accessories(&machine.installations))),
        ("resources", html! { @if let Some(report) = machine.report { (resource_list(view, report)) } }),
        ("links", html! { @if let Some(report) = machine.report { (links(view, report)) } }),
    ];
    Some((name, sections))
}

fn is_drained(view: &View<'_>, member: &MemberStatus) -> bool {
    replicas::drained(&view.snapshot.agent.node.placement).any(|(node, _)| node == member.enrolment.node)
}

fn warnings(
    view: &View<'_>,
    fleet: &FleetModel<'_>,
    details: &Details,
    member: &MemberStatus,
    machine: &MachineDetail<'_>,
) -> Html {
    let mut lacking = fleet.only_behind();
    lacking.retain(|release| release.node == member.enrolment.node);
    html! {
        (items(view, machine.attention.iter().copied(), &details.last_lines))
        @if let Some(report) = machine.report {
            @for warning in &report.warnings { (notice(Severity::Warn, warning)) }
        }
        @for release in lacking { (notice(Severity::Plain, &format!("It {}.", behind::cause(release)))) }
        @if is_drained(view, member) { (notice(Severity::Plain, "It is drained, and takes no replicas.")) }
        @if machine.report.is_none() { (notice(Severity::Plain, &describe_missing_report(member))) }
    }
}

fn describe_missing_report(member: &MemberStatus) -> String {
    let heard = member
        .silent_ms
        .map_or_else(|| "never".to_owned(), |ms| format!("{} ago", span(ms / 10_000 * 10_000)));
    let state = describe_link(member).map(|state| format!(" ({state})")).unwrap_or_default();
    format!("It has sent no report{state}. This is what it told when it was last heard: {heard}.")
}

fn components(view: &View<'_>, member: &MemberStatus, installations: &[Installation<'_>]) -> Html {
    let machine = view.wording.names.argument(&member.enrolment.node);
    let drain = if is_drained(view, member) { Verb::Undrain } else { Verb::Drain };
    let operations = [
        Operation::new(drain).on(&machine),
        Operation::new(Verb::Clean).on(&machine),
        Operation::new(Verb::Silence).on(&machine).with("1h"),
    ];
    let link =
        |installation: &Installation<'_>| view.component_link(installation.component, &member.enrolment.ring);
    html! {
        h2 { "Components" }
        @if installations.is_empty() { p.soft { "None is known." } }
        @else { (installation_table(view, "Component", installations, link)) }
        @if !member.enrolment.is_device() { (buttons(view, &operations)) }
    }
}

fn resource_list(view: &View<'_>, report: &MachineReport) -> Html {
    html! {
        h2 { "Resources" }
        dl.facts {
            @for (label, line) in resources::describe(report) { dt { (label) } dd { (line) } }
            dt { "Agent" } dd { (resources::describe_agent(report, view.wording.now)) }
        }
    }
}

fn links(view: &View<'_>, report: &MachineReport) -> Html {
    let mut routes: Vec<_> = report.routes.iter().collect();
    routes.sort_by_cached_key(|route| view.wording.machine(&route.node));
    titled_table(
        "Links",
        &["With", "How"],
        routes.into_iter().take(ROWS).map(|route| [view.machine_link(&route.node), cell(route.to_string())]),
    )
}

//! One machine: its components, resources, links and warnings.

use groundswell_api::reports::MachineReport;
use groundswell_explain::devices::describe_link;
use groundswell_explain::health::attention::only_behind;
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::health::resources;
use groundswell_explain::{behind, replicas};
use groundswell_protocol::node::status::MemberStatus;
use groundswell_units::formatting::{span, when};
use maud::{Markup, html};

use super::attention::{Health, buttons, installation_table, items};
use super::parts::{ROWS, Tone, cell, notice, titled};
use super::{Address, Sections, View};

/// Fewer digits of an id could be a name.
const PREFIX_MIN: usize = 6;

fn find<'a>(view: &View<'a>, name: &str) -> Option<&'a MemberStatus> {
    let members = &view.snapshot.agent.node.members;
    let wanted = name.trim().to_lowercase();
    let has_name = |one: &&MemberStatus| {
        view.wording.names.name(&one.enrolment.node).is_some_and(|own| own.eq_ignore_ascii_case(&wanted))
    };
    let has_id = |one: &&MemberStatus| {
        wanted.len() >= PREFIX_MIN && one.enrolment.node.to_string().starts_with(&wanted)
    };
    members.iter().find(has_name).or_else(|| members.iter().find(has_id))
}

pub(super) fn sections(
    view: &View<'_>,
    address: &Address,
    health: &Health<'_>,
) -> Option<(String, Sections)> {
    let agent = &view.snapshot.agent;
    let member = find(view, &address.name)?;
    let node = member.enrolment.node;
    let enrolment = &member.enrolment;
    let name = view.wording.machine(&node);
    let report = agent.health.report_of(&node);
    let labels = [("zone", &enrolment.zone), ("ring", &enrolment.ring), ("class", &enrolment.class)];
    let heading = html! {
        h1 { (name) }
        p.soft { "Id " (node.short()) @for (key, value) in labels { @if !value.is_empty() { ", " (key) " " (value) } } "." }
    };
    let is_drained = replicas::drained(&agent.node.placement).any(|(drained, _)| drained == node);
    let warnings = html! {
        (items(view, health.items.iter().filter(|item| item.machines.contains(&node))))
        @for warning in report.iter().flat_map(|report| &report.warnings) { (notice(Tone::Warn, warning)) }
        @for one in only_behind(&agent.node, &health.items).into_iter().filter(|one| one.node == node) { (notice(Tone::Plain, &format!("It {}.", behind::cause(one)))) }
        @if is_drained { (notice(Tone::Plain, "It is drained, and takes no replicas.")) }
        @if report.is_none() {
            @let heard = member.silent_ms.map_or_else(|| "never".to_owned(), |ms| format!("{} ago", span(ms / 10_000 * 10_000)));
            @let state = describe_link(member).map(|state| format!(" ({state})")).unwrap_or_default();
            (notice(Tone::Plain, &format!("It has sent no report{state}. This is what it told when it was last heard: {heard}.")))
        }
    };
    let mut own: Vec<_> = health.installations.iter().filter(|one| one.node() == node).collect();
    own.sort_by_key(|one| one.standing);
    let on = |verb| Operation::new(verb).on(&view.wording.names.argument(&node));
    let operations = [
        on(if is_drained { Verb::Undrain } else { Verb::Drain }),
        on(Verb::Clean),
        on(Verb::Silence).with("1h"),
    ];
    let components = html! {
        h2 { "Components" }
        @if own.is_empty() { p.soft { "None is known." } }
        @else { (installation_table(view, "Component", &own, |one| view.component_link(one.component))) }
        @if !enrolment.is_device() { (buttons(view, &operations)) }
    };
    let sections = vec![
        ("heading", heading),
        ("attention", warnings),
        ("components", components),
        ("resources", html! { @if let Some(report) = report { (resource_list(view, report)) } }),
        ("links", html! { @if let Some(report) = report { (links(view, report)) } }),
    ];
    Some((name, sections))
}

fn resource_list(view: &View<'_>, report: &MachineReport) -> Markup {
    let started = report.started_unix_ms.saturating_add_signed(report.clock_ahead_ms.saturating_neg()) / 1000;
    html! {
        h2 { "Resources" }
        dl.facts {
            @for (label, line) in resources::describe(report) { dt { (label) } dd { (line) } }
            dt { "Agent" } dd { (report.agent) ", started " (when(started, view.wording.now)) }
        }
    }
}

fn links(view: &View<'_>, report: &MachineReport) -> Markup {
    let mut routes: Vec<_> = report.routes.iter().collect();
    routes.sort_by_cached_key(|route| view.wording.machine(&route.node));
    titled(
        "Links",
        &["With", "How"],
        routes.into_iter().take(ROWS).map(|route| [view.machine_link(&route.node), cell(route.to_string())]),
    )
}

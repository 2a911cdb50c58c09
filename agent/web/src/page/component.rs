//! One application or component in one environment: its processes, state and machines, its last lines, its figures over
//! time, its settings and its history.

use std::cmp::Reverse;

use groundswell_api::reports::{Figures, Period};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::settings::SettingsView;
use groundswell_explain::health::components::Installation;
use groundswell_explain::health::environment_of;
use groundswell_explain::health::last_lines::LastLines;
use groundswell_explain::health::operation::Operation;
use groundswell_explain::health::resources::correct_time;
use groundswell_explain::model::releases::is_accessory;
use groundswell_explain::model::{ComponentDetail, FleetModel};
use groundswell_explain::{Severity, environments, replicas, stops};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use maud::{Html, html};

use super::attention::{installation_table, items, printed, row_table, short_buttons};
use super::parts::{badge, cell, ending_badge, notice, pager, sentence, shown, table, tabs, titled_table};
use super::trends::{self, Mark};
use super::{Address, Details, Mode, Sections, View};

const MACHINES_SHOWN: usize = 6;
const PROCESSES_PRINTED: usize = 2;
const LINES_PRINTED: usize = 5;
const RELEASES_SHOWN: usize = 4;
const MARKS_MAX: usize = 6;
const ENTRIES_SHOWN: usize = 40;
const FILES_SHOWN: usize = 12;
const FILE_BYTES_SHOWN: usize = 16 << 10;

/// What the page is about.
struct Subject<'a> {
    view: &'a View<'a>,
    address: &'a Address,
    name: ComponentName,
    /// It is empty for replicas that may be in several, and for what is installed nowhere.
    environment: &'a str,
    component: ComponentDetail<'a>,
}

impl Subject<'_> {
    fn has_machine(&self, node: &NodeId) -> bool {
        self.environment.is_empty()
            || environment_of(&self.view.snapshot.agent.node, node) == self.environment
    }

    fn is_within(&self, audience: &Select) -> bool {
        environments::includes(audience, self.environment)
    }
}

pub(super) fn sections(
    view: &View<'_>,
    address: &Address,
    fleet: &FleetModel<'_>,
    details: &Details,
) -> Option<(String, Sections)> {
    let name = address.component()?;
    let everywhere = fleet.component(name.as_str())?;
    let environment = address.ring.as_deref().unwrap_or_default();
    let choice = environment_tabs(&name, environment, &everywhere);
    let subject =
        Subject { view, address, name, environment, component: fleet.within(everywhere, environment) };

    let Subject { name, component, .. } = &subject;
    let is_named = !environment.is_empty() && environments::are_named(&fleet.agent.node);
    let title = if is_named { format!("{name} in {environment}") } else { name.to_string() };
    // A command that names an application reaches all its processes.
    let own_rows = component.rows.iter().filter(|row| row.component == *name);
    let operations: Vec<Operation> = own_rows.flat_map(|row| row.operations(fleet.rows())).collect();
    let heading = html! {
        div.title { h1 { (title) } (short_buttons(view, &operations)) }
        (choice)
        @if let Some(application) = component.report.and_then(|report| report.traits.application.as_ref()) {
            p.soft { "A process of " (view.component_link(application, environment)) "." }
        }
    };
    let facts =
        html! { @for row in &component.applications { (super::applications::details(view, row, fleet)) } };
    let mut hosts = Vec::from_iter(component.applications.iter().flat_map(|row| &row.hosts));
    hosts.retain(|host| component.rows.iter().any(|row| row.component == host.component));

    let sections = vec![
        ("heading", heading),
        ("attention", items(view, component.attention.iter().copied(), &details.last_lines)),
        ("summary-table", processes(&subject)),
        ("details", facts),
        ("machines", machines(&subject)),
        ("charts", charts(&subject, details)),
        ("output", output(&subject, &details.last_lines)),
        ("hosts", super::hosts::table(hosts)),
        ("schedules", super::schedules::table(view, name, environment)),
        ("releases", releases(&subject)),
        ("files", files(&subject, details)),
        ("entries", history(&subject, details)),
    ];
    Some((title, sections))
}

fn environment_tabs(name: &ComponentName, shown: &str, component: &ComponentDetail<'_>) -> Html {
    let environments = component.environments();
    if environments.len() < 2 {
        return html! {};
    }
    let tab = |environment: &str| {
        let text = html! {
            @if environment.is_empty() { "any environment" } @else { (environment) }
            @if !component.is_well_in(environment) { " " (badge(Severity::Warn, "problem")) }
        };
        let address = Address { ring: Some(environment.to_owned()), ..Address::named(name) };
        (address.href("component"), text, environment == shown)
    };
    tabs("Environment", environments.into_iter().map(tab))
}

fn processes(subject: &Subject<'_>) -> Html {
    let Subject { view, name, component, .. } = subject;
    let agent = &view.snapshot.agent;
    let groups = agent.node.placement.groups.iter();
    let groups = groups.filter(|group| group.component == *name && subject.is_within(&group.audience));
    html! {
        @if !component.rows.is_empty() { (row_table(view, component.rows.iter().copied())) }
        @for group in groups.filter(|group| group.wanted != 1 || group.rules.min != group.rules.max) {
            p.soft {
                "Replicas of " (replicas::name(group)) ": "
                (replicas::describe_reported_machines(group, &agent.health, view.wording)) ". "
                (replicas::describe_number(group))
            }
        }
    }
}

/// Shows the machines that fare worst, or all if the address has a first row.
fn machines(subject: &Subject<'_>) -> Html {
    let Subject { view, address, component, .. } = subject;
    let has_several = component.has_several_processes();
    let place = |installation: &Installation<'_>| {
        html! {
            (view.machine_link(&installation.node()))
            @if has_several { " " span.soft { (installation.component.as_str()) } }
        }
    };
    let total = component.installations.len();
    let rows = if address.from.is_some() { shown(address, total) } else { 0..total.min(MACHINES_SHOWN) };
    let all = Address { from: Some(0), ..Address::clone(address) };
    html! {
        h2 { "Machines" }
        (installation_table(view, "Machine", &component.installations[rows], place))
        @if address.from.is_some() {
            (pager(view, address, "component", total))
        } @else if total > MACHINES_SHOWN {
            p { span.soft { "Those that fare worst come first. " } (view.link(&all.href("component"), format!("Show all {total}"))) }
        }
        @if let Some(rules) = component.report.and_then(|report| report.unwatched.as_ref()) {
            (notice(Severity::Plain, &format!("Not watched: {rules}.")))
        }
    }
}

fn output(subject: &Subject<'_>, last_lines: &LastLines) -> Html {
    let Subject { view, name, environment, component, .. } = subject;
    let sources = component.sources();
    if view.mode < Mode::Admin || sources.is_empty() {
        return html! {};
    }
    let read: Vec<_> = sources.iter().filter_map(|source| last_lines.get_key_value(source)).collect();
    html! {
        div.title {
            h2 { "Last lines" }
            (view.link(&Address::within(name, environment).href("logs"), "Search and follow the logs"))
        }
        @if read.is_empty() { p.soft { "None have come." } }
        div.beside {
            @for (source, lines) in read.into_iter().take(PROCESSES_PRINTED) {
                div { (printed(view, source, &lines[lines.len().saturating_sub(LINES_PRINTED)..])) }
            }
        }
    }
}

fn charts(subject: &Subject<'_>, details: &Details) -> Html {
    let Subject { view, address, name, component, .. } = subject;
    let pasts = details.pasts.iter().filter(|(node, _)| subject.has_machine(node));
    let series: Vec<_> = pasts.map(|(_, past)| &past.points[..]).collect();
    let points = Figures::total_series(&series);

    let settings = component.report.map_or(&[][..], |report| &report.traits.settings);
    let records = view.snapshot.records.iter().filter(|record| subject.is_within(&record.select));
    let releases = records.filter(|record| record.component == *name || settings.contains(&record.component));
    let marks = releases.filter_map(|record| release_mark(view, record, address.period));
    let mut marks: Vec<Mark> = marks.take(MARKS_MAX).collect();
    marks.reverse();
    let periods = Period::ALL.map(|period| {
        let href = Address { period, ..Address::clone(address) }.href("component");
        (href, cell(period.to_string()), period == address.period)
    });
    html! {
        div.title { h2 { "Over time" } (tabs("Period", periods)) }
        (trends::large(&points, address.period, &marks))
    }
}

/// Returns the mark of a release that began within the charts' period.
fn release_mark(view: &View<'_>, record: &RolloutRecord, period: Period) -> Option<Mark> {
    let began = record.began_unix_ms?;
    let age_s = view.snapshot.agent.now_unix_ms.checked_sub(began)? / 1000;
    if age_s >= period.seconds() {
        return None;
    }
    let time = view.wording.time_of_day(began / 1000);
    Some(Mark { label: format!("{} {} at {time}", record.component, record.version), age_s })
}

fn files(subject: &Subject<'_>, details: &Details) -> Html {
    let Subject { view, name, environment, .. } = subject;
    if is_accessory(name) {
        return html! { p.soft { "Their values are never shown here. " code { "swell env list" } " has an application's variables." } };
    }
    let asked = &view.snapshot.agent.node.node;
    if !details.settings.is_empty() && !subject.has_machine(asked) {
        return html! {
            p.soft { "The files of its settings are not shown, since " (view.machine_link(asked)) " is not in " (environment) "." }
        };
    }
    html! { @for (name, files) in &details.settings { (settings_files(name, files)) } }
}

/// Shows the files as they were released, so without any secret's value, and not at all if they were encrypted.
fn settings_files(name: &ComponentName, settings: &SettingsView) -> Html {
    html! {
        details.part {
            summary { "Files of " (name.as_str()) " " (settings.version) }
            @if settings.encrypted { p.soft { "They were released encrypted, and are not shown." } } @else {
                @for file in settings.files.iter().take(FILES_SHOWN) {
                    div.soft { (file.path) }
                    @if let Some(text) = file_text(&file.base64) {
                        pre tabindex="0" { (text) }
                    } @else {
                        p.soft { "It is too large, or is not text." }
                    }
                }
                @if settings.files.len() > FILES_SHOWN { p.soft { "And " (settings.files.len() - FILES_SHOWN) " more." } }
            }
        }
    }
}

fn file_text(base64: &str) -> Option<String> {
    let bytes = data_encoding::BASE64.decode(base64.as_bytes()).ok()?;
    if bytes.len() > FILE_BYTES_SHOWN {
        return None;
    }
    String::from_utf8(bytes).ok()
}

fn releases(subject: &Subject<'_>) -> Html {
    let view = subject.view;
    let records = view.snapshot.records.iter();
    let records =
        records.filter(|record| record.component == subject.name && subject.is_within(&record.select));
    let rows = records.take(RELEASES_SHOWN).map(|record| {
        [
            view.rollout_link(record.rollout, &record.version),
            ending_badge(record.ending, "in progress"),
            cell(environments::describe_audience(&record.select, &view.snapshot.agent.node)),
            cell(record.began_unix_ms.map(|began| view.time(began)).unwrap_or_default()),
            cell(view.stored_text(stops::recorded_reason(record).unwrap_or(&record.note))),
        ]
    });
    titled_table("Latest releases", &["Version", "State", "For", "Began", "Why, or note"], rows)
}

struct HistoryLine<'a> {
    unix_ms: u64,
    machine: &'a NodeId,
    what: &'a str,
}

/// Shows what each machine has done, and the orders that went through this agent.
fn history(subject: &Subject<'_>, details: &Details) -> Html {
    let Subject { view, name, .. } = subject;
    let mut lines = Vec::new();
    for (node, past) in details.pasts.iter().filter(|(node, _)| subject.has_machine(node)) {
        let report = view.snapshot.agent.health.report_of(node);
        for entry in &past.history {
            let unix_ms = report.map_or(entry.unix_ms, |report| correct_time(report, entry.unix_ms));
            lines.push(HistoryLine { unix_ms, machine: node, what: &entry.what });
        }
    }
    let asked = &view.snapshot.agent.node.node;
    for entry in view.snapshot.entries.iter() {
        if entry.component.as_ref() == Some(name) && entry.is_order() {
            lines.push(HistoryLine { unix_ms: entry.unix_ms, machine: asked, what: &entry.what });
        }
    }
    if lines.is_empty() {
        return html! {};
    }
    lines.sort_by_key(|line| Reverse(line.unix_ms));

    let rows = lines.iter().take(ENTRIES_SHOWN).map(|line| {
        [
            cell(view.time(line.unix_ms)),
            view.machine_link(line.machine),
            sentence(&view.stored_text(line.what)),
        ]
    });
    html! {
        details.part { summary { "What its machines have done" } (table("History", &["Time", "Machine", "What"], rows)) }
    }
}

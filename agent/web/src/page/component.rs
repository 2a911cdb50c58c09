//! One component or application: its processes, machines and versions, its last lines, its figures over time, its settings and its history.

use std::cmp::Reverse;

use groundswell_api::reports::{Figures, Period};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::settings::SettingsView;
use groundswell_explain::health::components::Installation;
use groundswell_explain::health::last_lines::{LastLines, Source};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::health::resources::correct_time;
use groundswell_explain::model::applications::ApplicationRow;
use groundswell_explain::model::{ComponentDetail, FleetModel};
use groundswell_explain::{Severity, environments, replicas, stops};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::rollback::without_sequence;
use maud::{Html, html};

use super::attention::{buttons, installation_table, items, printed, row_table};
use super::parts::{cell, ending_badge, notice, pager, sentence, shown, titled_table};
use super::trends::{self, Mark};
use super::{Address, Details, Mode, Sections, View};

const RELEASES_SHOWN: usize = 10;
const MARKS_MAX: usize = 12;
const ENTRIES_SHOWN: usize = 40;
const FILES_SHOWN: usize = 12;
const FILE_BYTES_SHOWN: usize = 16 << 10;

pub(super) fn sections(
    view: &View<'_>,
    address: &Address,
    fleet: &FleetModel<'_>,
    details: &Details,
) -> Option<(String, Sections)> {
    let agent = &view.snapshot.agent;
    let name = address.component()?;
    let component = fleet.component(name.as_str())?;
    let has_several = component.has_several_processes();
    let sources = component.sources();
    let ComponentDetail { attention, applications, rows, installations, report } = component;
    let settings = report.map_or(&[][..], |report| &report.traits.settings);
    // A command that names an application reaches all its processes.
    let own_rows = rows.iter().filter(|row| row.component == name);
    let mut operations: Vec<Operation> = own_rows.flat_map(|row| row.operations(fleet.rows())).collect();
    operations.extend(settings_rollbacks(&applications, fleet));
    let groups = agent.node.placement.groups.iter().filter(|group| group.component == name);

    let summary = html! {
        @if let Some(application) = report.and_then(|report| report.traits.application.as_ref()) {
            p.soft { "A process of " (view.component_link(application)) "." }
        }
        @if has_several { h2 { "Processes" } }
        @if !rows.is_empty() { (row_table(view, rows.iter().copied())) }
        @for group in groups {
            p.soft {
                "Replicas of " (replicas::name(group)) ": "
                (replicas::describe_reported_machines(group, &agent.health, view.wording)) ". "
                (replicas::describe_number(group))
            }
            @if let Some(standbys) = replicas::describe_standbys(group, view.wording) {
                p.soft { "Standbys for " (standbys) "." }
            }
        }
        (buttons(view, &operations))
    };
    let page = &installations[shown(address, installations.len())];
    let place = |installation: &Installation<'_>| {
        html! {
            (view.machine_link(&installation.node()))
            @if has_several { " " span.soft { (installation.component.as_str()) } }
        }
    };
    let machines = html! {
        h2 { "Machines" }
        (installation_table(view, "Machine", page, place))
        (pager(view, address, "component", installations.len()))
        @if let Some(rules) = report.and_then(|report| report.unwatched.as_ref()) {
            (notice(Severity::Plain, &format!("Not watched: {rules}.")))
        }
    };

    let sections = vec![
        ("heading", html! { h1 { (name.as_str()) } }),
        ("attention", items(view, attention.into_iter(), &details.last_lines)),
        ("details", super::applications::details(view, &applications)),
        ("summary-table", summary),
        ("output", output(view, &name, &sources, &details.last_lines)),
        ("charts", charts(view, address, &name, settings, details)),
        ("machines", machines),
        ("hosts", super::hosts::table(view, |host| rows.iter().any(|row| row.component == host.component))),
        ("schedules", super::schedules::table(view, &name)),
        ("files", html! { @for (name, files) in &details.settings { (settings_files(name, files)) } }),
        ("releases", releases(view, &name)),
        ("entries", history(view, &name, details)),
    ];
    Some((name.to_string(), sections))
}

fn output(view: &View<'_>, name: &ComponentName, sources: &[Source], last_lines: &LastLines) -> Html {
    if view.mode < Mode::Admin || sources.is_empty() {
        return html! {};
    }
    html! {
        h2 { "Logs" }
        @for source in sources {
            @if let Some(lines) = last_lines.get(source) { (printed(view, source, lines)) }
        }
        p { (view.link(&Address::named(name).href("logs"), "Read, search and follow the logs of all machines")) }
    }
}

fn charts(
    view: &View<'_>,
    address: &Address,
    name: &ComponentName,
    settings: &[ComponentName],
    details: &Details,
) -> Html {
    let series: Vec<_> = details.pasts.iter().map(|(_, past)| &past.points[..]).collect();
    let points = Figures::total_series(&series);

    let records = view.snapshot.records.iter();
    let releases = records.filter(|record| record.component == *name || settings.contains(&record.component));
    let marks = releases.filter_map(|record| release_mark(view, record, address.period));
    let mut marks: Vec<Mark> = marks.take(MARKS_MAX).collect();
    marks.reverse();
    html! {
        h2 { "Over time" }
        nav.periods aria-label="Period" {
            @for period in Period::ALL {
                a href=(Address { period, ..Address::named(name) }.href("component")) aria-current=[(period == address.period).then_some("true")] {
                    (period.to_string())
                }
            }
        }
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

fn settings_rollbacks(applications: &[&ApplicationRow], fleet: &FleetModel<'_>) -> Vec<Operation> {
    let settings = applications.iter().flat_map(|application| &application.settings);
    let operations = settings.flat_map(|row| row.operations(fleet.rows()));
    operations.filter(|operation| operation.verb == Verb::Rollback).collect()
}

/// Shows the files as they were released, so without any secret's value, and not at all if they were encrypted.
fn settings_files(name: &ComponentName, settings: &SettingsView) -> Html {
    html! {
        h2 { "Files of " (name.as_str()) " " (settings.version) }
        @if settings.encrypted { p.soft { "They were released encrypted, and are not shown." } } @else {
            @for file in settings.files.iter().take(FILES_SHOWN) {
                details open[settings.files.len() <= 3] {
                    summary { (file.path) }
                    @if let Some(text) = file_text(&file.base64) {
                        pre tabindex="0" { (text) }
                    } @else {
                        p.soft { "It is too large, or is not text." }
                    }
                }
            }
            @if settings.files.len() > FILES_SHOWN { p.soft { "And " (settings.files.len() - FILES_SHOWN) " more." } }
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

fn releases(view: &View<'_>, name: &ComponentName) -> Html {
    let records =
        view.snapshot.records.iter().filter(|record| record.component == *name).take(RELEASES_SHOWN);
    let rows = records.map(|record| {
        let note = view
            .wording
            .names
            .add_names(stops::recorded_reason(record).unwrap_or(&without_sequence(&record.note)));
        let began = record.began_unix_ms.map(|began| view.time(began)).unwrap_or_default();
        [
            view.rollout_link(record.rollout, &record.version),
            ending_badge(record.ending, "in progress"),
            cell(environments::describe_audience(&record.select, &view.snapshot.agent.node)),
            cell(began),
            cell(note),
        ]
    });
    titled_table("Releases", &["Version", "State", "For", "Began", "Why, or note"], rows)
}

struct HistoryLine<'a> {
    unix_ms: u64,
    /// The machine that did it, or `None` for an order.
    machine: Option<&'a NodeId>,
    what: &'a str,
}

/// Shows what each machine has done, and the orders that went through this agent.
fn history(view: &View<'_>, name: &ComponentName, details: &Details) -> Html {
    let mut lines = Vec::new();
    for (node, past) in details.pasts.iter() {
        let report = view.snapshot.agent.health.report_of(node);
        for entry in &past.history {
            let unix_ms = report.map_or(entry.unix_ms, |report| correct_time(report, entry.unix_ms));
            lines.push(HistoryLine { unix_ms, machine: Some(node), what: &entry.what });
        }
    }
    for entry in view.snapshot.entries.iter() {
        if entry.component.as_ref() == Some(name) && entry.is_order() {
            lines.push(HistoryLine { unix_ms: entry.unix_ms, machine: None, what: &entry.what });
        }
    }
    lines.sort_by_key(|line| Reverse(line.unix_ms));

    let rows = lines.iter().take(ENTRIES_SHOWN).map(|line| {
        [
            cell(view.time(line.unix_ms)),
            html! { @if let Some(node) = line.machine { (view.machine_link(node)) } },
            sentence(&view.wording.names.add_names(line.what)),
        ]
    });
    titled_table("History", &["Time", "Machine", "What"], rows)
}

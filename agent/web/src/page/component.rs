//! One component: its machines and versions, its figures over time, its settings and its history.

use groundswell_api::reports::{Figures, Period};
use groundswell_api::settings::SettingsView;
use groundswell_explain::describe::describe_ending;
use groundswell_explain::health::components::{Installation, rows};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::replicas;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::rollback::without_sequence;
use maud::{Markup, html};

use super::attention::{Health, buttons, installation_table, items, row_table};
use super::parts::{Tone, badge, cell, notice, pager, sentence, shown, titled};
use super::trends::{self, Mark};
use super::{Address, Details, Sections, View};

const RELEASES_SHOWN: usize = 10;
const MARKS_MAX: usize = 12;
const ENTRIES_SHOWN: usize = 40;
const FILES_SHOWN: usize = 12;
const FILE_BYTES_SHOWN: usize = 16 << 10;

pub(super) fn sections(
    view: &View<'_>,
    address: &Address,
    health: &Health<'_>,
    details: &Details,
) -> Option<(String, Sections)> {
    let agent = &view.snapshot.agent;
    let name = address.component()?;
    let mut all: Vec<Installation<'_>> =
        health.installations.iter().filter(|one| *one.component == name).copied().collect();
    let mut rows = rows(agent, &all);
    rows.retain(|row| row.component == name);
    if rows.is_empty() && agent.node.rollouts.iter().all(|one| one.component != name) {
        return None;
    }
    all.sort_by_cached_key(|one| (one.standing, view.wording.machine(&one.node())));
    let report = all.iter().find_map(|one| one.report);
    let settings = report.map_or(&[][..], |report| &report.traits.settings);
    let operations: Vec<Operation> = rows.iter().flat_map(|row| row.operations(&rows)).collect();
    let groups = agent.node.placement.groups.iter().filter(|group| group.component == name);
    let summary = html! {
        @if !rows.is_empty() { (row_table(view, rows.iter())) }
        @for group in groups { p.soft { "Replicas of " (replicas::name(group)) ": " (replicas::describe_machines(group, view.wording)) ". " (replicas::describe_number(group)) } }
        (buttons(view, &operations))
    };
    let machines = html! {
        h2 { "Machines" }
        (installation_table(view, "Machine", &Vec::from_iter(&all[shown(address, all.len())]), |one| view.machine_link(&one.node())))
        (pager(view, address, "component", all.len()))
        @if let Some(rules) = report.and_then(|report| report.unwatched.as_ref()) { (notice(Tone::Plain, &format!("Not watched: {rules}."))) }
    };
    let sections = vec![
        ("heading", html! { h1 { (name.as_str()) } }),
        (
            "attention",
            items(
                view,
                health.items.iter().filter(|item| item.concerns(name.as_str(), health.installations)),
            ),
        ),
        ("summary-table", summary),
        ("charts", charts(view, address, (&name, settings), details)),
        ("machines", machines),
        ("settings", settings_list(view, settings, health)),
        ("files", html! { @for (of, files) in &details.settings { (settings_files(of, files)) } }),
        ("releases", releases(view, &name)),
        ("entries", history(view, &name, details)),
    ];
    Some((name.to_string(), sections))
}

fn charts(
    view: &View<'_>,
    address: &Address,
    (name, settings): (&ComponentName, &[ComponentName]),
    details: &Details,
) -> Markup {
    let points =
        Figures::total_series(&details.pasts.iter().map(|(_, past)| &past.points[..]).collect::<Vec<_>>());
    let own = view
        .snapshot
        .records
        .iter()
        .filter(|one| one.component == *name || settings.contains(&one.component));
    let marks = own.filter_map(|one| {
        let began = one.began_unix_ms?;
        let age_s = view.snapshot.agent.now_unix_ms.checked_sub(began)? / 1000;
        let label =
            format!("{} {} at {}", one.component, one.version, view.wording.time_of_day(began / 1000));
        (age_s < address.period.seconds()).then_some(Mark { label, age_s })
    });
    let mut marks: Vec<Mark> = marks.take(MARKS_MAX).collect();
    marks.reverse();
    html! {
        h2 { "Over time" }
        nav.periods aria-label="Period" {
            @for period in Period::ALL {
                a href=(Address { period, ..Address::named(name) }.href("component")) aria-current=[(period == address.period).then_some("true")] { (period.to_string()) }
            }
        }
        (trends::large(&points, address.period, &marks))
    }
}

fn settings_list(view: &View<'_>, settings: &[ComponentName], health: &Health<'_>) -> Markup {
    let own: Vec<Installation<'_>> =
        health.installations.iter().filter(|one| settings.contains(one.component)).copied().collect();
    let mut rows = rows(&view.snapshot.agent, &own);
    rows.retain(|row| settings.contains(&row.component));
    let operations =
        rows.iter().flat_map(|row| row.operations(&rows)).filter(|one| one.verb == Verb::Rollback);
    let cells = rows.iter().map(|row| {
        [
            view.component_link(&row.component),
            cell(&row.environment),
            cell(row.describe_versions()),
            cell(row.describe_ready()),
        ]
    });
    html! { (titled("Settings", &["Component", "Environment", "Version", "Ready"], cells)) (buttons(view, &operations.collect::<Vec<_>>())) }
}

/// As released, so with no secret's value. What was released encrypted is not shown.
fn settings_files(of: &ComponentName, settings: &SettingsView) -> Markup {
    let text = |base64: &str| {
        let bytes = data_encoding::BASE64
            .decode(base64.as_bytes())
            .ok()
            .filter(|bytes| bytes.len() <= FILE_BYTES_SHOWN)?;
        String::from_utf8(bytes).ok()
    };
    html! {
        h2 { "Files of " (of.as_str()) " " (settings.version) }
        @if settings.encrypted { p.soft { "They were released encrypted, and are not shown." } } @else {
            @for file in settings.files.iter().take(FILES_SHOWN) {
                details open[settings.files.len() <= 3] {
                    summary { (file.path) }
                    @if let Some(text) = text(&file.base64) { pre tabindex="0" { (text) } } @else { p.soft { "It is too large, or no text." } }
                }
            }
            @if settings.files.len() > FILES_SHOWN { p.soft { "And " (settings.files.len() - FILES_SHOWN) " more." } }
        }
    }
}

fn releases(view: &View<'_>, name: &ComponentName) -> Markup {
    let own = view.snapshot.records.iter().filter(|one| one.component == *name).take(RELEASES_SHOWN);
    let rows = own.map(|one| {
        let state = one.ending.map_or("in progress", describe_ending);
        let note =
            view.wording.names.add_names(one.stopped_why.as_deref().unwrap_or(&without_sequence(&one.note)));
        let began = one.began_unix_ms.map(|began| view.time(began)).unwrap_or_default();
        [
            view.rollout_link(one.rollout, &one.version),
            badge(Tone::of_state(state), state),
            cell(audiences::describe(&one.select)),
            cell(began),
            cell(note),
        ]
    });
    titled("Releases", &["Version", "State", "For", "Began", "Why, or note"], rows)
}

/// What each machine has done, and the orders that went through this agent.
fn history(view: &View<'_>, name: &ComponentName, details: &Details) -> Markup {
    let health = &view.snapshot.agent.health;
    let done = details.pasts.iter().flat_map(|(node, past)| {
        let ahead_ms = health.report_of(node).map_or(0, |report| report.clock_ahead_ms);
        past.history.iter().map(move |entry| {
            (entry.unix_ms.saturating_add_signed(ahead_ms.saturating_neg()), Some(node), &entry.what)
        })
    });
    let orders = view
        .snapshot
        .entries
        .iter()
        .filter(|entry| entry.component.as_ref() == Some(name) && entry.what.contains(" asked for "));
    let mut all: Vec<_> = done.chain(orders.map(|entry| (entry.unix_ms, None, &entry.what))).collect();
    all.sort_by_key(|(unix_ms, ..)| std::cmp::Reverse(*unix_ms));
    let rows = all.into_iter().take(ENTRIES_SHOWN).map(|(unix_ms, node, what)| {
        [
            cell(view.time(unix_ms)),
            html! { @if let Some(node) = node { (view.machine_link(node)) } },
            sentence(&view.wording.names.add_names(what)),
        ]
    });
    titled("History", &["Time", "Machine", "What"], rows)
}

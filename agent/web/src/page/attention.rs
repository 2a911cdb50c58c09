//! What needs attention, the tables of components, and the buttons beside both.

use groundswell_api::reports::Figures;
use groundswell_explain::health::attention::Item;
use groundswell_explain::health::components::{Figure, Installation, Row, Standing, has_errors};
use groundswell_explain::health::operation::{Operation, Verb};
use maud::{Markup, html};

use super::parts::{ROWS, Tone, badge, cell, sentence, table};
use super::{Address, Mode, View, trends};

const ITEMS_SHOWN: usize = 20;
const MACHINES_LINKED: usize = 8;

pub(super) struct Health<'a> {
    pub(super) items: Vec<Item>,
    pub(super) installations: &'a [Installation<'a>],
}

fn href(operation: &Operation) -> String {
    let Operation { verb, component, machines, environment, value } = operation;
    if *verb == Verb::Logs {
        let ring = Some(environment.clone()).filter(|ring| !ring.is_empty());
        let machine = if machines == "all" { String::new() } else { machines.clone() };
        return Address { machine, ring, ..Address::named(component) }.href("logs");
    }
    let verb = format!("{verb:?}").to_lowercase();
    let fields = [
        ("verb", &verb),
        ("component", component),
        ("machines", machines),
        ("environment", environment),
        ("value", value),
    ];
    let filled = fields.into_iter().filter(|(_, value)| !value.is_empty());
    format!("operate?{}", url::form_urlencoded::Serializer::new(String::new()).extend_pairs(filled).finish())
}

/// Each leads to a page that says what it would do. Nothing for those who may not.
pub(super) fn buttons(view: &View<'_>, all: &[Operation]) -> Markup {
    html! {
        @if view.mode == Mode::Admin && !all.is_empty() {
            p.actions { @for one in all { a.button href=(href(one)) { (one.label()) } } }
        }
    }
}

/// For a table's cell, whose row says what they are about.
fn short_links(view: &View<'_>, all: &[Operation]) -> Markup {
    let word = |one: &Operation| {
        if one.verb == Verb::Task { format!("Task {}", one.value) } else { format!("{:?}", one.verb) }
    };
    html! {
        @if view.mode == Mode::Admin {
            @for one in all { a.operation href=(href(one)) aria-label=(one.label()) { (word(one)) } " " }
        }
    }
}

pub(super) fn items<'a>(view: &View<'_>, all: impl Iterator<Item = &'a Item>) -> Markup {
    let all: Vec<&Item> = all.collect();
    html! {
        @for item in all.iter().take(ITEMS_SHOWN) { (card(view, item)) }
        @if all.len() > ITEMS_SHOWN { p.soft { "And " (all.len() - ITEMS_SHOWN) " more; " code { "swell status --all" } " shows them." } }
    }
}

fn card(view: &View<'_>, item: &Item) -> Markup {
    let tone = if item.is_severe() && item.silenced_until.is_none() { Tone::Bad } else { Tone::Warn };
    let operations: Vec<Operation> =
        item.remedies.iter().chain(&item.tasks).cloned().chain(item.silence(view.wording)).collect();
    let mut linked = Vec::from_iter(item.machines.iter().take(MACHINES_LINKED));
    linked.sort_by_cached_key(|node| view.wording.machine(node));
    html! {
        article.notice.trouble.(tone.class()) {
            h3 { (item.title) @if !item.environment.is_empty() { " " (badge(Tone::Plain, &item.environment)) } }
            dl {
                @if let Some(since) = item.since(view.wording) { dt { "Since" } dd { (since) } }
                dt { "Why" } dd { (sentence(&item.why)) }
                @if let Some(change) = item.last_change() { dt { "After" } dd { (change) } }
                @if let Some(change) = item.done_since(view.wording) { dt { "Then" } dd { (change) } }
                @if let Some(until) = item.silenced_until { dt { "Silenced" } dd { "until " (view.wording.time(until)) } }
                @if view.mode < Mode::Admin { @for remedy in &item.remedies { dt { "Try" } dd { code { (remedy.command_line()) } } } }
                @if let Some(advice) = &item.advice { dt { "Advice" } dd { (sentence(advice)) } }
                @if view.mode != Mode::File {
                    dt { "See" }
                    dd.links {
                        @if let Some(rollout) = item.rollout { (view.rollout_link(rollout, "the rollout")) }
                        @if let Some(component) = &item.component { (view.component_link(component)) }
                        @for node in linked { (view.machine_link(node)) }
                    }
                }
            }
            (buttons(view, &operations))
        }
    }
}

fn figure_cell(figure: Figure, figures: &Figures) -> Markup {
    let text = figure.describe(figures);
    if figure == Figure::Errors && has_errors(figures) { badge(Tone::Bad, &text) } else { cell(text) }
}

pub(super) fn row_table<'a>(view: &View<'_>, rows: impl Iterator<Item = &'a Row>) -> Markup {
    let cells = |row: &Row| {
        let tone = match row.wanted {
            0 => Tone::Plain,
            _ if row.is_well() => Tone::Good,
            _ if row.ready == 0 => Tone::Bad,
            _ => Tone::Warn,
        };
        let [requests, errors, latency] = Figure::OF_REQUESTS.map(|figure| figure_cell(figure, &row.figures));
        let name = view.component_link(&row.component);
        let ready = badge(tone, &row.describe_ready());
        // A phone shows only the first columns.
        [
            name,
            ready,
            errors,
            cell(&row.environment),
            cell(row.describe_versions()),
            requests,
            latency,
            trends::small(&row.recent),
        ]
    };
    let headings =
        ["Component", "Ready", "Errors", "Environment", "Version", "Requests", "Latency p95", "Last 15 min"];
    table("Components", &headings, rows.take(ROWS * 2).map(cells))
}

/// `name` gives the first cell, under `heading`.
pub(super) fn installation_table(
    view: &View<'_>,
    heading: &str,
    all: &[&Installation<'_>],
    name: impl Fn(&Installation<'_>) -> Markup,
) -> Markup {
    let cells = |one: &&Installation<'_>| {
        let tone = match one.standing {
            Standing::Ready => Tone::Good,
            Standing::Unhealthy | Standing::Missing => Tone::Bad,
            Standing::OnTrial => Tone::Plain,
            _ => Tone::Warn,
        };
        let runs = one.report.filter(|report| report.traits.downtime.is_some());
        let note = one.report.map_or("as it last told", |report| &report.note);
        let figures = [Figure::Requests, Figure::Errors, Figure::Latency, Figure::Memory];
        let mut cells = vec![
            name(one),
            html! { (badge(tone, one.standing.describe())) @if one.standing != Standing::Ready || one.report.is_none() { div.soft.why { (sentence(note)) } } },
            cell(one.version.unwrap_or("-")),
            cell(runs.map_or_else(|| "-".to_owned(), |report| report.instances.to_string())),
            cell(runs.map_or_else(|| "-".to_owned(), |report| report.restarts.to_string())),
        ];
        cells.extend(figures.map(|figure| figure_cell(figure, &one.figures())));
        cells.extend((view.mode == Mode::Admin).then(|| short_links(view, &one.operations(view.wording))));
        cells
    };
    let headings = [
        heading,
        "State",
        "Version",
        "Instances",
        "Restarts",
        "Requests",
        "Errors",
        "Latency p95",
        "Memory",
        "Actions",
    ];
    table(
        &format!("{heading}s"),
        &headings[..headings.len() - usize::from(view.mode != Mode::Admin)],
        all.iter().map(cells),
    )
}

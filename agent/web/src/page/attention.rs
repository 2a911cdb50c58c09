//! What needs attention, the tables of components, and the buttons beside both.

use groundswell_api::reports::Figures;
use groundswell_explain::Severity;
use groundswell_explain::health::addresses::ServiceAddress;
use groundswell_explain::health::attention::{FactKind, Item};
use groundswell_explain::health::components::{Figure, Installation, Row, Standing, has_errors, has_process};
use groundswell_explain::health::last_lines::{LastLines, Source};
use groundswell_explain::health::operation::{Operation, Verb};
use maud::{Html, html};

use super::parts::{ROWS, badge, capitalise, cell, css_class, sentence, table};
use super::{Address, Mode, View, trends};

const ITEMS_SHOWN: usize = 20;
const MACHINES_LINKED: usize = 8;

pub(super) fn href(operation: &Operation) -> String {
    let Operation { verb, component, machines, environment, value } = operation;
    if *verb == Verb::Logs {
        let machine = if machines == "all" { String::new() } else { machines.clone() };
        return Address { machine, ..Address::within(component, environment) }.href("logs");
    }
    let verb = verb.name();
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

/// Returns a button for each operation, if the visitor may use it. Each leads to a page that says what it would do.
pub(super) fn buttons(view: &View<'_>, operations: &[Operation]) -> Html {
    html! {
        @if view.mode == Mode::Admin && !operations.is_empty() {
            p.actions { @for operation in operations { a.button href=(href(operation)) { (operation.label()) } } }
        }
    }
}

fn short_label(operation: &Operation) -> String {
    match operation.verb {
        Verb::Task => format!("Task {}", operation.value),
        Verb::Rollback => "Roll back".to_owned(),
        verb => format!("{verb:?}"),
    }
}

/// Returns a button of a word or two for each operation, under a heading that says what they are about.
pub(super) fn short_buttons(view: &View<'_>, operations: &[Operation]) -> Html {
    html! {
        @if view.mode == Mode::Admin && !operations.is_empty() {
            p.actions {
                @for operation in operations {
                    a.button href=(href(operation)) title=(operation.label()) { (short_label(operation)) }
                }
            }
        }
    }
}

/// Returns a link of a word or two for each operation, in a row that says what they are about.
pub(super) fn short_links(view: &View<'_>, operations: &[Operation]) -> Html {
    html! {
        @if view.mode == Mode::Admin {
            @for operation in operations {
                a.operation href=(href(operation)) aria-label=(operation.label()) { (short_label(operation)) } " "
            }
        }
    }
}

pub(super) fn items<'a>(
    view: &View<'_>,
    items: impl Iterator<Item = &'a Item>,
    last_lines: &LastLines,
) -> Html {
    let items: Vec<&Item> = items.collect();
    html! {
        @for item in items.iter().take(ITEMS_SHOWN) { (card(view, item, last_lines)) }
        @if items.len() > ITEMS_SHOWN {
            p.soft { "And " (items.len() - ITEMS_SHOWN) " more; " code { "swell status --all" } " shows them." }
        }
    }
}

fn card(view: &View<'_>, item: &Item, last_lines: &LastLines) -> Html {
    let source = Source::of(item, &view.snapshot.agent);
    let output = source.and_then(|source| last_lines.get_key_value(&source));
    let mut linked = Vec::from_iter(item.machines.iter().take(MACHINES_LINKED));
    linked.sort_by_cached_key(|node| view.wording.machine(node));
    html! {
        article.notice.trouble.(css_class(item.severity())) {
            h3 { (item.title) @if !item.environment.is_empty() { " " (badge(Severity::Plain, &item.environment)) } }
            dl {
                @for fact in item.facts(view.wording) {
                    dt { (capitalise(fact.kind.label())) }
                    dd { @if fact.kind == FactKind::Why { (sentence(&fact.text)) } @else { (fact.text) } }
                }
                @if let Some((source, lines)) = output {
                    dt { "Log" }
                    dd { (printed(view, source, lines)) }
                }
                @if view.mode < Mode::Admin {
                    @for remedy in &item.remedies { dt { "Try" } dd { code { (remedy.command_line()) } } }
                }
                @if let Some(advice) = &item.advice { dt { "Advice" } dd { (sentence(advice)) } }
                @if view.mode != Mode::File {
                    dt { "See" }
                    dd.links {
                        @if let Some(rollout) = item.rollout { (view.rollout_link(rollout, "the rollout")) }
                        @if let Some(component) = &item.component { (view.component_link(component, &item.environment)) }
                        @for node in linked { (view.machine_link(node)) }
                    }
                }
            }
            (buttons(view, &item.operations(view.wording)))
        }
    }
}

/// Shows a program's last lines, and where they are from.
pub(super) fn printed(view: &View<'_>, source: &Source, lines: &[String]) -> Html {
    html! {
        div.soft { (source.component.as_str()) " on " (view.wording.machine(&source.node)) }
        pre.printed { (lines.join("\n")) }
    }
}

pub(super) fn address_list(addresses: &[ServiceAddress]) -> Html {
    html! {
        @for address in addresses {
            div {
                @if address.is_url && !address.is_loopback {
                    a href=(address.text) rel="noreferrer" { (address.text) }
                } @else {
                    (address.text)
                }
            }
        }
    }
}

pub(super) fn figure_cell(figure: Figure, figures: &Figures) -> Html {
    let text = figure.describe(figures);
    if figure == Figure::Errors && has_errors(figures) { badge(Severity::Bad, &text) } else { cell(text) }
}

pub(super) fn row_table<'a>(view: &View<'_>, rows: impl Iterator<Item = &'a Row>) -> Html {
    let cells = |row: &Row| {
        let [requests, errors, latency] = Figure::OF_REQUESTS.map(|figure| figure_cell(figure, &row.figures));
        let name = view.component_link(&row.component, &row.environment);
        let ready = badge(row.severity(), &row.describe_ready());
        [name, ready, cell(row.describe_versions()), requests, errors, latency, trends::small(&row.recent)]
    };
    let headings = ["Process", "Ready", "Version", "Requests", "Errors", "Latency p95", "Last 15 min"];
    table("Processes", &headings, rows.take(ROWS * 2).map(cells))
}

/// Returns a table whose first column has `heading` and is filled by `name`.
pub(super) fn installation_table(
    view: &View<'_>,
    heading: &str,
    installations: &[Installation<'_>],
    name: impl Fn(&Installation<'_>) -> Html,
) -> Html {
    let mut headings = vec![
        heading,
        "State",
        "Version",
        "Instances",
        "Restarts",
        "Requests",
        "Errors",
        "Latency p95",
        "Memory",
    ];
    if view.mode == Mode::Admin {
        headings.push("Actions");
    }
    let rows =
        installations.iter().map(|installation| installation_row(view, name(installation), installation));
    table(&format!("{heading}s"), &headings, rows)
}

fn installation_row(view: &View<'_>, name: Html, installation: &Installation<'_>) -> Vec<Html> {
    let Installation { standing, report, version, .. } = *installation;
    let state = html! {
        (badge(standing.severity(), standing.describe()))
        @if standing != Standing::Ready || report.is_none() { div.soft.why { (sentence(installation.note())) } }
    };

    let mut cells = vec![name, state, cell(version.unwrap_or("-"))];
    match report {
        Some(report) if has_process(report) => cells.extend([cell(report.instances), cell(report.restarts)]),
        _ => cells.extend([cell("-"), cell("-")]),
    }
    for figure in [Figure::Requests, Figure::Errors, Figure::Latency, Figure::Memory] {
        cells.push(figure_cell(figure, &installation.figures()));
    }
    if view.mode == Mode::Admin {
        let mut operations = installation.operations(view.wording);
        for operation in operations.iter_mut().filter(|operation| operation.verb == Verb::Restart) {
            operation.component = installation.own_name(&view.snapshot.agent);
        }
        cells.push(short_links(view, &operations));
    }
    cells
}

//! The pieces that all pages are built from.

use groundswell_explain::describe::gates::marks;
use groundswell_explain::describe::{RolloutState, needs_operator};
use groundswell_explain::{Severity, watch};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use maud::{DOCTYPE, Html, ToHtml, html};

use super::{Address, Mode, View};

/// How many rows of a long table are shown at once.
pub(super) const ROWS: usize = 200;

/// A cell with more bytes of HTML wraps. Shorter ones do not.
const LONG_CELL: usize = 24;

pub(super) fn css_class(severity: Severity) -> &'static str {
    match severity {
        Severity::Plain => "plain",
        Severity::Good => "good",
        Severity::Warn => "warn",
        Severity::Bad => "bad",
    }
}

pub(super) fn capitalise(text: &str) -> String {
    let mut letters = text.chars();
    let Some(first) = letters.next() else { return String::new() };
    first.to_uppercase().chain(letters).collect()
}

pub(super) fn document(title: &str, body: &Html) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                link rel="icon" href="data:,";
                style { (Html::from_already_escaped_const(include_str!("style.css"))) }
            }
            body { (body) }
        }
    };
    page.into_string()
}

pub(super) fn badge(severity: Severity, text: &str) -> Html {
    html! { span.badge.(css_class(severity)) { (text) } }
}

/// Shows how a rollout ended, or the words `otherwise`.
pub(super) fn ending_badge(ending: Option<Ending>, otherwise: &str) -> Html {
    match ending.map(RolloutState::Ended) {
        Some(state) => badge(state.severity(), state.describe()),
        None => badge(Severity::Plain, otherwise),
    }
}

/// Shows a rollout's state, and what sets it apart.
pub(super) fn state_badges(rollout: &RolloutStatus) -> Html {
    let state = RolloutState::of(rollout);
    let severity = if needs_operator(rollout) { Severity::Warn } else { state.severity() };
    html! {
        (badge(severity, state.describe()))
        @if rollout.is_recalled { " " (badge(Severity::Bad, watch::RECALLED)) }
        @if !watch::failed_on(rollout).is_empty() {
            " " (badge(Severity::Bad, "has failed since"))
        } @else if watch::seconds_left(rollout).is_some() {
            " " (badge(Severity::Plain, watch::UNDER_WATCH))
        }
        @for mark in marks(rollout) { " " (badge(Severity::Plain, &mark)) }
    }
}

pub(super) fn notice(severity: Severity, text: &str) -> Html {
    html! { p.notice.(css_class(severity)) { (sentence(text)) } }
}

/// Shows what stands in backticks as code.
pub(super) fn sentence(text: &str) -> Html {
    let is_paired = text.matches('`').count().is_multiple_of(2);
    html! {
        @if is_paired {
            @for (index, part) in text.split('`').enumerate() {
                @if index % 2 == 1 { code { (part) } } @else { (part) }
            }
        } @else { (text) }
    }
}

pub(super) fn cell(content: impl ToHtml) -> Html {
    content.to_html()
}

fn is_long(cell: &Html) -> bool {
    cell.clone().into_string().len() > LONG_CELL
}

/// A cell without a value has no label, and a phone leaves it out.
fn label_of<'a>(cell: &Html, heading: Option<&&'a str>) -> Option<&'a str> {
    if matches!(cell.clone().into_string().as_str(), "" | "-") { None } else { heading.copied() }
}

/// The first cell of each row names it. A phone shows each row as a block, whose cells have their headings beside them.
pub(super) fn table<Row: IntoIterator<Item = Html>>(
    label: &str,
    headings: &[&str],
    rows: impl IntoIterator<Item = Row>,
) -> Html {
    html! {
        div.scroll role="region" aria-label=(label) tabindex="0" {
            table {
                thead { tr { @for heading in headings { th scope="col" { (heading) } } } }
                tbody {
                    @for row in rows {
                        tr {
                            @for (index, cell) in row.into_iter().enumerate() {
                                @if index == 0 {
                                    th scope="row" { (cell) }
                                } @else {
                                    td.long[is_long(&cell)] data-label=[label_of(&cell, headings.get(index))] { (cell) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Returns a heading and a table, or nothing without rows.
pub(super) fn titled_table<Row: IntoIterator<Item = Html>>(
    title: &str,
    headings: &[&str],
    rows: impl IntoIterator<Item = Row>,
) -> Html {
    let mut rows = rows.into_iter().peekable();
    html! { @if rows.peek().is_some() { h2 { (title) } (table(title, headings, rows)) } }
}

/// Returns links to the variants of a page. Each has its address and its text, and says whether it is the one shown.
pub(super) fn tabs(label: &str, tabs: impl IntoIterator<Item = (String, Html, bool)>) -> Html {
    html! {
        nav.tabs aria-label=(label) {
            @for (href, text, is_shown) in tabs { a href=(href) aria-current=[is_shown.then_some("true")] { (text) } }
        }
    }
}

pub(super) fn figures<const COUNT: usize>(figures: [(&str, String); COUNT]) -> Html {
    html! { dl.figures { @for (name, value) in figures { div { dt { (name) } dd { (value) } } } } }
}

/// Returns the rows that `address` asks for, of a table with `total` rows.
pub(super) fn shown(address: &Address, total: usize) -> std::ops::Range<usize> {
    let first = address.from.unwrap_or(0).min(total.saturating_sub(1));
    first..total.min(first + ROWS)
}

pub(super) fn pager(view: &View<'_>, address: &Address, path: &str, total: usize) -> Html {
    let rows = shown(address, total);
    let link = |id: &str, label: &str, from| {
        html! {
            " " a id=(id) href=(Address { from: Some(from), ..address.clone() }.href(path)) { (label) }
        }
    };
    html! {
        @if total > ROWS {
            p.pager {
                "Rows " (rows.start + 1) " to " (rows.end) " of " (total) "."
                @if view.mode != Mode::File {
                    @if rows.start > 0 { (link("earlier", "Earlier", rows.start.saturating_sub(ROWS))) }
                    @if rows.end < total {
                        (link("later", "Later", rows.end)) (link("last", "Last", (total - 1) / ROWS * ROWS))
                    }
                }
            }
        }
    }
}

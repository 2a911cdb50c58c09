//! The pieces that all pages are built from.

use maud::{DOCTYPE, Markup, PreEscaped, Render, html};

use super::{Address, Mode, View};

/// Of a long table, at once.
pub(super) const ROWS: usize = 200;

/// A cell with more bytes of HTML wraps. Shorter ones do not.
const LONG_CELL: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    Good,
    Warn,
    Bad,
}

impl Tone {
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }

    /// Of a rollout's state, in the words of `describe_rollout_state`.
    pub(super) fn of_state(state: &str) -> Self {
        match state {
            "done" => Self::Good,
            "stopped" => Self::Bad,
            "held" | "paused" => Self::Warn,
            _ => Self::Plain,
        }
    }
}

pub(super) fn document(title: &str, body: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                link rel="icon" href="data:,";
                style { (PreEscaped(include_str!("style.css"))) }
            }
            body { (body) }
        }
    };
    page.into_string()
}

pub(super) fn badge(tone: Tone, text: &str) -> Markup {
    html! { span.badge.(tone.class()) { (text) } }
}

pub(super) fn notice(tone: Tone, text: &str) -> Markup {
    html! { p.notice.(tone.class()) { (sentence(text)) } }
}

/// Shows what stands in backticks as code.
pub(super) fn sentence(text: &str) -> Markup {
    let is_paired = text.matches('`').count().is_multiple_of(2);
    html! {
        @if is_paired {
            @for (index, part) in text.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } }
        } @else { (text) }
    }
}

pub(super) fn cell(content: impl Render) -> Markup {
    content.render()
}

/// The first cell of each row names it. A narrow screen scrolls the table, also by keyboard.
pub(super) fn table<Row: IntoIterator<Item = Markup>>(
    label: &str,
    headings: &[&str],
    rows: impl IntoIterator<Item = Row>,
) -> Markup {
    html! {
        div.scroll role="region" aria-label=(label) tabindex="0" {
            table {
                thead { tr { @for heading in headings { th scope="col" { (heading) } } } }
                tbody {
                    @for row in rows {
                        tr { @for (index, cell) in row.into_iter().enumerate() { @if index == 0 { th scope="row" { (cell) } } @else { td.long[cell.0.len() > LONG_CELL] { (cell) } } } }
                    }
                }
            }
        }
    }
}

/// A heading and a table; nothing without rows.
pub(super) fn titled<Row: IntoIterator<Item = Markup>>(
    title: &str,
    headings: &[&str],
    rows: impl IntoIterator<Item = Row>,
) -> Markup {
    let mut rows = rows.into_iter().peekable();
    html! { @if rows.peek().is_some() { h2 { (title) } (table(title, headings, rows)) } }
}

pub(super) fn figures<const COUNT: usize>(all: [(&str, String); COUNT]) -> Markup {
    html! { dl.figures { @for (name, value) in all { div { dt { (name) } dd { (value) } } } } }
}

/// The rows that `address` asks for, of `all`.
pub(super) fn shown(address: &Address, all: usize) -> std::ops::Range<usize> {
    let first = address.from.unwrap_or(0).min(all.saturating_sub(1));
    first..all.min(first + ROWS)
}

pub(super) fn pager(view: &View<'_>, address: &Address, path: &str, all: usize) -> Markup {
    let rows = shown(address, all);
    let link = |id: &str, label: &str, from| html! { " " a id=(id) href=(Address { from: Some(from), ..address.clone() }.href(path)) { (label) } };
    html! {
        @if all > ROWS {
            p.pager {
                "Rows " (rows.start + 1) " to " (rows.end) " of " (all) "."
                @if view.mode != Mode::File {
                    @if rows.start > 0 { (link("earlier", "Earlier", rows.start.saturating_sub(ROWS))) }
                    @if rows.end < all { (link("later", "Later", rows.end)) (link("last", "Last", (all - 1) / ROWS * ROWS)) }
                }
            }
        }
    }
}

//! Earlier rollouts, and the end of the audit log.

use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::Severity;
use groundswell_explain::describe::describe_signers;
use groundswell_history::audit::Entry;
use groundswell_release::joining::admitted::Admitted;
use groundswell_units::formatting::span;
use maud::{Markup, html};

use super::parts::{ROWS, cell, ending_badge, notice, titled_table};
use super::{Sections, View};

pub(super) fn sections(view: &View<'_>) -> Sections {
    let log = &view.snapshot.agent.history;
    let heading = html! {
        h1 { "History" }
        p.soft {
            "This agent's log has " (log.entries) " entries. "
            code { "swell history" }
            " shows, verifies and exports them all."
        }
        @if let Some(warning) = log.warning() { (notice(Severity::Bad, &warning)) }
    };
    let row = |record: &RolloutRecord| {
        let took = record
            .ended_unix_ms
            .zip(record.began_unix_ms)
            .and_then(|(ended, began)| ended.checked_sub(began));
        [
            view.rollout_link(record.rollout, format!("{} {}", record.component, record.version)),
            ending_badge(record.ending, "in progress"),
            cell(record.began_unix_ms.map(|began| view.time(began)).unwrap_or_default()),
            cell(took.filter(|ms| *ms > 0).map(span).unwrap_or_default()),
            cell(view.wording.names.add_names(record.stopped_why.as_deref().unwrap_or(&record.note))),
        ]
    };
    let rollouts = titled_table(
        "Rollouts",
        &["Release", "State", "Began", "Took", "Why, or note"],
        view.snapshot.records.iter().take(ROWS).map(row),
    );
    vec![("heading", heading), ("rollouts", rollouts), ("entries", entries(view, "Latest entries", ROWS))]
}

pub(super) fn entries(view: &View<'_>, title: &str, most: usize) -> Markup {
    entry_table(view, title, view.snapshot.entries.iter().rev().take(most))
}

pub(super) fn entry_table<'a>(
    view: &View<'_>,
    title: &str,
    entries: impl Iterator<Item = &'a Entry>,
) -> Markup {
    let row = |entry: &Entry| {
        let subject =
            entry.rollout.map_or_else(|| cell(entry.subject()), |id| view.rollout_link(id, entry.subject()));
        let what = entry_text(entry, &view.wording.names);
        [
            html! { @if entry.late { "by " } (view.time(entry.unix_ms)) },
            if entry.component.is_some() { subject } else { cell("") },
            what,
        ]
    };
    titled_table(title, &["Time", "Release", "What"], entries.map(row))
}

/// Shows what an entry says, and who signed it.
pub(super) fn entry_text(entry: &Entry, names: &Admitted) -> Markup {
    html! {
        (names.add_names(&entry.what))
        @if !entry.signed_by.is_empty() { span.soft { " Signed by " (describe_signers(&entry.signed_by)) "." } }
    }
}

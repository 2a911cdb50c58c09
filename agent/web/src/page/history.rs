//! Earlier rollouts, and the end of the audit log.

use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::describe::{describe_ending, describe_signers};
use groundswell_history::audit::Entry;
use groundswell_units::formatting::span;
use maud::{Markup, html};

use super::parts::{ROWS, Tone, badge, cell, notice, titled};
use super::{Sections, View};

pub(super) fn sections(view: &View<'_>) -> Sections {
    let log = &view.snapshot.agent.history;
    let heading = html! {
        h1 { "History" }
        p.soft {
            "This agent's log has " (log.entries) " entries. " code { "swell history" } " shows, verifies and exports them all."
        }
        @if let Some(warning) = log.warning() { (notice(Tone::Bad, &warning)) }
    };
    let row = |one: &RolloutRecord| {
        let state = one.ending.map_or("in progress", describe_ending);
        let took =
            one.ended_unix_ms.zip(one.began_unix_ms).and_then(|(ended, began)| ended.checked_sub(began));
        [
            view.rollout_link(one.rollout, format!("{} {}", one.component, one.version)),
            badge(Tone::of_state(state), state),
            cell(one.began_unix_ms.map(|began| view.time(began)).unwrap_or_default()),
            cell(took.filter(|ms| *ms > 0).map(span).unwrap_or_default()),
            cell(view.wording.names.add_names(one.stopped_why.as_deref().unwrap_or(&one.note))),
        ]
    };
    let rollouts = titled(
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
    let row = |one: &Entry| {
        let subject =
            one.rollout.map_or_else(|| cell(one.subject()), |id| view.rollout_link(id, one.subject()));
        let what = html! { (view.wording.names.add_names(&one.what)) @if !one.signed_by.is_empty() { span.soft { " Signed by " (describe_signers(&one.signed_by)) "." } } };
        [
            html! { @if one.late { "by " } (view.time(one.unix_ms)) },
            if one.component.is_some() { subject } else { cell("") },
            what,
        ]
    };
    titled(title, &["Time", "Release", "What"], entries.map(row))
}

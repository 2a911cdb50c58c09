//! Earlier rollouts, and the end of the audit log.

use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::describe::describe_signers;
use groundswell_explain::model::releases::{Accessories, routine_rollouts};
use groundswell_explain::past::without_sequences;
use groundswell_explain::{Severity, stops};
use groundswell_history::audit::Entry;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::joining::admitted::Admitted;
use groundswell_units::formatting::span;
use maud::{Html, html};

use super::parts::{ROWS, badge, cell, ending_badge, notice, titled_table};
use super::{Sections, View};

const LATEST_SHOWN: usize = 5;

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
            html! {
                (view.rollout_link(record.rollout, format!("{} {}", record.component, record.version)))
                (audience_note(view, &record.select))
            },
            ending_badge(record.ending, "in progress"),
            cell(record.began_unix_ms.map(|began| view.time(began)).unwrap_or_default()),
            cell(took.filter(|ms| *ms > 0).map(span).unwrap_or_default()),
            cell(view.stored_text(stops::recorded_reason(record).unwrap_or(&record.note))),
        ]
    };
    let accessories = Accessories::of(&view.snapshot.agent.node);
    let (routine, others): (Vec<_>, Vec<_>) = view
        .snapshot
        .records
        .iter()
        .partition(|record| accessories.is_routine(&record.component, record.ending));
    let headings = ["Release", "State", "Began", "Took", "Why, or note"];
    vec![
        ("heading", heading),
        ("rollouts", titled_table("Rollouts", &headings, others.into_iter().take(ROWS).map(row))),
        (
            "routine",
            titled_table("Variables and certificates", &headings, routine.into_iter().take(ROWS).map(row)),
        ),
        ("entries", entry_table(view, "Latest entries", view.snapshot.entries.iter().rev().take(ROWS))),
    ]
}

/// Shows the last few entries, without those of finished changes of variables and certificates.
pub(super) fn latest(view: &View<'_>) -> Html {
    let routine = routine_rollouts(&view.snapshot.agent.node);
    let entries = view.snapshot.entries.iter().rev();
    let notable = entries.filter(|entry| entry.rollout.is_none_or(|id| !routine.contains(&id)));
    entry_table(view, "Latest history", notable.take(LATEST_SHOWN))
}

pub(super) fn entry_table<'a>(
    view: &View<'_>,
    title: &str,
    entries: impl Iterator<Item = &'a Entry>,
) -> Html {
    let row = |entry: &Entry| {
        let subject = html! {
            @match entry.rollout {
                Some(id) => (view.rollout_link(id, entry.subject())),
                None => (entry.subject()),
            }
            @if let Some(audience) = entry.rollout.and_then(|id| audience_of(view, id)) {
                (audience_note(view, audience))
            }
        };
        let what =
            entry_text(&Entry { what: without_sequences(&entry.what), ..entry.clone() }, &view.wording.names);
        [
            html! { @if entry.late { "by " } (view.time(entry.unix_ms)) },
            if entry.component.is_some() { subject } else { cell("") },
            what,
        ]
    };
    titled_table(title, &["Time", "Release", "What"], entries.map(row))
}

fn audience_of<'a>(view: &View<'a>, id: RolloutId) -> Option<&'a Select> {
    let snapshot = view.snapshot;
    let tracked = snapshot.agent.node.rollouts.iter().map(|rollout| (rollout.rollout, &rollout.select));
    let recorded = snapshot.records.iter().map(|record| (record.rollout, &record.select));
    tracked.chain(recorded).find(|(other, _)| *other == id).map(|(_, audience)| audience)
}

/// Names the environments that a release is for, in a fleet that has several.
pub(super) fn audience_note(view: &View<'_>, audience: &Select) -> Html {
    if !view.has_environments {
        return html! {};
    }
    let names =
        if audience.rings.is_empty() { "all environments".to_owned() } else { audience.rings.join(", ") };
    html! { " " (badge(Severity::Plain, &names)) }
}

/// Shows what an entry says, and who signed it.
pub(super) fn entry_text(entry: &Entry, names: &Admitted) -> Html {
    html! {
        (names.add_names(&entry.what))
        @if !entry.signed_by.is_empty() { span.soft { " Signed by " (describe_signers(&entry.signed_by)) "." } }
    }
}

//! Renders the page's header (result and key figures) and footer (properties, plan and scenario).

use groundswell_units::formatting::{bytes, micros, span};
use maud::{Html, html};

use super::numbers::{count, pluralise};
use crate::checkers::Property;
use crate::report::trace::{RolloutHistory, Trace};
use crate::report::{EXIT_OK, EXIT_UNSAFE, Outcome};

/// The overall result as CSS class, symbol and text.
fn verdict(outcome: &Outcome) -> (&'static str, &'static str, String) {
    let mut violated: Vec<String> = Property::OF_SCENARIOS
        .iter()
        .filter(|p| outcome.violations.iter().any(|violation| violation.property == **p))
        .map(|property| format!("{property:?}"))
        .collect();
    violated.dedup();
    match outcome.exit_code() {
        EXIT_OK if outcome.impossible.is_some() => {
            ("warn", "–", "Every property held, but the scenario could not end".to_owned())
        }
        EXIT_OK => ("good", "✓", "Every property held".to_owned()),
        EXIT_UNSAFE => ("bad", "✗", format!("Safety was violated: {}", violated.join(", "))),
        _ => ("warn", "!", format!("Liveness was violated: {}", violated.join(", "))),
    }
}

fn describe_rollout(outcome: &Outcome, history: Option<&RolloutHistory>) -> String {
    let Some(history) = history else { return "There is no release in this scenario.".to_owned() };
    let version = &history.version;
    let since = history.published.map(|(at, _)| at);
    let end = match &history.end {
        Some(end) => {
            let after = micros(end.at.0.saturating_sub(since.unwrap_or_default().0));
            match &end.stopped {
                Some(why) => format!("{version} was stopped {after} after it was published: {why}."),
                None => format!("{version} was done {after} after it was published."),
            }
        }
        None if since.is_none() => format!("{version} was never published."),
        None => format!("{version} did not end."),
    };
    let behind = match outcome.left_behind {
        0 => String::new(),
        behind => format!(
            " {} failed with it and stayed behind.",
            pluralise(u64::from(behind), "machine", "machines")
        ),
    };
    let impossible = match &outcome.impossible {
        Some(why) => format!(" It could not go on: {why}."),
        None => String::new(),
    };
    format!(
        "{end} {} of {} ran it; the plan had opened {}.{behind}{impossible}",
        count(u64::from(outcome.exposed)),
        pluralise(u64::from(outcome.nodes), "machine", "machines"),
        count(history.open.highest())
    )
}

pub(super) fn head(outcome: &Outcome, trace: &Trace) -> Html {
    let history = trace.rollouts.get(trace.goal);
    let (class, mark, text) = verdict(outcome);
    let nodes = u64::from(outcome.nodes.max(1));
    let counters = &outcome.counters;
    let settled = outcome.settled_ms.map_or("never".to_owned(), span);
    let cards = [
        ("ended", outcome.ending.clone().unwrap_or_else(|| "not".to_owned())),
        ("settled after", settled),
        ("ran it", format!("{} of {}", count(u64::from(outcome.exposed)), count(u64::from(outcome.nodes)))),
        ("waves", count(outcome.waves.len() as u64)),
        ("virtual time", span(outcome.virtual_ms)),
        ("events", count(counters.happenings)),
        ("frames per machine", bytes(counters.frame_bytes / nodes)),
        ("release per machine", bytes(counters.payload_bytes / nodes)),
        ("idle per machine", format!("{}/s", bytes(counters.idle_bytes_per_second))),
        ("commits per machine", count(counters.commits / nodes)),
        ("refusals", count(counters.refusals)),
        ("seed", outcome.seed.to_string()),
    ];
    html! {
        header {
            p.brand { "Groundswell simulator" }
            h1 { (outcome.scenario) }
            p.lead { (outcome.about) }
            div.verdict.(class) {
                span.mark { (mark) }
                div { strong { (text) } p { (describe_rollout(outcome, history)) } }
            }
            @if !outcome.violations.is_empty() { (violation_table(outcome)) }
            dl.cards { @for (name, value) in cards { div { dt { (name) } dd { (value) } } } }
            div.again {
                code #again { (outcome.again) }
                button type="button" data-copy="again" hidden { "copy" }
            }
            p.print { "fingerprint " (outcome.fingerprint) }
        }
    }
}

fn violation_table(outcome: &Outcome) -> Html {
    html! {
        table.breaches {
            thead { tr { @for name in ["violation", "at", "machine", "what"] { th scope="col" { (name) } } } }
            tbody {
                @for violation in &outcome.violations {
                    tr {
                        th scope="row" { (format!("{:?}", violation.property)) }
                        td { (span(violation.at_ms)) }
                        td { (violation.machine.map_or("fleet".to_owned(), |node| node.to_string())) }
                        td { (violation.what) }
                    }
                }
            }
        }
    }
}

pub(super) fn foot(outcome: &Outcome, trace: &Trace) -> Html {
    html! {
        section {
            h2 { "Reference" }
            p.about { "The properties that were checked throughout, the plan, and the scenario." }
            ul.properties {
                @for property in Property::OF_SCENARIOS {
                    @let is_violated = outcome.violations.iter().any(|violation| violation.property == property);
                    @let name = format!("{property:?}");
                    @if is_violated { li.bad { "✗ " (name) } } @else { li.good { "✓ " (name) } }
                }
            }
            @if let Some(history) = trace.rollouts.get(trace.goal) { (plan(trace, history)) }
            @if trace.faults.left_out() > 0 {
                p.about { (count(trace.faults.left_out())) " more faults are not drawn." }
            }
            details { summary { "The scenario" } pre { (trace.scenario_text) } }
        }
    }
}

fn plan(trace: &Trace, history: &RolloutHistory) -> Html {
    let targets: Vec<String> = history.targets.iter().map(|target| count(u64::from(*target))).collect();
    let jurors = pluralise(u64::from(history.jurors), "juror", "jurors");
    let jury = format!("{jurors}; {} open, {} stop", history.quorum, history.stoppers);
    let entries = trace.plan.iter().cloned().chain([("waves", targets.join(" → ")), ("jury", jury)]);
    html! { dl.plan { @for (name, value) in entries { div { dt { (name) } dd { (value) } } } } }
}

//! Renders the page's header (result and key figures) and footer (properties, plan and scenario).

use std::fmt::Write as _;

use groundswell_units::formatting::{bytes, micros, span};

use super::html::{Escaped, count, pluralise};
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

pub(super) fn head(out: &mut String, outcome: &Outcome, trace: &Trace) {
    let history = trace.rollouts.get(trace.goal);
    let (class, mark, text) = verdict(outcome);
    let _ = writeln!(
        out,
        "<header><p class=\"brand\">Groundswell simulator</p><h1>{}</h1><p class=\"lead\">{}</p><div class=\"verdict {class}\"><span class=\"mark\">{mark}</span><div><strong>{}</strong><p>{}</p></div></div>",
        Escaped(&outcome.scenario),
        Escaped(&outcome.about),
        Escaped(&text),
        Escaped(&describe_rollout(outcome, history))
    );
    violation_table(out, outcome);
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
    out.push_str("<dl class=\"cards\">");
    for (name, value) in cards {
        let _ = write!(out, "<div><dt>{name}</dt><dd>{}</dd></div>", Escaped(&value));
    }
    let _ = writeln!(
        out,
        "</dl><div class=\"again\"><code id=\"again\">{}</code><button type=\"button\" data-copy=\"again\" hidden=\"hidden\">copy</button></div><p class=\"print\">fingerprint {}</p></header>",
        Escaped(&outcome.again),
        Escaped(&outcome.fingerprint)
    );
}

fn violation_table(out: &mut String, outcome: &Outcome) {
    if outcome.violations.is_empty() {
        return;
    }
    out.push_str("<table class=\"breaches\"><thead><tr><th scope=\"col\">violation</th><th scope=\"col\">at</th><th scope=\"col\">machine</th><th scope=\"col\">what</th></tr></thead><tbody>");
    for violation in &outcome.violations {
        let machine = violation.machine.map_or("fleet".to_owned(), |node| node.to_string());
        let _ = write!(
            out,
            "<tr><th scope=\"row\">{:?}</th><td>{}</td><td>{machine}</td><td>{}</td></tr>",
            violation.property,
            span(violation.at_ms),
            Escaped(&violation.what)
        );
    }
    out.push_str("</tbody></table>");
}

pub(super) fn foot(out: &mut String, outcome: &Outcome, trace: &Trace) {
    out.push_str("<section><h2>Reference</h2><p class=\"about\">The properties that were checked throughout, the plan, and the scenario.</p><ul class=\"properties\">");
    for property in Property::OF_SCENARIOS {
        let violated = outcome.violations.iter().any(|violation| violation.property == property);
        let (class, mark) = if violated { ("bad", "✗") } else { ("good", "✓") };
        let _ = write!(out, "<li class=\"{class}\">{mark} {property:?}</li>");
    }
    out.push_str("</ul>");
    if let Some(history) = trace.rollouts.get(trace.goal) {
        let targets: Vec<String> = history.targets.iter().map(|target| count(u64::from(*target))).collect();
        let jury = format!(
            "{}; {} open, {} stop",
            pluralise(u64::from(history.jurors), "juror", "jurors"),
            history.quorum,
            history.stoppers
        );
        out.push_str("<dl class=\"plan\">");
        let fixed = [("waves", targets.join(" → ")), ("jury", jury)];
        for (name, value) in trace.plan.iter().cloned().chain(fixed) {
            let _ = write!(out, "<div><dt>{name}</dt><dd>{}</dd></div>", Escaped(&value));
        }
        out.push_str("</dl>");
    }
    if trace.faults.left_out() > 0 {
        let _ = write!(
            out,
            "<p class=\"about\">{} more faults are not drawn.</p>",
            count(trace.faults.left_out())
        );
    }
    let _ = writeln!(
        out,
        "<details><summary>The scenario</summary><pre>{}</pre></details></section>",
        Escaped(&trace.scenario_text)
    );
}

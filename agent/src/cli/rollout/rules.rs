//! Formats a rollout's rules as a table: canaries, controls and state.

use groundswell_protocol::measure::ONE;
use groundswell_protocol::measure::Unit;
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::measure::panel::{Group, RuleSummary, Summary};
use groundswell_protocol::measure::words::{amount, odds};

use crate::cli::screen::{Screen, literal, table};

pub(super) const NOT_COUNTED_HERE: &str =
    "Measurements go to the jurors alone: `swell rollout explain` names an agent to ask.";

pub(super) fn table_of(summary: &Summary, screen: Screen) -> String {
    let row = |one: &RuleSummary| {
        let unit = one.rule.metric.unit();
        [
            literal(&one.rule.to_string()),
            one.rule.then.to_string(),
            group(&one.canaries, unit),
            group(&one.controls, unit),
            if summary.is_counted_here { state(one) } else { "-".to_owned() },
        ]
    };
    let rows: Vec<_> = summary.rules.iter().map(row).collect();
    let mut text = match rows.is_empty() {
        true => String::new(),
        false => table(screen, ["RULE", "THEN", "CANARIES", "CONTROLS", "STATE"], &rows),
    };
    text.extend(summary.budget.map(|budget| format!("{budget}\n")));
    if !summary.is_counted_here {
        text.push_str(&format!("{}\n", screen.faint(NOT_COUNTED_HERE)));
    }
    text
}

/// The median, and on how many machines.
fn group(group: &Group, unit: Unit) -> String {
    let known = |value| format!("{} on {}", amount(value, unit), group.machines.len());
    group.value.map_or_else(|| "-".to_owned(), known)
}

/// In a few words.
pub(super) fn state(one: &RuleSummary) -> String {
    let why = |missing: Option<_>| missing.map(|missing| format!(": {missing}")).unwrap_or_default();
    if let Some(comparison) = &one.comparison {
        let change = format!("{:+.0} %", comparison.change as f64 * 100.0 / ONE as f64);
        return match comparison.verdict {
            Verdict::NotKnown => format!("not known{}", why(comparison.missing.or(one.missing))),
            Verdict::NoControls => "no controls".to_owned(),
            Verdict::OneMachine => format!("one machine: {change}"),
            Verdict::NotWorse => format!("not worse: {change}"),
            Verdict::Unclear => format!("unclear: {change}"),
            Verdict::Worse => format!("WORSE: {change}, odds {}", odds(comparison.odds)),
        };
    }
    let counts = [(one.firing, "FIRING"), (one.pending, "pending"), (one.not_known, "not known")];
    let parts: Vec<String> = counts
        .iter()
        .filter(|(nodes, _)| *nodes > 0)
        .map(|(nodes, state)| format!("{state} on {nodes}"))
        .collect();
    match (parts.is_empty(), one.canaries.value) {
        (false, _) => parts.join(", ") + &why(one.missing.filter(|_| one.not_known > 0)),
        (true, Some(_)) => "ok".to_owned(),
        (true, None) => format!("no value{}", why(one.missing)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_release::sample;

    #[test]
    fn each_rule_has_its_numbers_and_state() {
        let text = table_of(&sample::summary(3, 9), Screen::new(true));
        let rows: Vec<Vec<&str>> = text
            .lines()
            .map(|line| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect())
            .collect();
        assert_eq!(rows[1][1..], ["stop", "55 ms on 3", "40 ms on 9", "WORSE: +38 %, odds 240:1"], "{text}");
        assert_eq!(rows[2][4], "pending on 2");
        assert!(rows[3][4].starts_with("not known on 3: "), "{text}");
        assert_eq!(rows[4][4], "ok");
    }
}

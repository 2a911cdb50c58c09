//! Formats a rollout's rules as a table: canaries, controls and state.

use groundswell_explain::rules::{group, state};
use groundswell_protocol::measure::panel::{RuleSummary, Summary};
use groundswell_terminal::screen::{Screen, table};
use groundswell_units::formatting::literal;

pub(super) const NOT_COUNTED_HERE: &str =
    "Measurements go to the voters alone: `swell rollout explain` names an agent to ask.";

pub(super) fn table_of(summary: &Summary, screen: Screen) -> String {
    let row = |measured: &RuleSummary| {
        let unit = measured.rule.metric.unit();
        [
            literal(&measured.rule.to_string()),
            measured.rule.then.to_string(),
            group(&measured.canaries, unit),
            group(&measured.controls, unit),
            if summary.is_counted_here { state(measured) } else { "-".to_owned() },
        ]
    };
    let rows: Vec<_> = summary.rules.iter().map(row).collect();

    let mut text = String::new();
    if !rows.is_empty() {
        text += &table(screen, ["RULE", "THEN", "CANARIES", "CONTROLS", "STATE"], &rows);
    }
    if let Some(budget) = summary.budget {
        text += &format!("{budget}\n");
    }
    if !summary.is_counted_here {
        text.push_str(&format!("{}\n", screen.faint(NOT_COUNTED_HERE)));
    }
    text
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample;

    use super::*;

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

//! A rule's numbers and state, for tables.

use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::measure::panel::{Group, RuleSummary};
use groundswell_protocol::measure::words::{amount, odds};
use groundswell_protocol::measure::{ONE, Unit};

/// The median, and on how many machines.
pub fn group(group: &Group, unit: Unit) -> String {
    let known = |value| format!("{} on {}", amount(value, unit), group.machines.len());
    group.value.map_or_else(|| "-".to_owned(), known)
}

/// In a few words.
pub fn state(one: &RuleSummary) -> String {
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

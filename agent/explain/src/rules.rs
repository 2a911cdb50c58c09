//! A rule's numbers and state, for tables, and which rules watch nothing.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::VoteState;
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::measure::condition::{Condition, RuleCondition};
use groundswell_protocol::measure::panel::{Group, RuleSummary};
use groundswell_protocol::measure::words::{amount, odds};
use groundswell_protocol::measure::{Missing, ONE, RuleState, Unit};
use groundswell_protocol::node::status::RolloutStatus;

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
        _ if why_unwatched(one).is_some() => format!("not watched{}", why(one.missing)),
        (true, Some(_)) => "ok".to_owned(),
        (true, None) => "no value".to_owned(),
    }
}

/// For an optional limit that has too little data on all machines with the release. It may have a value all the same.
pub fn why_unwatched(one: &RuleSummary) -> Option<Missing> {
    one.missing.filter(|_| one.not_known == 0 && one.comparison.is_none())
}

/// Where nothing runs, as with settings that no service reads, such rules have nothing that they could miss.
fn needs_process(why: Missing) -> bool {
    matches!(why, Missing::NoProcess | Missing::NoProbe)
}

fn runs_nothing_here(condition: &Condition) -> bool {
    condition.rules.iter().any(|rule| rule.state == RuleState::Unused(Missing::NoProcess))
}

/// Whether a rule lacks its data for this reason on all machines with the release.
pub fn lacks_everywhere(rollout: &RolloutStatus, why: Missing) -> bool {
    let mut rules = rollout.measured.iter().flat_map(|summary| &summary.rules);
    rules.any(|rule| why_unwatched(rule) == Some(why))
}

/// `error_ratio, latency_p95 (no metrics endpoint answers)`: the limits that this machine cannot check.
pub fn unwatched_here(condition: &Condition) -> Option<String> {
    let unused = |one: &RuleCondition| match one.state {
        RuleState::Unused(why) if runs_nothing_here(condition) && needs_process(why) => None,
        RuleState::Unused(why) => Some((one.rule.metric.to_string(), why.to_string())),
        _ => None,
    };
    by_cause(condition.rules.iter().filter_map(unused))
}

/// Also those that the plan insists on, but not those that only lack requests.
pub fn without_data(condition: &Condition) -> Option<String> {
    let lacking = |one: &RuleCondition| match one.state {
        RuleState::Unused(why) if runs_nothing_here(condition) && needs_process(why) => None,
        RuleState::Unused(Missing::TooFewRequests)
        | RuleState::NotKnown(Missing::TooFewRequests | Missing::NotMeasured) => None,
        RuleState::Unused(why) | RuleState::NotKnown(why) => {
            Some((one.rule.metric.to_string(), why.to_string()))
        }
        _ => None,
    };
    by_cause(condition.rules.iter().filter_map(lacking))
}

/// Like [`unwatched_here`], for the machines that have a release.
pub fn unwatched_in(rollout: &RolloutStatus) -> Option<String> {
    let Some(summary) = rollout.measured.as_ref().filter(|summary| !summary.rules.is_empty()) else {
        return Some("errors, latency and memory (its plan has no rules)".to_owned());
    };
    let passed = rollout.votes.iter().filter(|vote| vote.state == Some(VoteState::Healthy));
    let passed: Vec<_> = passed.filter_map(|vote| vote.readings.as_ref()).collect();
    let runs_nothing = lacks_everywhere(rollout, Missing::NoProcess);
    let unwatched = |(index, one): (usize, &RuleSummary)| {
        let metric = &one.rule.metric;
        if let Some(comparison) = &one.comparison {
            let was_never_made = comparison.verdict == Verdict::NoControls && comparison.controls == 0;
            return (was_never_made && !runs_nothing).then(|| {
                (format!("the comparison of {metric}"), "too few machines run an earlier version".to_owned())
            });
        }
        let states = passed.iter().filter_map(|readings| Some(readings.rules.get(index)?.state));
        let mut unused =
            states.filter_map(|state| if let RuleState::Unused(why) = state { Some(why) } else { None });
        Some(match why_unwatched(one) {
            Some(why) if runs_nothing && needs_process(why) => return None,
            Some(why) => (metric.to_string(), why.to_string()),
            None => {
                let why = unused.next()?;
                (format!("{metric} on {} of {} machines", unused.count() + 1, passed.len()), why.to_string())
            }
        })
    };
    by_cause(summary.rules.iter().enumerate().filter(|_| summary.is_counted_here).filter_map(unwatched))
}

fn by_cause(metrics: impl Iterator<Item = (String, String)>) -> Option<String> {
    let mut causes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (metric, why) in metrics {
        causes.entry(why).or_default().insert(metric);
    }
    let causes: Vec<String> = causes
        .into_iter()
        .map(|(why, metrics)| format!("{} ({why})", Vec::from_iter(metrics).join(", ")))
        .collect();
    (!causes.is_empty()).then(|| causes.join("; "))
}

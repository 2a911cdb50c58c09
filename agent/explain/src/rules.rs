//! A rule's numbers and state, for tables, and which rules watch nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use groundswell_protocol::facts::VoteState;
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::measure::condition::Condition;
use groundswell_protocol::measure::panel::{Group, RuleSummary};
use groundswell_protocol::measure::words::{amount, odds};
use groundswell_protocol::measure::{Missing, ONE, Readings, RuleState, Unit};
use groundswell_protocol::node::status::RolloutStatus;

use crate::describe::is_brief;

/// Returns a group's median, and on how many machines it was measured.
pub fn group(group: &Group, unit: Unit) -> String {
    let known = |value| format!("{} on {}", amount(value, unit), group.machines.len());
    group.value.map_or_else(|| "-".to_owned(), known)
}

/// Returns a rule's state in a few words.
pub fn state(result: &RuleSummary) -> String {
    let why = |missing: Option<_>| missing.map(|missing| format!(": {missing}")).unwrap_or_default();
    if let Some(comparison) = &result.comparison {
        let change = format!("{:+.0} %", comparison.change as f64 * 100.0 / ONE as f64);
        return match comparison.verdict {
            Verdict::NotKnown => format!("not known{}", why(comparison.missing.or(result.missing))),
            Verdict::NoControls => "no controls".to_owned(),
            Verdict::OneMachine => format!("one machine: {change}"),
            Verdict::NotWorse => format!("not worse: {change}"),
            Verdict::Unclear => format!("unclear: {change}"),
            Verdict::Worse => format!("WORSE: {change}, odds {}", odds(comparison.odds)),
        };
    }
    let counts = [(result.firing, "FIRING"), (result.pending, "pending"), (result.not_known, "not known")];
    let parts: Vec<String> = counts
        .iter()
        .filter(|(nodes, _)| *nodes > 0)
        .map(|(nodes, state)| format!("{state} on {nodes}"))
        .collect();
    if result.not_known > 0 {
        parts.join(", ") + &why(result.missing)
    } else if !parts.is_empty() {
        parts.join(", ")
    } else if why_unwatched(result).is_some() {
        format!("not watched{}", why(result.missing))
    } else if result.canaries.value.is_some() {
        "ok".to_owned()
    } else {
        "no value".to_owned()
    }
}

/// Returns the cause if an optional limit has too little data on all machines with the release. It may have a value all
/// the same.
pub fn why_unwatched(result: &RuleSummary) -> Option<Missing> {
    if result.not_known > 0 || result.comparison.is_some() {
        return None;
    }
    result.missing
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

/// Lists the limits that this machine cannot check, as in `error_ratio, latency_p95 (no metrics endpoint answers)`.
pub fn unwatched_here(condition: &Condition) -> Option<String> {
    let mut unwatched = MetricsByCause::default();
    for result in &condition.rules {
        match result.state {
            RuleState::Unused(why) if runs_nothing_here(condition) && needs_process(why) => {}
            RuleState::Unused(why) => unwatched.add(&result.rule.metric, why),
            _ => {}
        }
    }
    unwatched.describe()
}

/// Lists the same as [`unwatched_here`], with the limits that the plan insists on, and without those that only lack
/// requests.
pub fn without_data(condition: &Condition) -> Option<String> {
    let mut lacking = MetricsByCause::default();
    for result in &condition.rules {
        match result.state {
            RuleState::Unused(why) if runs_nothing_here(condition) && needs_process(why) => {}
            RuleState::Unused(Missing::TooFewRequests)
            | RuleState::NotKnown(Missing::TooFewRequests | Missing::NotMeasured) => {}
            RuleState::Unused(why) | RuleState::NotKnown(why) => lacking.add(&result.rule.metric, why),
            _ => {}
        }
    }
    lacking.describe()
}

/// Lists what cannot be checked on the machines that have a release.
pub fn unwatched_in(rollout: &RolloutStatus) -> Option<String> {
    // An upgrade is judged by the rules of the machine's applications.
    if rollout.component.is_os() {
        return None;
    }
    let Some(summary) = rollout.measured.as_ref().filter(|summary| !summary.rules.is_empty()) else {
        return Some("errors, latency and memory (its plan has no rules)".to_owned());
    };
    if !summary.is_counted_here {
        return None;
    }
    let passed = rollout.votes.iter().filter(|vote| vote.state == Some(VoteState::Healthy));
    // A brief trial is too short to measure anything, and the canary's has done that.
    let passed: Vec<_> =
        passed.filter(|vote| !is_brief(vote)).filter_map(|vote| vote.readings.as_ref()).collect();
    let runs_nothing = lacks_everywhere(rollout, Missing::NoProcess);
    let is_left_to_watch = |why: Missing| why == Missing::TooFewRequests && rollout.watch.is_some();

    let mut unwatched = MetricsByCause::default();
    for (index, result) in summary.rules.iter().enumerate() {
        let metric = &result.rule.metric;
        if let Some(comparison) = &result.comparison {
            let was_never_made = comparison.verdict == Verdict::NoControls && comparison.controls == 0;
            if was_never_made && !runs_nothing {
                unwatched
                    .add(format!("the comparison of {metric}"), "too few machines run an earlier version");
            }
        } else if let Some(why) = why_unwatched(result) {
            let is_no_gap = is_left_to_watch(why) || (runs_nothing && needs_process(why));
            if !is_no_gap {
                unwatched.add(metric, why);
            }
        } else {
            let causes: Vec<Missing> =
                passed.iter().filter_map(|readings| why_unused(readings, index)).collect();
            if let Some(why) = causes.first().filter(|why| !is_left_to_watch(**why)) {
                unwatched.add(format!("{metric} on {} of {} machines", causes.len(), passed.len()), why);
            }
        }
    }
    unwatched.describe()
}

fn why_unused(readings: &Readings, rule_index: usize) -> Option<Missing> {
    match readings.rules.get(rule_index)?.state {
        RuleState::Unused(why) => Some(why),
        _ => None,
    }
}

/// Collects metrics, so that each cause is named once.
#[derive(Default)]
struct MetricsByCause(BTreeMap<String, BTreeSet<String>>);

impl MetricsByCause {
    fn add(&mut self, metric: impl Display, cause: impl Display) {
        self.0.entry(cause.to_string()).or_default().insert(metric.to_string());
    }

    fn describe(self) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let mut parts = Vec::new();
        for (cause, metrics) in self.0 {
            parts.push(format!("{} ({cause})", Vec::from_iter(metrics).join(", ")));
        }
        Some(parts.join("; "))
    }
}

//! Which rule a component breaks now.
//!
//! A rule stays pending for minutes after its cause is gone, so that a rollout adds up bursts. Somebody who has just
//! mended the cause needs to know sooner whether that has helped.

use groundswell_api::reports::{Figures, TroubleKind};
use groundswell_protocol::measure::condition::{AlertLevel, Condition, RuleCondition};
use groundswell_protocol::measure::metric::Unit;
use groundswell_protocol::measure::rule::Action;
use groundswell_protocol::measure::words::amount;
use groundswell_protocol::measure::{Metric, Value};

/// The time that a condition's figures cover.
const RECENT_S: i128 = 15;
/// If so many errors were to be expected and they did not come, that is no chance.
const ERRORS_MISSED: i128 = 5;
/// Above this share of errors, in millionths, a service counts as down.
const OUTAGE: Value = 500_000;

/// Picks the figures that charts and reports show.
pub(super) fn figures(condition: &Condition) -> Figures {
    let value = |name: &str| {
        condition.values.iter().find(|measured| measured.metric == name).map(|measured| measured.value)
    };
    let [requests, errors, latency, cpu, memory] =
        ["requests", "error_ratio", "latency_p95", "cpu", "memory_bytes"].map(value);
    // While nothing is served, the last share of errors would look like health.
    if requests == Some(0) {
        return Figures { requests, errors: None, latency: None, cpu, memory };
    }
    Figures { requests, errors, latency, cpu, memory }
}

/// Returns how bad a broken rule is, and its words. Most requests failing is an outage, even before the rule fires.
pub(super) fn describe(broken: &RuleCondition, condition: &Condition) -> (TroubleKind, String) {
    let recent = if broken.rule.metric == Metric::ErrorRatio { figures(condition).errors } else { None };
    let is_outage = broken.rule.then != Action::Warn && recent.is_some_and(|share| share > OUTAGE);
    let is_critical = is_outage || broken.level() == AlertLevel::Critical;
    let why = match recent {
        Some(share) => {
            format!(
                "{} of its requests failed in the last {RECENT_S} s; over a longer time, {broken}",
                amount(share, Unit::Share)
            )
        }
        None => broken.to_string(),
    };
    (if is_critical { TroubleKind::Unhealthy } else { TroubleKind::Warning }, why)
}

/// Returns the worst broken rule. One that would stop a rollout counts before it fires.
pub(super) fn broken_rule(condition: &Condition, is_ongoing: bool) -> Option<&RuleCondition> {
    let recent = figures(condition);
    let is_broken = |state: &&RuleCondition| {
        let Some(value) = state.value else { return false };
        if state.level() < AlertLevel::Warning || !state.rule.is_beyond(value) {
            return false;
        }
        match state.rule.metric {
            // Disks have a trouble of their own.
            Metric::Disk => false,
            Metric::ErrorRatio => {
                let fails_now = recent.errors.is_some_and(|share| state.rule.is_beyond(share));
                fails_now || (is_ongoing && may_be_a_gap(value, recent.requests.unwrap_or(0)))
            }
            _ => true,
        }
    };
    condition.rules.iter().filter(is_broken).max_by_key(|state| state.level())
}

/// Returns whether so few errors were to be expected lately that their absence may be chance. Both values are in
/// millionths.
fn may_be_a_gap(error_share: Value, requests_per_second: Value) -> bool {
    let expected = i128::from(error_share) * i128::from(requests_per_second) / 1_000_000 * RECENT_S;
    expected < ERRORS_MISSED * 1_000_000
}

#[cfg(test)]
mod tests {

    use groundswell_protocol::measure::RuleState;
    use groundswell_protocol::measure::condition::MetricValue;
    use groundswell_release::sample;

    use super::*;

    /// Shares are in per cent: over the rule's window, and of the last seconds.
    fn with_errors((window, recent): (i64, i64), requests: i64) -> Condition {
        let mut condition = sample::condition();
        condition.rules.retain(|one| one.rule.metric == Metric::ErrorRatio);
        condition.rules[0].value = Some(window * 10_000);
        condition.values = [("error_ratio", recent * 10_000), ("requests", requests * 1_000_000)]
            .map(|(metric, value)| MetricValue { metric: metric.to_owned(), value, text: String::new() })
            .into();
        condition
    }

    fn is_broken(shares: (i64, i64), requests: i64, is_ongoing: bool) -> bool {
        broken_rule(&with_errors(shares, requests), is_ongoing).is_some()
    }

    #[test]
    fn most_requests_failing_is_unhealthy_before_the_rule_fires_and_no_requests_give_no_share() {
        let described = |recent| {
            let mut condition = with_errors((20, recent), 3);
            condition.rules[0].state = RuleState::Pending;
            describe(&condition.rules[0], &condition)
        };
        assert_eq!([described(30).0, described(94).0], [TroubleKind::Warning, TroubleKind::Unhealthy]);
        assert!(described(94).1.starts_with("94 % of its requests failed"), "{:?}", described(94));
        assert_eq!(figures(&with_errors((0, 0), 0)).errors, None);
    }

    #[test]
    fn errors_are_over_once_enough_requests_have_passed_and_do_not_return_by_themselves() {
        assert!(is_broken((50, 100), 3, false));
        assert!(!is_broken((40, 0), 3, true), "it was mended");
        assert!(!is_broken((5, 0), 3, false), "the window still has the old errors");
        assert!(is_broken((2, 0), 3, true), "rare errors leave gaps");
        assert!(!is_broken((0, 0), 0, true), "the rule is only still pending");
    }
}

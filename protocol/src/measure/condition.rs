//! A component's health on one machine at a glance: score, trend and alert level.

use serde::{Deserialize, Serialize};

use super::budget::Budget;
use super::metric::Value;
use super::reading::RuleState;
use super::rule::{Action, Rule, Test};
use crate::time::Time;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// From 0 to 100, by the rule that is nearest to its limit; 0 while a probe fails.
    pub score: u8,
    pub trend: Trend,
    pub level: AlertLevel,
    /// The running release's rules with a limit, or the usual ones if it has no rules.
    pub rules: Vec<RuleCondition>,
    /// Everything that has a value now.
    pub values: Vec<MetricValue>,
    /// Of this machine's requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<Budget>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleCondition {
    pub rule: Rule,
    pub state: RuleState,
    /// In millionths of the metric's unit.
    pub value: Option<Value>,
    /// How long it has been beyond the limit.
    pub beyond_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricValue {
    pub metric: String,
    /// In millionths of the metric's unit.
    pub value: Value,
    /// For people, with its unit.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trend {
    Improving,
    Steady,
    Worsening,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertLevel {
    Ok,
    /// A rule that applies has no value.
    NotKnown,
    /// A warning fires, another rule is pending, or the error budget is used up.
    Warning,
    /// A rule that holds or stops fires, or a probe fails.
    Critical,
}

impl Condition {
    /// The rule that sets the score, unless that is 100.
    pub fn nearest_rule(&self) -> Option<&RuleCondition> {
        let scored = self.rules.iter().filter_map(|one| Some((score(&one.rule, one.value?), one)));
        scored.filter(|(score, _)| *score < 100).min_by_key(|(score, _)| *score).map(|(_, one)| one)
    }
}

impl RuleCondition {
    pub fn level(&self) -> AlertLevel {
        match (self.state, self.rule.then) {
            (RuleState::Ok | RuleState::Unused(_), _) | (RuleState::Pending, Action::Warn) => AlertLevel::Ok,
            (RuleState::NotKnown(_), _) => AlertLevel::NotKnown,
            (RuleState::Pending, _) | (RuleState::Firing, Action::Warn) => AlertLevel::Warning,
            (RuleState::Firing, _) => AlertLevel::Critical,
        }
    }
}

/// 100 up to half the limit, 50 at the limit, 0 from one and a half times it. A warning costs half as much.
pub(crate) fn score(rule: &Rule, value: Value) -> u8 {
    let (used, of) = match rule.test {
        Test::Above(limit) => (value, limit),
        Test::Below(limit) => (limit, value),
        Test::Compare { .. } => return 100,
    };
    let per_cent = match of > 0 {
        true => i128::from(used) * 100 / i128::from(of),
        false => i128::from(rule.is_beyond(value)) * 150,
    };
    let lost = (per_cent - 50).clamp(0, 100) / if rule.then == Action::Warn { 2 } else { 1 };
    u8::try_from(100 - lost).unwrap_or(0)
}

/// Moving averages of the score over half a minute and five minutes, in thousandths.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ScoreHistory(Option<(Time, [i64; 2])>);

impl ScoreHistory {
    const SPANS_MS: [i64; 2] = [30_000, 300_000];
    const STEADY_WITHIN: i64 = 5_000;

    pub(crate) fn add(&mut self, now: Time, score: u8) {
        let score = i64::from(score) * 1000;
        let (at, mut averages) = self.0.unwrap_or((now, [score; 2]));
        let passed = i64::try_from(now.since(at).0).unwrap_or(i64::MAX);
        for (average, span) in averages.iter_mut().zip(Self::SPANS_MS) {
            *average += (score - *average) * passed.min(span) / span;
        }
        self.0 = Some((now, averages));
    }

    pub(crate) fn trend(&self) -> Trend {
        match self.0.map_or(0, |(_, [recent, earlier])| recent - earlier) {
            change if change > Self::STEADY_WITHIN => Trend::Improving,
            change if change < -Self::STEADY_WITHIN => Trend::Worsening,
            _ => Trend::Steady,
        }
    }
}

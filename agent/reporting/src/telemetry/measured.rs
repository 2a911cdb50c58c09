//! Prometheus metrics of what is measured: scores, rules, values, error budgets and comparisons.
//!
//! A *rule* is a plan's limit on a metric, or its demand to compare machines with and without the release.
//! Labels are components and their plans' rules, both bounded. A series exists only while it has a value.

use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::measure::condition::{AlertLevel, Condition, Trend};
use groundswell_protocol::measure::panel::Summary;
use groundswell_protocol::measure::{ONE, Rule, RuleState, Value};
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::names::ComponentName;
use prometheus_client::registry::Registry;

use super::series::{Gauges, Labels, Series, rollout_labels};

const SCORE: &str = "component_score";
const TREND: &str = "component_trend";
const LEVEL: &str = "component_alert_level";
const VALUE: &str = "component_value";
const BUDGET: &str = "component_error_budget_left_ratio";
const RULE: &str = "component_rule_state";
const FLEET_BUDGET: &str = "rollout_error_budget_left_ratio";
const ODDS: &str = "rollout_comparison_odds";
const CHANGE: &str = "rollout_comparison_change_ratio";

const COMPONENT_HELP: [(&str, &str); 6] = [
    (SCORE, "A component's health from 0 to 100, by the rule that is nearest to its limit"),
    (TREND, "Where the score is heading: -1 worsening, 0 steady, 1 improving"),
    (LEVEL, "0 ok, 1 not known, 2 warning, 3 critical"),
    (VALUE, "What is measured of a component, as a ratio or in seconds, bytes or the metric's own unit"),
    (BUDGET, "The share of the error budget that is left on this machine; negative if overdrawn"),
    (RULE, "1 for the state that a rule with a limit is in"),
];
const ROLLOUT_HELP: [(&str, &str); 3] = [
    (FLEET_BUDGET, "The share of the error budget that is left on the machines that wait for a release"),
    (ODDS, "The odds against chance that machines with a release are worse than those without"),
    (CHANGE, "The share by which a metric is higher on machines with a release; negative if lower"),
];

#[derive(Default)]
pub(super) struct MeasuredMetrics {
    components: Gauges,
    rollouts: Gauges,
}

impl MeasuredMetrics {
    pub(super) fn registered_in(registry: &mut Registry) -> Self {
        Self {
            components: Gauges::registered_in(registry, &COMPONENT_HELP),
            rollouts: Gauges::registered_in(registry, &ROLLOUT_HELP),
        }
    }

    /// Sets the gauges of this machine's components, and those of live rollouts.
    pub(super) fn set(&self, status: &Status) {
        let conditions =
            status.components.iter().filter_map(|local| Some((&local.component, local.condition.clone()?)));
        self.set_conditions(conditions);

        let mut series = Series::new();
        for rollout in status.rollouts.iter().filter(|rollout| rollout.ending.is_none()) {
            if let Some(summary) = &rollout.measured {
                add_summary(&mut series, &rollout_labels(rollout), summary);
            }
        }
        self.rollouts.replace(series);
    }

    /// Sets only the gauges of this machine's components.
    pub(super) fn set_conditions<'a>(
        &self,
        conditions: impl Iterator<Item = (&'a ComponentName, Condition)>,
    ) {
        let mut series = Series::new();
        for (name, condition) in conditions {
            add_condition(&mut series, &vec![("component", name.to_string())], &condition);
        }
        self.components.replace(series);
    }
}

/// Converts a measured value, which counts millionths.
fn whole_units(value: Value) -> f64 {
    value as f64 / ONE as f64
}

fn with_rule(labels: &Labels, rule: &Rule) -> Labels {
    [labels.clone(), vec![("rule", rule.to_string()), ("then", rule.then.to_string())]].concat()
}

fn add_condition(series: &mut Series, labels: &Labels, condition: &Condition) {
    let trend = match condition.trend {
        Trend::Worsening => -1,
        Trend::Steady => 0,
        Trend::Improving => 1,
    };
    let level = match condition.level {
        AlertLevel::Ok => 0,
        AlertLevel::NotKnown => 1,
        AlertLevel::Warning => 2,
        AlertLevel::Critical => 3,
    };
    for (name, value) in [(SCORE, i32::from(condition.score)), (TREND, trend), (LEVEL, level)] {
        series.insert((name, labels.clone()), f64::from(value));
    }
    if let Some(budget) = condition.budget {
        series.insert((BUDGET, labels.clone()), whole_units(budget.left));
    }

    for reading in &condition.values {
        let mut labels = labels.clone();
        labels.push(("metric", reading.metric.clone()));
        series.insert((VALUE, labels), whole_units(reading.value));
    }
    for status in &condition.rules {
        let state = match status.state {
            RuleState::Ok => "ok",
            RuleState::Pending => "pending",
            RuleState::Firing => "firing",
            RuleState::NotKnown(_) => "not_known",
            RuleState::Unused(_) => "unused",
        };
        let mut labels = with_rule(labels, &status.rule);
        labels.push(("state", state.to_owned()));
        series.insert((RULE, labels), 1.0);
    }
}

fn add_summary(series: &mut Series, labels: &Labels, summary: &Summary) {
    if let Some(budget) = summary.budget {
        series.insert((FLEET_BUDGET, labels.clone()), whole_units(budget.left));
    }

    for status in &summary.rules {
        let Some(comparison) = &status.comparison else { continue };
        if !matches!(comparison.verdict, Verdict::NotKnown | Verdict::NoControls) {
            series.insert((ODDS, with_rule(labels, &status.rule)), comparison.odds as f64);
            series.insert((CHANGE, with_rule(labels, &status.rule)), whole_units(comparison.change));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::telemetry::metrics::Metrics;
    use groundswell_protocol::measure::RuleState;
    use groundswell_protocol::node::record::Ending;
    use groundswell_release::sample;

    #[test]
    fn series_follow_the_status_and_stale_ones_go() {
        let mut status = sample::status(vec![sample::rollout("web", 2)]);
        status.rollouts[0].measured = Some(sample::summary(3, 9));
        status.components = vec![sample::component("web", "1.0")];
        let mut condition = sample::condition();
        condition.values[1].metric = "up{job=\"a\\b\"}".to_owned();
        status.components[0].condition = Some(condition.clone());
        let metrics = Metrics::new();
        metrics.set_status(&status);
        let text = metrics.render();
        for expected in [
            "groundswell_component_score{component=\"web\"} 20.0\n",
            "groundswell_component_trend{component=\"web\"} -1.0\n",
            "groundswell_component_alert_level{component=\"web\"} 2.0\n",
            "groundswell_component_error_budget_left_ratio{component=\"web\"} 0.4\n",
            "groundswell_component_value{component=\"web\",metric=\"error_ratio\"} 0.013\n",
            r#"metric="up{job=\"a\\b\"}"} 0.91"#,
            "rule=\"error_ratio above 1 % for 2 min\",then=\"stop\",state=\"pending\"} 1.0\n",
            "then=\"stop\"} 240.0\n",
            "then=\"stop\"} 0.38\n",
        ] {
            assert!(text.contains(expected), "no {expected:?} in\n{text}");
        }

        condition.rules.iter_mut().for_each(|rule| rule.state = RuleState::Ok);
        status.components[0].condition = Some(condition);
        status.rollouts[0].ending = Some(Ending::Stopped);
        metrics.set_status(&status);
        let text = metrics.render();
        assert!(
            !text.contains("pending") && !text.contains("odds{") && text.contains("state=\"ok\""),
            "{text}"
        );
        status.components.clear();
        metrics.set_status(&status);
        assert!(!metrics.render().contains("score{"));
    }
}

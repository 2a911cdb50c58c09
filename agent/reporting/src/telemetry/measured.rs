//! Prometheus metrics of what is measured: scores, rules, values, error budgets and comparisons.
//!
//! Labels are components and their plans' rules, both bounded. A series exists only while it has a value.

use std::sync::Mutex;

use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::measure::condition::{AlertLevel, Condition, Trend};
use groundswell_protocol::measure::panel::Summary;
use groundswell_protocol::measure::{ONE, Rule, RuleState, Value};
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::names::ComponentName;
use prometheus_client::registry::Registry;

use super::series::{Gauges, Labels, Series};

const SCORE: &str = "component_score";
const TREND: &str = "component_trend";
const LEVEL: &str = "component_alert_level";
const VALUE: &str = "component_value";
const BUDGET: &str = "component_error_budget_left_ratio";
const RULE: &str = "component_rule_state";
const FLEET_BUDGET: &str = "rollout_error_budget_left_ratio";
const ODDS: &str = "rollout_comparison_odds";
const CHANGE: &str = "rollout_comparison_change_ratio";

const HELP: [(&str, &str); 9] = [
    (SCORE, "A component's health from 0 to 100, by the rule that is nearest to its limit"),
    (TREND, "Where the score is heading: -1 worsening, 0 steady, 1 improving"),
    (LEVEL, "0 ok, 1 not known, 2 warning, 3 critical"),
    (VALUE, "What is measured of a component, as a ratio or in seconds, bytes or the metric's own unit"),
    (BUDGET, "The share of the error budget that is left on this machine; negative if overdrawn"),
    (RULE, "1 for the state that a rule with a limit is in"),
    (FLEET_BUDGET, "The share of the error budget that is left on the machines that wait for a release"),
    (ODDS, "The odds against chance that machines with a release are worse than those without"),
    (CHANGE, "The share by which a metric is higher on machines with a release; negative if lower"),
];

#[derive(Default)]
pub(super) struct MeasuredMetrics {
    gauges: Gauges,
    /// What is exported now.
    of_components: Mutex<Series>,
    of_rollouts: Mutex<Series>,
}

impl MeasuredMetrics {
    pub(super) fn registered_in(registry: &mut Registry) -> Self {
        Self { gauges: Gauges::registered_in(registry, &HELP), ..Self::default() }
    }

    pub(super) fn set(&self, status: &Status) {
        let components = status.components.iter();
        self.set_conditions(components.filter_map(|one| Some((&one.component, one.condition.clone()?))));
        let mut now = Series::new();
        for rollout in status.rollouts.iter().filter(|rollout| rollout.ending.is_none()) {
            if let Some(summary) = &rollout.measured {
                let of =
                    vec![("component", rollout.component.to_string()), ("version", rollout.version.clone())];
                add_summary(&mut now, &of, summary);
            }
        }
        self.gauges.replace(&self.of_rollouts, now);
    }

    pub(super) fn set_conditions<'a>(
        &self,
        conditions: impl Iterator<Item = (&'a ComponentName, Condition)>,
    ) {
        let mut now = Series::new();
        for (name, condition) in conditions {
            add_condition(&mut now, &vec![("component", name.to_string())], &condition);
        }
        self.gauges.replace(&self.of_components, now);
    }
}

fn whole_units(value: Value) -> f64 {
    value as f64 / ONE as f64
}

fn with_rule(of: &Labels, rule: &Rule) -> Labels {
    [of.clone(), vec![("rule", rule.to_string()), ("then", rule.then.to_string())]].concat()
}

fn add_condition(series: &mut Series, of: &Labels, condition: &Condition) {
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
        series.insert((name, of.clone()), f64::from(value));
    }
    series.extend(condition.budget.map(|budget| ((BUDGET, of.clone()), whole_units(budget.left))));
    for one in &condition.values {
        series.insert(
            (VALUE, [of.clone(), vec![("metric", one.metric.clone())]].concat()),
            whole_units(one.value),
        );
    }
    for one in &condition.rules {
        let state = match one.state {
            RuleState::Ok => "ok",
            RuleState::Pending => "pending",
            RuleState::Firing => "firing",
            RuleState::NotKnown(_) => "not_known",
            RuleState::Unused(_) => "unused",
        };
        series.insert((RULE, [with_rule(of, &one.rule), vec![("state", state.to_owned())]].concat()), 1.0);
    }
}

fn add_summary(series: &mut Series, of: &Labels, summary: &Summary) {
    series.extend(summary.budget.map(|budget| ((FLEET_BUDGET, of.clone()), whole_units(budget.left))));
    for one in &summary.rules {
        let Some(comparison) = &one.comparison else { continue };
        if !matches!(comparison.verdict, Verdict::NotKnown | Verdict::NoControls) {
            series.insert((ODDS, with_rule(of, &one.rule)), comparison.odds as f64);
            series.insert((CHANGE, with_rule(of, &one.rule)), whole_units(comparison.change));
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

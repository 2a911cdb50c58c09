//! The measured health of this machine's components: score, trend, alert level, rules and advice.

use std::fmt::Write;

use groundswell_api::components::{ComponentState, ComponentView};
use groundswell_explain::describe::{describe_budget_left, describe_values, notable_rules};
use groundswell_explain::rules::unwatched_here;
use groundswell_protocol::measure::RuleState;
use groundswell_protocol::measure::condition::{AlertLevel, Condition};
use groundswell_protocol::node::status::ComponentStatus;
use groundswell_terminal::screen::{Screen, table};
use groundswell_units::formatting::literal;

use super::layout::paragraph;

pub(super) fn render(components: &[ComponentStatus], views: &[ComponentView], screen: Screen) -> String {
    let mut measured = Vec::new();
    for component in components {
        let Some(condition) = &component.condition else { continue };
        // What an operator has stopped is neither well nor ill.
        let is_stopped = views
            .iter()
            .any(|view| view.component == component.component && view.state == ComponentState::Stopped);
        if !is_stopped {
            measured.push((component.component.as_str(), condition));
        }
    }

    let rows: Vec<_> = measured.iter().map(|(name, condition)| row(name, condition)).collect();
    let mut text = String::new();
    if !rows.is_empty() {
        text = table(screen, ["COMPONENT", "SCORE", "TREND", "ALERT", "ERROR BUDGET"], &rows);
    }
    for (name, condition) in measured {
        text.push_str(&details(name, condition, screen));
    }
    text += &remarks(views, screen);
    paragraph(&text)
}

/// Says which metrics are missing, and how many instances the load calls for.
pub(super) fn remarks(views: &[ComponentView], screen: Screen) -> String {
    let mut text = String::new();
    for view in views {
        for line in &view.measuring {
            let _ = writeln!(text, "measure {}: {}", view.component, literal(line));
        }
        if let Some(advice) = &view.recommendation {
            let _ = writeln!(
                text,
                "advice  {}",
                screen.warn(&format!("{}: {}", view.component, literal(advice)))
            );
        }
    }
    text
}

fn row(name: &str, condition: &Condition) -> [String; 5] {
    let level = condition.level.to_string();
    [
        name.to_owned(),
        condition.score.to_string(),
        condition.trend.to_string(),
        if condition.level == AlertLevel::Critical { level.to_uppercase() } else { level },
        condition.budget.as_ref().map_or_else(|| "-".to_owned(), describe_budget_left),
    ]
}

fn details(name: &str, condition: &Condition, screen: Screen) -> String {
    let mut text = String::new();
    for rule in notable_rules(condition) {
        let action = format!(" [{}]", rule.rule.then);
        let (label, then) = match rule.state {
            RuleState::Firing => ("firing", action),
            RuleState::Pending => ("pending", action),
            _ => ("unknown", String::new()),
        };
        let paint = if rule.level() == AlertLevel::Critical { Screen::bad } else { Screen::warn };
        let _ = writeln!(text, "{label:7} {}", paint(screen, &literal(&format!("{name}: {rule}{then}"))));
    }
    if let Some(what) = unwatched_here(condition) {
        let _ = writeln!(text, "no data {name}: not watched: {}", literal(&what));
    }
    if let Some(nearest) = condition.nearest_rule().filter(|nearest| nearest.state == RuleState::Ok) {
        let _ = writeln!(text, "score   {name}: {}", literal(&nearest.to_string()));
    }
    let values = describe_values(condition);
    if !values.is_empty() {
        let _ = writeln!(text, "values  {name}: {}", literal(&values.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn only_measured_components_and_notable_rules_are_shown() {
        let mut components = [sample::component("web", "1.0"), sample::component("database", "2.0")];
        assert_eq!(render(&components, &[], Screen::new(true)), "");
        components[0].condition = Some(sample::condition());
        let view = serde_json::json!({
            "component": "web", "state": "running", "ports": [], "preview_ports": [], "instances": [],
            "measuring": ["no\nanswer"], "recommendation": "run 3 instances",
        });
        let text = render(&components, &[serde_json::from_value(view).unwrap()], Screen::new(true));
        let labels: Vec<&str> = text.lines().filter_map(|line| line.split_whitespace().next()).collect();
        assert_eq!(
            labels,
            ["COMPONENT", "web", "pending", "firing", "unknown", "no", "values", "measure", "advice"]
        );
        assert!(text.contains("web        20     worsening  warning  40 % left\n"), "{text}");
    }
}

//! The Health panel: score, trend and alert level of this machine's measured components.

use std::cmp::Reverse;

use groundswell_api::components::ComponentView;
use groundswell_explain::describe::{describe_budget_left, describe_values, notable_rules};
use groundswell_explain::model::releases::Accessories;
use groundswell_explain::rules::unwatched_here;
use groundswell_protocol::measure::condition::{AlertLevel, Condition, Trend};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::Style;
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::palette::Palette;
use super::text::{cut, fit, width};
use super::{heading, panel};
use crate::model::Model;

const NAME_COLUMNS_MAX: usize = 20;

/// Returns the panel's content in at most `rows` lines. The worst components come first, and details take what is left.
pub(super) fn lines(model: &Model, columns: usize, rows: usize, palette: Palette) -> Vec<Line<'static>> {
    let Some(status) = &model.status else { return Vec::new() };
    let mut measured = measured(model);
    measured.sort_by_key(|(_, condition)| (Reverse(condition.level), condition.score));
    let name_columns = measured.iter().map(|(name, _)| width(name)).max().unwrap_or(0).min(NAME_COLUMNS_MAX);

    let mut spare = rows.saturating_sub(measured.len());
    let mut lines = Vec::new();
    for (name, condition) in measured.iter().take(rows) {
        lines.push(summary(&fit(name, name_columns), condition, columns, palette));
        let view = status.components.iter().find(|view| view.component.as_str() == *name);
        for detail in details(condition, view, palette).into_iter().take(spare) {
            lines.push(Line::styled(cut(&format!("  {}", detail.content), columns), detail.style));
            spare -= 1;
        }
    }
    lines
}

/// Returns the measured components. Variables are left out, since their numbers are those of their application.
fn measured(model: &Model) -> Vec<(&str, &Condition)> {
    let Some(status) = &model.status else { return Vec::new() };
    let accessories = Accessories::of(&status.node);
    let shown = status.node.components.iter().filter(|local| !accessories.contains(&local.component));
    shown.filter_map(|local| Some((local.component.as_str(), local.condition.as_ref()?))).collect()
}

/// Returns what may stand below a component, the most important first.
fn details(condition: &Condition, view: Option<&ComponentView>, palette: Palette) -> Vec<Span<'static>> {
    let mut details = Vec::new();
    for rule in notable_rules(condition) {
        let (_, style) = symbol_and_style(rule.level(), palette);
        details.push(Span::styled(rule.to_string(), style));
    }
    if let Some(advice) = view.and_then(|view| view.recommendation.clone()) {
        details.push(Span::styled(advice, palette.busy()));
    }
    if let Some(metrics) = unwatched_here(condition) {
        details.push(Span::styled(format!("not watched: {metrics}"), palette.dim()));
    }
    if let Some(view) = view {
        details.extend(view.measuring.iter().map(|note| Span::styled(note.clone(), palette.dim())));
    }
    details
}

pub(super) fn draw(
    frame: &mut Frame<'_>,
    area: Rect,
    lines: Vec<Line<'static>>,
    model: &Model,
    palette: Palette,
) {
    if lines.is_empty() {
        return;
    }
    let measured = measured(model).len();
    let title = if measured > lines.len() {
        format!("Health here: the worst {} of {measured}", lines.len())
    } else {
        "Health here".to_owned()
    };
    let inside = panel(frame, area, heading(&title, palette), palette);
    frame.render_widget(Paragraph::new(lines), inside);
}

fn symbol_and_style(level: AlertLevel, palette: Palette) -> (&'static str, Style) {
    match level {
        AlertLevel::Ok => ("●", palette.good()),
        AlertLevel::NotKnown => ("?", palette.busy()),
        AlertLevel::Warning => ("!", palette.busy()),
        AlertLevel::Critical => ("✗", palette.bad()),
    }
}

fn summary(name: &str, condition: &Condition, columns: usize, palette: Palette) -> Line<'static> {
    let (symbol, style) = symbol_and_style(condition.level, palette);
    let arrow = match condition.trend {
        Trend::Improving => "↑",
        Trend::Steady => "→",
        Trend::Worsening => "↓",
    };
    let head = format!("{symbol} {name}  {:9}", condition.level.to_string());
    let score = format!(" score {:3} {arrow} {:9}", condition.score, condition.trend.to_string());
    let budget = condition.budget.as_ref().map(|budget| format!("budget {}", describe_budget_left(budget)));
    let values = describe_values(condition);
    let rest: String = budget.into_iter().chain(values).map(|part| format!("  {part}")).collect();
    let rest = cut(&rest, columns.saturating_sub(width(&head) + width(&score)));
    Line::from(vec![Span::styled(head, style), Span::raw(score), Span::styled(rest, palette.dim())])
}

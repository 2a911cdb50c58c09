//! The Health panel: score, trend and alert level of this machine's measured components.

use groundswell_explain::describe::{describe_budget_left, notable_rules};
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

/// The panel's content in at most `rows` lines. The worst components come first, and details take what is left.
pub(super) fn lines(model: &Model, columns: usize, rows: usize, palette: Palette) -> Vec<Line<'static>> {
    let Some(status) = &model.status else { return Vec::new() };
    let components = status.node.components.iter();
    let mut measured: Vec<(&str, &Condition)> =
        components.filter_map(|one| Some((one.component.as_str(), one.condition.as_ref()?))).collect();
    measured.sort_by_key(|(_, condition)| (std::cmp::Reverse(condition.level), condition.score));
    let name_columns = measured.iter().map(|(name, _)| width(name)).max().unwrap_or(0).min(NAME_COLUMNS_MAX);
    let mut spare = rows.saturating_sub(measured.len());
    let mut lines = Vec::new();
    for (name, condition) in measured.iter().take(rows) {
        lines.push(summary(&fit(name, name_columns), condition, columns, palette));
        let rules = notable_rules(condition).into_iter();
        let rules = rules.map(|rule| (rule.to_string(), style_of(rule.level(), palette).1));
        let view = status.components.iter().find(|view| view.component.as_str() == *name);
        let advice = view.and_then(|view| view.recommendation.clone()).map(|text| (text, palette.busy()));
        let notes =
            view.into_iter().flat_map(|view| &view.measuring).map(|text| (text.clone(), palette.dim()));
        let unwatched = unwatched_here(condition).map(|what| (format!("not watched: {what}"), palette.dim()));
        for (text, style) in rules.chain(advice).chain(unwatched).chain(notes).take(spare) {
            lines.push(Line::styled(cut(&format!("  {text}"), columns), style));
            spare -= 1;
        }
    }
    lines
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
    let components = model.status.iter().flat_map(|status| &status.node.components);
    let title = match components.filter(|one| one.condition.is_some()).count() {
        all if all > lines.len() => format!("Health here: the worst {} of {all}", lines.len()),
        _ => "Health here".to_owned(),
    };
    let inside = panel(frame, area, heading(&title, palette), palette);
    frame.render_widget(Paragraph::new(lines), inside);
}

fn style_of(level: AlertLevel, palette: Palette) -> (&'static str, Style) {
    match level {
        AlertLevel::Ok => ("●", palette.good()),
        AlertLevel::NotKnown => ("?", palette.busy()),
        AlertLevel::Warning => ("!", palette.busy()),
        AlertLevel::Critical => ("✗", palette.bad()),
    }
}

fn summary(name: &str, condition: &Condition, columns: usize, palette: Palette) -> Line<'static> {
    let (symbol, style) = style_of(condition.level, palette);
    let arrow = match condition.trend {
        Trend::Improving => "↑",
        Trend::Steady => "→",
        Trend::Worsening => "↓",
    };
    let head = format!("{symbol} {name}  {:9}", condition.level.to_string());
    let score = format!(" score {:3} {arrow} {:9}", condition.score, condition.trend.to_string());
    let budget = condition.budget.as_ref().map(|budget| format!("budget {}", describe_budget_left(budget)));
    let values = condition.values.iter().map(|one| format!("{} {}", one.metric, one.text));
    let rest: String = budget.into_iter().chain(values).map(|part| format!("  {part}")).collect();
    let rest = cut(&rest, columns.saturating_sub(width(&head) + width(&score)));
    Line::from(vec![Span::styled(head, style), Span::raw(score), Span::styled(rest, palette.dim())])
}

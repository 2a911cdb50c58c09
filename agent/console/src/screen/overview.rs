//! The overview: what needs attention, the components, what is known of the chosen line, and the dialogues.

use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::attention::{Item, verdict};
use groundswell_explain::health::components::{Row, Standing, coverage};
use groundswell_explain::health::operation::Operation;
use groundswell_terminal::screen::literal;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::overlay::draw_box;
use super::palette::Palette;
use super::text::{cut, fit, width, wrap};
use super::{heading, panel};
use crate::model::Model;
use crate::overview::Dialogue;

const ITEMS_SHOWN: usize = 5;
const DETAIL_ROWS: u16 = 8;

fn mark(is_chosen: bool, palette: Palette) -> Span<'static> {
    Span::styled(if is_chosen { "› " } else { "  " }, palette.accent())
}

/// The `rows` lines among which the chosen one is.
fn window(mut lines: Vec<Line<'static>>, chosen: usize, rows: usize) -> Vec<Line<'static>> {
    lines.drain(..(chosen + 1).saturating_sub(rows).min(lines.len()));
    lines
}

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let (Some(agent), overview) = (&model.status, &model.overview) else { return };
    let items = &overview.items;
    let columns = usize::from(area.width) - 6;
    let item_rows = u16::try_from(items.len().clamp(1, ITEMS_SHOWN) + 2).unwrap_or(0);
    let heights = [Constraint::Length(item_rows), Constraint::Min(4), Constraint::Length(DETAIL_ROWS)];
    let [items_area, rows_area, detail_area] = Layout::vertical(heights).areas(area);

    let item_line = |(index, item): (usize, &Item)| {
        let style =
            if item.is_severe() && item.silenced_until.is_none() { palette.bad() } else { palette.busy() };
        let text = cut(&literal(&format!("{}: {}", item.title, item.why)), columns);
        Line::from(vec![mark(index == overview.chosen, palette), Span::styled(text, style)])
    };
    let mut lines: Vec<Line<'_>> = items.iter().enumerate().map(item_line).collect();
    lines.extend(items.is_empty().then(|| match coverage(agent) {
        Some(coverage) => Line::styled(cut(&format!("Nothing so far: {coverage}"), columns), palette.dim()),
        None => Line::styled("Nothing.", palette.good()),
    }));
    let title = if items.is_empty() { "Needs attention".to_owned() } else { verdict(items) };
    let inside = panel(frame, items_area, heading(&title, palette), palette);
    let chosen = if overview.chosen < items.len() { overview.chosen } else { 0 };
    frame.render_widget(Paragraph::new(window(lines, chosen, ITEMS_SHOWN)), inside);

    let live = agent.node.rollouts.iter().filter(|one| one.ending.is_none()).count();
    let title =
        if live == 0 { "Components".to_owned() } else { format!("Components; rollouts in progress: {live}") };
    let inside = panel(frame, rows_area, heading(&title, palette), palette);
    frame.render_widget(Paragraph::new(table(model, usize::from(inside.height), palette)), inside);

    let inside = panel(frame, detail_area, heading("Chosen", palette), palette);
    frame.render_widget(Paragraph::new(details(model, agent, columns + 2, palette)), inside);
    overview.dialogue.iter().for_each(|dialogue| draw_dialogue(frame, area, dialogue, palette));
}

fn table(model: &Model, rows: usize, palette: Palette) -> Vec<Line<'static>> {
    let overview = &model.overview;
    let cells = |row: &Row| row.cells().map(|cell| literal(&cell));
    let headings =
        ["component", "in", "version", "ready", "requests", "errors", "p95", "15 min"].map(str::to_owned);
    let all: Vec<[String; 8]> = overview.rows.iter().map(|(row, _)| cells(row)).collect();
    let widths: [usize; 8] = std::array::from_fn(|column| {
        all.iter().chain([&headings]).map(|row| width(&row[column])).max().unwrap_or(0).min(20)
    });
    let text = |cells: &[String; 8]| {
        cells.iter().zip(widths).map(|(cell, width)| fit(cell, width)).collect::<Vec<_>>().join("  ")
    };
    let chosen = overview.chosen.checked_sub(overview.items.len());
    let lines = all.iter().zip(&overview.rows).enumerate().map(|(index, (cells, (row, _)))| {
        let style = if row.is_well() { ratatui::style::Style::new() } else { palette.bad() };
        Line::from(vec![mark(Some(index) == chosen, palette), Span::styled(text(cells), style)])
    });
    let lines = window(lines.collect(), chosen.unwrap_or(0), rows.saturating_sub(1));
    [Line::styled(format!("  {}", text(&headings)), palette.dim())].into_iter().chain(lines).collect()
}

fn details(model: &Model, agent: &AgentStatus, columns: usize, palette: Palette) -> Vec<Line<'static>> {
    if let Some((_, machines)) = model.overview.chosen_row() {
        let mut lines = vec![Line::default()];
        for machine in machines.iter().take(100) {
            let text =
                literal(&format!("{} {} {}", machine.name, machine.version, machine.standing.describe()));
            if lines.last().is_some_and(|last| last.width() > 0 && last.width() + width(&text) > columns) {
                lines.push(Line::default());
            }
            let style = if machine.standing == Standing::Ready { palette.good() } else { palette.bad() };
            lines
                .last_mut()
                .into_iter()
                .for_each(|last| last.push_span(Span::styled(format!("{text}   "), style)));
        }
        return lines;
    }
    let Some(item) = model.overview.items.get(model.overview.chosen) else { return Vec::new() };
    let since = item.since(&model.wording(agent));
    let first = item.remedies.first().map(Operation::command_line).or(item.advice.clone());
    let facts = [
        ("since", since),
        ("why", Some(item.why.clone())),
        ("after", item.last_change()),
        ("then", item.done_since(&model.wording(agent))),
        ("try", first),
    ];
    let lines = facts.into_iter().flat_map(|(label, text)| {
        wrap(&literal(&text.unwrap_or_default()), columns - 6, 2).into_iter().enumerate().map(
            move |(index, line)| {
                Line::from(vec![
                    Span::styled(fit(if index == 0 { label } else { "" }, 6), palette.dim()),
                    Span::raw(line),
                ])
            },
        )
    });
    lines.collect()
}

fn draw_dialogue(frame: &mut Frame<'_>, area: Rect, dialogue: &Dialogue, palette: Palette) {
    let box_width = if matches!(dialogue, Dialogue::Text { .. }) { area.width } else { area.width.min(96) };
    let columns = usize::from(box_width) - 6;
    let rows = usize::from(area.height).saturating_sub(6);
    let wrapped = |text: &str| {
        text.lines().flat_map(|line| wrap(&literal(line), columns, 4)).map(Line::from).collect::<Vec<_>>()
    };
    let (title, mut lines, keys) = match dialogue {
        Dialogue::Menu { operations, chosen } => {
            let each = operations.iter().enumerate().map(|(index, one)| {
                Line::from(vec![
                    mark(index == *chosen, palette),
                    Span::raw(cut(&literal(&one.label()), columns - 2)),
                ])
            });
            (
                "What to do".to_owned(),
                window(each.collect(), *chosen, rows),
                "Enter says what it would do; Esc closes this",
            )
        }
        Dialogue::Number(operation) => (
            "Scale".to_owned(),
            wrapped(&format!("A number, or auto: {}_", operation.value)),
            "Enter says what it would do; Esc closes this",
        ),
        Dialogue::Waiting(operation) => {
            (operation.label(), wrapped("Working on it…"), "Esc closes this, and it goes on")
        }
        Dialogue::Confirm(preview) => {
            let text = format!("{}\n{}", preview.effects.lines.join("\n"), preview.operation.command_line());
            (preview.operation.label() + "?", wrapped(&text), "y signs it, any other key does nothing")
        }
        Dialogue::Text { title, text, scroll } => {
            let all = wrapped(text);
            let last = all.len().saturating_sub(scroll + 1);
            (title.clone(), window(all, last, rows), "↑↓ scroll, any other key closes this")
        }
    };
    lines.truncate(rows);
    lines.extend([Line::default(), Line::styled(keys, palette.dim())]);
    let height = u16::try_from(lines.len() + 4).unwrap_or(u16::MAX);
    draw_box(frame, area, &cut(&literal(&title), columns), lines, (box_width, height), 0, palette);
}

//! The overview: what needs attention, the applications, what is known of the chosen line, and the dialogues.

use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::attention::{FactKind, Item, verdict};
use groundswell_explain::health::components::{Standing, coverage};
use groundswell_explain::model::applications::{ApplicationRow, Column};
use groundswell_explain::model::rollouts::live;
use groundswell_explain::{Wording, environments};
use groundswell_units::formatting::literal;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::Style;
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::overlay::{FRAME_COLUMNS, Popup, WIDTH_MAX};
use super::palette::Palette;
use super::text::{cut, fit, width, wrap};
use super::{heading, panel};
use crate::model::Model;
use crate::overview::{Dialogue, Machine, Overview};

const ITEMS_SHOWN: usize = 5;
const UPGRADE_ROWS_MAX: usize = 3;
const DETAIL_ROWS: u16 = 8;
/// With this, ten applications fit a screen of 24 rows.
const DETAIL_ROWS_MIN: u16 = 6;
const DETAIL_ROWS_MAX: u16 = 12;
const MACHINES_SHOWN: usize = 100;
const LABEL_COLUMNS: usize = 6;
const CELL_COLUMNS_MAX: usize = 20;

fn mark(is_chosen: bool, palette: Palette) -> Span<'static> {
    Span::styled(if is_chosen { "› " } else { "  " }, palette.accent())
}

/// Drops lines from the top until the chosen one is among the first `rows`.
fn scroll_to(mut lines: Vec<Line<'static>>, chosen: usize, rows: usize) -> Vec<Line<'static>> {
    lines.drain(..(chosen + 1).saturating_sub(rows).min(lines.len()));
    lines
}

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let Some(agent) = &model.status else { return };
    let overview = &model.overview;
    // A panel's border and padding take four columns, and the mark of the chosen line two more.
    let columns = usize::from(area.width) - 4;
    let mut lines = item_lines(overview, agent, columns - 2, palette);
    lines.truncate(ITEMS_SHOWN);
    for text in wrap(&literal(&overview.upgrades.join("; ")), columns, UPGRADE_ROWS_MAX) {
        lines.push(Line::styled(text, palette.dim()));
    }

    let item_rows = u16::try_from(lines.len() + 2).unwrap_or(0);
    let detail_rows = detail_rows(overview, area.height.saturating_sub(item_rows));
    let heights = [Constraint::Length(item_rows), Constraint::Min(4), Constraint::Length(detail_rows)];
    let [items_area, rows_area, detail_area] = Layout::vertical(heights).areas(area);

    let title =
        if overview.items.is_empty() { "Needs attention".to_owned() } else { verdict(&overview.items) };
    let inside = panel(frame, items_area, heading(&title, palette), palette);
    frame.render_widget(Paragraph::new(lines), inside);

    let title = match live(&agent.node).count() {
        0 => "Applications".to_owned(),
        rollouts => format!("Applications; rollouts in progress: {rollouts}"),
    };
    let inside = panel(frame, rows_area, heading(&title, palette), palette);
    frame.render_widget(Paragraph::new(application_table(overview, agent, inside, palette)), inside);

    let details = if let Some((application, machines)) = overview.chosen_application() {
        application_details(application, machines, columns, palette)
    } else if let Some(item) = overview.items.get(overview.chosen) {
        item_details(item, &model.wording(agent), columns, palette)
    } else {
        Vec::new()
    };
    let inside = panel(frame, detail_area, heading("Chosen", palette), palette);
    frame.render_widget(Paragraph::new(details), inside);
}

/// Returns the height of the lowest panel, which shares `room` with the table.
fn detail_rows(overview: &Overview, room: u16) -> u16 {
    if overview.chosen_application().is_none() {
        return DETAIL_ROWS;
    }
    let table_rows = u16::try_from(overview.applications.len() + 3).unwrap_or(u16::MAX);
    room.saturating_sub(table_rows).clamp(DETAIL_ROWS_MIN, DETAIL_ROWS_MAX)
}

fn item_lines(
    overview: &Overview,
    agent: &AgentStatus,
    columns: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    if overview.items.is_empty() {
        return vec![match coverage(agent) {
            Some(coverage) => {
                Line::styled(cut(&format!("Nothing so far: {coverage}"), columns), palette.dim())
            }
            None => Line::styled("Nothing.", palette.good()),
        }];
    }

    let mut lines = Vec::new();
    for (index, item) in overview.items.iter().enumerate() {
        let text = cut(&literal(&format!("{}: {}", item.title, item.why)), columns);
        let style = palette.severity(item.severity());
        lines.push(Line::from(vec![mark(index == overview.chosen, palette), Span::styled(text, style)]));
    }
    let chosen = if overview.chosen < lines.len() { overview.chosen } else { 0 };
    scroll_to(lines, chosen, ITEMS_SHOWN)
}

fn application_table(
    overview: &Overview,
    agent: &AgentStatus,
    area: Rect,
    palette: Palette,
) -> Vec<Line<'static>> {
    let rows = &overview.applications;
    let room = usize::from(area.width).saturating_sub(2);
    let columns = Column::fitting(rows, environments::are_named(&agent.node), room);
    let headings: Vec<_> = columns.iter().map(|column| column.heading().to_lowercase()).collect();
    let mut widths = Vec::new();
    for column in &columns {
        // An address that is cut cannot be opened.
        let most = if *column == Column::Address { room } else { CELL_COLUMNS_MAX };
        widths.push(column.width(rows).min(most));
    }

    let chosen = overview.chosen.checked_sub(overview.items.len());
    let mut body = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        let style = if row.is_well() { Style::new() } else { palette.severity(row.severity()) };
        let cells: Vec<_> = columns.iter().map(|column| literal(&column.text(row))).collect();
        let text = cut(join_cells(&cells, &widths).trim_end(), room);
        body.push(Line::from(vec![mark(Some(index) == chosen, palette), Span::styled(text, style)]));
    }

    let mut lines = vec![Line::styled(format!("  {}", join_cells(&headings, &widths)), palette.dim())];
    lines.extend(scroll_to(body, chosen.unwrap_or(0), usize::from(area.height).saturating_sub(1)));
    lines
}

/// The worst machines come first, and the other machines last, so that a large fleet leaves room for the details.
fn application_details(
    application: &ApplicationRow,
    machines: &[Machine],
    columns: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let mut lines = machine_lines(machines, application.processes.len() > 1, columns, palette);
    let other_machines = lines.split_off(1);
    let mut add = |label: &str, text: &str| {
        let label = format!("{label:11} ");
        let text = cut(&literal(text), columns.saturating_sub(label.len()));
        lines.push(Line::from(vec![Span::styled(label, palette.dim()), Span::raw(text)]));
    };
    for host in &application.hosts {
        add("host", &format!("{} {}; {}", host.url, host.state, host.error.as_ref().unwrap_or(&host.expiry)));
    }
    for schedule in &application.schedules {
        add("schedule", &format!("{}: {}; next {}", schedule.name, schedule.last, schedule.next));
    }
    for detail in application.details() {
        add(detail.label, &format!("{}: {}", detail.component, detail.text));
    }
    lines.extend(other_machines);
    lines
}

fn join_cells(cells: &[String], widths: &[usize]) -> String {
    let fitted: Vec<String> = cells.iter().zip(widths).map(|(cell, columns)| fit(cell, *columns)).collect();
    fitted.join("  ")
}

/// Puts as many machines on each line as fit.
fn machine_lines(
    machines: &[Machine],
    names_processes: bool,
    columns: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    let mut line = Line::default();
    for machine in machines.iter().take(MACHINES_SHOWN) {
        let process = if names_processes { format!("{} on ", machine.process) } else { String::new() };
        let text = literal(&format!(
            "{process}{} {} {}",
            machine.name,
            machine.version,
            machine.standing.describe()
        ));
        if line.width() > 0 && line.width() + width(&text) > columns {
            lines.push(std::mem::take(&mut line));
        }
        let style = if machine.standing == Standing::Ready { palette.good() } else { palette.bad() };
        line.push_span(Span::styled(format!("{text}   "), style));
    }
    lines.push(line);
    lines
}

fn item_details(item: &Item, wording: &Wording, columns: usize, palette: Palette) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    for fact in item.facts(wording) {
        if fact.kind != FactKind::Silenced {
            lines.extend(labelled_lines(fact.kind.label(), &fact.text, columns, palette));
        }
    }
    if let Some(suggestion) = item.suggestions().first() {
        lines.extend(labelled_lines("try", suggestion, columns, palette));
    }
    lines
}

fn labelled_lines(label: &str, text: &str, columns: usize, palette: Palette) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    for part in wrap(&literal(text), columns - LABEL_COLUMNS, 2) {
        let label = if lines.is_empty() { label } else { "" };
        lines.push(Line::from(vec![Span::styled(fit(label, LABEL_COLUMNS), palette.dim()), Span::raw(part)]));
    }
    lines
}

pub(super) fn dialogue_popup(dialogue: &Dialogue, area: Rect, palette: Palette) -> Popup {
    let popup_width =
        if matches!(dialogue, Dialogue::Text { .. }) { area.width } else { area.width.min(WIDTH_MAX) };
    let columns = usize::from(popup_width) - FRAME_COLUMNS;
    let rows = usize::from(area.height).saturating_sub(6);
    let title = match dialogue {
        Dialogue::Menu { .. } => "What to do".to_owned(),
        Dialogue::Number(_) => "Scale".to_owned(),
        Dialogue::Waiting { operation, .. } => operation.label(),
        Dialogue::Confirm(preview) => format!("{}?", preview.title),
        Dialogue::Text { title, .. } => title.clone(),
    };
    let keys = match dialogue {
        Dialogue::Menu { .. } | Dialogue::Number(_) => "Enter says what it would do; Esc closes this",
        Dialogue::Waiting { .. } => "Esc closes this, and it goes on",
        Dialogue::Confirm(_) => "y signs it, any other key does nothing",
        Dialogue::Text { .. } => "↑↓ scroll, any other key closes this",
    };

    let mut lines = dialogue_lines(dialogue, columns, rows, palette);
    lines.truncate(rows);
    lines.extend([Line::default(), Line::styled(keys, palette.dim())]);
    Popup::new(&cut(&literal(&title), columns), lines, popup_width)
}

fn dialogue_lines(dialogue: &Dialogue, columns: usize, rows: usize, palette: Palette) -> Vec<Line<'static>> {
    match dialogue {
        Dialogue::Menu { operations, chosen } => {
            let mut lines = Vec::new();
            for (index, operation) in operations.iter().enumerate() {
                let label = cut(&literal(&operation.label()), columns - 2);
                lines.push(Line::from(vec![mark(index == *chosen, palette), Span::raw(label)]));
            }
            scroll_to(lines, *chosen, rows)
        }
        Dialogue::Number(operation) => wrapped(&format!("A number, or auto: {}_", operation.value), columns),
        Dialogue::Waiting { text, .. } => {
            let lines = wrapped(&format!("{text}Working on it…"), columns);
            let last = lines.len().saturating_sub(1);
            scroll_to(lines, last, rows)
        }
        Dialogue::Confirm(preview) => {
            let mut lines = preview.outline.lines();
            lines.extend_from_slice(&preview.evidence);
            lines.push(preview.operation.command_line());
            wrapped(&lines.join("\n"), columns)
        }
        Dialogue::Text { text, scroll, .. } => {
            let lines = wrapped(text, columns);
            let last = lines.len().saturating_sub(scroll + 1);
            scroll_to(lines, last, rows)
        }
    }
}

fn wrapped(text: &str, columns: usize) -> Vec<Line<'static>> {
    text.lines().flat_map(|line| wrap(&literal(line), columns, 4)).map(Line::from).collect()
}

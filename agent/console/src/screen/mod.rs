//! Renders a [`Model`]. It does no I/O, so tests need no terminal.
//!
//! The screen has a title line, an alarm if there is one, one of two views, and a line of keys. `overview` draws the first
//! view. The view of rollouts has, from top to bottom: fleet beside rollouts, health if it is measured, the chosen rollout
//! with its waves, and votes beside other events. Colours only repeat what symbols and words say.

mod fleet;
mod gates;
mod health;
mod overlay;
mod overview;
mod palette;
mod rollout;
mod tails;
mod text;
mod waves;

use groundswell_api::rollouts::takes_approval;
use groundswell_explain::Severity;
use groundswell_explain::model::rollouts::worst_rule;
use groundswell_protocol::node::status::Signing;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, BorderType, Padding, Paragraph, Wrap};

use super::model::{AgentLink, Model, View};
use palette::Palette;
use text::{clock, cut, wrap};

/// Minimum terminal size, as columns and rows.
pub const TERMINAL_SIZE_MIN: (u16, u16) = (72, 20);
/// From this height on, the top panels are taller.
const TALL_ROWS: u16 = 32;
/// How many rows an alarm may take.
const ALARM_ROWS: usize = 2;
const HEALTH_ROWS_MAX: usize = 10;
const DETAIL_ROWS_MIN: u16 = 6;

pub fn draw(frame: &mut Frame<'_>, model: &Model) {
    let palette = Palette::new(model.colour);
    let area = frame.area();
    if area.width < TERMINAL_SIZE_MIN.0 || area.height < TERMINAL_SIZE_MIN.1 {
        let (width, height) = TERMINAL_SIZE_MIN;
        let message = format!(
            "The console needs {width} columns and {height} rows; this terminal has {} and {}. q quits.",
            area.width, area.height
        );
        frame.render_widget(Paragraph::new(message).wrap(Wrap { trim: true }), area);
        return;
    }

    let alarm =
        alarm(model).map_or(Vec::new(), |message| wrap(&message, usize::from(area.width) - 4, ALARM_ROWS));
    let alarm_rows = u16::try_from(alarm.len()).unwrap_or(0);
    let heights =
        [Constraint::Length(1), Constraint::Length(alarm_rows), Constraint::Fill(1), Constraint::Length(1)];
    let [title_row, alarm_row, view, key_row] = Layout::vertical(heights).areas(area);

    draw_title(frame, title_row, model, palette);
    draw_alarm(frame, alarm_row, &alarm, palette);
    match model.view {
        Some(View::Overview) => overview::draw(frame, view, model, palette),
        Some(View::Rollouts) | None => draw_rollouts(frame, view, model, palette),
    }
    if let Some(dialogue) = &model.overview.dialogue {
        overview::dialogue_popup(dialogue, view, palette).draw(frame, view, palette);
    }
    draw_keys(frame, key_row, model, palette);
    overlay::draw(frame, area, model, palette);
}

fn draw_rollouts(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let top = if frame.area().height >= TALL_ROWS { 9 } else { 6 };

    let health = health::lines(
        model,
        usize::from(area.width) - 4,
        health_rows_max(area.height.saturating_sub(top)),
        palette,
    );
    let health_rows = if health.is_empty() { 0 } else { u16::try_from(health.len() + 2).unwrap_or(0) };
    let detail = detail_height(model, area.height.saturating_sub(top + health_rows), palette);

    let [top_rows, health_area, detail_rows, tail_rows] = Layout::vertical([
        Constraint::Length(top),
        Constraint::Length(health_rows),
        Constraint::Length(detail),
        Constraint::Min(3),
    ])
    .areas(area);
    let [fleet_area, rollouts_area] =
        Layout::horizontal([Constraint::Percentage(42), Constraint::Fill(1)]).areas(top_rows);
    let [votes_area, events_area] =
        Layout::horizontal([Constraint::Percentage(50), Constraint::Fill(1)]).areas(tail_rows);

    fleet::draw(frame, fleet_area, model, palette);
    rollout::draw_list(frame, rollouts_area, model, palette);
    health::draw(frame, health_area, health, model, palette);
    rollout::draw_details(frame, detail_rows, model, palette);
    tails::draw_votes(frame, votes_area, model, palette);
    tails::draw_events(frame, events_area, model, palette);
}

/// Gives the Health panel a third of what the panels below it and its own border can spare of `available` rows.
fn health_rows_max(available: u16) -> usize {
    let spare = usize::from(available.saturating_sub(11));
    if spare == 0 { 0 } else { (spare / 3).clamp(1, HEALTH_ROWS_MAX) }
}

/// Returns how many of the `available` rows the chosen rollout gets. Votes and events get the rest.
fn detail_height(model: &Model, available: u16, palette: Palette) -> u16 {
    let Some((status, rollout)) = model.status.as_ref().zip(model.selected()) else { return DETAIL_ROWS_MIN };
    let gate_rows = gates::lines(status, rollout, 0, palette).len();
    let rule_rows = usize::from(worst_rule(rollout).is_some());
    // The border, the leader, the reason and this node take five rows.
    let wanted = u16::try_from(rollout.targets.len() + rule_rows + gate_rows + 5).unwrap_or(u16::MAX);

    // Rings, pins and windows matter more than the last events.
    let tail_rows = 6 - u16::try_from(gate_rows.min(3)).unwrap_or(0);
    wanted.min(available.saturating_sub(tail_rows)).max(DETAIL_ROWS_MIN)
}

fn draw_alarm(frame: &mut Frame<'_>, area: Rect, message: &[String], palette: Palette) {
    let mut lines = Vec::new();
    for text in message {
        let mark = if lines.is_empty() { "!" } else { " " };
        lines.push(Line::from(format!(" {mark} {text}")));
    }
    frame.render_widget(Paragraph::new(lines).style(palette.alarm()), area);
}

/// Draws a panel's border and returns the inner area.
fn panel(frame: &mut Frame<'_>, area: Rect, title: Line<'_>, palette: Palette) -> Rect {
    let block = Block::bordered().border_type(BorderType::Rounded).border_style(palette.dim());
    let block = block.padding(Padding::horizontal(1)).title(title);
    let inside = block.inner(area);
    frame.render_widget(block, area);
    inside
}

fn heading(text: &str, palette: Palette) -> Line<'static> {
    Line::from(Span::styled(format!(" {text} "), palette.heading()))
}

fn draw_title(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let time = model.status.as_ref().map_or(String::new(), |status| clock(status.now_unix_ms));
    let (text, style) = match model.link {
        AgentLink::Connecting => ("○ connecting ".to_owned(), palette.dim()),
        AgentLink::Live => (format!("● live {time} UTC "), palette.good()),
        AgentLink::Gone { .. } if time.is_empty() => ("✗ no agent ".to_owned(), palette.bad()),
        AgentLink::Gone { .. } => (format!("✗ agent gone, as of {time} UTC "), palette.bad()),
    };
    let right = Line::from(Span::styled(text, style));
    let right_columns = u16::try_from(right.width()).unwrap_or(u16::MAX);
    let [left_area, right_area] =
        Layout::horizontal([Constraint::Fill(1), Constraint::Length(right_columns)]).areas(area);

    let mut left = vec![Span::styled(" groundswell ", palette.heading())];
    if let Some(status) = &model.status {
        let node = &status.node;
        left.push(Span::styled(node.fleet_name.clone(), palette.accent()));
        let about = format!("  node {}  policy {}", model.names.name_or_id(&node.node), node.policy);
        let available = usize::from(left_area.width).saturating_sub(Line::from(left.clone()).width() + 1);
        left.push(Span::styled(cut(&about, available), palette.dim()));
    }
    frame.render_widget(Line::from(left), left_area);
    frame.render_widget(right, right_area);
}

/// Returns the most urgent warning, if there is any.
fn alarm(model: &Model) -> Option<String> {
    if let AgentLink::Gone { why, todo } = &model.link {
        return Some(format!("No agent: {why}; {todo}. It is looked for each second."));
    }
    let status = model.status.as_ref()?;
    let node = &status.node;
    if node.conflict {
        return Some(
            "Two policies or member lists with the same version are signed: ask whoever holds the keys."
                .into(),
        );
    }
    match node.signing {
        Signing::Cloned => Some("Another machine uses this node's key: give one of them a new one.".into()),
        Signing::NotEnrolled => Some("This node is not a member: `swell fleet enrol NODE` adds it.".into()),
        Signing::Recovering { heard, needed } => {
            Some(format!("This node may not sign yet: it has heard from {heard} of {needed} voters."))
        }
        Signing::Yes => gates::alarm(status).or_else(|| unseen_trouble(model)),
    }
}

/// Points to the worst trouble while the overview, which lists it, is not on the screen.
fn unseen_trouble(model: &Model) -> Option<String> {
    if model.view == Some(View::Overview) {
        return None;
    }
    let item = model.overview.items.iter().find(|item| item.severity() == Severity::Bad)?;
    Some(format!("{}: v shows it.", item.title))
}

fn draw_keys(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    if let Some(notice) = &model.notice {
        let (mark, style) = if notice.is_error { ("✗", palette.bad()) } else { ("›", palette.accent()) };
        frame.render_widget(Line::from(Span::styled(format!(" {mark} {}", notice.text), style)), area);
        return;
    }

    let mut line = Line::default();
    for (key, action) in key_hints(model) {
        line.push_span(Span::styled(format!(" {key}"), palette.heading()));
        line.push_span(Span::styled(format!(" {action} "), palette.dim()));
    }
    frame.render_widget(line, area);
}

/// Returns the keys that work in the present view, each with what it does.
fn key_hints(model: &Model) -> Vec<(&'static str, &'static str)> {
    let mut hints = Vec::new();
    if model.view == Some(View::Overview) {
        hints.extend([("↑↓", "choose"), ("Enter", "act"), ("l", "logs"), ("v", "rollouts")]);
    } else {
        hints.extend([("v", "overview"), ("p", "pause"), ("r", "resume"), ("a", "abort")]);
        if model.selected().is_some_and(takes_approval) {
            hints.push(("g", "approve"));
        }
        hints.push(("e", "explain"));
    }
    hints.extend([("?", "help"), ("q", "quit")]);
    hints
}

//! Pop-ups: help, the rollout explanation and confirmations.

use groundswell_explain::approval_question;
use ratatui::Frame;
use ratatui::layout::{Constraint, Rect};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, BorderType, Clear, Padding, Paragraph, Wrap};

use super::palette::Palette;
use super::text::wrap;
use super::waves::NodeProgress;
use crate::model::{Model, Overlay};

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    match model.overlay {
        Overlay::None => {}
        Overlay::Help => draw_box(frame, area, "Help", help(palette), (64, 22), 0, palette),
        Overlay::Explain { scroll } => {
            let width = area.width.saturating_sub(8).min(96);
            let text = model.explanation();
            let wrapped = text.lines().flat_map(|line| match line.trim() {
                "" => vec![String::new()],
                line => wrap(line, usize::from(width).saturating_sub(6), usize::MAX),
            });
            let lines: Vec<_> = wrapped.map(Line::from).collect();
            let needed = u16::try_from(lines.len()).unwrap_or(u16::MAX).saturating_add(4);
            let height = needed.min(area.height.saturating_sub(4));
            let scroll = scroll.min(needed - height);
            draw_box(frame, area, "Explanation", lines, (width, height), scroll, palette);
        }
        Overlay::ConfirmApproval { rollout, ring } => {
            let width = area.width.saturating_sub(8).min(96);
            let text = model.status.as_ref().map(|status| approval_question(&status.node, rollout, ring));
            let wrapped =
                text.iter().flatten().flat_map(|line| wrap(line, usize::from(width).saturating_sub(6), 3));
            // The last line must stay in sight, however much evidence there is.
            let mut lines: Vec<_> =
                wrapped.map(Line::from).take(usize::from(area.height).saturating_sub(8)).collect();
            lines.push(Line::default());
            lines.push(Line::from(vec![
                Span::styled("y", palette.accent()),
                Span::raw(" approves, any other key does nothing"),
            ]));
            let height = u16::try_from(lines.len() + 4).unwrap_or(u16::MAX);
            draw_box(frame, area, "Approve a ring", lines, (width, height), 0, palette);
        }
        Overlay::ConfirmAbort { rollout } => {
            let name = model.name_of(rollout).unwrap_or_else(|| rollout.0.short());
            let lines = vec![
                Line::from(vec![
                    Span::raw("Abort "),
                    Span::styled(name, palette.heading()),
                    Span::styled(format!("  {}", rollout.0.short()), palette.dim()),
                    Span::raw("?"),
                ]),
                Line::default(),
                Line::from("Every node on it goes back to the version before, and"),
                Line::from("this is permanent: a fix needs a new release."),
                Line::default(),
                Line::from(vec![
                    Span::styled("y", palette.bad()),
                    Span::raw(" aborts, any other key does nothing"),
                ]),
            ];
            draw_box(frame, area, "Abort a rollout", lines, (60, 10), 0, palette);
        }
    }
}

pub(super) fn draw_box(
    frame: &mut Frame<'_>,
    area: Rect,
    title: &str,
    lines: Vec<Line<'_>>,
    (width, height): (u16, u16),
    scroll: u16,
    palette: Palette,
) {
    let area = area.centered(Constraint::Length(width), Constraint::Length(height));
    let block = Block::bordered()
        .border_type(BorderType::Thick)
        .border_style(palette.accent())
        .padding(Padding::symmetric(2, 1))
        .title(Line::from(Span::styled(format!(" {title} "), palette.heading())));
    frame.render_widget(Clear, area);
    let text = Paragraph::new(lines).wrap(Wrap { trim: false }).scroll((scroll, 0)).block(block);
    frame.render_widget(text, area);
}

fn help(palette: Palette) -> Vec<Line<'static>> {
    let keys = [
        ("v", "change between overview and rollouts"),
        ("Enter  l", "overview: restart, roll back and more; logs"),
        ("↑ ↓  Tab", "choose a line, or a rollout"),
        ("Esc", "follow the newest again"),
        ("p  r", "pause the rollout, resume it"),
        ("a", "abort it: every node goes back"),
        ("g", "approve its next ring: it may go on"),
        ("e", "explain its state"),
        ("q", "quit"),
    ];
    let mut lines: Vec<_> = keys
        .into_iter()
        .map(|(key, what)| {
            Line::from(vec![Span::styled(format!("{key:<10}"), palette.heading()), Span::raw(what)])
        })
        .collect();
    lines.push(Line::default());
    lines.push(Line::from(Span::styled(
        "A wave's bar shows its nodes in the order of their turn:",
        palette.dim(),
    )));
    let standings = NodeProgress::ALL.map(|progress| {
        let symbol = progress.symbol();
        let style = progress.style(palette);
        [Span::styled(format!("{symbol} "), style), Span::raw(format!("{:<13}", progress.label()))]
    });
    for row in standings.chunks(3) {
        lines.push(Line::from_iter(row.iter().flatten().cloned()));
    }
    lines.push(Line::default());
    lines.push(Line::from(Span::styled(
        "Commands are signed here with the operator's key (--key);",
        palette.dim(),
    )));
    lines.push(Line::from(Span::styled("the agent never sees it. Any key closes this.", palette.dim())));
    lines
}

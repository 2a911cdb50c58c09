//! Pop-ups: help, and the explanation of a rollout.

use groundswell_explain::model::waves::NodeProgress;
use ratatui::Frame;
use ratatui::layout::{Constraint, Rect};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, BorderType, Clear, Padding, Paragraph, Wrap};

use super::palette::Palette;
use super::text::wrap;
use super::waves;
use crate::model::{Model, Overlay};

/// What a pop-up's border and padding take of its width.
pub(super) const FRAME_COLUMNS: usize = 6;
/// What they take of its height.
const FRAME_ROWS: usize = 4;
pub(super) const WIDTH_MAX: u16 = 96;

/// A box in the middle of the screen.
pub(super) struct Popup {
    title: String,
    lines: Vec<Line<'static>>,
    width: u16,
    height: u16,
    scroll: u16,
}

impl Popup {
    /// Makes a pop-up that is as high as its lines need.
    pub(super) fn new(title: &str, lines: Vec<Line<'static>>, width: u16) -> Self {
        let height = u16::try_from(lines.len() + FRAME_ROWS).unwrap_or(u16::MAX);
        Self { title: title.to_owned(), lines, width, height, scroll: 0 }
    }

    pub(super) fn draw(self, frame: &mut Frame<'_>, area: Rect, palette: Palette) {
        let area = area.centered(Constraint::Length(self.width), Constraint::Length(self.height));
        let block = Block::bordered()
            .border_type(BorderType::Thick)
            .border_style(palette.accent())
            .padding(Padding::symmetric(2, 1))
            .title(super::heading(&self.title, palette));
        let text = Paragraph::new(self.lines).wrap(Wrap { trim: false }).scroll((self.scroll, 0));
        frame.render_widget(Clear, area);
        frame.render_widget(text.block(block), area);
    }
}

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let popup = match model.overlay {
        Overlay::None => return,
        Overlay::Help => Popup { height: 22, ..Popup::new("Help", help(palette), 64) },
        Overlay::Explain { scroll } => explanation(model, scroll, area),
    };
    popup.draw(frame, area, palette);
}

fn wide_popup_width(area: Rect) -> u16 {
    area.width.saturating_sub(8).min(WIDTH_MAX)
}

fn explanation(model: &Model, scroll: u16, area: Rect) -> Popup {
    let width = wide_popup_width(area);
    let columns = usize::from(width).saturating_sub(FRAME_COLUMNS);
    let mut lines = Vec::new();
    for paragraph in model.explanation().lines() {
        if paragraph.trim().is_empty() {
            lines.push(Line::default());
        } else {
            lines.extend(wrap(paragraph, columns, usize::MAX).into_iter().map(Line::from));
        }
    }

    let whole = Popup::new("Explanation", lines, width);
    let height = whole.height.min(area.height.saturating_sub(4));
    Popup { height, scroll: scroll.min(whole.height - height), ..whole }
}

fn help(palette: Palette) -> Vec<Line<'static>> {
    let keys = [
        ("v", "change between overview and rollouts"),
        ("Enter  l", "overview: restart, roll back and more; logs"),
        ("↑ ↓  Tab", "choose a line, or a rollout"),
        ("Esc", "follow the newest again"),
        ("p  r", "pause the rollout, resume it"),
        ("a", "abort it: every node rolls back"),
        ("g", "approve its next environment: it may go on"),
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
    let legend = NodeProgress::ALL.map(|progress| {
        let symbol = waves::symbol(progress);
        let style = waves::style(progress, palette);
        [Span::styled(format!("{symbol} "), style), Span::raw(format!("{:<13}", progress.label()))]
    });
    for row in legend.chunks(3) {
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

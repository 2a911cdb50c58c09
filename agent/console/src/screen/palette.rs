//! Text styles. Without colour they fall back to bold, dim and reverse video.

use groundswell_explain::Severity;
use ratatui::style::{Color, Modifier, Style};

#[derive(Clone, Copy)]
pub(super) struct Palette {
    colour: bool,
}

impl Palette {
    pub(super) fn new(colour: bool) -> Self {
        Self { colour }
    }

    fn style(self, colour: Color, plain: Modifier) -> Style {
        if self.colour { Style::new().fg(colour) } else { Style::new().add_modifier(plain) }
    }

    /// Marks what is healthy, done or live.
    pub(super) fn good(self) -> Style {
        self.style(Color::Green, Modifier::empty())
    }

    /// Marks what has failed, was stopped or is gone.
    pub(super) fn bad(self) -> Style {
        self.style(Color::LightRed, Modifier::BOLD)
    }

    /// Marks what is in progress.
    pub(super) fn busy(self) -> Style {
        self.style(Color::Yellow, Modifier::empty())
    }

    /// Highlights a name.
    pub(super) fn accent(self) -> Style {
        self.style(Color::Cyan, Modifier::BOLD)
    }

    /// Tones down secondary information.
    pub(super) fn dim(self) -> Style {
        self.style(Color::DarkGray, Modifier::DIM)
    }

    pub(super) fn severity(self, severity: Severity) -> Style {
        match severity {
            Severity::Plain => Style::new(),
            Severity::Good => self.good(),
            Severity::Warn => self.busy(),
            Severity::Bad => self.bad(),
        }
    }

    pub(super) fn heading(self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    /// Marks the selected line.
    pub(super) fn chosen(self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    pub(super) fn alarm(self) -> Style {
        let style = Style::new().add_modifier(Modifier::REVERSED | Modifier::BOLD);
        if self.colour { style.fg(Color::LightRed) } else { style }
    }
}

//! Text styles. Without colour they fall back to bold, dim and reverse video.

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

    /// Healthy, done, live.
    pub(super) fn good(self) -> Style {
        self.style(Color::Green, Modifier::empty())
    }

    /// Failed, stopped, gone.
    pub(super) fn bad(self) -> Style {
        self.style(Color::LightRed, Modifier::BOLD)
    }

    /// In progress.
    pub(super) fn busy(self) -> Style {
        self.style(Color::Yellow, Modifier::empty())
    }

    /// Highlighted names.
    pub(super) fn accent(self) -> Style {
        self.style(Color::Cyan, Modifier::BOLD)
    }

    /// Secondary information.
    pub(super) fn dim(self) -> Style {
        self.style(Color::DarkGray, Modifier::DIM)
    }

    pub(super) fn heading(self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    /// The selected line.
    pub(super) fn chosen(self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    pub(super) fn alarm(self) -> Style {
        let style = Style::new().add_modifier(Modifier::REVERSED | Modifier::BOLD);
        if self.colour { style.fg(Color::LightRed) } else { style }
    }
}

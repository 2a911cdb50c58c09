//! An SVG canvas that is filled from top to bottom.

use std::fmt::Write;

use super::{INNER, MARGIN, STYLE, WIDTH};

/// The markup so far and the vertical cursor `y`.
pub struct Canvas {
    label: String,
    body: String,
    y: u32,
}

impl Canvas {
    /// Starts an empty picture. `label` is its description for screen readers.
    pub fn new(label: &str) -> Self {
        Self { label: escaped(label), body: String::new(), y: MARGIN / 2 }
    }

    /// Moves the cursor down.
    pub fn down(&mut self, by: u32) {
        self.y += by;
    }

    /// Draws a line across the page, and moves on to the baseline of a title.
    pub fn divide(&mut self) {
        let y = self.y + 18;
        let _ = writeln!(
            self.body,
            "<line class='line' x1='{MARGIN}' y1='{y}' x2='{}' y2='{y}'/>",
            WIDTH - MARGIN
        );
        self.down(48);
    }

    /// Starts a section with a rule, a title and a subtitle.
    pub fn section(&mut self, title: &str, subtitle: &str) {
        self.divide();
        self.text(MARGIN, "section", title);
        self.down(20);
        self.text(MARGIN, "faint", subtitle);
        self.down(14);
    }

    /// Writes text with its baseline at the cursor.
    pub fn text(&mut self, x: u32, class: &str, label: &str) {
        let _ = writeln!(self.body, "<text class='{class}' x='{x}' y='{}'>{}</text>", self.y, escaped(label));
    }

    /// Writes text with its baseline at `top` below the cursor.
    pub fn text_at(&mut self, (x, top): (f64, f64), class: &str, label: &str) {
        let y = f64::from(self.y) + top;
        let _ = writeln!(self.body, "<text class='{class}' x='{x:.1}' y='{y:.1}'>{}</text>", escaped(label));
    }

    /// Joins points, which are measured like [`Bounds`].
    pub fn line(&mut self, class: &str, points: &[(f64, f64)]) {
        let _ = write!(self.body, "<polyline class='{class}' fill='none' points='");
        for (x, top) in points {
            let _ = write!(self.body, "{x:.1},{:.1} ", f64::from(self.y) + top);
        }
        self.body.push_str("'/>\n");
    }

    /// Draws a circle. `title` becomes its tooltip.
    pub fn dot(&mut self, class: &str, (x, top): (f64, f64), radius: f64, title: &str) {
        let y = f64::from(self.y) + top;
        let title = escaped(title);
        let _ = writeln!(
            self.body,
            "<circle class='{class}' cx='{x:.1}' cy='{y:.1}' r='{radius}'><title>{title}</title></circle>"
        );
    }

    /// Writes text right-aligned at `x`.
    pub fn text_end(&mut self, x: u32, class: &str, label: &str) {
        self.text(x, &format!("end {class}"), label);
    }

    /// Draws a legend's colour square on the current line.
    pub fn swatch(&mut self, x: u32, class: &str) {
        let _ = writeln!(
            self.body,
            "<rect class='{class}' x='{x}' y='{}' width='11' height='11' rx='2'/>",
            self.y - 10
        );
    }

    /// Draws a rectangle. `title` becomes its tooltip, unless it is empty.
    pub fn rectangle(&mut self, class: &str, bounds: Bounds, title: &str) {
        let Bounds { x, top, width, height } = bounds;
        let y = f64::from(self.y) + top;
        let _ = write!(
            self.body,
            "<rect class='{class}' x='{x:.1}' y='{y:.1}' width='{width:.1}' height='{height:.1}'"
        );
        let _ = if title.is_empty() {
            writeln!(self.body, "/>")
        } else {
            writeln!(self.body, "><title>{}</title></rect>", escaped(title))
        };
    }

    /// Opens a group of elements that share a tooltip.
    pub fn group(&mut self, title: &str) {
        let _ = writeln!(self.body, "<g><title>{}</title>", escaped(title));
    }

    pub fn end_group(&mut self) {
        self.body.push_str("</g>\n");
    }

    /// Returns the SVG document. `style` is added to the common style sheet.
    pub fn finish(self, style: &str) -> String {
        let height = self.y + MARGIN;
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {height}' width='{WIDTH}' \
             height='{height}' role='img' aria-label='{}'>\n<style>{STYLE}{style}</style>\n\
             <rect class='ground' width='{WIDTH}' height='{height}'/>\n{}</svg>\n",
            self.label, self.body
        )
    }
}

/// The place of a rectangle. `x` is measured from the left edge, and `top` from the cursor.
#[derive(Clone, Copy)]
pub struct Bounds {
    pub x: f64,
    pub top: f64,
    pub width: f64,
    pub height: f64,
}

/// Scales `part / whole` to the width between the margins.
pub fn bar_width(part: u64, whole: u64) -> f64 {
    f64::from(INNER) * ratio(part, whole)
}

/// Returns `part / whole` as a share from 0 to 1.
#[expect(clippy::cast_precision_loss, reason = "a picture has no use for 53 bits")]
pub fn ratio(part: u64, whole: u64) -> f64 {
    (part as f64 / whole.max(1) as f64).min(1.0)
}

/// Escapes text for XML. Characters that XML forbids become `?`.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '\'' => escaped.push_str("&#39;"),
            '"' => escaped.push_str("&quot;"),
            character if character.is_control() || matches!(character, '\u{fffe}' | '\u{ffff}') => {
                escaped.push('?');
            }
            character => escaped.push(character),
        }
    }
    escaped
}

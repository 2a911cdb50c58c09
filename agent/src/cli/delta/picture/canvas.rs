//! An SVG canvas that is filled from top to bottom.

use std::fmt::Write;

use super::style::style_sheet;
use super::{INNER, MARGIN, WIDTH};

/// The markup so far and the vertical cursor `y`.
pub(super) struct Canvas {
    label: String,
    body: String,
    y: u32,
}

impl Canvas {
    /// `label` is the description for screen readers.
    pub(super) fn new(label: &str) -> Self {
        Self { label: escaped(label), body: String::new(), y: MARGIN / 2 }
    }

    pub(super) fn down(&mut self, by: u32) {
        self.y += by;
    }

    /// Starts a section with a rule, a title and a subtitle.
    pub(super) fn section(&mut self, title: &str, subtitle: &str) {
        let y = self.y + 18;
        let _ = writeln!(
            self.body,
            "<line class='line' x1='{MARGIN}' y1='{y}' x2='{}' y2='{y}'/>",
            WIDTH - MARGIN
        );
        self.down(48);
        self.text(MARGIN, "section", title);
        self.down(20);
        self.text(MARGIN, "faint", subtitle);
        self.down(14);
    }

    /// Writes text with its baseline at the cursor.
    pub(super) fn text(&mut self, x: u32, class: &str, label: &str) {
        let _ = writeln!(self.body, "<text class='{class}' x='{x}' y='{}'>{}</text>", self.y, escaped(label));
    }

    /// Writes text right-aligned at `x`.
    pub(super) fn text_end(&mut self, x: u32, class: &str, label: &str) {
        self.text(x, &format!("end {class}"), label);
    }

    /// Draws a legend's colour square on the current line.
    pub(super) fn swatch(&mut self, x: u32, class: &str) {
        let _ = writeln!(
            self.body,
            "<rect class='{class}' x='{x}' y='{}' width='11' height='11' rx='2'/>",
            self.y - 10
        );
    }

    /// `title` becomes the tooltip, unless it is empty.
    pub(super) fn rectangle(&mut self, class: &str, bounds: Bounds, title: &str) {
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
    pub(super) fn group(&mut self, title: &str) {
        let _ = writeln!(self.body, "<g><title>{}</title>", escaped(title));
    }

    pub(super) fn end_group(&mut self) {
        self.body.push_str("</g>\n");
    }

    /// Returns the SVG document.
    pub(super) fn finish(self) -> String {
        let height = self.y + MARGIN;
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {height}' width='{WIDTH}' \
             height='{height}' role='img' aria-label='{}'>\n<style>{}</style>\n\
             <rect class='ground' width='{WIDTH}' height='{height}'/>\n{}</svg>\n",
            self.label,
            style_sheet(),
            self.body
        )
    }
}

/// `x` is measured from the left edge, `top` from the cursor.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) x: f64,
    pub(super) top: f64,
    pub(super) width: f64,
    pub(super) height: f64,
}

/// Scales `part / whole` to the width between the margins.
pub(super) fn bar_width(part: u64, whole: u64) -> f64 {
    f64::from(INNER) * ratio(part, whole)
}

/// A share, from 0 to 1.
#[expect(clippy::cast_precision_loss, reason = "a picture has no use for 53 bits")]
pub(super) fn ratio(part: u64, whole: u64) -> f64 {
    (part as f64 / whole.max(1) as f64).min(1.0)
}

/// Escapes text for XML. Characters that XML forbids become `?`.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for sign in text.chars() {
        match sign {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '\'' => escaped.push_str("&#39;"),
            '"' => escaped.push_str("&quot;"),
            sign if sign.is_control() || matches!(sign, '\u{fffe}' | '\u{ffff}') => escaped.push('?'),
            sign => escaped.push(sign),
        }
    }
    escaped
}

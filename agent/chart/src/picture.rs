//! A canvas as an SVG file. It works in light and dark themes, and uses no scripts, fonts or external resources.

use maud::html;

use crate::canvas::{Bounds, Canvas};
use crate::text::visible;

/// The width of every picture. The height depends on the content.
pub const WIDTH: u32 = 960;
pub const MARGIN: u32 = 32;
/// The width between the margins.
pub const INNER: u32 = WIDTH - 2 * MARGIN;

const STYLE: &str = "\
    text{font-family:system-ui,-apple-system,'Segoe UI',Roboto,'Noto Sans',sans-serif;font-size:13px;fill:#1d2329}\
    .title{font-size:22px;font-weight:600}.section{font-size:15px;font-weight:600}\
    .faint,.tick{fill:#5b6670}.tick{font-size:11px}.end{text-anchor:end}.middle{text-anchor:middle}\
    path{fill:none;stroke-linejoin:round;stroke-linecap:round}\
    .ground{fill:#fff}.grid{stroke:#d5dbe1;stroke-width:1}.track{fill:#eef1f4}\
    @media (prefers-color-scheme: dark){text{fill:#e6eaee}.faint,.tick{fill:#9aa6b2}.ground{fill:#12161b}\
    .grid{stroke:#2d353e}.track{fill:#1e252c}}";

impl Canvas {
    /// Writes text with its baseline at the cursor.
    pub fn text(&mut self, x: u32, class: &str, text: &str) {
        self.text_at((x.into(), 0.0), class, text);
    }

    /// Writes text that ends at `x`.
    pub fn text_end(&mut self, x: u32, class: &str, text: &str) {
        self.text(x, &format!("end {class}"), text);
    }

    /// Draws a legend's colour square on the current line.
    pub fn swatch(&mut self, x: u32, class: &str) {
        self.rectangle(class, Bounds { x: x.into(), top: -10.0, width: 11.0, height: 11.0 }, "");
    }

    /// Draws a line across the picture, and moves on to the baseline of a title.
    pub fn divide(&mut self) {
        self.line("grid", (MARGIN.into(), 18.0), ((WIDTH - MARGIN).into(), 18.0));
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

    /// Returns the file's text. `label` is for screen readers, and `style` is added to the common style sheet.
    pub fn into_picture(self, label: &str, style: &str) -> String {
        let height = self.cursor() + MARGIN;
        let picture = html! {
            svg xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (WIDTH) " " (height) } width=(WIDTH) height=(height)
                role="img" aria-label=(label) {
                style { (STYLE) (style) }
                rect.ground width=(WIDTH) height=(height) {}
                (&self)
            }
        };
        visible(&picture.into_string()) + "\n"
    }
}

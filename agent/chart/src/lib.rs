//! Draws charts as SVG, for pictures in files, the web page and the simulator's report.
//!
//! | module | job |
//! |---|---|
//! | [`axis`] | places times and values, at round marks |
//! | [`path`] | lines, curves with gaps, and steps |
//! | [`canvas`] | shapes and text, below a cursor that moves down |
//! | [`picture`] | a canvas as a file of its own, with sections and a style sheet |
//! | [`text`] | measures and breaks text, which SVG does not do |
//!
//! Shapes have only CSS classes, so the page that shows them chooses the colours. It must style `grid` and `tick` for
//! axes, and `end` and `middle` for the anchors of text. All text is escaped, and equal input gives equal bytes.

pub mod axis;
pub mod canvas;
pub mod path;
pub mod picture;
pub mod text;

/// Returns `part / whole` as a share from 0 to 1.
pub fn ratio(part: u64, whole: u64) -> f64 {
    (part as f64 / whole.max(1) as f64).min(1.0)
}

/// Rounds to a tenth of a pixel, since nobody sees the further digits.
fn rounded(pixels: f64) -> f64 {
    (pixels * 10.0).round() / 10.0
}

//! A drawing that is filled from top to bottom.

use maud::{Html, Output, ToHtml, html};

use crate::path::{Path, Point};
use crate::rounded;

/// The shapes so far, and a cursor. Every `y` that it is given is measured from the cursor.
#[derive(Debug, Default)]
pub struct Canvas {
    shapes: Vec<Html>,
    cursor: u32,
}

/// The place of a rectangle.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub x: f64,
    pub top: f64,
    pub width: f64,
    pub height: f64,
}

impl Canvas {
    /// Returns how far the cursor is from the top.
    pub fn cursor(&self) -> u32 {
        self.cursor
    }

    pub fn down(&mut self, by: u32) {
        self.cursor += by;
    }

    fn y(&self, below_cursor: f64) -> f64 {
        rounded(f64::from(self.cursor) + below_cursor)
    }

    /// Writes text whose baseline begins at a point. With the class `end` or `middle`, that part of it is there.
    pub fn text_at(&mut self, (x, y): Point, class: &str, text: &str) {
        self.shapes.push(html! { text class=(class) x=(rounded(x)) y=(self.y(y)) { (text) } });
    }

    pub fn path(&mut self, class: &str, path: &Path) {
        let shift = (self.cursor > 0).then(|| format!("translate(0 {})", self.cursor));
        self.shapes.push(html! { path class=(class) d=(path) transform=[shift] {} });
    }

    pub fn line(&mut self, class: &str, from: Point, to: Point) {
        let line = Path::line((from.0, self.y(from.1)), (to.0, self.y(to.1)));
        self.shapes.push(html! { path class=(class) d=(line) {} });
    }

    /// Draws a circle. `title` becomes its tooltip.
    pub fn dot(&mut self, class: &str, (x, y): Point, radius: f64, title: &str) {
        self.shapes.push(
            html! { circle class=(class) cx=(rounded(x)) cy=(self.y(y)) r=(radius) { title { (title) } } },
        );
    }

    /// Draws a rectangle. `title` becomes its tooltip, unless it is empty.
    pub fn rectangle(&mut self, class: &str, bounds: Bounds, title: &str) {
        let Bounds { x, top, width, height } = bounds;
        self.shapes.push(html! {
            rect class=(class) x=(rounded(x)) y=(self.y(top)) width=(rounded(width)) height=(rounded(height)) {
                @if !title.is_empty() { title { (title) } }
            }
        });
    }

    /// Groups what `draw` adds, under one class and one tooltip.
    pub fn group(&mut self, class: &str, title: &str, draw: impl FnOnce(&mut Self)) {
        let mut inner = Self { shapes: Vec::new(), cursor: self.cursor };
        draw(&mut inner);
        self.shapes.push(html! { g class=(class) { title { (title) } (inner) } });
    }
}

impl ToHtml for Canvas {
    fn append_html_to(&self, output: &mut Output) {
        for shape in &self.shapes {
            output.push(shape);
        }
    }
}

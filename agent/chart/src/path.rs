//! The outline of an SVG `path`.

use std::fmt::Write;

use maud::{Output, ToHtml};

use crate::rounded;

/// `x` grows to the right, and `y` downwards.
pub type Point = (f64, f64);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(String);

impl Path {
    pub fn line(from: Point, to: Point) -> Self {
        let mut path = Self::default();
        path.add_line(from, to);
        path
    }

    /// Joins points, and leaves a gap for each `None`. A lone point shows only with a round `stroke-linecap`.
    pub fn through(points: impl IntoIterator<Item = Option<Point>>) -> Self {
        let mut path = Self::default();
        let mut last = None;
        for point in points {
            match (last, point) {
                (Some(from), Some(to)) => path.go(from, to),
                (None, Some(first)) => path.add_line(first, first),
                (_, None) => {}
            }
            last = point;
        }
        path
    }

    /// Draws a value that holds from each point to the next, and from the last one to `end_x`.
    pub fn steps(start: Point, points: impl IntoIterator<Item = Point>, end_x: f64) -> Self {
        let mut path = Self(format!("M{} {}", rounded(start.0), rounded(start.1)));
        let mut level = rounded(start.1);
        for (x, y) in points {
            if rounded(y) != level {
                level = rounded(y);
                let _ = write!(path.0, "H{}V{level}", rounded(x));
            }
        }
        let _ = write!(path.0, "H{}", rounded(end_x));
        path
    }

    /// Returns the area between steps and the level `y` at which they have started.
    pub fn filled_to(&self, y: f64) -> Self {
        Self(format!("{}V{}Z", self.0, rounded(y)))
    }

    /// Adds a line that is not joined to the others.
    pub fn add_line(&mut self, from: Point, to: Point) {
        let _ = write!(self.0, "M{} {}", rounded(from.0), rounded(from.1));
        self.go(from, to);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Most lines are level or upright, and a large fleet has tens of thousands, so those take the short forms.
    fn go(&mut self, from: Point, (x, y): Point) {
        let _ = if y == from.1 {
            write!(self.0, "H{}", rounded(x))
        } else if x == from.0 {
            write!(self.0, "V{}", rounded(y))
        } else {
            write!(self.0, "L{} {}", rounded(x), rounded(y))
        };
    }
}

impl ToHtml for Path {
    fn append_html_to(&self, output: &mut Output) {
        output.push(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_stays_a_gap() {
        let points = [Some((0.0, 1.0)), Some((1.26, 2.0)), None, None, Some((4.0, 5.0))];
        assert_eq!(Path::through(points).0, "M0 1H0L1.3 2M4 5H4");
        assert!(Path::through([None]).is_empty());
    }

    #[test]
    fn steps_are_written_only_where_the_value_changes() {
        let steps = Path::steps((0.0, 9.0), [(1.0, 9.0), (2.0, 4.0), (3.0, 4.01)], 5.0);
        assert_eq!(steps.filled_to(9.0).0, "M0 9H2V4H5V9Z");
    }
}

//! The frame that all charts over time share, and the layout of labels.

use groundswell_chart::axis::TimeAxis;
use groundswell_chart::canvas::Canvas;
use maud::{Html, ToHtml, html};

use crate::time::Moment;

/// Left edge of the plot, shared by all time charts so that they line up.
pub(super) const LEFT: f64 = 118.0;
/// Right edge of the plot.
pub(super) const RIGHT: f64 = 1_040.0;
/// Width of a chart, including its labels.
pub(super) const WIDTH: f64 = 1_160.0;
/// The height of the labels below a plot.
pub(super) const FOOT: f64 = 26.0;

/// The part of a run that the charts show.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) end: Moment,
    axis: TimeAxis,
}

impl Period {
    /// From the beginning to `end`.
    pub(super) fn to(end: Moment) -> Self {
        let end = end.max(Moment::milliseconds(1));
        Self { end, axis: TimeAxis { from_ms: 0, to_ms: end.0 / 1_000, left: LEFT, right: RIGHT } }
    }

    pub(super) fn x(&self, moment: Moment) -> f64 {
        self.axis.x(moment.0 / 1_000)
    }

    pub(super) fn shows(&self, moment: Moment) -> bool {
        moment <= self.end
    }

    /// Returns a chart with `shapes` on a grid from `top` to `bottom`. `label` is for screen readers.
    pub(super) fn chart(&self, label: &str, top: f64, bottom: f64, shapes: impl ToHtml) -> Html {
        let mut grid = Canvas::default();
        self.axis.draw(&mut grid, top, bottom);
        html! {
            svg.time viewBox={ "0 0 " (WIDTH) " " (bottom + FOOT) } role="img" aria-label=(label)
                data-end=(self.axis.to_ms) { (grid) (shapes) }
        }
    }
}

/// Estimated width of a label in the small font.
pub(super) fn label_width(text: &str) -> f64 {
    text.chars().count() as f64 * 6.5
}

/// Assigns each label the first row in which it overlaps no other; `None` if all `rows` are taken.
pub(super) fn rows_for(labels: &[(f64, f64)], rows: usize) -> Vec<Option<usize>> {
    let mut ends = vec![0.0; rows];
    labels
        .iter()
        .map(|(begin, end)| {
            let row = ends.iter().position(|taken| *taken <= *begin)?;
            ends[row] = end + 8.0;
            Some(row)
        })
        .collect()
}

/// Horizontal padding of a label, both sides together.
const LABEL_GAP: f64 = 12.0;

/// Groups positions that are too close for separate labels. Returns each group's first and last index; the shared label
/// goes at the last.
pub(super) fn clusters(positions: &[f64], label: impl Fn(usize, usize) -> String) -> Vec<(usize, usize)> {
    let mut groups: Vec<(usize, usize)> = Vec::new();
    for (index, x) in positions.iter().enumerate() {
        match groups.last_mut() {
            Some((first, last)) if *x < positions[*last] + label_width(&label(*first, *last)) + LABEL_GAP => {
                *last = index;
            }
            _ => groups.push((index, index)),
        }
    }
    groups
}

/// Moves labels up, starting with the lowest, just enough to leave `apart` pixels between them.
pub(super) fn spread(positions: &[f64], apart: f64, bottom: f64) -> Vec<f64> {
    let mut order: Vec<usize> = (0..positions.len()).collect();
    order.sort_by(|left, right| positions[*right].total_cmp(&positions[*left]));
    let mut spread = positions.to_vec();
    let mut limit = bottom;
    for index in order {
        spread[index] = spread[index].min(limit);
        limit = spread[index] - apart;
    }
    spread
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_do_not_cover_each_other() {
        let labels = [(0.0, 50.0), (40.0, 80.0), (60.0, 90.0), (61.0, 95.0)];
        assert_eq!(rows_for(&labels, 2), [Some(0), Some(1), Some(0), None]);
        let close = clusters(&[0.0, 10.0, 49.0, 140.0, 250.0], |first, last| {
            if first == last { "open 1".to_owned() } else { "open 1 … 4".to_owned() }
        });
        assert_eq!(close, [(0, 2), (3, 3), (4, 4)]);
        let spread = spread(&[100.0, 98.0, 20.0], 14.0, 100.0);
        assert_eq!(spread, [100.0, 86.0, 20.0]);
    }
}

//! Chart axes and label layout.

use std::fmt::Write as _;

use super::html::{Tenths, count, px};
use crate::time::Moment;

/// Left edge of the plot, shared by all time charts so that they line up.
pub(super) const LEFT: u64 = 118;
/// Right edge of the plot.
pub(super) const RIGHT: u64 = 1_040;
/// Width of a chart, including its labels.
pub(super) const WIDTH: u64 = 1_160;
const TIME_TICKS_MAX: u64 = 10;

/// The time axis that all charts of a page share.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeAxis {
    end: u64,
}

/// Round steps of time, in milliseconds.
const STEPS: [u64; 22] = [
    1,
    10,
    100,
    500,
    1_000,
    2_000,
    5_000,
    10_000,
    20_000,
    30_000,
    60_000,
    120_000,
    300_000,
    600_000,
    1_200_000,
    1_800_000,
    3_600_000,
    7_200_000,
    21_600_000,
    43_200_000,
    86_400_000,
    604_800_000,
];

impl TimeAxis {
    /// From the beginning to `end`.
    pub(super) fn to(end: Moment) -> Self {
        Self { end: end.0.max(1_000) }
    }

    /// Times beyond the axis are clamped to its end.
    pub(super) fn x(&self, moment: Moment) -> Tenths {
        let width = u128::from(RIGHT - LEFT) * 10;
        let along = u128::from(moment.0.min(self.end)) * width / u128::from(self.end);
        px(LEFT).plus(Tenths(u64::try_from(along).unwrap_or(0)))
    }

    /// Whether a moment lies on the axis.
    pub(super) fn shows(&self, moment: Moment) -> bool {
        moment.0 <= self.end
    }

    pub(super) fn end_micros(&self) -> u64 {
        self.end
    }

    fn step(&self) -> u64 {
        let fits = |step: &u64| self.end / (step * 1000) <= TIME_TICKS_MAX;
        let longest = STEPS[STEPS.len() - 1];
        let longer = (1..40).map(|power| longest << power);
        STEPS.into_iter().chain(longer).find(fits).unwrap_or(u64::MAX / 1000) * 1000
    }

    /// Draws grid lines at round times, optionally with labels below.
    pub(super) fn grid(&self, out: &mut String, top: u64, bottom: u64, labels: bool) {
        let step = self.step();
        for nth in 0..=self.end / step {
            let at = Moment(nth * step);
            let x = self.x(at);
            let _ = write!(out, "<path class=\"grid\" d=\"M{x} {top}V{bottom}\"/>");
            if labels {
                let _ = write!(
                    out,
                    "<text class=\"tick\" x=\"{x}\" y=\"{}\" text-anchor=\"middle\">{}</text>",
                    bottom + 16,
                    self.label(at)
                );
            }
        }
    }

    fn label(&self, at: Moment) -> String {
        let seconds = at.0 / 1_000_000;
        let milliseconds = at.0 / 1000 % 1000;
        if at.0 == 0 {
            "0".to_owned()
        } else if self.step() < 1_000_000 {
            format!("{seconds}.{milliseconds:03} s")
        } else if self.end < 300_000_000 {
            format!("{seconds} s")
        } else if self.end < 10_800_000_000 {
            format!("{}:{:02} min", seconds / 60, seconds % 60)
        } else {
            format!("{}:{:02} h", seconds / 3600, seconds % 3600 / 60)
        }
    }
}

/// A vertical axis from zero.
#[derive(Clone, Copy, Debug)]
pub(super) struct CountAxis {
    top: u64,
    bottom: u64,
    highest: u64,
}

impl CountAxis {
    /// Maps `0..=highest` to the pixel rows from `bottom` to `top`.
    pub(super) fn new(top: u64, bottom: u64, highest: u64) -> Self {
        Self { top, bottom, highest: highest.max(1) }
    }

    pub(super) fn y(&self, number: u64) -> Tenths {
        let height = u128::from(self.bottom - self.top) * 10;
        let up = u128::from(number.min(self.highest)) * height / u128::from(self.highest);
        px(self.bottom).minus(Tenths(u64::try_from(up).unwrap_or(0)))
    }

    /// The round numbers from zero upwards: at most six.
    pub(super) fn ticks(&self) -> Vec<u64> {
        let mut step = 1_u64;
        let mut next = [2, 5, 10].into_iter().cycle();
        let mut decade = 1_u64;
        while self.highest / step > 5 {
            let factor = next.next().unwrap_or(10);
            step = decade.saturating_mul(factor);
            if factor == 10 {
                decade = step;
            }
        }
        (0..=self.highest / step).map(|nth| nth * step).collect()
    }

    /// Draws grid lines, tick labels and the unit.
    pub(super) fn grid(&self, out: &mut String, unit: &str, text: impl Fn(u64) -> String) {
        for tick in self.ticks() {
            let y = self.y(tick);
            let class = if tick == 0 { "base" } else { "grid" };
            let _ = write!(out, "<path class=\"{class}\" d=\"M{LEFT} {y}H{RIGHT}\"/>");
            let _ = write!(
                out,
                "<text class=\"tick\" x=\"{}\" y=\"{}\" text-anchor=\"end\">{}</text>",
                LEFT - 8,
                y.plus(px(4)),
                text(tick)
            );
        }
        let _ = write!(
            out,
            "<text class=\"unit\" x=\"{}\" y=\"{}\" text-anchor=\"end\">{unit}</text>",
            LEFT - 8,
            self.top.saturating_sub(12)
        );
    }

    /// Lines and labels for a plain count.
    pub(super) fn grid_of(&self, out: &mut String, unit: &str) {
        self.grid(out, unit, count);
    }
}

/// Estimated width of a label in the small font.
pub(super) fn label_width(text: &str) -> Tenths {
    Tenths(text.chars().count() as u64 * 65)
}

/// Assigns each label the first row in which it overlaps no other; `None` if all `rows` are taken.
pub(super) fn rows_for(labels: &[(Tenths, Tenths)], rows: usize) -> Vec<Option<usize>> {
    let mut ends: Vec<Tenths> = vec![Tenths(0); rows];
    labels
        .iter()
        .map(|(begin, end)| {
            let row = ends.iter().position(|taken| *taken <= *begin)?;
            ends[row] = end.plus(px(8));
            Some(row)
        })
        .collect()
}

/// Horizontal padding of a label, both sides together.
const LABEL_GAP: Tenths = px(12);

/// Groups positions that are too close for separate labels. Returns each group's first and last index; the shared label
/// goes at the last.
pub(super) fn clusters(positions: &[Tenths], label: impl Fn(usize, usize) -> String) -> Vec<(usize, usize)> {
    let mut groups: Vec<(usize, usize)> = Vec::new();
    for (index, x) in positions.iter().enumerate() {
        match groups.last_mut() {
            Some((first, last))
                if *x < positions[*last].plus(label_width(&label(*first, *last))).plus(LABEL_GAP) =>
            {
                *last = index;
            }
            _ => groups.push((index, index)),
        }
    }
    groups
}

/// Moves labels up, starting with the lowest, just enough to leave `apart` pixels between them.
pub(super) fn spread(positions: &[Tenths], apart: u64, bottom: u64) -> Vec<Tenths> {
    let mut order: Vec<usize> = (0..positions.len()).collect();
    order.sort_by_key(|index| std::cmp::Reverse(positions[*index]));
    let mut spread = positions.to_vec();
    let mut limit = px(bottom);
    for index in order {
        spread[index] = spread[index].min(limit);
        limit = spread[index].minus(px(apart));
    }
    spread
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_few_and_round_for_every_size() {
        for highest in [0, 1, 4, 7, 99, 100, 101, 1_000, 123_456, u64::MAX] {
            let ticks = CountAxis::new(0, 100, highest).ticks();
            assert!((1..=6).contains(&ticks.len()), "{highest}: {ticks:?}");
        }
        assert_eq!(CountAxis::new(0, 100, 100).ticks(), [0, 20, 40, 60, 80, 100]);
        for end in [1, 5_000, 53_000_000, 3_600_000_000, 86_400_000_000_000, u64::MAX] {
            let axis = TimeAxis::to(Moment(end));
            assert!(axis.end / axis.step() <= TIME_TICKS_MAX, "{end}");
        }
    }

    #[test]
    fn labels_do_not_cover_each_other() {
        let labels = [(px(0), px(50)), (px(40), px(80)), (px(60), px(90)), (px(61), px(95))];
        assert_eq!(rows_for(&labels, 2), [Some(0), Some(1), Some(0), None]);
        let close = clusters(&[px(0), px(10), px(49), px(140), px(250)], |first, last| {
            if first == last { "open 1".to_owned() } else { "open 1 … 4".to_owned() }
        });
        assert_eq!(close, [(0, 2), (3, 3), (4, 4)]);
        let spread = spread(&[px(100), px(98), px(20)], 14, 100);
        assert_eq!(spread, [px(100), px(86), px(20)]);
    }
}

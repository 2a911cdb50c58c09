//! Places times and values on a chart, and chooses round marks for them.

use crate::canvas::Canvas;
use crate::ratio;

const VALUE_STEPS_MAX: i128 = 4;
const TIME_STEPS_MAX: u64 = 8;
/// The units of time in milliseconds, each with its multiples that look round.
const TIME_UNITS: [(u64, &str, &[u64]); 5] = [
    (1, "ms", &[1, 10, 50, 100, 200, 500]),
    (1_000, "s", &[1, 2, 5, 10, 30]),
    (60_000, "min", &[1, 2, 5, 10, 30]),
    (3_600_000, "h", &[1, 2, 6, 12]),
    (DAY_MS, "days", &[1, 7]),
];
const DAY_MS: u64 = 86_400_000;

/// The horizontal axis.
#[derive(Clone, Copy, Debug)]
pub struct TimeAxis {
    pub from_ms: u64,
    pub to_ms: u64,
    pub left: f64,
    pub right: f64,
}

impl TimeAxis {
    /// What is beyond the axis stays at its edge.
    pub fn x(&self, at_ms: u64) -> f64 {
        let share = ratio(at_ms.saturating_sub(self.from_ms), self.to_ms.saturating_sub(self.from_ms));
        self.left + (self.right - self.left) * share
    }

    /// Draws a line from `top` to `bottom` at each round time, and its label below.
    pub fn draw(&self, canvas: &mut Canvas, top: f64, bottom: f64) {
        for (at_ms, label) in self.marks() {
            let x = self.x(at_ms);
            canvas.line("grid", (x, top), (x, bottom));
            canvas.text_at((x, bottom + 14.0), "tick middle", &label);
        }
    }

    fn marks(&self) -> Vec<(u64, String)> {
        let least = self.to_ms.saturating_sub(self.from_ms).div_ceil(TIME_STEPS_MAX);
        let round = TIME_UNITS.into_iter().find_map(|(unit, name, multiples)| {
            Some((unit, name, multiples.iter().map(|multiple| multiple * unit).find(|step| *step >= least)?))
        });
        let (unit, name, step) = round.unwrap_or((DAY_MS, "days", least.next_multiple_of(DAY_MS)));
        let marks = (self.from_ms.div_ceil(step)..=self.to_ms / step).map(|index| index * step);
        marks.map(|at_ms| (at_ms, format!("{} {name}", at_ms / unit))).collect()
    }
}

/// Which distances between marks look round.
#[derive(Clone, Copy, Debug)]
pub enum Steps {
    /// 1, 2, 5, 10 and so on.
    Decimal,
    /// Powers of two, for bytes. `one` is the value of one byte.
    Binary { one: i128 },
}

impl Steps {
    fn at_least(self, least: i128) -> i128 {
        let round = match self {
            Self::Binary { one } => (0..48).map(|power| one << power).find(|step| *step >= least),
            Self::Decimal => (0..20)
                .flat_map(|power| [1, 2, 5].map(|digit| digit * 10_i128.pow(power)))
                .find(|step| *step >= least),
        };
        round.unwrap_or(least)
    }
}

/// The vertical axis. It always includes zero, so that differences are seen in proportion.
#[derive(Clone, Copy, Debug)]
pub struct ValueAxis {
    low: i128,
    high: i128,
    step: i128,
    top: f64,
    bottom: f64,
}

impl ValueAxis {
    /// Returns an axis with a few round steps that covers all the values.
    pub fn around(
        values: impl IntoIterator<Item = impl Into<i128>>,
        steps: Steps,
        top: f64,
        bottom: f64,
    ) -> Self {
        let mut low = 0;
        let mut high = 0;
        for value in values {
            let value: i128 = value.into();
            low = value.min(low);
            high = value.max(high);
        }
        if high == low {
            high = 1;
        }

        let step = steps.at_least((high - low + VALUE_STEPS_MAX - 1) / VALUE_STEPS_MAX);
        // Both ends are rounded outwards to a whole step.
        Self {
            low: low.div_euclid(step) * step,
            high: (high + step - 1).div_euclid(step) * step,
            step,
            top,
            bottom,
        }
    }

    pub fn contains(&self, value: impl Into<i128>) -> bool {
        (self.low..=self.high).contains(&value.into())
    }

    /// What is beyond the axis stays at its edge.
    pub fn y(&self, value: impl Into<i128>) -> f64 {
        let share = (value.into() - self.low) as f64 / (self.high - self.low) as f64;
        self.bottom - (self.bottom - self.top) * share.clamp(0.0, 1.0)
    }

    /// Draws a line from `left` to `right` at each round value, and its label before it.
    pub fn draw<T: TryFrom<i128>>(
        &self,
        canvas: &mut Canvas,
        left: f64,
        right: f64,
        label: impl Fn(T) -> String,
    ) {
        for mark in self.marks() {
            // Rounding outwards may have left the range of the values' type.
            let Ok(value) = T::try_from(mark) else { continue };
            let y = self.y(mark);
            canvas.line("grid", (left, y), (right, y));
            canvas.text_at((left - 8.0, y + 4.0), "tick end", &label(value));
        }
    }

    fn marks(&self) -> impl Iterator<Item = i128> {
        (0..=(self.high - self.low) / self.step).map(|index| self.low + index * self.step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_of_values_are_round_and_few() {
        let marks = |values: &[i128], steps| {
            ValueAxis::around(values.iter().copied(), steps, 0.0, 100.0).marks().collect::<Vec<_>>()
        };
        assert_eq!(marks(&[40, 55], Steps::Decimal), [0, 20, 40, 60]);
        assert_eq!(marks(&[-3, 4], Steps::Decimal), [-4, -2, 0, 2, 4]);
        assert_eq!(marks(&[], Steps::Decimal), [0, 1]);
        assert_eq!(marks(&[3_000], Steps::Binary { one: 1 }), [0, 1_024, 2_048, 3_072]);
        for steps in [Steps::Decimal, Steps::Binary { one: 1 }] {
            assert!(marks(&[i64::MIN.into(), u64::MAX.into()], steps).len() <= 6);
        }
    }

    #[test]
    fn marks_of_times_are_round_and_few() {
        let labels = |from_ms, to_ms| {
            let marks = TimeAxis { from_ms, to_ms, left: 0.0, right: 100.0 }.marks();
            marks.into_iter().map(|(_, label)| label).collect::<Vec<_>>()
        };
        assert_eq!(labels(50_000, 400_000), ["1 min", "2 min", "3 min", "4 min", "5 min", "6 min"]);
        assert_eq!(labels(0, 1_700), ["0 ms", "500 ms", "1000 ms", "1500 ms"]);
        for to_ms in [0, 1, 5_000, 53_000_000, 86_400_000_000_000, u64::MAX] {
            assert!((1..=9).contains(&labels(0, to_ms).len()), "{to_ms}");
        }
    }
}

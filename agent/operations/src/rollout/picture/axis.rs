//! Chooses round ranges and marks for a chart's axes.

use groundswell_protocol::measure::{ONE, Unit, Value};

const VALUE_STEPS_MAX: i128 = 4;
const TIME_STEPS_MAX: u64 = 8;
const TIME_STEPS_S: [u64; 16] =
    [1, 2, 5, 10, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 21_600, 43_200, 86_400, 604_800];

/// The vertical axis. It always includes zero, so that differences are seen in proportion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ValueAxis {
    low: i128,
    high: i128,
    step: i128,
}

impl ValueAxis {
    /// Returns an axis with a few round steps that covers all the values.
    pub(super) fn around(values: impl Iterator<Item = Value>, unit: Unit) -> Self {
        let mut low = 0;
        let mut high = 0;
        for value in values.map(i128::from) {
            low = value.min(low);
            high = value.max(high);
        }
        if high == low {
            high = 10_000;
        }

        let range = high - low;
        let step =
            round_steps(unit).into_iter().find(|step| step * VALUE_STEPS_MAX >= range).unwrap_or(range);
        // Both ends are rounded outwards to a whole step.
        Self { low: low.div_euclid(step) * step, high: (high + step - 1).div_euclid(step) * step, step }
    }

    pub(super) fn marks(self) -> impl Iterator<Item = Value> {
        let marks = (0..=(self.high - self.low) / self.step).map(move |index| self.low + index * self.step);
        marks.filter_map(|mark| Value::try_from(mark).ok())
    }

    pub(super) fn contains(self, value: Value) -> bool {
        (self.low..=self.high).contains(&i128::from(value))
    }

    /// Returns the value's height, from 0 at the bottom to 1 at the top. What is beyond stays at the edge.
    pub(super) fn share(self, value: Value) -> f64 {
        ((i128::from(value) - self.low) as f64 / (self.high - self.low) as f64).clamp(0.0, 1.0)
    }
}

/// Returns the steps that look round, smallest first: powers of two for bytes, and otherwise 1, 2, 5, 10 and so on.
fn round_steps(unit: Unit) -> Vec<i128> {
    match unit {
        Unit::Bytes => (0..48).map(|power| i128::from(ONE) << power).collect(),
        _ => (0..20).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_i128.pow(power))).collect(),
    }
}

/// Returns round times within the range, in milliseconds, with their labels.
pub(super) fn time_marks(from_ms: u64, to_ms: u64) -> Vec<(u64, String)> {
    let least = to_ms.saturating_sub(from_ms).div_ceil(1_000 * TIME_STEPS_MAX);
    let step = TIME_STEPS_S.into_iter().find(|step| *step >= least).unwrap_or(least);
    let (unit, name) = match step {
        86_400.. => (86_400, "days"),
        3_600.. => (3_600, "h"),
        60.. => (60, "min"),
        _ => (1, "s"),
    };
    let marks = (from_ms.div_ceil(step * 1_000)..=to_ms / (step * 1_000)).map(|index| index * step);
    marks.map(|seconds| (seconds * 1_000, format!("{} {name}", seconds / unit))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_round_and_few() {
        let marks = |values: &[Value]| {
            ValueAxis::around(values.iter().copied(), Unit::Plain).marks().collect::<Vec<_>>()
        };
        assert_eq!(marks(&[40, 55]), [0, 20, 40, 60]);
        assert_eq!(marks(&[-3, 4]), [-4, -2, 0, 2, 4]);
        assert_eq!(marks(&[0]), [0, 5_000, 10_000]);
        assert_eq!(marks(&[Value::MIN, Value::MAX]).len(), 3);
        let labels: Vec<String> = time_marks(50_000, 400_000).into_iter().map(|(_, label)| label).collect();
        assert_eq!(labels, ["1 min", "2 min", "3 min", "4 min", "5 min", "6 min"]);
        assert!(time_marks(0, u64::MAX).len() <= 9);
    }
}

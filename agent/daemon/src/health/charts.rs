//! The last day of one component's figures, in memory, and coarser the further back they go.

use groundswell_api::reports::{Figures, Period};
use groundswell_protocol::measure::Value;

/// How many points a chart has for each period.
pub(super) const POINTS: u64 = BUCKETS as u64;
const BUCKETS: usize = 60;

/// The samples of one stretch of time, with an entry for each field of [`Figures`].
#[derive(Clone, Copy, Default)]
struct Bucket {
    /// Which one it is, counted from the agent's start. Its place is used again a period later.
    number: u32,
    sums: [f32; 5],
    counts: [u16; 5],
}

/// A ring of buckets for each period.
pub(super) struct Chart([[Bucket; BUCKETS]; Period::ALL.len()]);

impl Default for Chart {
    fn default() -> Self {
        Self([[Bucket::default(); BUCKETS]; Period::ALL.len()])
    }
}

/// Returns the number of the bucket that covers `now_s`.
fn number(period: Period, now_s: u64) -> u32 {
    u32::try_from(now_s / (period.seconds() / POINTS)).unwrap_or(u32::MAX)
}

#[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "a chart needs few digits")]
impl Chart {
    /// Adds a sample. `now_s` counts from the agent's start.
    pub(super) fn add(&mut self, figures: Figures, now_s: u64) {
        let Figures { requests, errors, latency, cpu, memory } = figures;
        for period in Period::ALL {
            let number = number(period, now_s);
            let bucket = &mut self.0[period as usize][number as usize % BUCKETS];
            if bucket.number != number {
                *bucket = Bucket { number, ..Bucket::default() };
            }
            for (index, value) in [requests, errors, latency, cpu, memory].into_iter().enumerate() {
                if let Some(value) = value
                    && bucket.counts[index] < u16::MAX
                {
                    bucket.sums[index] += value as f32;
                    bucket.counts[index] += 1;
                }
            }
        }
    }

    /// Returns the means over `count` equal parts of the period, the oldest first. `count` divides [`POINTS`].
    pub(super) fn points(&self, period: Period, count: u64, now_s: u64) -> Vec<Figures> {
        let width = POINTS / count;
        let mut points = Vec::new();
        for part in (0..count).rev() {
            let ages = part * width..(part + 1) * width;
            let buckets: Vec<&Bucket> = ages.filter_map(|age| self.bucket(period, age, now_s)).collect();
            let [requests, errors, latency, cpu, memory] =
                std::array::from_fn(|field| Self::mean(&buckets, field));
            points.push(Figures { requests, errors, latency, cpu, memory });
        }
        points
    }

    /// Returns the bucket that is `age` places before the current one, unless its place still holds an older one.
    fn bucket(&self, period: Period, age: u64, now_s: u64) -> Option<&Bucket> {
        let number = u64::from(number(period, now_s)).checked_sub(age)?;
        let bucket = &self.0[period as usize][(number % POINTS) as usize];
        (u64::from(bucket.number) == number).then_some(bucket)
    }

    fn mean(buckets: &[&Bucket], field: usize) -> Option<Value> {
        let count: f32 = buckets.iter().map(|bucket| f32::from(bucket.counts[field])).sum();
        let sum: f32 = buckets.iter().map(|bucket| bucket.sums[field]).sum();
        (count > 0.0).then(|| (sum / count) as Value)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn points_are_means_and_a_time_without_samples_stays_empty() {
        let mut chart = Chart::default();
        for (now_s, requests) in [(0, 10), (10, 30), (400, 7), (890, 1)] {
            chart.add(Figures { requests: Some(requests), ..Figures::default() }, now_s);
        }
        let requests =
            |period, now_s| chart.points(period, 3, now_s).iter().map(|one| one.requests).collect::<Vec<_>>();
        assert_eq!(requests(Period::QuarterHour, 899), [Some(20), Some(7), Some(1)]);
        assert_eq!(requests(Period::QuarterHour, 1_499), [Some(1), None, None]);
        assert_eq!(requests(Period::Day, 1_499), [None, None, Some(12)]);
    }
}

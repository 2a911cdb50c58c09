//! A histogram of durations with logarithmic buckets.

/// Buckets per doubling, so a bucket's width is at most a quarter of its lower bound.
const STEPS: u32 = 4;
/// Enough for any `u64` of microseconds.
const BUCKETS: usize = 64 * STEPS as usize;

#[derive(Clone, Debug)]
pub struct Histogram {
    counts: Box<[u64; BUCKETS]>,
    total: u64,
    longest: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: Box::new([0; BUCKETS]), total: 0, longest: 0 }
    }
}

fn bucket(micros: u64) -> usize {
    let micros = micros.max(u64::from(STEPS));
    let power = micros.ilog2();
    let step = (micros >> (power - 2)) & u64::from(STEPS - 1);
    usize::try_from(u64::from(power * STEPS) + step).unwrap_or(0)
}

/// The shortest duration of a bucket.
fn floor(bucket: usize) -> u64 {
    let power = bucket / STEPS as usize;
    let step = bucket % STEPS as usize;
    // Durations below 4 microseconds go in the first bucket in use.
    if bucket <= 2 * STEPS as usize {
        return 0;
    }
    if power >= 64 {
        return u64::MAX;
    }
    (4 + step as u64) << (power - 2)
}

impl Histogram {
    pub(super) fn count(&mut self, micros: u64) {
        self.counts[bucket(micros)] += 1;
        self.total += 1;
        self.longest = self.longest.max(micros);
    }

    pub fn total(&self) -> u64 {
        self.total
    }

    pub fn longest_micros(&self) -> u64 {
        self.longest
    }

    /// The given quantile, accurate to one bucket.
    pub fn quantile_micros(&self, permille: u64) -> u64 {
        let wanted = self.total.saturating_mul(permille).div_ceil(1000);
        let mut seen = 0;
        for (index, count) in self.counts.iter().enumerate() {
            seen += count;
            if seen >= wanted && seen > 0 {
                return floor(index + 1).min(self.longest);
            }
        }
        self.longest
    }

    /// The non-empty buckets, as (start, end, count).
    pub fn filled(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        let filled = self.counts.iter().enumerate().filter(|(_, count)| **count > 0);
        filled.map(|(index, count)| (floor(index), floor(index + 1), *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_duration_lies_within_its_bucket() {
        for micros in (0..64).flat_map(|power| [1_u64 << power, (1_u64 << power) - 1]).chain([5, 1000, 1001])
        {
            let index = bucket(micros);
            assert!(floor(index) <= micros, "{micros}");
            assert!(index + 1 == BUCKETS || micros < floor(index + 1), "{micros}");
        }
    }

    #[test]
    fn quantiles_are_accurate_to_one_bucket() {
        let mut histogram = Histogram::default();
        (1..=1000).for_each(|millisecond| histogram.count(millisecond * 1000));
        let median = histogram.quantile_micros(500);
        assert!((500_000..=640_000).contains(&median), "{median}");
        assert_eq!(histogram.quantile_micros(1000), 1_000_000);
        assert_eq!(Histogram::default().quantile_micros(500), 0);
    }
}

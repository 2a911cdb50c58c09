//! Summarises a figure over many runs.

use serde::Serialize;

/// Order statistics: each is an observed value, never interpolated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Percentiles {
    pub median: u64,
    pub p5: u64,
    pub p95: u64,
    /// The maximum.
    pub worst: u64,
}

impl Percentiles {
    /// Uses the nearest-rank method; all zero for an empty list.
    pub(crate) fn of(mut numbers: Vec<u64>) -> Self {
        numbers.sort_unstable();
        let rank = |percent: usize| {
            let index = (numbers.len() * percent).div_ceil(100).max(1) - 1;
            numbers.get(index).copied().unwrap_or(0)
        };
        Self { median: rank(50), p5: rank(5), p95: rank(95), worst: rank(100) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_observed_values() {
        let hundred = Percentiles::of((1..=100).rev().collect());
        assert_eq!(hundred, Percentiles { median: 50, p5: 5, p95: 95, worst: 100 });
        assert_eq!(Percentiles::of(vec![7]), Percentiles { median: 7, p5: 7, p95: 7, worst: 7 });
        assert_eq!(Percentiles::of(Vec::new()).worst, 0);
    }
}

//! Logarithms and a trimmed t-test, in integers. A [`Log`] is a logarithm to base 2 with 16 bits of fraction.

use super::metric::{ONE, Value};

pub type Log = i64;
const FRACTION_BITS: u32 = 16;
/// The logarithm of 2.
pub const BIT: Log = 1 << FRACTION_BITS;

/// Rounded down; 0 counts as 1.
pub fn log2(number: u128) -> Log {
    let whole = number.max(1).ilog2();
    // From 1 to 2, with 62 bits of fraction. Each squaring yields one more bit of the logarithm.
    let mut rest = (number.max(1) << (127 - whole)) >> 65;
    let mut log = Log::from(whole);
    for _ in 0..FRACTION_BITS {
        rest = (rest * rest) >> 62;
        let carry = rest >> 63;
        rest >>= carry;
        log = log << 1 | Log::from(carry == 1);
    }
    log
}

/// The logarithm of a value in millionths, so that [`ONE`] gives 0.
pub fn log_of(value: Value) -> Log {
    let wide = |value: Value| u128::try_from(value).unwrap_or(0);
    log2(wide(value)) - log2(wide(ONE))
}

/// The smallest value whose [`log_of`] is at least `log`, up to 2^62.
pub fn value_of(log: Log) -> Value {
    let below =
        |found: Value, bit: u32| if log_of(found | 1 << bit) < log { found | 1 << bit } else { found };
    (0..62).rev().fold(0, below) + 1
}

/// The upper one of an even number.
pub fn median(values: impl Iterator<Item = i64>) -> Option<i64> {
    let mut values: Vec<i64> = values.collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

/// How many values at each end of a group do not count: a fifth, and at least one.
pub fn trimmed_of(count: usize) -> usize {
    if count < 2 { 0 } else { (count / 5).max(1) }
}

/// A group without its extremes.
#[derive(Clone, Copy, Debug)]
pub struct Trimmed {
    pub mean: Log,
    /// How many values remain.
    count: i128,
    /// Squared deviations, with each extreme counted as the nearest value that remains.
    squares: i128,
}

impl Trimmed {
    /// Of two values only one remains: the higher if `keeps_higher`.
    pub fn of(mut values: Vec<Log>, keeps_higher: bool) -> Option<Self> {
        values.sort_unstable();
        let kept = match (values.len(), trimmed_of(values.len())) {
            (2, _) => values.get(usize::from(keeps_higher)..=usize::from(keeps_higher))?,
            (count, ends) => values.get(ends..count - ends)?,
        };
        let low = *kept.first()?;
        let high = *kept.last()?;
        let clamped = || values.iter().map(|value| i128::from((*value).clamp(low, high)));
        let centre = clamped().sum::<i128>() / values.len() as i128;
        Some(Self {
            mean: kept.iter().sum::<Log>() / Log::try_from(kept.len()).ok()?,
            count: kept.len() as i128,
            squares: clamped().map(|value| (value - centre).pow(2)).sum(),
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub struct TTest {
    /// The logarithm of 1/p, at least 0.
    pub surprise: Log,
    pub degrees_of_freedom: i128,
}

/// Tests whether `one` lies more than `margin` above `other`: Student's test on trimmed means, after Tukey and McLaughlin.
/// `variance_min` keeps values that are equal by rounding from looking certain.
pub fn t_test(one: &Trimmed, other: &Trimmed, margin: Log, variance_min: i128) -> TTest {
    let degrees_of_freedom = (one.count + other.count - 2).max(1);
    let excess = i128::from(one.mean - other.mean - margin);
    if excess <= 0 {
        return TTest { surprise: 0, degrees_of_freedom };
    }
    let variance = ((one.squares + other.squares) / degrees_of_freedom).max(variance_min).max(1);
    // t² = above / below
    let above = excess * excess * one.count * other.count;
    let below = variance * (one.count + other.count);
    let log = |number: i128| i128::from(log2(number.unsigned_abs()));
    // The tail of Student's distribution with ν degrees is below 0.4 / t × (1 + t²/ν)^((1 − ν) / 2).
    let spread = below * degrees_of_freedom;
    let twice =
        log(25 * above) - log(4 * below) + (degrees_of_freedom - 1) * (log(spread + above) - log(spread));
    TTest { surprise: Log::try_from(twice.max(0) / 2).unwrap_or(Log::MAX), degrees_of_freedom }
}

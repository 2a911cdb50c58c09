//! A token bucket that limits bytes per second and may be overdrawn by one piece.

use crate::time::{Span, Time};

/// Bucket capacity, as the time it takes to fill.
const BURST: Span = Span::milliseconds(100);

#[derive(Clone, Debug)]
pub struct TokenBucket {
    bytes_per_second: u64,
    /// In thousandths of a byte, so that milliseconds fill it without rounding. Negative when overdrawn.
    level: i64,
    filled_at: Time,
}

impl TokenBucket {
    /// Starts full. The rate is clamped to at least 1.
    pub fn new(bytes_per_second: u64, now: Time) -> Self {
        let bytes_per_second = bytes_per_second.clamp(1, 1 << 40);
        let mut bucket = Self { bytes_per_second, level: 0, filled_at: now };
        bucket.level = bucket.capacity();
        bucket
    }

    pub fn set_rate(&mut self, now: Time, bytes_per_second: u64) {
        self.fill(now);
        self.bytes_per_second = bytes_per_second.clamp(1, 1 << 40);
        self.level = self.level.min(self.capacity());
    }

    /// Whether a send of any size may start. An overdraft delays the next one.
    pub fn is_open(&mut self, now: Time) -> bool {
        self.fill(now);
        self.level > 0
    }

    pub fn spend(&mut self, now: Time, bytes: u64) {
        self.fill(now);
        let cost = i64::try_from(bytes.saturating_mul(1000)).unwrap_or(i64::MAX);
        self.level = self.level.saturating_sub(cost);
    }

    /// When the next send may start, as of the last refill.
    pub fn opens_at(&self) -> Time {
        let missing = u64::try_from(1_i64.saturating_sub(self.level)).unwrap_or(0);
        self.filled_at + Span(missing.div_ceil(self.bytes_per_second))
    }

    fn capacity(&self) -> i64 {
        i64::try_from(self.bytes_per_second.saturating_mul(BURST.0)).unwrap_or(i64::MAX)
    }

    fn fill(&mut self, now: Time) {
        let gained = self.bytes_per_second.saturating_mul(now.since(self.filled_at).0);
        let gained = i64::try_from(gained).unwrap_or(i64::MAX);
        self.level = self.level.saturating_add(gained).min(self.capacity());
        self.filled_at = self.filled_at.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn never_exceeds_the_rate_plus_a_burst_and_one_piece(
            rate in 1_u64..10_000_000, sizes in prop::collection::vec(1_u64..65_536, 1..100),
        ) {
            let mut now = Time(5);
            let mut bucket = TokenBucket::new(rate, now);
            let mut passed = 0;
            let mut last = 0;
            for bytes in sizes {
                if !bucket.is_open(now) {
                    now = bucket.opens_at();
                    prop_assert!(bucket.is_open(now), "opens when it says");
                }
                bucket.spend(now, bytes);
                passed += bytes;
                last = bytes;
            }
            let allowed = rate * (now.since(Time(5)).0 + BURST.0) / 1000;
            prop_assert!(passed <= allowed + last + 1, "{} passed, {} allowed", passed, allowed);
        }
    }

    #[test]
    fn does_not_refill_unless_time_advances() {
        let mut bucket = TokenBucket::new(1000, Time(1000));
        bucket.spend(Time(1000), 1_000_000);
        assert!(!bucket.is_open(Time(1000)) && !bucket.is_open(Time(0)));
        assert_eq!(bucket.opens_at(), Time(1000) + Span(999_901));
    }
}

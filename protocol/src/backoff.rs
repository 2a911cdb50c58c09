//! Pauses between retries, which double up to a limit. The core, the simulator and the agent all use this one type.

use core::time::Duration;

use crate::time::Span;

/// A length of time: the core's [`Span`], or a driver's [`Duration`].
pub trait Pause: Copy + Ord {
    /// Saturates at the longest that the type holds.
    fn twice(self) -> Self;
}

impl Pause for Span {
    fn twice(self) -> Self {
        self.times(2)
    }
}

impl Pause for Duration {
    fn twice(self) -> Self {
        self.saturating_mul(2)
    }
}

/// An exponential backoff. It neither sleeps nor adds jitter.
///
/// Whoever counts failures anyway asks [`Self::after`]. A loop lets [`Self::next_pause`] count them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff<T = Duration> {
    first: T,
    longest: T,
    failures: u32,
}

impl<T: Pause> Backoff<T> {
    pub const fn new(first: T, longest: T) -> Self {
        Self { first, longest, failures: 0 }
    }

    /// Returns the first pause, doubled so many times, and at most the longest.
    pub fn after(&self, doublings: u32) -> T {
        let mut pause = self.first;
        // No length of time has more bits, so further doublings change nothing.
        for _ in 0..doublings.min(u128::BITS) {
            pause = pause.twice();
        }
        pause.min(self.longest)
    }

    /// Counts a failure, and returns the pause before the next try.
    pub fn next_pause(&mut self) -> T {
        let pause = self.after(self.failures);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// How many failures were counted since the last reset.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_begin_again_after_a_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        let pauses: Vec<u64> = (0..5).map(|_| backoff.next_pause().as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 5, 5]);
        assert_eq!(backoff.failures(), 5);
        backoff.reset();
        assert_eq!(backoff.next_pause(), Duration::from_secs(1));
    }

    #[test]
    fn no_number_of_failures_overflows() {
        assert_eq!(Backoff::new(Span(1), Span(u64::MAX)).after(u32::MAX), Span(u64::MAX));
        assert_eq!(Backoff::new(Duration::from_nanos(1), Duration::MAX).after(u32::MAX), Duration::MAX);
    }
}

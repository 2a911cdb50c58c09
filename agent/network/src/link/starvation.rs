//! Detects CPU starvation of this process from late timers.
//!
//! While starved, late replies say nothing about peers, and closing links only adds handshake load.

use std::time::Duration;

/// A timer this late was waiting for the CPU.
const LATE: Duration = Duration::from_millis(150);
/// What a late timer adds to the score; a punctual one takes 1 away.
const LATE_WEIGHT: u32 = 4;
const STARVED_FROM: u32 = 2 * LATE_WEIGHT;
const SCORE_MAX: u32 = 32;
/// Timeouts are multiplied by this while starved.
const TIMEOUT_FACTOR: u32 = 20;

#[derive(Default)]
pub(super) struct Starvation {
    score: u32,
}

impl Starvation {
    /// Records how late a timer fired.
    pub(super) fn record_delay(&mut self, late: Duration) {
        self.score = if late >= LATE {
            (self.score + LATE_WEIGHT).min(SCORE_MAX)
        } else {
            self.score.saturating_sub(1)
        };
    }

    pub(super) fn is_starved(&self) -> bool {
        self.score >= STARVED_FROM
    }

    /// Extends `usual` while starved.
    pub(super) fn scale_timeout(&self, usual: Duration) -> Duration {
        if self.is_starved() { usual * TIMEOUT_FACTOR } else { usual }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starvation_needs_repeated_delays_and_ends_gradually() {
        let mut starvation = Starvation::default();
        let usual = Duration::from_secs(8);
        starvation.record_delay(Duration::from_secs(60));
        assert_eq!(starvation.scale_timeout(usual), usual);
        (0..100).for_each(|_| starvation.record_delay(LATE));
        starvation.record_delay(Duration::ZERO);
        assert!(starvation.scale_timeout(usual) > usual);
        (0..SCORE_MAX).for_each(|_| starvation.record_delay(Duration::ZERO));
        assert_eq!(starvation.scale_timeout(usual), usual);
    }
}

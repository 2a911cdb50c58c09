//! Whether this process gets too little processor time, as its timers show.
//!
//! Late answers then say nothing about peers, and each link that is closed costs a handshake that makes it worse.

use std::time::Duration;

/// A timer that fires so late has waited for the processor.
const LATE: Duration = Duration::from_millis(150);
/// What a late timer adds to the score; a punctual one takes 1 away.
const LATE_WEIGHT: u32 = 4;
const STARVED_FROM: u32 = 2 * LATE_WEIGHT;
const SCORE_MAX: u32 = 32;
/// How many times longer a starved process waits for its peers.
const PATIENCE_TIMES: u32 = 20;

#[derive(Default)]
pub(super) struct Starvation {
    score: u32,
}

impl Starvation {
    /// A timer fired so much after its time.
    pub(super) fn note(&mut self, late: Duration) {
        self.score = if late >= LATE {
            (self.score + LATE_WEIGHT).min(SCORE_MAX)
        } else {
            self.score.saturating_sub(1)
        };
    }

    pub(super) fn is_starved(&self) -> bool {
        self.score >= STARVED_FROM
    }

    /// How long to wait for what usually has `usual`.
    pub(super) fn patience(&self, usual: Duration) -> Duration {
        if self.is_starved() { usual * PATIENCE_TIMES } else { usual }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stall_is_no_starvation_and_one_punctual_timer_does_not_end_it() {
        let (mut starvation, usual) = (Starvation::default(), Duration::from_secs(8));
        starvation.note(Duration::from_secs(60));
        assert_eq!(starvation.patience(usual), usual);
        (0..100).for_each(|_| starvation.note(LATE));
        starvation.note(Duration::ZERO);
        assert!(starvation.patience(usual) > usual);
        (0..SCORE_MAX).for_each(|_| starvation.note(Duration::ZERO));
        assert_eq!(starvation.patience(usual), usual);
    }
}

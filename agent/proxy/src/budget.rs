//! Limits how often requests that the new version has failed are repeated on the old one.
//!
//! While the old version fails them too, it is asked only now and then. So whatever fails both versions does not get
//! twice the load.

use std::time::Duration;

use tokio::time::Instant;

/// How many more repeats may fail than succeed before they are slowed down.
const FAILURES_MAX: u32 = 20;
const PAUSE_WHILE_FAILING: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct Budget {
    /// Rises with each failed repeat, and falls with each that succeeds.
    failures: u32,
    asked_at: Option<Instant>,
}

impl Budget {
    /// Returns whether a request may be repeated now, and notes the time if so.
    pub(crate) fn try_take(&mut self) -> bool {
        let is_paused = self.failures >= FAILURES_MAX
            && self.asked_at.is_some_and(|at| at.elapsed() < PAUSE_WHILE_FAILING);
        if is_paused {
            return false;
        }
        self.asked_at = Some(Instant::now());
        true
    }

    /// Records the outcome of a repeat.
    pub(crate) fn record(&mut self, has_failed: bool) {
        self.failures =
            if has_failed { (self.failures + 1).min(FAILURES_MAX) } else { self.failures.saturating_sub(1) };
    }
}

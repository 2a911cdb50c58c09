//! How often the old version may be asked.

use std::time::Duration;

use tokio::time::Instant;

/// So many more repeats may fail than succeed. Then the old version is asked only now and then, so that whatever fails
/// both versions does not get twice the load.
const FAILURES_MAX: u32 = 20;
const PAUSE_WHILE_FAILING: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct Budget {
    failures: u32,
    asked_at: Option<Instant>,
}

impl Budget {
    pub(crate) fn take(&mut self) -> bool {
        let is_paused = self.failures >= FAILURES_MAX
            && self.asked_at.is_some_and(|at| at.elapsed() < PAUSE_WHILE_FAILING);
        if !is_paused {
            self.asked_at = Some(Instant::now());
        }
        !is_paused
    }

    pub(crate) fn note(&mut self, has_failed: bool) {
        self.failures =
            if has_failed { (self.failures + 1).min(FAILURES_MAX) } else { self.failures.saturating_sub(1) };
    }
}

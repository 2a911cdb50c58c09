//! Exponential backoff for restarting a service that exited.

use std::time::Duration;

/// The first pause, which is the default of systemd's `RestartSec=`.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause, which is reached at the tenth exit in a row.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A process that ran this long resets the backoff.
pub(super) const STABLE_UPTIME: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    next: Duration,
    pub(super) exits_in_a_row: u32,
}

impl Backoff {
    pub(super) fn new() -> Self {
        Self { next: PAUSE_MIN, exits_in_a_row: 0 }
    }

    /// Counts an exit after a run of `uptime`, and returns the pause before the restart.
    pub(super) fn next_pause(&mut self, uptime: Duration) -> Duration {
        if uptime >= STABLE_UPTIME {
            *self = Self::new();
        }
        self.exits_in_a_row = self.exits_in_a_row.saturating_add(1);
        let pause = self.next;
        self.next = (self.next * 2).min(PAUSE_MAX);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_up_to_its_limit_and_resets_after_a_stable_run() {
        let mut backoff = Backoff::new();
        let pauses: Vec<u128> = (0..12).map(|_| backoff.next_pause(Duration::ZERO).as_millis()).collect();
        assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 30_000, 30_000, 30_000]);
        assert_eq!(backoff.next_pause(STABLE_UPTIME), PAUSE_MIN);
        assert_eq!(backoff.next_pause(Duration::ZERO), PAUSE_MIN * 2);
    }
}

//! Monotonic time for the core.

use std::time::Duration;

use groundswell_protocol::time::Time;
use tokio::time::Instant;

/// Monotonic time since the agent's start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    origin: Instant,
}

impl Clock {
    pub(super) fn start() -> Self {
        Self { origin: Instant::now() }
    }

    pub(super) fn now(self) -> Time {
        Time(u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// The instant at which [`Self::now`] reaches `time`, capped to avoid overflow.
    pub(super) fn instant(self, time: Time) -> Instant {
        self.origin + Duration::from_millis(time.0.min(u64::from(u32::MAX) * 1_000))
    }
}

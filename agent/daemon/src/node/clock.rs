//! Monotonic time for the core.

use std::time::Duration;

use groundswell_protocol::time::Time;
use tokio::time::Instant;

/// Monotonic time since the agent's start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { origin: Instant::now() }
    }

    pub(crate) fn now(self) -> Time {
        Time(u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// The instant at which [`Self::now`] reaches `time`, capped to avoid overflow.
    pub(crate) fn instant(self, time: Time) -> Instant {
        self.origin + Duration::from_millis(time.0.min(u64::from(u32::MAX) * 1_000))
    }
}

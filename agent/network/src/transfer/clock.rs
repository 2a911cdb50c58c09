//! Converts between the runtime's clock and protocol time.

use groundswell_protocol::time::Time;
use tokio::time::{Duration, Instant};

const DAY_MS: u64 = 24 * 3600 * 1000;

/// Counts milliseconds since it was started.
#[derive(Clone, Copy)]
pub struct TransferClock(Instant);

impl TransferClock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn now(&self) -> Time {
        Time(u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// The instant at which `time` is reached, at most a day ahead.
    pub(super) fn instant(&self, time: Time) -> Instant {
        let ahead = time.since(self.now()).0.min(DAY_MS);
        Instant::now() + Duration::from_millis(ahead)
    }
}

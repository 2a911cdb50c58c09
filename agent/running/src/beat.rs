//! The common rhythm of the agent's periodic work.
//!
//! Waking up costs more than most of that work. So a period is counted from one origin for the whole process, and all
//! that is due at about the same time is done in one go. Another agent has another origin, so a fleet does not beat as one.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, Sleep, interval_at, sleep_until};

static ORIGIN: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

/// Returns the first beat after `time`. It is at most `period` later.
pub fn after(time: Instant, period: Duration) -> Instant {
    let since_origin = time.saturating_duration_since(Instant::from_std(*ORIGIN));
    let since_beat = since_origin.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    time + period.saturating_sub(Duration::from_nanos_u128(since_beat))
}

/// Returns the next beat. It may be very near, so this is no pause between attempts.
pub fn next(period: Duration) -> Instant {
    after(Instant::now(), period)
}

/// Waits for the next beat.
pub fn wait(period: Duration) -> Sleep {
    sleep_until(next(period))
}

/// Ticks once at a given time, and then on the beat. Ticks that were missed are not made up for.
pub struct Ticks(Interval);

impl Ticks {
    pub fn starting_at(first: Instant, period: Duration) -> Self {
        Self(interval_at(first, period))
    }

    pub fn starting_now(period: Duration) -> Self {
        Self::starting_at(Instant::now(), period)
    }

    /// Waits for the next tick. Cancel-safe.
    pub async fn tick(&mut self) {
        self.0.tick().await;
        self.0.reset_at(next(self.0.period()));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn work_that_began_at_different_times_wakes_together() {
        wait(SECOND).await;
        let work = async |index: u32| {
            sleep(Duration::from_millis(37) * index).await;
            let period = SECOND * (1 + index % 2);
            let mut ticks = Ticks::starting_now(period);
            ticks.tick().await;
            let mut times = Vec::new();
            for _ in 0..5 {
                let before = Instant::now();
                ticks.tick().await;
                assert!(before.elapsed() <= period + Duration::from_millis(1), "no tick is late");
                times.push(Instant::now());
            }
            times
        };
        let wake_ups = BTreeSet::from_iter(join_all((0..50).map(work)).await.concat());
        assert!(wake_ups.len() <= 12, "250 ticks took {} wake-ups", wake_ups.len());
    }
}

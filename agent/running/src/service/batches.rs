//! Tells the end of a worker's batch of jobs from an unexpected exit.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// An instance's owner says here which runs are batches, and its runner records them.
#[derive(Clone, Debug, Default)]
pub struct Batches(Arc<Mutex<Times>>);

#[derive(Debug, Default)]
struct Times {
    /// With `None`, every exit is unexpected.
    least: Option<Duration>,
    shortest: Option<Duration>,
}

impl Batches {
    /// From now on, a run that exits with 0 after this time is started again at once, and counts as no exit.
    pub fn allow(&self, least: Duration) {
        self.times().least = Some(least);
    }

    /// Returns how long the shortest batch so far has taken.
    pub fn shortest(&self) -> Option<Duration> {
        self.times().shortest
    }

    pub(super) fn is_long_enough(&self, uptime: Duration) -> bool {
        self.times().least.is_some_and(|least| uptime >= least)
    }

    pub(super) fn record(&self, uptime: Duration) {
        let mut times = self.times();
        times.shortest = Some(times.shortest.unwrap_or(uptime).min(uptime));
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

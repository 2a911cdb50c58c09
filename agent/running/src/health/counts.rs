//! Counts the attempts of a component's probes, for whoever measures it.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use groundswell_protocol::trust::probe::{Probe, ProbeAction};

/// Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct ProbeLog(Arc<Mutex<Log>>);

#[derive(Debug, Default)]
struct Log {
    counts: ProbeCounts,
    probes: Vec<Weak<Streak>>,
}

#[derive(Debug)]
struct Streak {
    failures: AtomicU32,
    /// It asks the service, and does not only look at its process.
    is_request: bool,
}

/// Since they were last taken. Process probes count only where no other runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProbeCounts {
    pub passed: u64,
    pub failed: u64,
    /// Of those that passed.
    pub time: Duration,
    /// The longest run of one probe, so that one between two samples is seen.
    pub failed_in_a_row: u32,
    pub has_probe: bool,
    pub has_request_probe: bool,
}

/// One running probe's access to the log.
#[derive(Debug)]
pub(super) struct ProbeCounter {
    log: ProbeLog,
    streak: Arc<Streak>,
}

impl ProbeLog {
    pub(super) fn counter(&self, probe: &Probe) -> ProbeCounter {
        let streak = Arc::new(Streak {
            failures: AtomicU32::new(0),
            is_request: probe.action != ProbeAction::Process,
        });
        let mut log = self.lock();
        log.probes.retain(|probe| probe.strong_count() > 0);
        log.probes.push(Arc::downgrade(&streak));
        ProbeCounter { log: self.clone(), streak }
    }

    pub fn take(&self) -> ProbeCounts {
        let mut log = self.lock();
        let mut counts = std::mem::take(&mut log.counts);
        for probe in log.probes.iter().filter_map(Weak::upgrade) {
            counts.has_probe = true;
            counts.has_request_probe |= probe.is_request;
            counts.failed_in_a_row = counts.failed_in_a_row.max(probe.failures.load(Ordering::Relaxed));
        }
        counts
    }

    fn lock(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProbeCounter {
    /// `took` is `None` for a failure.
    pub(super) fn count(&self, took: Option<Duration>) {
        let Log { counts, probes } = &mut *self.log.lock();
        let failures = took.map_or(self.streak.failures.load(Ordering::Relaxed).saturating_add(1), |_| 0);
        self.streak.failures.store(failures, Ordering::Relaxed);
        counts.failed_in_a_row = counts.failed_in_a_row.max(failures);
        if self.streak.is_request || !probes.iter().filter_map(Weak::upgrade).any(|probe| probe.is_request) {
            counts.passed += u64::from(took.is_some());
            counts.failed += u64::from(took.is_none());
            counts.time += took.unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_failures_is_seen_between_samples_and_ends_with_its_probe() {
        let log = ProbeLog::default();
        let second = Some(Duration::from_secs(1));
        let tcp = log.counter(&Probe::new(ProbeAction::Tcp { port: 1 }));
        let process = log.counter(&Probe::new(ProbeAction::Process));
        [None, None, None, second, None].into_iter().for_each(|took| tcp.count(took));
        process.count(second);
        let counts = log.take();
        assert_eq!(
            (counts.passed, counts.failed, counts.failed_in_a_row, Some(counts.time)),
            (1, 4, 3, second)
        );
        assert_eq!(log.take().failed_in_a_row, 1);
        drop(tcp);
        process.count(second);
        let counts = log.take();
        assert_eq!((counts.passed, counts.failed_in_a_row, counts.has_request_probe), (1, 0, false));
    }
}

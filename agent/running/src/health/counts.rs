//! Counts the attempts of a component's probes, for whoever measures it.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use groundswell_protocol::trust::probe::{Probe, ProbeAction};

/// Collects the attempts of all of a component's probes. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct ProbeLog(Arc<Mutex<Log>>);

#[derive(Debug, Default)]
struct Log {
    counts: ProbeCounts,
    probes: Vec<Weak<Streak>>,
}

/// The consecutive failures of one running probe.
#[derive(Debug)]
struct Streak {
    failures: AtomicU32,
    /// The probe asks the service, and does not only look at its process.
    is_request: bool,
}

/// The attempts since the last [`ProbeLog::take`]. Process probes count only where no other runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProbeCounts {
    pub passed: u64,
    pub failed: u64,
    /// The total duration of the attempts that passed.
    pub time: Duration,
    /// The longest streak of failures of any probe, even if it began and ended between two samples.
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
    /// Registers a probe, for as long as the returned counter lives.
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

    /// Returns the counts, and resets them.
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
    /// Counts one attempt. `took` is `None` for a failure.
    pub(super) fn count(&self, took: Option<Duration>) {
        let Log { counts, probes } = &mut *self.log.lock();
        let failures = match took {
            Some(_) => 0,
            None => self.streak.failures.load(Ordering::Relaxed).saturating_add(1),
        };
        self.streak.failures.store(failures, Ordering::Relaxed);
        counts.failed_in_a_row = counts.failed_in_a_row.max(failures);

        let has_request_probe = probes.iter().filter_map(Weak::upgrade).any(|probe| probe.is_request);
        if has_request_probe && !self.streak.is_request {
            return;
        }
        match took {
            Some(time) => {
                counts.passed += 1;
                counts.time += time;
            }
            None => counts.failed += 1,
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

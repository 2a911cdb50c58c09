//! Searches candidates in parallel for the first that reproduces the failure.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use super::{Failing, Reproduces};

pub(super) struct Search<'a> {
    reproduces: &'a Reproduces<'a>,
    threads: usize,
    /// `None` means no time limit.
    deadline: Option<Instant>,
    played: AtomicU64,
}

impl<'a> Search<'a> {
    pub(super) fn new(reproduces: &'a Reproduces<'a>, threads: usize, until: Option<Instant>) -> Self {
        Self { reproduces, threads: threads.max(1), deadline: until, played: AtomicU64::new(0) }
    }

    pub(super) fn timed_out(&self) -> bool {
        self.deadline.is_some_and(|until| Instant::now() >= until)
    }

    /// Number of scenarios run so far.
    pub(super) fn played(&self) -> u64 {
        self.played.load(Ordering::Relaxed)
    }

    /// The index of the first failing candidate. Later ones run speculatively, but the lowest index wins, so thread
    /// timing does not affect the result.
    pub(super) fn first_failing(&self, candidates: &[&Failing]) -> Option<usize> {
        let next = AtomicUsize::new(0);
        let found = AtomicUsize::new(usize::MAX);
        std::thread::scope(|scope| {
            for _ in 0..self.threads.min(candidates.len()) {
                scope.spawn(|| {
                    loop {
                        let index = next.fetch_add(1, Ordering::Relaxed);
                        let Some(candidate) = candidates.get(index) else { return };
                        if index > found.load(Ordering::Relaxed) || self.timed_out() {
                            return;
                        }
                        self.played.fetch_add(1, Ordering::Relaxed);
                        if (self.reproduces)(candidate) {
                            found.fetch_min(index, Ordering::Relaxed);
                        }
                    }
                });
            }
        });
        Some(found.into_inner()).filter(|index| *index < candidates.len())
    }
}

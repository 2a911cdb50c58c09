//! Searches candidates in parallel for the first that reproduces the failure.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use super::{Breaks, Failing};

pub(super) struct Hunt<'a> {
    breaks: &'a Breaks<'a>,
    threads: usize,
    /// `None` means no time limit.
    until: Option<Instant>,
    played: AtomicU64,
}

impl<'a> Hunt<'a> {
    pub(super) fn new(breaks: &'a Breaks<'a>, threads: usize, until: Option<Instant>) -> Self {
        Self { breaks, threads: threads.max(1), until, played: AtomicU64::new(0) }
    }

    pub(super) fn is_over(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() >= until)
    }

    /// Number of scenarios run so far.
    pub(super) fn played(&self) -> u64 {
        self.played.load(Ordering::Relaxed)
    }

    /// The index of the first failing candidate. Later ones run speculatively, but the lowest index wins, so thread
    /// timing does not affect the result.
    pub(super) fn first(&self, stories: &[&Failing]) -> Option<usize> {
        let (next, found) = (AtomicUsize::new(0), AtomicUsize::new(usize::MAX));
        std::thread::scope(|scope| {
            for _ in 0..self.threads.min(stories.len()) {
                scope.spawn(|| {
                    loop {
                        let place = next.fetch_add(1, Ordering::Relaxed);
                        let Some(story) = stories.get(place) else { return };
                        if place > found.load(Ordering::Relaxed) || self.is_over() {
                            return;
                        }
                        self.played.fetch_add(1, Ordering::Relaxed);
                        if (self.breaks)(story) {
                            found.fetch_min(place, Ordering::Relaxed);
                        }
                    }
                });
            }
        });
        Some(found.into_inner()).filter(|place| *place < stories.len())
    }
}

//! A rolling hash of a run's events, used to detect and locate differences between runs.
//!
//! Events are mixed in as numbers, never as text. Optionally it keeps periodic checkpoints and describes each event in
//! a given range.

use std::ops::Range;
use std::sync::Arc;

use serde::Serialize;

use super::queue::Moment;
use crate::generator::mix;
use crate::machine::notary::Notary;

const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// Options for runs that are compared or measured.
#[derive(Clone, Debug, Default)]
pub struct Keep {
    /// Events between checkpoints; 0 disables them.
    pub every: u64,
    /// The numbers of the events to describe.
    pub describe: Range<u64>,
    /// Minimum virtual duration, even if the fleet settles earlier.
    pub until_seconds: u64,
    /// Shared with other runs of the same seed.
    pub notary: Option<Arc<Notary>>,
    /// The event at which a test injects a difference.
    #[cfg(test)]
    pub planted: Option<u64>,
}

/// The fingerprint after a given event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Checkpoint {
    /// Zero-based event number.
    pub event: u64,
    /// Virtual time, in microseconds.
    pub micros: u64,
    pub fingerprint: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    pub after: Checkpoint,
    pub what: String,
}

#[derive(Clone, Debug, Default)]
pub struct Fingerprint {
    value: u64,
    events: u64,
    keep: Keep,
    what: String,
    pub checkpoints: Vec<Checkpoint>,
    /// The events in `RunOptions::describe`.
    pub described: Vec<Described>,
}

impl Fingerprint {
    pub fn new(keep: Keep) -> Self {
        Self { keep, ..Self::default() }
    }

    pub fn value(&self) -> u64 {
        self.value
    }

    /// The number of events so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    pub(super) fn mix(&mut self, number: u64) {
        self.value = mix(self.value ^ number).wrapping_add(GAMMA);
    }

    pub(super) fn until_seconds(&self) -> u64 {
        self.keep.until_seconds
    }

    /// Whether a test injects a difference at the current event.
    #[cfg(test)]
    pub(super) fn is_planted(&self) -> bool {
        self.keep.planted == Some(self.events)
    }

    /// Starts an event. `describe` is called only within the requested range.
    pub(super) fn begin(&mut self, now: Moment, tag: u64, describe: impl FnOnce() -> String) {
        self.mix(now.0);
        self.mix(tag);
        if self.keep.describe.contains(&self.events) {
            self.what = describe();
        }
    }

    /// Finishes an event, after its immediate effects have been mixed in.
    pub(super) fn end(&mut self, now: Moment) {
        let after = Checkpoint { event: self.events, micros: now.0, fingerprint: self.value };
        if self.keep.describe.contains(&self.events) {
            self.described.push(Described { after, what: std::mem::take(&mut self.what) });
        }
        self.events += 1;
        if self.keep.every > 0 && self.events.is_multiple_of(self.keep.every) {
            self.checkpoints.push(after);
        }
    }
}

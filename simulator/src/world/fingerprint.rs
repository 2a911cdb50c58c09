//! A rolling hash of a run's events, used to detect and locate differences between runs.
//!
//! Events are mixed in as numbers, never as text. Optionally it keeps periodic checkpoints and describes each event in
//! a given range.

use std::ops::Range;
use std::sync::Arc;

use serde::Serialize;

use crate::generator::mix;
use crate::machine::signature_cache::SignatureCache;
use crate::time::Moment;

const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// Options for runs that are compared or measured.
#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    /// Events between checkpoints; 0 disables them.
    pub checkpoint_every: u64,
    /// The numbers of the events to describe.
    pub describe: Range<u64>,
    /// Minimum virtual duration, even if the fleet settles earlier.
    pub until_seconds: u64,
    /// The log gets every event of every machine.
    pub logs_events: bool,
    /// Shared with other runs of the same seed.
    pub signature_cache: Option<Arc<SignatureCache>>,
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
pub struct DescribedEvent {
    pub after: Checkpoint,
    pub description: String,
}

#[derive(Clone, Debug, Default)]
pub struct Fingerprint {
    value: u64,
    events: u64,
    options: RunOptions,
    description: String,
    pub checkpoints: Vec<Checkpoint>,
    /// The events in `RunOptions::describe`.
    pub described: Vec<DescribedEvent>,
}

impl Fingerprint {
    pub fn new(options: RunOptions) -> Self {
        Self { options, ..Self::default() }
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
        self.options.until_seconds
    }

    /// Whether a test injects a difference at the current event.
    #[cfg(test)]
    pub(super) fn is_planted(&self) -> bool {
        self.options.planted == Some(self.events)
    }

    /// Starts an event. `describe` is called only within the requested range.
    pub(super) fn begin(&mut self, now: Moment, tag: u64, describe: impl FnOnce() -> String) {
        self.mix(now.0);
        self.mix(tag);
        if self.options.describe.contains(&self.events) {
            self.description = describe();
        }
    }

    /// Finishes an event, after its immediate effects have been mixed in.
    pub(super) fn end(&mut self, now: Moment) {
        let after = Checkpoint { event: self.events, micros: now.0, fingerprint: self.value };
        if self.options.describe.contains(&self.events) {
            self.described.push(DescribedEvent { after, description: std::mem::take(&mut self.description) });
        }
        self.events += 1;
        if self.options.checkpoint_every > 0 && self.events.is_multiple_of(self.options.checkpoint_every) {
            self.checkpoints.push(after);
        }
    }
}

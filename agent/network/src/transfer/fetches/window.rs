//! How many blobs the link can take at once, judging by what has lately arrived.
//!
//! Each download knows only its own requests. If many shared a slow link, each would take the others' queue for a slow
//! peer and ask another, so that pieces would arrive twice.

use std::collections::VecDeque;

use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::transfer::PIECE_BYTES;

/// So many pieces may be on their way before anything has arrived.
const PIECES_MIN: u64 = 8;
/// What has arrived within this time may be on its way too.
const PERIOD: Span = Span::seconds(1);
/// As many as the most downloads, if all are small.
const ARRIVALS_MAX: usize = 512;

#[derive(Default)]
pub(super) struct Window {
    /// The times and sizes of the latest pieces.
    arrivals: VecDeque<(Time, u64)>,
    /// Downloads of which no peer had anything at the last look. They do not use the link.
    pub(super) denied: u64,
}

impl Window {
    pub(super) fn note_arrival(&mut self, now: Time, bytes: u64) {
        self.arrivals.push_front((now, bytes));
        self.arrivals.truncate(ARRIVALS_MAX);
    }

    /// Returns how many bytes may be on their way now, if each download asks for one piece.
    pub(super) fn bytes(&self, now: Time) -> u64 {
        let recent = self.arrivals.iter().take_while(|(at, _)| now.since(*at) < PERIOD);
        (PIECES_MIN + self.denied) * u64::from(PIECE_BYTES) + recent.map(|(_, bytes)| bytes).sum::<u64>()
    }

    /// Returns the same in full pieces.
    pub(super) fn pieces(&self, now: Time) -> usize {
        usize::try_from(self.bytes(now) / u64::from(PIECE_BYTES)).unwrap_or(usize::MAX)
    }
}

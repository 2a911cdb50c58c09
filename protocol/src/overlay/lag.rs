//! Stretches timeouts while everything is slow. Otherwise an overloaded fleet would repeat all that it sends.

use crate::time::Span;

/// A longer wait was an outage.
const ROUND_TRIP_MAX: Span = Span::seconds(4);
const USUAL_HOPS: u64 = 4;

/// The latest round trips on this machine's links.
#[derive(Debug, Default)]
pub(super) struct Lag([Span; 3]);

impl Lag {
    pub(super) fn note_round_trip(&mut self, took: Span) {
        self.0.rotate_right(1);
        self.0[0] = took.min(ROUND_TRIP_MAX);
    }

    /// The shortest counts, so that one slow neighbour is avoided and not waited for.
    pub(super) fn of_link(&self) -> Span {
        self.0.into_iter().min().unwrap_or_default()
    }

    pub(super) fn of_route(&self) -> Span {
        self.of_link().times(USUAL_HOPS)
    }
}

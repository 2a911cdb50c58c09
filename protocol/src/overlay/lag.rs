//! Stretches timeouts while everything is slow. Otherwise an overloaded fleet would repeat all that it sends.

use crate::time::Span;

/// A longer wait was an outage.
const ROUND_TRIP_MAX: Span = Span::seconds(4);
const USUAL_HOPS: u64 = 4;

/// The latest round trips on this machine's links, and through its tunnels.
#[derive(Debug, Default)]
pub(super) struct Lag {
    links: [Span; 3],
    routes: [Span; 3],
}

impl Lag {
    pub(super) fn note_round_trip(&mut self, took: Span) {
        self.links.rotate_right(1);
        self.links[0] = took.min(ROUND_TRIP_MAX);
    }

    /// Receipts are put off on purpose, which hides a delay of some tenths of a second at each hop. Greetings show it.
    pub(super) fn note_greeting(&mut self, took: Span) {
        self.routes.rotate_right(1);
        self.routes[0] = took.min(ROUND_TRIP_MAX);
    }

    /// The shortest counts, so that one slow neighbour is avoided and not waited for.
    pub(super) fn of_link(&self) -> Span {
        self.links.into_iter().min().unwrap_or_default()
    }

    pub(super) fn of_route(&self) -> Span {
        let mut routes = self.routes;
        routes.sort_unstable();
        let [_, median, _] = routes;
        self.of_link().times(USUAL_HOPS).max(median.times(3))
    }
}

//! Limits requests in flight to the recent arrival rate.
//!
//! Requests beyond the downlink's capacity queue up, time out, are sent to other peers and arrive twice. A little
//! headroom probes for more bandwidth: with short round trips the window grows severalfold in half a second.

use std::collections::VecDeque;

use crate::time::{Span, Time};

/// The window counts arrivals within this period.
const PERIOD: Span = Span::milliseconds(750);

/// With this many arrivals per period the link is no bottleneck, and the window is unlimited.
const ARRIVALS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct ReceiveWindow {
    arrivals: VecDeque<Time>,
}

impl ReceiveWindow {
    pub(super) fn record_arrival(&mut self, now: Time) {
        if self.arrivals.len() == ARRIVALS_MAX {
            self.arrivals.pop_front();
        }
        self.arrivals.push_back(now);
    }

    /// Pieces allowed in flight. `headroom` must be at least 1, or nothing would start.
    pub(super) fn size(&self, now: Time, headroom: usize) -> usize {
        let lately = self.arrivals.len() - self.arrivals.partition_point(|at| now.since(*at) > PERIOD);
        if lately == ARRIVALS_MAX { usize::MAX } else { lately + headroom }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_is_recent_arrivals_plus_headroom() {
        let mut window = ReceiveWindow::default();
        assert_eq!(window.size(Time(0), 2), 2);
        (0..10).for_each(|piece| window.record_arrival(Time(piece * 100)));
        assert_eq!(window.size(Time(900), 2), 2 + 8);
        assert_eq!(window.size(Time(1200), 2), 2 + 5);
        assert_eq!(window.size(Time(10_000), 2), 2, "the window resets after a stall");
        (0..1000).for_each(|_| window.record_arrival(Time(20_000)));
        assert_eq!(window.size(Time(20_000), 2), usize::MAX);
    }

    #[test]
    fn window_grows_until_the_link_is_saturated() {
        for (round_trip, pieces_per_second, expected) in [(10, 50, 36..43), (100, 50, 36..43), (200, 4, 3..7)]
        {
            let mut window = ReceiveWindow::default();
            let mut in_flight = VecDeque::new();
            let mut line_free_at = 0;
            for now in 0..5000 {
                while in_flight.front().is_some_and(|at| *at <= now) {
                    in_flight.pop_front();
                    window.record_arrival(Time(now));
                }
                while in_flight.len() < window.size(Time(now), 2) {
                    line_free_at = (now + round_trip).max(line_free_at + 1000 / pieces_per_second);
                    in_flight.push_back(line_free_at);
                }
            }
            assert!(expected.contains(&in_flight.len()), "{round_trip} ms: {}", in_flight.len());
        }
    }
}

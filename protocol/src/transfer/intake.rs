//! Limits requests in flight to the recent arrival rate.
//!
//! Requests beyond the downlink's capacity queue up, time out, are sent to other peers and arrive twice. A little
//! headroom probes for more bandwidth: with short round trips the window grows severalfold in half a second.

use std::collections::VecDeque;

use crate::time::{Span, Time};

/// The window counts arrivals within this period.
const WITHIN: Span = Span::milliseconds(750);

/// With this many arrivals per period the link is no bottleneck, and the window is unlimited.
const NOTED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Intake {
    came: VecDeque<Time>,
}

impl Intake {
    pub(super) fn came(&mut self, now: Time) {
        if self.came.len() == NOTED_MAX {
            self.came.pop_front();
        }
        self.came.push_back(now);
    }

    /// Pieces allowed in flight. `headroom` must be at least 1, or nothing would start.
    pub(super) fn room(&self, now: Time, beyond: usize) -> usize {
        let lately = self.came.len() - self.came.partition_point(|at| now.since(*at) > WITHIN);
        if lately == NOTED_MAX { usize::MAX } else { lately + beyond }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_much_is_asked_for_as_comes_in_and_a_little() {
        let mut intake = Intake::default();
        assert_eq!(intake.room(Time(0), 2), 2);
        (0..10).for_each(|piece| intake.came(Time(piece * 100)));
        assert_eq!(intake.room(Time(900), 2), 2 + 8);
        assert_eq!(intake.room(Time(1200), 2), 2 + 5);
        assert_eq!(intake.room(Time(10_000), 2), 2, "the window resets after a stall");
        (0..1000).for_each(|_| intake.came(Time(20_000)));
        assert_eq!(intake.room(Time(20_000), 2), usize::MAX);
    }

    #[test]
    fn what_may_be_under_way_grows_until_the_line_is_full_and_no_further() {
        for (round_trip, pieces_per_second, expected) in [(10, 50, 36..43), (100, 50, 36..43), (200, 4, 3..7)]
        {
            let mut intake = Intake::default();
            let (mut under_way, mut line_free_at) = (VecDeque::new(), 0);
            for now in 0..5000 {
                while under_way.front().is_some_and(|at| *at <= now) {
                    under_way.pop_front();
                    intake.came(Time(now));
                }
                while under_way.len() < intake.room(Time(now), 2) {
                    line_free_at = (now + round_trip).max(line_free_at + 1000 / pieces_per_second);
                    under_way.push_back(line_free_at);
                }
            }
            assert!(expected.contains(&under_way.len()), "{round_trip} ms: {}", under_way.len());
        }
    }
}

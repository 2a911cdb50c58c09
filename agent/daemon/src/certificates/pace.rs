//! Spaces this machine's orders out, since an authority limits the requests from one address.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Each order looks its account up, which Let's Encrypt allows five times a second.
const BETWEEN_ORDERS: Duration = Duration::from_millis(250);
/// On a slow machine or authority, more would hold each other up until all run out of time.
pub(super) const ORDERS_AT_ONCE: usize = 16;

#[derive(Default)]
pub(super) struct Pace {
    /// When each authority's next turn is free.
    next_turns: BTreeMap<String, Instant>,
}

impl Pace {
    /// Takes the next turn with this authority, and returns when it begins.
    pub(super) fn take_turn(&mut self, directory: &str, now: Instant) -> Instant {
        let turn = self.next_turns.get(directory).map_or(now, |next| now.max(*next));
        self.next_turns.insert(directory.to_owned(), turn + BETWEEN_ORDERS);
        turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_queue_for_each_authority_and_are_not_saved_up() {
        let mut pace = Pace::default();
        for now in [Instant::now(), Instant::now() + Duration::from_secs(3_600)] {
            for position in 0..60 {
                assert_eq!(pace.take_turn("busy", now), now + BETWEEN_ORDERS * position);
            }
            assert_eq!(pace.take_turn("other", now), now);
        }
    }
}

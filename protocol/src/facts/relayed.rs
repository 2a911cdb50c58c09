//! Per-register rate limit on relaying gossip.

use crate::bounds::{RELAY_BURST, RELAY_BURST_BEACON, RELAY_WINDOW};
use crate::facts::Key;
use crate::time::Time;

/// The window's end and its relay count, packed into one word because every register of every simulated node has one.
/// The default window has already expired.
#[derive(Clone, Copy, Default, Debug)]
pub struct RelayWindow(u64);

const COUNT_BITS: u32 = 8;
const _: () = assert!(RELAY_BURST < 1 << COUNT_BITS && RELAY_BURST_BEACON < 1 << COUNT_BITS);

impl RelayWindow {
    /// Returns whether a new window began.
    pub(crate) fn renew_if_expired(&mut self, now: Time) -> bool {
        let is_over = self.ends() <= now;
        if is_over {
            // Saturates after two million years.
            let ends = (now + RELAY_WINDOW).0.min(u64::MAX >> COUNT_BITS);
            self.0 = ends << COUNT_BITS;
        }
        is_over
    }

    pub(crate) fn ends(self) -> Time {
        Time(self.0 >> COUNT_BITS)
    }

    /// Counts a relay if the limit allows it.
    pub(crate) fn try_relay(&mut self, key: &Key) -> bool {
        let burst = if key.is_beacon() { RELAY_BURST_BEACON } else { RELAY_BURST };
        let may = self.0 & ((1 << COUNT_BITS) - 1) < u64::from(burst);
        self.0 += u64::from(may);
        may
    }
}

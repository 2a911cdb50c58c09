//! Makes an address wait after wrong tries: three are free, then the wait doubles up to a minute.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

const FREE_TRIES: u32 = 3;
const WAIT_MAX: Duration = Duration::from_secs(60);
const FORGET_AFTER: Duration = Duration::from_secs(900);
/// Further addresses share one count.
const ADDRESSES_MAX: usize = 4_096;

/// Wrong tries, and the time of the last.
#[derive(Default)]
pub(super) struct Throttle(BTreeMap<Option<IpAddr>, (u32, Instant)>);

impl Throttle {
    /// One IPv6 customer has a whole /64.
    fn key(&self, from: IpAddr) -> Option<IpAddr> {
        let from = match from.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            other => other,
        };
        Some(from).filter(|from| self.0.len() < ADDRESSES_MAX || self.0.contains_key(&Some(*from)))
    }

    pub(super) fn wait(&self, from: IpAddr, now: Instant) -> Option<Duration> {
        let (tries, last) = self.0.get(&self.key(from))?;
        let wait = Duration::from_secs(1 << tries.checked_sub(FREE_TRIES)?.min(6)).min(WAIT_MAX);
        (*last + wait).checked_duration_since(now).filter(|left| !left.is_zero())
    }

    /// Returns how many there were.
    pub(super) fn count(&mut self, from: IpAddr, now: Instant) -> u32 {
        self.0.retain(|_, (_, last)| now < *last + FORGET_AFTER);
        let (tries, last) = self.0.entry(self.key(from)).or_insert((0, now));
        *tries = tries.saturating_add(1);
        *last = now;
        *tries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_for_one_network_and_are_forgotten() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        let address = |network, host| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
        let waits = [1, 2, 3, 4, 5].map(|host| {
            throttle.count(address(1, host), now);
            throttle.wait(address(1, 9), now).map(|wait| wait.as_secs())
        });
        assert_eq!(waits, [None, None, Some(1), Some(2), Some(4)]);
        assert_eq!(throttle.wait(address(2, 1), now), None);
        assert_eq!(throttle.count(address(1, 1), now + FORGET_AFTER), 1);
    }
}

//! Makes an address wait after wrong tries: three are free, then the wait doubles up to a minute.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

const FREE_TRIES: u32 = 3;
const WAIT_MAX: Duration = Duration::from_secs(60);
const FORGET_AFTER: Duration = Duration::from_secs(900);
/// Further addresses share one count.
const ADDRESSES_MAX: usize = 4_096;

struct WrongTries {
    count: u32,
    last: Instant,
}

/// The wrong tries of each address. Those for which there is no room are counted under `None`.
#[derive(Default)]
pub(super) struct Throttle(BTreeMap<Option<IpAddr>, WrongTries>);

impl Throttle {
    /// Returns what an address is counted as. One IPv6 customer has a whole /64.
    fn key(&self, from: IpAddr) -> Option<IpAddr> {
        let from = match from.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            other => other,
        };
        let has_room = self.0.len() < ADDRESSES_MAX || self.0.contains_key(&Some(from));
        if has_room { Some(from) } else { None }
    }

    /// Returns how long the address must still wait, if at all.
    pub(super) fn wait(&self, from: IpAddr, now: Instant) -> Option<Duration> {
        let tries = self.0.get(&self.key(from))?;
        let doublings = tries.count.checked_sub(FREE_TRIES)?.min(6);
        let wait = Duration::from_secs(1 << doublings).min(WAIT_MAX);
        (tries.last + wait).checked_duration_since(now).filter(|left| !left.is_zero())
    }

    /// Records a wrong try, and returns how many there were.
    pub(super) fn count(&mut self, from: IpAddr, now: Instant) -> u32 {
        self.0.retain(|_, tries| now < tries.last + FORGET_AFTER);
        let tries = self.0.entry(self.key(from)).or_insert(WrongTries { count: 0, last: now });
        tries.count = tries.count.saturating_add(1);
        tries.last = now;
        tries.count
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

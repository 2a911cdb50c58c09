//! Keeps one client, or one host name, from taking all of a front's connections or requests.
//!
//! Each gets a fixed part of what the others leave. So the first client gets half, and the next half of the rest.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A name leaves an eighth. That is less than the quarter at which idle connections are closed, so those never keep
/// its own clients out for long.
const NAME_PLACES_PER_FREE: usize = 7;

/// Clones share it.
#[derive(Clone)]
pub(super) struct Quota {
    capacity: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Client(IpAddr),
    Name(String),
}

#[derive(Default)]
struct Taken {
    total: usize,
    by_holder: BTreeMap<Holder, usize>,
}

/// Dropping it gives it back.
pub(super) struct Place {
    quota: Quota,
    holder: Holder,
}

impl Quota {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, taken: Arc::default() }
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `is_exempt` is asked only about a client that has its share already.
    pub(super) fn take(&self, address: IpAddr, is_exempt: impl FnOnce() -> bool) -> Option<Place> {
        self.take_if(Holder::Client(client_of(address)), |own, free| own < free || is_exempt())
    }

    pub(super) fn take_for_name(&self, name: &str) -> Option<Place> {
        self.take_if(Holder::Name(name.to_owned()), |own, free| own < free * NAME_PLACES_PER_FREE)
    }

    fn take_if(&self, holder: Holder, may_take: impl FnOnce(usize, usize) -> bool) -> Option<Place> {
        let mut taken = self.taken();
        let own = taken.by_holder.get(&holder).copied().unwrap_or(0);
        if !may_take(own, self.capacity.saturating_sub(taken.total)) {
            return None;
        }
        taken.total += 1;
        taken.by_holder.insert(holder.clone(), own + 1);
        Some(Place { quota: self.clone(), holder })
    }
}

impl Place {
    pub(super) fn is_for_name(&self, name: &str) -> bool {
        matches!(&self.holder, Holder::Name(own) if own == name)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.quota.taken();
        taken.total -= 1;
        let Some(own) = taken.by_holder.get_mut(&self.holder) else { return };
        *own -= 1;
        if *own == 0 {
            taken.by_holder.remove(&self.holder);
        }
    }
}

/// A client of IPv6 can choose the last 64 bits of its address.
fn client_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_leaves_half_of_what_it_finds() {
        let quota = Quota::new(16);
        let take_all = |address: &str| -> Vec<Place> {
            std::iter::from_fn(|| quota.take(address.parse().unwrap(), || false)).collect()
        };
        let places = ["2001:db8::1", "2001:db8::2", "::ffff:192.0.2.1", "::ffff:192.0.2.2"].map(take_all);
        assert_eq!(places.each_ref().map(Vec::len), [8, 0, 4, 2]);
        drop(places);
        assert!(quota.taken().by_holder.is_empty());
        assert_eq!(take_all("192.0.2.1").len(), 8);
    }
}

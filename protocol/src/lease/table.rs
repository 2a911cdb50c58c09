//! The leases that one grantor has given, of any kind.

use std::collections::BTreeMap;

use crate::time::{Span, Time};

/// At most one lease for each `Key`, with its `Terms`, such as who holds it.
///
/// A lease stays until it is released or [expired](Self::expire), so a grantor expires before it answers.
#[derive(Clone, Debug)]
pub struct LeaseTable<Key, Terms> {
    leases: BTreeMap<Key, Lease<Terms>>,
}

#[derive(Clone, Debug)]
struct Lease<Terms> {
    terms: Terms,
    renewed_at: Time,
}

impl<Key, Terms> Default for LeaseTable<Key, Terms> {
    fn default() -> Self {
        Self { leases: BTreeMap::new() }
    }
}

impl<Key: Ord, Terms> LeaseTable<Key, Terms> {
    /// Gives or renews a lease. The caller has judged that it may.
    pub fn grant(&mut self, now: Time, key: Key, terms: Terms) {
        self.leases.insert(key, Lease { terms, renewed_at: now });
    }

    pub fn release(&mut self, key: &Key) -> Option<Terms> {
        self.leases.remove(key).map(|lease| lease.terms)
    }

    /// Removes and returns the leases that were not renewed within their `duration`.
    pub fn expire(&mut self, now: Time, duration: impl Fn(&Terms) -> Span) -> Vec<(Key, Terms)> {
        let ended = self.leases.extract_if(.., |_, lease| now >= lease.renewed_at + duration(&lease.terms));
        ended.map(|(key, lease)| (key, lease.terms)).collect()
    }

    /// Returns when [`Self::expire`] will next have something to remove.
    pub fn next_expiry(&self, duration: impl Fn(&Terms) -> Span) -> Option<Time> {
        self.leases.values().map(|lease| lease.renewed_at + duration(&lease.terms)).min()
    }

    /// Starts the time of every lease anew, for a grantor that has restarted and cannot know how long it was off.
    pub fn renew_all(&mut self, now: Time) {
        for lease in self.leases.values_mut() {
            lease.renewed_at = now;
        }
    }

    pub fn get(&self, key: &Key) -> Option<&Terms> {
        self.leases.get(key).map(|lease| &lease.terms)
    }

    pub fn get_mut(&mut self, key: &Key) -> Option<&mut Terms> {
        self.leases.get_mut(key).map(|lease| &mut lease.terms)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Terms)> {
        self.leases.iter().map(|(key, lease)| (key, &lease.terms))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&Key, &mut Terms)> {
        self.leases.iter_mut().map(|(key, lease)| (key, &mut lease.terms))
    }

    pub fn len(&self) -> usize {
        self.leases.len()
    }

    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_its_duration_after_the_last_renewal() {
        let duration = |span: &Span| *span;
        let mut table = LeaseTable::default();
        table.grant(Time(0), "short", Span(10));
        table.grant(Time(0), "long", Span(100));
        table.grant(Time(5), "short", Span(10));

        assert_eq!(table.next_expiry(duration), Some(Time(15)));
        assert_eq!(table.expire(Time(14), duration), []);
        assert_eq!(table.expire(Time(15), duration), [("short", Span(10))]);

        table.renew_all(Time(50));
        assert_eq!(table.next_expiry(duration), Some(Time(150)));
    }
}

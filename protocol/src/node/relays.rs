//! Gossip that the per-register rate limit has deferred. Sync may deliver it sooner.

use crate::facts::{Fact, Key, RelayWindow};
use crate::marks::mark;
use crate::small_map::SmallMap;
use crate::time::Time;

#[derive(Debug, Default)]
pub(super) struct Relays {
    /// When each deferred register's window ends.
    deferred: SmallMap<Key, Time>,
}

impl Relays {
    /// Whether the fact may be relayed now. If not, it is deferred.
    pub(super) fn try_relay(&mut self, fact: &Fact, relayed: &mut RelayWindow, now: Time) -> bool {
        if relayed.renew_if_expired(now) {
            self.deferred.remove(&fact.key);
        }
        let may = relayed.try_relay(&fact.key);
        if !may {
            mark!(RelayHeldBack);
            self.deferred.insert(fact.key.clone(), relayed.ends());
        }
        may
    }

    pub(super) fn take_due(&mut self, now: Time) -> Vec<Key> {
        let ended: Vec<Key> =
            self.deferred.iter().filter(|(_, ends)| **ends <= now).map(|(key, _)| key.clone()).collect();
        mark!(RelayOwed if !ended.is_empty());
        for key in &ended {
            self.deferred.remove(key);
        }
        ended
    }

    pub(super) fn len(&self) -> usize {
        self.deferred.len()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.deferred.values().copied().min()
    }
}

//! Gossip that the per-register rate limit has deferred. Sync may deliver it sooner.

use crate::facts::{Fact, Key, Relayed};
use crate::few::Few;
use crate::marks::mark;
use crate::time::Time;

#[derive(Debug, Default)]
pub(super) struct Relays {
    /// When each deferred register's window ends.
    owed: Few<Key, Time>,
}

impl Relays {
    /// Whether the fact may be relayed now. If not, it is deferred.
    pub(super) fn may_pass(&mut self, fact: &Fact, relayed: &mut Relayed, now: Time) -> bool {
        if relayed.begin(now) {
            self.owed.remove(&fact.key);
        }
        let may = relayed.count(&fact.key);
        if !may {
            mark!(RelayHeldBack);
            self.owed.insert(fact.key.clone(), relayed.ends());
        }
        may
    }

    pub(super) fn due(&mut self, now: Time) -> Vec<Key> {
        let ended: Vec<Key> =
            self.owed.iter().filter(|(_, ends)| **ends <= now).map(|(key, _)| key.clone()).collect();
        mark!(RelayOwed if !ended.is_empty());
        for key in &ended {
            self.owed.remove(key);
        }
        ended
    }

    pub(super) fn len(&self) -> usize {
        self.owed.len()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.owed.values().copied().min()
    }
}

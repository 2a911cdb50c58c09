//! A grantor's side of duties: who holds each lock, and how jobs ended.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::{Duty, LEASE_TIME, Outcome, Standing, Step};
use crate::bounds::COMPONENTS_MAX;
use crate::identity::NodeId;
use crate::lease::LeaseTable;
use crate::mutations::swappable;
use crate::time::Time;
use crate::trust::names::to_note;

/// A job whose outcome is forgotten runs again, which it must bear anyway.
const OUTCOMES_MAX: usize = 1_024;
const LEASES_MAX: usize = COMPONENTS_MAX;

/// Who has a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub node: NodeId,
    /// Tells apart the claims of one machine.
    pub token: u64,
}

/// What a grantor keeps on its disk.
#[derive(Clone, Serialize, Deserialize)]
#[serde(default)]
#[serde(bound(
    serialize = "D: Serialize, D::Lock: Serialize",
    deserialize = "D: Deserialize<'de>, D::Lock: Deserialize<'de>"
))]
pub struct Stored<D: Duty> {
    leases: BTreeMap<D::Lock, Holder>,
    outcomes: VecDeque<(D, Outcome)>,
}

impl<D: Duty> Default for Stored<D> {
    fn default() -> Self {
        Self { leases: BTreeMap::new(), outcomes: VecDeque::new() }
    }
}

/// What one grantor knows of one kind of duty.
#[derive(Clone)]
pub struct Book<D: Duty> {
    leases: LeaseTable<D::Lock, Holder>,
    /// The newest comes first.
    outcomes: VecDeque<(D, Outcome)>,
    /// No new lease is given before this time.
    grants_from: Time,
}

impl<D: Duty> Book<D> {
    /// Opens the book after a start. Renewals are not stored, so every lease counts as just renewed.
    pub fn restore(now: Time, stored: Stored<D>) -> Self {
        let mut book = Self { leases: LeaseTable::default(), outcomes: stored.outcomes, grants_from: now };
        book.restore_leases(now, stored.leases);
        book
    }

    fn restore_leases(&mut self, now: Time, leases: BTreeMap<D::Lock, Holder>) {
        swappable!(restore_duties());
        for (lock, holder) in leases {
            self.leases.grant(now, lock, holder);
        }
    }

    /// Replaces a book that cannot be read. It waits until every lease that it may have given has ended.
    pub fn after_loss(now: Time) -> Self {
        Self { leases: LeaseTable::default(), outcomes: VecDeque::new(), grants_from: now + LEASE_TIME }
    }

    /// Answers a request. A change takes effect only once `store` has made it durable.
    pub fn answer<E>(
        &mut self,
        now: Time,
        asker: Holder,
        duty: D,
        step: Step,
        store: impl FnOnce(Stored<D>) -> Result<(), E>,
    ) -> Result<Standing, E> {
        self.leases.expire(now, |_| LEASE_TIME);
        if let Some((_, outcome)) = self.outcomes.iter().find(|(ended, _)| *ended == duty) {
            return Ok(Standing::Ended(outcome.clone()));
        }
        let lock = duty.lock();
        if self.is_held_by_other(&lock, asker) {
            return Ok(Standing::Taken);
        }

        let is_holder = self.leases.get(&lock).is_some();
        match step {
            Step::Acquire if is_holder => {
                self.leases.grant(now, lock, asker);
                Ok(Standing::Granted)
            }
            Step::Acquire if self.leases.len() >= LEASES_MAX || now < self.grants_from => Ok(Standing::Taken),
            Step::Acquire => {
                self.commit(store, |book| book.leases.grant(now, lock, asker))?;
                Ok(Standing::Granted)
            }
            Step::Release if is_holder => {
                self.commit(store, |book| {
                    book.leases.release(&lock);
                })?;
                Ok(Standing::Free)
            }
            Step::End(outcome) if duty.is_valid() => {
                let outcome = outcome.map_err(|why| to_note(&why));
                self.commit(store, |book| book.record(duty, outcome.clone()))?;
                Ok(Standing::Ended(outcome))
            }
            Step::Look | Step::Release | Step::End(_) => Ok(Standing::Free),
        }
    }

    fn is_held_by_other(&self, lock: &D::Lock, asker: Holder) -> bool {
        swappable!(is_duty_taken());
        self.leases.get(lock).is_some_and(|holder| *holder != asker)
    }

    fn record(&mut self, duty: D, outcome: Outcome) {
        self.leases.release(&duty.lock());
        self.outcomes.push_front((duty, outcome));
        self.outcomes.truncate(OUTCOMES_MAX);
    }

    /// Makes the change on a copy, so that a failed write leaves the book as the disk has it.
    fn commit<E>(
        &mut self,
        store: impl FnOnce(Stored<D>) -> Result<(), E>,
        change: impl FnOnce(&mut Self),
    ) -> Result<(), E> {
        let mut changed = self.clone();
        change(&mut changed);
        let leases = changed.leases.iter().map(|(lock, holder)| (lock.clone(), *holder)).collect();
        store(Stored { leases, outcomes: changed.outcomes.clone() })?;
        *self = changed;
        Ok(())
    }
}

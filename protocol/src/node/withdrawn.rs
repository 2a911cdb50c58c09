//! Voids documents signed by keys that the newest policy has removed.
//!
//! A policy that lists endings decides for all nodes alike, whatever each saw first: listed rollouts keep their
//! outcome, and everything else signed by those keys is void. A stolen key can then neither duplicate the running
//! release's sequence, nor issue commands, nor finish a rollout.

use std::sync::Arc;

use super::Node;
use super::outbox::Outbox;
use super::record::Record;
use super::rollout::Rollout;
use crate::facts::{Fact, Key, RolloutId, Statement};
use crate::mutations::swappable;
use crate::rollout::derived::{BallotBox, Derived, Stop};
use crate::time::Time;
use crate::trust::policy::RoleName;

/// The newest policy's decision on a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ruling {
    Done,
    Stopped,
    /// Removed keys have signed it, and the policy does not name it.
    Void,
}

impl Node {
    /// Whether a document is void because the newest policy removed or limited its signers. `rollout` is a manifest's own.
    pub(super) fn is_withdrawn(&self, fact: &Arc<Fact>, rollout: Option<RolloutId>, role: RoleName) -> bool {
        swappable!(is_withdrawn());
        let Some(policy) = self.trust.newest_policy().filter(|policy| policy.ended.is_some()) else {
            return false;
        };
        let names_it = rollout.is_some_and(|rollout| policy.ending(rollout.0).is_some());
        !names_it && !self.meets_threshold(fact, policy, role)
    }

    /// A rollout that is already done is never void.
    pub(super) fn ruling(&self, rollout: &Rollout) -> Option<Ruling> {
        swappable!(ruling());
        let policy = self.trust.newest_policy()?;
        match policy.ending(rollout.id.0) {
            Some(ending) if ending.done => Some(Ruling::Done),
            Some(_) => Some(Ruling::Stopped),
            None if !rollout.is_done()
                && self.is_withdrawn(&rollout.fact, Some(rollout.id), RoleName::Release) =>
            {
                Some(Ruling::Void)
            }
            None => None,
        }
    }

    /// A rollout's state according to its registers and the newest policy.
    pub(super) fn derive(&self, rollout: &Rollout) -> Derived {
        let ruling = self.ruling(rollout);
        let conflict = ruling != Some(Ruling::Done) && self.conflicts(rollout);
        let mut derived = rollout.derived.after(&rollout.ballots, &rollout.roster, conflict);
        match ruling {
            Some(Ruling::Done) => {
                derived.open = rollout.roster.done();
                derived.stop = None;
            }
            Some(Ruling::Stopped | Ruling::Void) => derived.stop = derived.stop.or(Some(Stop::Policy)),
            None if derived.stop.is_none() && self.is_other_part_stopped(rollout) => {
                derived.stop = Some(Stop::Bundle);
            }
            None => {}
        }
        derived
    }

    /// Drops commands and pins that are now void, and marks all rollouts stale.
    pub(super) fn apply_policy(&mut self, now: Time, out: &mut impl Outbox) {
        let withdrawn: Vec<(Key, RolloutId)> = self
            .registers
            .iter()
            .filter_map(|(key, fact)| match &fact.statement {
                Statement::Command(command) if self.is_withdrawn(fact, None, RoleName::Operator) => {
                    Some((key.clone(), command.rollout))
                }
                _ => None,
            })
            .collect();
        for (key, rollout) in withdrawn {
            self.registers.remove(&key);
            out.forget(Record::fact_key(&key));
            if let Some(tracked) = self.rollouts.get_mut(rollout) {
                tracked.ballots = BallotBox::read(rollout, &tracked.roster, &self.registers);
            }
        }
        for register in self.pins.keys().copied().collect::<Vec<_>>() {
            let key = Key::Pin(register);
            if self.registers.get(&key).is_some_and(|fact| self.is_withdrawn(fact, None, RoleName::Operator))
            {
                self.registers.remove(&key);
                self.pins.remove(&register);
                out.forget(Record::fact_key(&key));
            }
        }
        for fact in self.kills.values().chain(self.placing.directives.values()).cloned().collect::<Vec<_>>() {
            if self.is_withdrawn(&fact, None, RoleName::Operator) {
                self.registers.remove(&fact.key);
                self.kills.retain(|_, held| held.key != fact.key);
                self.placing.directives.retain(|_, held| held.key != fact.key);
                out.forget(Record::fact_key(&fact.key));
            }
        }
        for tracked in self.rollouts.iter_mut() {
            tracked.stale = true;
            tracked.review_at = tracked.review_at.min(now);
        }
    }
}

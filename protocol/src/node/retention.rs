//! Retires old rollouts and censuses, with their facts and records.

use super::Node;
use super::outbox::Outbox;
use super::record::{Ending, Record};
use super::rollout::Rollout;
use super::tombstones::Tombstone;
use super::withdrawn::Ruling;
use super::writes::AfterWrite;
use crate::bounds::{CENSUSES_MAX, RETIRE_AFTER, ROLLOUTS_KEPT_MAX, ROLLOUTS_MAX};
use crate::facts::{Key, RolloutId};
use crate::marks::mark;
use crate::mutations::swappable;
use crate::time::Time;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::version::AgentVersion;

impl Node {
    /// Whether a rollout was retired, precedes a done one, or has too many successors. Such manifests are refused.
    ///
    /// Only rollouts that agent version `needs` understands count, so that all such agents agree and their syncs
    /// converge.
    pub(super) fn is_obsolete(
        &self,
        component: &ComponentName,
        order: ReleaseOrder,
        id: RolloutId,
        needs: AgentVersion,
    ) -> bool {
        let done = self.done_order_for(component, needs);
        mark!(TombstoneKeepsOut if self.tombstones.contains(id) && done.is_none_or(|done| order >= done));
        mark!(OlderThanDone if done.is_some_and(|done| order < done) && self.rollouts.get(id).is_none());
        self.tombstones.contains(id)
            || done.is_some_and(|done| done.supersedes(order))
            || (done != Some(order) && self.successor_count(component, order, needs) >= ROLLOUTS_KEPT_MAX)
    }

    fn successor_count(&self, component: &ComponentName, order: ReleaseOrder, needs: AgentVersion) -> usize {
        self.rollouts.of_component(component).filter(|r| r.needs <= needs && r.manifest.order > order).count()
    }

    /// The newest done rollout stays, for late joiners and nodes that were offline. A stopped one stays until it is
    /// displaced, so that its stop spreads.
    fn is_displaced(&self, rollout: &Rollout, now: Time) -> bool {
        !rollout.is_done()
            && now >= rollout.timers.since + RETIRE_AFTER
            && self.successor_count(&rollout.manifest.component, rollout.manifest.order, rollout.needs)
                > ROLLOUTS_MAX
    }

    /// When the next rollout becomes old enough to be displaced.
    pub(super) fn next_retirement(&self, now: Time) -> Time {
        let mut next = Time(u64::MAX);
        if self.rollouts.len() > ROLLOUTS_MAX {
            let times = self.rollouts.iter().map(|rollout| rollout.timers.since + RETIRE_AFTER);
            next = times.filter(|at| *at > now).min().unwrap_or(next);
        }
        next
    }

    pub(super) fn collect_garbage(&mut self, now: Time, out: &mut impl Outbox) {
        let over: Vec<RolloutId> = self
            .rollouts
            .iter()
            .filter(|r| !r.install.is_in_progress())
            .filter(|r| {
                self.is_obsolete(&r.manifest.component, r.manifest.order, r.id, r.needs)
                    || self.is_displaced(r, now)
                    || r.settled_at.is_some() && self.ruling(r) == Some(Ruling::Void)
            })
            .map(|r| r.id)
            .collect();
        mark!(PutAwayWaits if self.rollouts.iter().any(|r| r.install.is_in_progress()
            && (self.is_displaced(r, now)
                || self.is_obsolete(&r.manifest.component, r.manifest.order, r.id, r.needs))));
        for id in &over {
            self.retire(*id, out);
        }
        // A sync brings an old census before the manifest that pins it, and a large one in a frame of its own.
        let awaited = if self.syncs.len() > 0 { self.rollouts.len() + 1 } else { 0 };
        if !over.is_empty() || self.trust.census_count() > CENSUSES_MAX + awaited {
            self.collect_censuses(out);
        }
    }

    fn retire(&mut self, id: RolloutId, out: &mut impl Outbox) {
        let Some(position) = self.rollouts.position(id) else { return };
        let rollout = self.rollouts.at(position);
        mark!(PushedOut if !rollout.ended()
            && !self.is_obsolete(&rollout.manifest.component, rollout.manifest.order, id, rollout.needs));
        let is_void = self.ruling(rollout) == Some(Ruling::Void);
        let rollout = self.rollouts.remove(position);
        out.cancel(id);
        let ending = rollout.ending().unwrap_or(Ending::Superseded);
        let component = rollout.manifest.component.clone();
        let tombstone = Tombstone { rollout: id, component, order: rollout.manifest.order, ending };
        // A withdrawn release cannot be resubmitted and must not block its sequence, so it gets no tombstone.
        if is_void {
            self.forget_slot(&tombstone.component, id, out);
            let binding = (tombstone.component.clone(), tombstone.order);
            if self.bindings.get(&binding) == Some(&id) {
                self.bindings.remove(&binding);
                let record = Record::Binding { component: binding.0, order: binding.1, rollout: id };
                out.forget(record.key(self.fleet));
            }
        } else {
            self.add_tombstone(tombstone, out);
        }
        self.forget_bindings(&rollout.manifest.component, out);
        let of_rollout = |key: &&Key| key.rollout() == Some(id);
        let mut keys: Vec<Key> =
            self.registers.iter().map(|(key, _)| key).filter(of_rollout).cloned().collect();
        keys.sort_unstable();
        for key in keys {
            self.registers.remove(&key);
            out.forget(Record::fact_key(&key));
        }
        self.registers.include_votes_in_sync(id);
        self.registers.forget_needs(id.0);
        self.forget_later_beacons(rollout.needs);
    }

    fn add_tombstone(&mut self, tombstone: Tombstone, out: &mut impl Outbox) {
        swappable!(add_tombstone());
        self.writes.write(tombstone.record(), AfterWrite::Nothing, out);
        if let Some(oldest) = self.tombstones.add(tombstone) {
            out.forget(Record::tombstone_key(oldest.rollout));
        }
    }

    /// Bindings below the newest done order are redundant: such manifests are refused.
    fn forget_bindings(&mut self, component: &ComponentName, out: &mut impl Outbox) {
        let Some(done) = self.done_order(component) else { return };
        let old: Vec<_> = self
            .bindings
            .iter()
            .filter(|((bound, order), _)| bound == component && *order < done)
            .map(|((_, order), rollout)| (*order, *rollout))
            .collect();
        for (order, rollout) in old {
            mark!(BindingForgotten);
            self.bindings.remove(&(component.clone(), order));
            let record = Record::Binding { component: component.clone(), order, rollout };
            out.forget(record.key(self.fleet));
        }
    }

    fn collect_censuses(&mut self, out: &mut impl Outbox) {
        let names = self.trust.census_ids();
        let older = names.len().saturating_sub(CENSUSES_MAX);
        for (version, id) in names.into_iter().take(older) {
            let newest = self.trust.newest_census().is_some_and(|(newest, _)| newest == id);
            if !newest && self.rollouts.iter().all(|r| r.manifest.census != id) {
                self.trust.remove_census(version, id);
                let key = Key::Census(version, id);
                self.registers.remove(&key);
                self.registers.forget_needs(id);
                out.forget(Record::fact_key(&key));
            }
        }
    }

    /// Drops the beacons for an agent version that no remaining rollout needs.
    fn forget_later_beacons(&mut self, needs: AgentVersion) {
        if self.is_needed(needs) {
            return;
        }
        let of_version = |key: &Key| matches!(key, Key::LaterBeacon(_, version) if *version == needs);
        let beacons = self.registers.beacons().map(|fact| &fact.key);
        let gone: Vec<Key> = beacons.filter(|key| of_version(key)).cloned().collect();
        for key in gone {
            self.registers.remove(&key);
        }
    }
}

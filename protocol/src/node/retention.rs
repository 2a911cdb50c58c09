//! Retires old rollouts and censuses, with their facts and records.

use std::sync::Arc;

use super::Node;
use super::event::{Event, Hold};
use super::outbox::Outbox;
use super::record::{Ending, Record};
use super::rollout::Rollout;
use super::tombstones::Tombstone;
use super::withdrawn::Ruling;
use super::writes::AfterWrite;
use crate::bounds::{
    AUDIENCES_MAX, CENSUSES_MAX, RETIRE_AFTER, ROLLOUTS_KEPT_MAX, ROLLOUTS_MAX, ROLLOUTS_OF_COMPONENT_MAX,
};
use crate::digest::Digest;
use crate::facts::{Key, RolloutId};
use crate::marks::mark;
use crate::mutations::swappable;
use crate::time::Time;
use crate::trust::manifest::Manifest;
use crate::trust::names::ComponentName;
use crate::trust::policy::RoleName;
use crate::version::AgentVersion;

impl Node {
    /// Whether a rollout was retired, is replaced by done ones, or has too many successors. Such manifests are refused.
    ///
    /// Only rollouts that agent version `needs` understands count, so that all such agents agree and their syncs
    /// converge.
    pub(super) fn is_obsolete(&self, manifest: &Manifest, id: RolloutId, needs: AgentVersion) -> bool {
        let is_replaced = self.is_dispensable(manifest, needs) && !self.is_reserve(manifest, needs);
        mark!(TombstoneKeepsOut if self.tombstones.contains(id) && !is_replaced);
        mark!(OlderThanDone if is_replaced && self.rollouts.get(id).is_none());
        self.tombstones.contains(id) || is_replaced || self.is_beyond_bounds(manifest, id, needs)
    }

    fn is_beyond_bounds(&self, manifest: &Manifest, id: RolloutId, needs: AgentVersion) -> bool {
        let known = self.rollouts.with_reserves_of(&manifest.component).filter(|r| r.needs <= needs);
        let later = known.clone().filter(|r| (r.manifest.order, r.id) > (manifest.order, id));
        let later = later.filter(|r| self.may_crowd_out(&r.manifest, manifest));
        let count = later.clone().count();
        if count < ROLLOUTS_KEPT_MAX {
            return false;
        }
        let is_needed = |r: &&Rollout| r.is_done() && !self.is_replaced(&r.manifest, r.needs);
        let is_done = known.clone().any(|r| {
            r.is_done() && r.manifest.order == manifest.order && r.manifest.select.overlaps(&manifest.select)
        });
        count >= AUDIENCES_MAX && later.filter(is_needed).count() >= AUDIENCES_MAX
            || !is_done
                && (count >= ROLLOUTS_OF_COMPONENT_MAX
                    || self.successor_count(manifest, needs) >= ROLLOUTS_KEPT_MAX)
    }

    /// A limited key must not push another environment's release out by publishing many of its own.
    fn may_crowd_out(&self, later: &Manifest, earlier: &Manifest) -> bool {
        let mut policies = self.trust.policy(later.policy).into_iter().chain(self.trust.newest_policy());
        !policies.any(|policy| policy.separates(later, earlier))
    }

    /// Later releases for its whole audience.
    fn successor_count(&self, manifest: &Manifest, needs: AgentVersion) -> usize {
        let all = self.rollouts.with_reserves_of(&manifest.component).filter(|r| r.needs <= needs);
        all.filter(|r| r.manifest.order > manifest.order && r.manifest.select.covers(&manifest.select))
            .count()
    }

    /// The newest done rollout of each audience stays, for late joiners and nodes that were offline. A stopped one stays
    /// until it is displaced, so that its stop spreads.
    fn is_displaced(&self, rollout: &Rollout, now: Time) -> bool {
        !rollout.is_done()
            && now >= rollout.timers.since + RETIRE_AFTER
            && self.successor_count(&rollout.manifest, rollout.needs) > ROLLOUTS_MAX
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
            .with_reserves()
            .filter(|r| !r.install.is_in_progress())
            .filter(|r| {
                self.is_obsolete(&r.manifest, r.id, r.needs)
                    || self.is_displaced(r, now)
                    || r.settled_at.is_some() && self.ruling(r) == Some(Ruling::Void)
                    || r.is_reserve && self.is_withdrawn(&r.fact, Some(r.id), RoleName::Release)
            })
            .map(|r| r.id)
            .collect();
        mark!(PutAwayWaits if self.rollouts.iter().any(|r| r.install.is_in_progress()
            && (self.is_displaced(r, now)
                || self.is_obsolete(&r.manifest, r.id, r.needs))));
        for id in &over {
            self.retire(*id, out);
        }
        // A sync brings an old census before the manifest that pins it, and a large one in a frame of its own.
        let awaited = if self.syncs.len() > 0 { self.rollouts.len() + 1 } else { 0 };
        if !over.is_empty() || self.trust.census_count() > CENSUSES_MAX + awaited {
            self.collect_censuses(out);
        }
        self.review_reserves(out);
        self.review_audiences(now, out);
    }

    /// Updates what follows from releases that are not for everybody.
    fn review_audiences(&mut self, now: Time, out: &mut impl Outbox) {
        let is_plain = |r: &Rollout| r.manifest.select.is_everybody() && !r.has_lost_members;
        if self.rollouts.iter().all(is_plain) {
            return;
        }
        for position in self.rollouts.positions() {
            if self.rollouts.at(position).is_reserve {
                continue;
            }
            let has_lost_members = self.has_lost_its_members(self.rollouts.at(position));
            let rollout = self.rollouts.at_mut(position);
            if std::mem::replace(&mut rollout.has_lost_members, has_lost_members) != has_lost_members {
                rollout.review_at = now;
            }
            if has_lost_members
                && std::mem::replace(&mut rollout.timers.hold, Hold::Superseded) != Hold::Superseded
            {
                out.report(Event::Holding { rollout: rollout.id, hold: Hold::Superseded });
            }
        }
    }

    /// Those that are kept only while a manifest pins them.
    fn older_censuses(&self) -> Vec<(u32, Digest)> {
        let mut names = self.trust.census_ids();
        names.truncate(names.len().saturating_sub(CENSUSES_MAX));
        names.retain(|(_, id)| self.trust.newest_census().is_none_or(|(newest, _)| newest != *id));
        names
    }

    fn retire(&mut self, id: RolloutId, out: &mut impl Outbox) {
        let Some(position) = self.rollouts.position(id) else { return };
        let rollout = self.rollouts.at(position);
        mark!(PushedOut if !rollout.ended()
            && !self.is_obsolete(&rollout.manifest, id, rollout.needs));
        let is_void = self.ruling(rollout) == Some(Ruling::Void);
        let rollout = self.rollouts.remove(position);
        out.cancel(id);
        if self.is_device() {
            out.forget(Record::progress_key(id));
        }
        let ending = rollout.ending().unwrap_or(Ending::Superseded);
        let component = rollout.manifest.component.clone();
        let keeps_manifest = !is_void && !rollout.manifest.select.is_everybody();
        let manifest = keeps_manifest.then(|| Arc::clone(&rollout.manifest));
        let tombstone = Tombstone { rollout: id, component, order: rollout.manifest.order, ending, manifest };
        if keeps_manifest {
            // Again, in case the queue was full when it arrived: without it the tombstone would count for everybody.
            self.writes.write(Record::Fact(rollout.fact.signed.clone()), AfterWrite::Nothing, out);
        }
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
            if !(keeps_manifest && key == rollout.fact.key) {
                out.forget(Record::fact_key(&key));
            }
        }
        self.registers.include_votes_in_sync(id);
        self.registers.forget_needs(id.0);
        self.forget_later_beacons(rollout.needs);
    }

    fn add_tombstone(&mut self, tombstone: Tombstone, out: &mut impl Outbox) {
        swappable!(add_tombstone());
        self.writes.write(tombstone.record(), AfterWrite::Nothing, out);
        if let Some(oldest) = self.tombstones.add(tombstone) {
            if oldest.manifest.is_some() {
                out.forget(Record::fact_key(&Key::Manifest(oldest.component, oldest.order, oldest.rollout)));
            }
            out.forget(Record::tombstone_key(oldest.rollout));
        }
    }

    /// Below the newest done order, only a rollout that is kept for its audience still needs its binding.
    fn forget_bindings(&mut self, component: &ComponentName, out: &mut impl Outbox) {
        let Some(done) = self.done_order(component) else { return };
        let old: Vec<_> = self
            .bindings
            .iter()
            .filter(|((bound, order), _)| bound == component && *order < done)
            .filter(|(_, id)| self.rollouts.get(**id).is_none_or(|r| self.is_replaced(&r.manifest, r.needs)))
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
        for (version, id) in self.older_censuses() {
            if self.rollouts.with_reserves().all(|r| r.manifest.census != id) {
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

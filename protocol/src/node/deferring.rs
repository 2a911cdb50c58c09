//! Windows and pins: which machines may not begin a release now.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::Node;
use super::rollout::Rollout;
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::rollout::view::Deferral;
use crate::time::Time;
use crate::trust::census::{Census, Member};
use crate::trust::lane::Lane;
use crate::trust::manifest::Manifest;
use crate::trust::pin::{Keeps, Machines, Pin};
use crate::trust::rings::{is_any_time, position};

/// Whom windows and pins keep from one release at one moment. Labels are those of the newest census.
pub(super) struct Deferrals {
    census: Arc<Census>,
    /// By zone.
    is_closed: Vec<bool>,
    is_before_start: bool,
    /// By ring.
    is_any_time: Vec<bool>,
    /// By ring.
    is_pinned: Vec<bool>,
    pinned: BTreeSet<NodeId>,
    /// By ring: the rollout has not got there.
    is_ahead: Vec<bool>,
}

impl Deferrals {
    /// For an open rank. Its machine may have been retired, or moved to a later ring, since the release was built.
    pub(super) fn of_open(&self, node: &NodeId) -> Option<Deferral> {
        let is_ahead = |member: &Member| self.is_ahead.get(usize::from(member.ring)) == Some(&true);
        let is_moved = self.census.member(node).is_none_or(is_ahead);
        if is_moved { Some(Deferral::Moved) } else { self.of(node) }
    }

    pub(super) fn of(&self, node: &NodeId) -> Option<Deferral> {
        let member = self.census.member(node)?;
        let says = |list: &[bool], index: u16| list.get(usize::from(index)) == Some(&true);
        if says(&self.is_pinned, member.ring) {
            Some(Deferral::GroupPin)
        } else if self.pinned.contains(node) {
            Some(Deferral::OwnPin)
        } else if says(&self.is_any_time, member.ring) {
            self.is_before_start.then_some(Deferral::Window)
        } else {
            says(&self.is_closed, member.zone).then_some(Deferral::Window)
        }
    }
}

impl Rollout {
    /// Whether no rank of this census ring is open yet.
    pub(super) fn is_ring_ahead(&self, label: &str) -> bool {
        let ring = position(&self.manifest.plan.rings, label);
        ring > 0 && self.derived.open <= self.roster.ring_ranks(ring).start
    }
}

impl Node {
    /// `None` if nobody is kept from it.
    pub(super) fn deferrals(&self, rollout: &Rollout, now: Time) -> Option<Deferrals> {
        let manifest = &rollout.manifest;
        let pins: Vec<&Pin> = self.pins_against(manifest, now).collect();
        let (newest, census) = self.trust.newest_census()?;
        if pins.is_empty() && manifest.plan.schedule.is_empty() && newest == manifest.census {
            return None;
        }
        let is_closed = match manifest.plan.schedule.zone_times.is_empty() {
            true => vec![!self.is_window_open(manifest, "", now); census.zones.len()],
            false => census.zones.iter().map(|zone| !self.is_window_open(manifest, zone, now)).collect(),
        };
        let mut is_pinned = vec![false; census.rings.len()];
        let mut pinned = BTreeSet::new();
        for pin in pins {
            match &pin.machines {
                Machines::One(node) => drop(pinned.insert(*node)),
                Machines::Ring(name) => {
                    census.rings.binary_search(name).into_iter().for_each(|ring| is_pinned[ring] = true);
                }
                Machines::All => is_pinned.fill(true),
            }
        }
        let is_any_time = census.rings.iter().map(|ring| is_any_time(&manifest.plan.rings, ring)).collect();
        let is_before_start = self.is_before_start(manifest, now);
        Some(Deferrals {
            census: Arc::clone(census),
            is_closed,
            is_ahead: census.rings.iter().map(|ring| rollout.is_ring_ahead(ring)).collect(),
            is_before_start,
            is_any_time,
            is_pinned,
            pinned,
        })
    }

    pub(super) fn add_pin(&mut self, pin: &Pin) {
        self.pins.insert(pin.register, pin.clone());
        self.pin_signers.insert(pin.register, OnceCell::new());
    }

    /// Until the time is known, every pin that was not lifted is in force.
    pub(super) fn is_in_force(&self, pin: &Pin, now: Time) -> bool {
        pin.is_in_force(self.clocks.corrected(now).unwrap_or(0))
    }

    pub(super) fn pins_against<'a>(
        &'a self,
        manifest: &'a Manifest,
        now: Time,
    ) -> impl Iterator<Item = &'a Pin> {
        self.pins
            .values()
            .filter(move |pin| pin.blocks(&manifest.component, manifest.order) && self.is_in_force(pin, now))
    }

    pub(super) fn ignores_windows(&self, manifest: &Manifest) -> bool {
        let emergency = self.trust.newest_policy().and_then(|policy| policy.emergency());
        manifest.plan.lane == Lane::Critical && emergency.is_some_and(|emergency| emergency.outside_windows)
    }

    /// Whether only the plan's start holds for this machine.
    pub(super) fn ignores_own_window(&self, manifest: &Manifest) -> bool {
        self.ignores_windows(manifest) || is_any_time(&manifest.plan.rings, self.own_labels().1)
    }

    /// Also while the time is not known.
    fn is_before_start(&self, manifest: &Manifest, now: Time) -> bool {
        manifest.plan.schedule.start > self.clocks.corrected(now)
    }

    fn is_window_open(&self, manifest: &Manifest, zone: &str, now: Time) -> bool {
        swappable!(is_window_open());
        let schedule = &manifest.plan.schedule;
        let time = self.clocks.corrected(now);
        if self.ignores_windows(manifest) {
            return !self.is_before_start(manifest, now);
        }
        schedule.is_empty() || time.is_some_and(|time| schedule.is_open(time, zone))
    }

    /// This machine's zone and ring.
    pub(super) fn own_labels(&self) -> (&str, &str) {
        let enrolled = || {
            let (_, census) = self.trust.newest_census()?;
            let me = census.member(&self.me)?;
            Some((census.zones.get(usize::from(me.zone))?, census.rings.get(usize::from(me.ring))?))
        };
        let labels = self.guest_labels().map(|labels| (&labels.zone, &labels.ring)).or_else(enrolled);
        labels.map_or(("", ""), |(zone, ring)| (zone, ring))
    }

    /// A done release on a machine that has no version of it. That takes nothing down.
    pub(super) fn is_first_install(&self, rollout: &Rollout) -> bool {
        let component = self.components.get(&rollout.manifest.component);
        rollout.is_done()
            && component.is_some_and(|one| one.installed.active.is_none())
            && !self.replaces_own_software(&rollout.manifest)
    }

    /// Whether the machine runs such a component before any release of it, and can go back to that.
    pub(super) fn replaces_own_software(&self, manifest: &Manifest) -> bool {
        self.is_agent(&manifest.component) || manifest.reboots()
    }

    pub(super) fn is_outside_own_window(&self, rollout: &Rollout, now: Time) -> bool {
        let manifest = &rollout.manifest;
        if manifest.plan.schedule.is_empty() || self.is_first_install(rollout) {
            return false;
        }
        let (zone, ring) = self.own_labels();
        if is_any_time(&manifest.plan.rings, ring) {
            return self.is_before_start(manifest, now);
        }
        !self.is_window_open(manifest, zone, now)
    }

    /// Of the pins that keep it from this machine, the one that ends last.
    pub(super) fn own_pin<'a>(&'a self, rollout: &'a Rollout, now: Time) -> Option<&'a Pin> {
        swappable!(own_pin());
        let applies = |pin: &&Pin| {
            pin.machines.include(&self.me, self.own_labels().1)
                && !(pin.keeps == Keeps::Running && self.is_first_install(rollout))
        };
        self.pins_against(&rollout.manifest, now).filter(applies).max_by_key(|pin| pin.until)
    }
}

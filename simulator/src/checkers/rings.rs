//! S12: a ring opens only when it is approved, and the one before is complete, has soaked and has passed its check.
//! The machines after the canary wait for its check and approval.

use std::ops::Range;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;

use super::release::{CLOCK_FAST_PERMILLE, ReleaseModel};
use super::{Checkers, is_liar};
use crate::fleet::{Fleet, Release};
use crate::scenario::releases::CANARY;
use crate::time::Moment;

/// The position of a census ring in the plan. Those that it does not list go with its last.
fn position(release_rings: &[groundswell_protocol::trust::rings::Ring], label: &str) -> usize {
    release_rings
        .iter()
        .take(release_rings.len().saturating_sub(1))
        .take_while(|ring| ring.name != label)
        .count()
}

/// The ranks that each ring of the plan must have, by the labels of its members. Without rings, all are one.
pub(super) fn ranks_by_ring(fleet: &Fleet, release: &Release) -> Vec<Range<u32>> {
    let mut sizes = vec![0; release.plan.rings.len().max(1)];
    for machine in release.roster.members.iter().filter_map(|node| fleet.index_of(*node)) {
        sizes[position(&release.plan.rings, &fleet.labels[machine as usize].ring)] += 1;
    }
    let next = |end: &mut u32, size: u32| Some(std::mem::replace(end, *end + size)..*end);
    sizes.into_iter().scan(0, next).collect()
}

impl ReleaseModel {
    /// The ring of a rank; beyond the last, the number of rings.
    pub(super) fn ring_at(&self, rank: u32) -> usize {
        self.rings.iter().take_while(|ranks| ranks.end <= rank).count()
    }

    /// The ring that a ballot for `open` ranks would be the first to enter. Being done counts as one more.
    pub(super) fn ring_entered_by(&self, open: u32) -> Option<usize> {
        let ring = self.ring_at(open.checked_sub(1)?);
        (self.open() <= self.rings.get(ring).map_or(self.members(), |ranks| ranks.start)).then_some(ring)
    }

    /// The last ring with members before this one.
    pub(super) fn ring_before(&self, ring: usize) -> Option<usize> {
        self.rings.iter().take(ring).rposition(|ranks| !ranks.is_empty())
    }

    fn needs_approval(&self, ring: usize) -> bool {
        self.plan.rings.get(ring).is_some_and(|ring| ring.approve)
            && self.approved.is_none_or(|last| (last as usize) < ring)
    }

    /// Why no honest juror can have opened this many ranks.
    pub(super) fn opens_ring_early(
        &self,
        now: Moment,
        open: u32,
        lies: impl Fn(&NodeId) -> bool,
    ) -> Option<String> {
        let ring = self.ring_entered_by(open).filter(|_| !self.plan.rings.is_empty())?;
        let name = self.plan.rings.get(ring).map_or("the end", |ring| &ring.name);
        if self.needs_approval(ring) {
            return Some(format!("opens {name} without approval"));
        }
        let before = self.ring_before(ring)?;
        let plan = &self.plan.rings[before];
        let is_last = ring == self.rings.len();
        let soak = u64::from(plan.soak_s) * (1000 - CLOCK_FAST_PERMILLE);
        let soak_began = Moment::milliseconds(now.as_milliseconds().saturating_sub(soak));
        let has_liar = self.rings[before].clone().any(|rank| lies(&self.by_rank[rank as usize]));
        let lacks = if !self.may_be_complete(now, before, &lies) {
            "is not complete"
        } else if !is_last && !self.may_be_complete(soak_began, before, &lies) {
            "has not soaked"
        } else if !is_last && plan.check.is_some() && !self.checked.contains(&before) && !has_liar {
            "has not passed its check"
        } else {
            return None;
        };
        Some(format!("opens {name}, but {} {lacks}", plan.name))
    }

    fn lacks_canary_approval(&self) -> bool {
        self.plan.canary.approve && self.approved.is_none_or(|last| (last as usize) < self.rings.len())
    }

    /// Why no honest juror can have gone beyond the first wave of the last ring.
    pub(super) fn opens_past_canary(
        &self,
        now: Moment,
        open: u32,
        lies: impl Fn(&NodeId) -> bool,
    ) -> Option<String> {
        let ring = self.rings.last().filter(|ring| !ring.is_empty() && self.promoted <= ring.start)?;
        let has_liar = || ring.clone().any(|rank| lies(&self.by_rank[rank as usize]));
        let is_checked = self.checked.contains(&(self.rings.len() - 1));
        let lacks = if self.lacks_canary_approval() {
            "approval"
        } else if self.plan.canary.check.is_some() && !is_checked && !has_liar() {
            "check"
        } else {
            return None;
        };
        let is_beyond = open > ring.end || u64::from(open) > self.max_in_first_wave(now, ring, &lies);
        is_beyond.then(|| format!("opens {open} ranks without the canary's {lacks}"))
    }
}

impl Checkers {
    pub fn on_check_passed(&mut self, machine: u32, rollout: RolloutId) {
        if let Some(model) = self.releases.get_mut(&rollout) {
            model.checked.insert(position(&model.plan.rings, &self.labels[machine as usize].ring));
        }
    }

    /// The ring of the last open rank.
    pub fn open_ring(&self, rollout: RolloutId) -> Option<usize> {
        let model = self.releases.get(&rollout)?;
        Some(model.ring_at(model.open().checked_sub(1)?))
    }

    /// The next ring, if the rollout stands before it and nobody has approved it.
    pub fn unapproved_ring(&self, rollout: RolloutId) -> Option<String> {
        let model = self.releases.get(&rollout)?;
        if model.lacks_canary_approval() && model.rings.last().is_some_and(|last| model.open() > last.start) {
            return Some(CANARY.to_owned());
        }
        let ring = model.ring_entered_by(model.open() + 1).filter(|ring| model.needs_approval(*ring))?;
        Some(model.plan.rings[ring].name.clone())
    }

    /// Ballots are about ranks, so they protect a ring only if its members have the right ones.
    pub(super) fn has_rank_of_other_ring(&self, machine: u32, model: &ReleaseModel) -> bool {
        let ring = model.ring_at(model.required_open(&self.nodes[machine as usize]) - 1);
        ring < model.rings.len() && ring != position(&model.plan.rings, &self.labels[machine as usize].ring)
    }

    pub(super) fn lies(&self, node: &NodeId) -> bool {
        !self.liars.is_empty() && is_liar(&self.nodes, &self.liars, node)
    }
}

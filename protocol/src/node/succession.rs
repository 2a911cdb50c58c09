//! Which release of a component supersedes which. A higher one does so only on the machines that it is for.

use super::Node;
use super::event::Stage;
use super::record::Ending;
use super::rollout::Rollout;
use super::withdrawn::Ruling;
use crate::bounds::SEQUENCE_LEAD_MAX;
use crate::facts::{RolloutId, SignedFact, Statement};
use crate::mutations::swappable;
use crate::trust::audience::{LabelNames, Select, names_in};
use crate::trust::manifest::{Manifest, ReleaseOrder, Requirement};
use crate::trust::names::ComponentName;
use crate::version::AgentVersion;

impl Node {
    /// The order and audience of each of the component's done releases, retired ones too.
    pub(super) fn done_releases<'a>(
        &'a self,
        component: &'a ComponentName,
    ) -> impl Iterator<Item = (ReleaseOrder, &'a Select)> + Clone {
        self.done_releases_for(component, None, |_| true)
    }

    /// With an agent version, it ignores releases that left out such agents. Of the tracked ones it has those that `count`.
    fn done_releases_for<'a>(
        &'a self,
        component: &'a ComponentName,
        agent: Option<AgentVersion>,
        counts: impl Fn(&Rollout) -> bool + Clone + 'a,
    ) -> impl Iterator<Item = (ReleaseOrder, &'a Select)> + Clone {
        let kept = self.rollouts.with_reserves_of(component);
        let kept = kept
            .filter(move |one| one.is_done() && agent.is_none_or(|agent| one.is_for(agent)) && counts(one));
        // A tombstone does not say whom it left out, and the newest done release for each agent version is tracked.
        let retired = self
            .tombstones
            .iter()
            .filter(move |one| agent.is_none() && one.ending == Ending::Done && one.component == *component);
        kept.map(|one| (one.manifest.order, &one.manifest.select))
            .chain(retired.map(|one| (one.order, one.audience())))
    }

    /// The order of the component's newest done release, whomever it is for.
    pub(super) fn done_order(&self, component: &ComponentName) -> Option<ReleaseOrder> {
        self.done_releases(component).map(|(order, _)| order).max()
    }

    /// The order of the newest done release that is for this machine.
    pub(super) fn own_done_order(&self, component: &ComponentName) -> Option<ReleaseOrder> {
        let own = self.done_releases(component).filter(|(_, audience)| self.is_in(audience));
        own.map(|(order, _)| order).max()
    }

    /// By its present labels. A machine that has none is in every audience: it goes by its rank alone.
    pub(super) fn is_in(&self, audience: &Select) -> bool {
        if audience.is_everybody() {
            return true;
        }
        if let Some(labels) = self.guest_labels() {
            return audience.labels.is_empty() && audience.matches(labels);
        }
        let Some((_, census)) = self.trust.newest_census() else { return true };
        census.member(&self.me).is_none_or(|me| audience.includes(census, me))
    }

    /// The audiences of higher done releases, as far as they count for agents of this version.
    fn done_after<'a>(
        &'a self,
        manifest: &'a Manifest,
        needs: AgentVersion,
    ) -> impl Iterator<Item = &'a Select> + Clone {
        self.counted_after(manifest, needs, |_| true)
    }

    fn counted_after<'a>(
        &'a self,
        manifest: &'a Manifest,
        needs: AgentVersion,
        counts: impl Fn(&Rollout) -> bool + Clone + 'a,
    ) -> impl Iterator<Item = &'a Select> + Clone {
        let done =
            self.done_releases_for(&manifest.component, self.has_later_rollouts().then_some(needs), counts);
        done.filter(|(order, _)| order.supersedes(manifest.order)).map(|(_, audience)| audience)
    }

    /// What a release must exceed to be tried here. A stopped release that runs only for want of an older one keeps
    /// no other away.
    pub(super) fn order_reached(&self, name: &ComponentName) -> Option<ReleaseOrder> {
        let active = self.components.get(name)?.installed.active.as_ref()?;
        let rollout = self.rollouts.get(active.rollout);
        if rollout.is_some_and(|rollout| rollout.is_stopped() && rollout.install.stage == Stage::Stuck) {
            return None;
        }
        Some(active.order)
    }

    /// Whether a higher done release is for every machine that could ever be in its audience, or confines the component
    /// to fewer rings.
    pub(super) fn is_replaced(&self, manifest: &Manifest, needs: AgentVersion) -> bool {
        manifest.select.is_covered_by(self.done_after(manifest, needs))
            || self.is_ended_by_confinement(manifest, needs)
    }

    fn is_ended_by_confinement(&self, manifest: &Manifest, needs: AgentVersion) -> bool {
        swappable!(is_ended_by_confinement());
        self.confinements_after(manifest, needs)
            .any(|other| !manifest.select.stays_within(&other.manifest.confines_to))
    }

    /// The higher done releases that confine the component to some rings.
    fn confinements_after<'a>(
        &'a self,
        manifest: &'a Manifest,
        needs: AgentVersion,
    ) -> impl Iterator<Item = &'a Rollout> {
        self.rollouts.with_reserves_of(&manifest.component).filter(move |other| {
            other.manifest.confines()
                && other.manifest.order.supersedes(manifest.order)
                && other.is_done()
                && other.is_for(needs)
        })
    }

    /// Whether it is replaced, and has no other job. A release that confines its component outlasts its successors:
    /// a machine that was off could otherwise bring back what it has ended.
    pub(super) fn is_dispensable(&self, manifest: &Manifest, needs: AgentVersion) -> bool {
        if !self.is_replaced(manifest, needs) {
            return false;
        }
        !manifest.confines()
            || self.confinements_after(manifest, needs).next().is_some()
            || self.done_after(manifest, needs).any(Select::is_everybody)
    }

    /// Whether it is dispensable only because of releases that may yet be recalled.
    pub(super) fn is_reserve(&self, manifest: &Manifest, needs: AgentVersion) -> bool {
        swappable!(is_reserve());
        let mut all = self.rollouts.with_reserves_of(&manifest.component);
        let may_return =
            all.any(|other| other.manifest.order > manifest.order && other.manifest.may_be_recalled());
        if !may_return || !self.is_dispensable(manifest, needs) {
            return false;
        }
        let is_final = |other: &Rollout| !self.is_provisional(other);
        let mut confining = self.confinements_after(manifest, needs).filter(|other| is_final(other));
        !manifest.select.is_covered_by(self.counted_after(manifest, needs, is_final))
            && confining.all(|other| manifest.select.stays_within(&other.manifest.confines_to))
    }

    /// Whether higher done releases are for all members of an unfinished rollout, though not for its whole audience.
    /// It cannot be retired: another node may know that it completed, and then machines that join still need it.
    pub(super) fn has_lost_its_members(&self, rollout: &Rollout) -> bool {
        rollout.ending_by_facts().is_none()
            && self.are_members_in(rollout, self.done_after(&rollout.manifest, rollout.needs))
            && !self.is_dispensable(&rollout.manifest, rollout.needs)
    }

    /// Whether each of the rollout's members is in one of the audiences.
    fn are_members_in<'a>(
        &self,
        rollout: &Rollout,
        audiences: impl Iterator<Item = &'a Select> + Clone,
    ) -> bool {
        let own = &rollout.manifest.select;
        if audiences.clone().any(|audience| audience.covers(own)) {
            return true;
        }
        // Own labels may change, so only those count that the rollout itself asks for.
        let audiences = audiences.filter(|audience| audience.covers_own_labels_of(own));
        audiences.clone().any(|audience| audience.overlaps(own))
            && self
                .labels_of_members(rollout)
                .all(move |labels| audiences.clone().any(|audience| audience.contains(labels)))
    }

    /// Each combination of labels among the rollout's members, once.
    fn labels_of_members<'a>(&'a self, rollout: &'a Rollout) -> impl Iterator<Item = LabelNames<'a>> {
        self.trust.census(rollout.manifest.census).into_iter().flat_map(move |census| {
            let distinct = rollout.member_labels.get_or_init(|| {
                let members = rollout.roster.members.iter().filter_map(|node| census.member(node));
                let mut all: Vec<_> = members.map(|one| [one.zone, one.ring, one.class]).collect();
                all.sort_unstable();
                all.dedup();
                all.into()
            });
            distinct.iter().map(|indexes| names_in(census, *indexes))
        })
    }

    /// Whether a sequence is so far ahead of the newest done one that it must be a mistake or a theft.
    pub(super) fn is_too_far_ahead(&self, component: &ComponentName, order: ReleaseOrder) -> bool {
        let done = self.done_order(component).unwrap_or_default();
        let base = if done.epoch == order.epoch { done.sequence } else { 0 };
        order.sequence > base.saturating_add(SEQUENCE_LEAD_MAX)
    }

    /// Higher releases that can proceed. One that leaves out old agents does not count, because this rollout must
    /// still finish for them.
    fn successors<'a>(&'a self, rollout: &'a Rollout) -> impl Iterator<Item = &'a Rollout> + Clone {
        let manifest = &rollout.manifest;
        self.rollouts.of_component(&manifest.component).filter(move |other| {
            other.is_for(rollout.needs)
                && other.manifest.order.supersedes(manifest.order)
                && !other.is_stopped()
                && other.policy_check.as_ref().is_none_or(|review| review.outside_limits.is_none())
                && !self.is_too_far_ahead(&other.manifest.component, other.manifest.order)
        })
    }

    /// The later releases that can proceed on this machine.
    pub(super) fn successors_here<'a>(&'a self, rollout: &'a Rollout) -> impl Iterator<Item = &'a Rollout> {
        self.successors(rollout).filter(|later| self.is_in(&later.manifest.select))
    }

    /// Whether a later release can proceed on each of its members.
    pub(super) fn superseded(&self, rollout: &Rollout) -> bool {
        self.are_members_in(rollout, self.successors(rollout).map(|later| &later.manifest.select))
    }

    /// Whether it was held for a later release, which was then stopped. Its publisher has given it up, so it must not
    /// resume. One that arrives after that stop was asked for, and a rollback must always be able to finish.
    pub(super) fn is_abandoned(&self, rollout: &Rollout) -> bool {
        if !rollout.timers.was_superseded || !rollout.manifest.weighs_evidence() || self.superseded(rollout) {
            return false;
        }
        let stopped = self.rollouts.of_component(&rollout.manifest.component).filter(|later| {
            later.manifest.order.supersedes(rollout.manifest.order)
                && later.is_stopped()
                && self.ruling(later) != Some(Ruling::Void)
        });
        let all = stopped.chain(self.successors(rollout));
        self.are_members_in(rollout, all.map(|later| &later.manifest.select))
    }

    /// Whether a later release can proceed on this machine.
    pub(super) fn is_superseded_here(&self, rollout: &Rollout) -> bool {
        self.successors_here(rollout).next().is_some()
    }

    /// Whether what the rollout requires of another component is done where its members are.
    ///
    /// The other component may run on other classes or in other zones, so only a ring is waited for as a whole. A
    /// machine that has the component also checks for itself.
    pub(super) fn is_met(&self, rollout: &Rollout, required: &Requirement) -> bool {
        let suffices = |order: ReleaseOrder| order.sequence >= required.min_sequence;
        let kept = self.rollouts.of_component(&required.component).filter(|one| !one.is_stopped());
        let epoch = self.done_order(&required.component).map(|order| order.epoch);
        let is_current = |order: ReleaseOrder| {
            Some(order.epoch) == epoch || kept.clone().any(|one| one.manifest.order == order && one.is_done())
        };
        let done = self.done_releases(&required.component);
        let done =
            done.filter(|(order, _)| suffices(*order) && is_current(*order)).map(|(_, audience)| audience);
        if done.clone().any(|audience| audience.covers(&rollout.manifest.select)) {
            return true;
        }
        let must_wait = |labels: LabelNames<'_>| {
            let is_coming = |one: &Rollout| {
                !one.ended() && suffices(one.manifest.order) && one.manifest.select.contains(labels)
            };
            let is_ring_behind = kept.clone().any(|one| one.manifest.select.reaches_ring_of(labels))
                && !done.clone().any(|audience| audience.reaches_ring_of(labels));
            !done.clone().any(|audience| audience.contains(labels))
                && (is_ring_behind || kept.clone().any(is_coming))
        };
        done.clone().next().is_some() && !self.labels_of_members(rollout).any(must_wait)
    }

    /// The component's other releases with the same order, each with its audience, and whether it is retired.
    pub(super) fn twins<'a>(
        &'a self,
        id: RolloutId,
        manifest: &'a Manifest,
    ) -> impl Iterator<Item = (RolloutId, &'a Select, bool)> {
        let kept = self.rollouts.with_reserves_of(&manifest.component).filter(move |other| {
            other.id != id
                && other.manifest.order == manifest.order
                && self.ruling(other) != Some(Ruling::Void)
        });
        let retired = self.tombstones.iter().filter(move |other| {
            other.rollout != id && other.order == manifest.order && other.component == manifest.component
        });
        kept.map(|other| (other.id, &other.manifest.select, false))
            .chain(retired.map(|other| (other.rollout, other.audience(), true)))
    }

    /// Whether a release that is new here and a known one would stop each other (S8).
    pub fn would_conflict(&self, signed: &SignedFact) -> bool {
        let Ok(fact) = self.reader.fact(self.fleet, signed) else { return false };
        let (id, Statement::Manifest(manifest)) = (RolloutId(fact.id), &fact.statement) else { return false };
        self.rollouts.get(id).is_none()
            && !self.tombstones.contains(id)
            && self.twins(id, manifest).any(|(_, audience, _)| audience.overlaps(&manifest.select))
    }
}

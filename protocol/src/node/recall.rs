//! Recalls a done release that its [watch](super::install) finds worse, and keeps the one before in reserve for that (S29).
//!
//! A recall is a stop that comes late. Machines go back as after any other, and the release before is the fleet's again.

use std::collections::BTreeSet;

use super::Node;
use super::event::{Event, Stage};
use super::outbox::Outbox;
use super::rollout::Rollout;
use super::status::WatchStatus;
use super::withdrawn::Ruling;
use crate::facts::{Ballot, BallotValue, Failure, Statement, StopReason, Vote, VoteState, WatchState};
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::rollout::derived::Stop;
use crate::time::{Span, Time, UnixSeconds};
use crate::trust::manifest::ComponentKind;
use crate::trust::names::ComponentName;
use crate::trust::pin::{Keeps, Pin};

/// What the votes on a release say for its recall.
#[derive(Debug, Default)]
pub(super) struct Recall {
    /// The ranks that have blamed the release, in their trial or since.
    blamed_by: BTreeSet<u32>,
    is_blamed_under_watch: bool,
    latest_pass: Option<UnixSeconds>,
    /// When this node learnt that it is done, or started.
    pub(super) done_at: Option<Time>,
}

impl Recall {
    pub(super) fn record(&mut self, rank: u32, vote: &Vote) {
        let Some(report) = vote.trial else { return };
        self.latest_pass = self.latest_pass.max(report.passed_at);
        if vote.state == VoteState::Failed(Failure::Recovered) {
            self.blamed_by.insert(rank);
            self.is_blamed_under_watch |= report.watch == WatchState::WentBack;
        }
    }
}

impl Rollout {
    /// Whether it was done, whatever has become of it since.
    pub(super) fn has_been_done(&self) -> bool {
        self.derived.open >= self.roster.done()
    }

    /// Whether it, or another part of its bundle, was stopped after it was done.
    pub(super) fn is_recalled(&self) -> bool {
        let is_by_watch = matches!(
            self.derived.stop,
            Some(Stop::Jury(StopReason::Recall | StopReason::Bundle) | Stop::Bundle)
        );
        is_by_watch && self.has_been_done() && self.manifest.may_be_recalled()
    }
}

impl Node {
    /// Whether the component is going back from a release that the fleet had completed. That restores no data (S29).
    pub fn is_undoing_done_release(&self, component: &ComponentName) -> bool {
        let rollout = self.rollouts.switching(component).map(|position| self.rollouts.at(position));
        rollout.is_some_and(|rollout| rollout.install.went_back() || rollout.is_recalled())
    }

    /// Whether a recall could still bring back what this done release has replaced. It depends on signed facts alone and
    /// never turns true again, so that all nodes keep the same releases.
    pub(super) fn is_provisional(&self, rollout: &Rollout) -> bool {
        let manifest = &rollout.manifest;
        if !manifest.may_be_recalled() || self.ruling(rollout) == Some(Ruling::Done) {
            return false;
        }
        let later = self.rollouts.with_reserves_of(&manifest.component);
        let later = later.filter(|other| other.manifest.order > manifest.order && other.has_been_done());
        !manifest.select.is_covered_by(later.map(|other| &other.manifest.select))
    }

    /// Sets aside the releases that are kept only for a recall, and brings back those that one has freed.
    pub(super) fn review_reserves(&mut self, out: &mut impl Outbox) {
        for position in self.rollouts.positions() {
            let rollout = self.rollouts.at(position);
            let is_reserve =
                !rollout.install.is_in_progress() && self.is_reserve(&rollout.manifest, rollout.needs);
            if is_reserve == rollout.is_reserve {
                continue;
            }
            let rollout = self.rollouts.at_mut(position);
            rollout.is_reserve = is_reserve;
            rollout.install.deadline = None;
            if matches!(
                rollout.install.stage,
                Stage::Fetching | Stage::Staging | Stage::Staged | Stage::Freshening
            ) {
                out.cancel(rollout.id);
                rollout.install.stage = Stage::Known;
            }
            self.schedule.mark_changed();
        }
    }

    /// Whether a later release is known for any of its machines. That ends its watch.
    pub(super) fn has_next_release(&self, rollout: &Rollout) -> bool {
        let manifest = &rollout.manifest;
        // The requests that would judge such settings are those of other code.
        if manifest.kind == ComponentKind::Config && self.is_required(rollout) {
            return true;
        }
        let mut all = self.rollouts.of_component(&manifest.component);
        all.any(|other| {
            other.manifest.order > manifest.order && other.manifest.select.overlaps(&manifest.select)
        })
    }

    /// Whether the signed plans, and all that was released since, allow going back from it.
    pub(super) fn may_recall(&self, rollout: &Rollout) -> bool {
        let (earlier, later) = rollout.other_parts();
        let mut parts = earlier.iter().chain(later).map(|part| self.part_of(rollout, part));
        self.may_recall_part(rollout) && parts.all(|part| part.is_some_and(|part| self.may_recall_part(part)))
    }

    fn may_recall_part(&self, rollout: &Rollout) -> bool {
        rollout.manifest.may_be_recalled()
            && !self.has_next_release(rollout)
            && !self.is_required(rollout)
            && self.has_predecessor(rollout)
    }

    /// Whether a release of its environment, outside its bundle, cannot do with the one before.
    fn is_required(&self, rollout: &Rollout) -> bool {
        let manifest = &rollout.manifest;
        let is_in_bundle =
            |other: &Rollout| manifest.bundle.is_some() && other.manifest.bundle == manifest.bundle;
        let others = self.rollouts.iter().filter(|other| {
            !other.is_stopped()
                && !is_in_bundle(other)
                && other.manifest.select.shares_ring_with(&manifest.select)
        });
        others.flat_map(|other| &other.manifest.requires).any(|required| {
            required.component == manifest.component && required.min_sequence >= manifest.order.sequence
        })
    }

    /// Whether a done release would take its place. Data that is bound to a machine must not have moved since that one.
    fn has_predecessor(&self, rollout: &Rollout) -> bool {
        let manifest = &rollout.manifest;
        let earlier = self.rollouts.with_reserves_of(&manifest.component).filter(|other| {
            other.is_done()
                && other.manifest.order < manifest.order
                && other.manifest.select.overlaps(&manifest.select)
        });
        let Some(before) = earlier.max_by_key(|other| other.manifest.order) else { return false };
        let is_bound = rollout.replicas().is_some_and(|replicas| replicas.has_state);
        let is_in_place = || {
            before.roster.count() == rollout.roster.count()
                && before.roster.members.iter().all(|node| rollout.roster.rank(node).is_some())
        };
        !is_bound || is_in_place()
    }

    /// Whether an operator wants this machine to stay on the release, or away from the one before.
    pub(super) fn is_kept_by_pin(&self, rollout: &Rollout, now: Time) -> bool {
        swappable!(is_kept_by_pin());
        let manifest = &rollout.manifest;
        let before = self.way_back_from(rollout).map(|slot| slot.order);
        let keeps = |pin: &Pin| match pin.keeps {
            Keeps::Running => true,
            Keeps::AtMost { order, .. } => order == manifest.order,
            Keeps::Skip { order, .. } => Some(order) == before,
        };
        self.pins.values().any(|pin| {
            pin.component.as_ref().is_none_or(|pinned| *pinned == manifest.component)
                && pin.machines.include(&self.me, self.own_labels().1)
                && self.is_in_force(pin, now)
                && keeps(pin)
        })
    }

    /// How much longer any machine may be watching it, and `extra` more. The votes' times outlast a restart, and cannot
    /// be trusted to end it.
    fn watch_left(&self, rollout: &Rollout, extra: Span, now: Time) -> Span {
        let watch = Span(rollout.manifest.watch_time().0.saturating_add(extra.0));
        let by_own_clock = rollout.recall.done_at.map_or(Span(0), |at| (at + watch).since(now));
        let latest_pass = rollout.recall.latest_pass.map(|at| at.min(rollout.manifest.expires));
        let Some((passed_at, wall)) = latest_pass.zip(self.clocks.corrected(now)) else {
            return by_own_clock;
        };
        let passed = Span::seconds(wall.saturating_sub(passed_at));
        by_own_clock.min(Span(watch.0.saturating_sub(passed.0)))
    }

    pub(super) fn watch_status(&self, rollout: &Rollout, now: Time) -> Option<WatchStatus> {
        let is_watched = rollout.is_done() && rollout.manifest.watch_time() > Span(0);
        (is_watched && !self.has_next_release(rollout)).then(|| WatchStatus {
            left_ms: self.watch_left(rollout, Span(0), now).0,
            rolls_back: self.may_recall(rollout) && self.ruling(rollout).is_none(),
        })
    }

    /// As many machines as would stop the rollout, and never one alone unless no other runs it.
    fn is_blamed_by_enough(&self, rollout: &Rollout) -> bool {
        swappable!(is_blamed_by_enough());
        let roster = &rollout.roster;
        let runs_it = |(rank, node): &(u32, &NodeId)| {
            self.is_member(node) && !roster.is_device(*rank) && !rollout.unstarted.contains(rank)
        };
        let ranks: Vec<u32> = (0..).zip(&roster.members).filter(runs_it).map(|(rank, _)| rank).collect();
        let blamed = ranks.iter().filter(|rank| rollout.recall.blamed_by.contains(rank)).count();
        let share = (ranks.len() * usize::from(rollout.manifest.plan.stop_permille)).div_ceil(1000);
        blamed > 0 && blamed >= share.max(2).min(ranks.len())
    }

    pub(super) fn vote_to_recall(&mut self, now: Time, out: &mut impl Outbox) {
        let is_due = |rollout: &&Rollout| {
            rollout.recall.is_blamed_under_watch
                && rollout.is_juror
                && rollout.is_done()
                && self.has_recovered_for(rollout)
                // A machine that went back in the watch's last minute still needs time for its verdict.
                && self.watch_left(rollout, rollout.manifest.plan.hold_time(), now) > Span(0)
                && self.may_recall(rollout)
                && self.is_blamed_by_enough(rollout)
        };
        let ids: Vec<_> = self.rollouts.iter().filter(is_due).map(|rollout| rollout.id).collect();
        for rollout in ids {
            let reason = StopReason::Recall;
            let ballot = Ballot { rollout, juror: self.me, say: BallotValue::Stop(reason) };
            if self.sign_if_new(Statement::Ballot(ballot), out) {
                out.report(Event::StopBallot { rollout, reason });
            }
        }
    }
}

//! The parts of a [bundle](crate::trust::bundle): their order, and the stop that they share.
//!
//! All parts finish a ring, one after the other, before any enters the next. None is done before all are complete.
//! A [rollback](super::rollbacks) keeps the order, but does not wait for a part that cannot follow.

use super::Node;
use super::event::{Event, Hold, Stage};
use super::outbox::Outbox;
use super::record::Ending;
use super::rollout::Rollout;
use super::tombstones::Tombstone;
use crate::bounds::PART_REVERT_MARGIN;
use crate::facts::{Ballot, BallotValue, Statement, StopReason, VoteState};
use crate::mutations::swappable;
use crate::rollout::derived::Stop;
use crate::time::{Span, Time};
use crate::trust::bundle::Part;

/// How far the other parts are, as this juror sees them.
pub(super) struct BundleProgress(Vec<OtherPart>);

struct OtherPart {
    index: usize,
    is_earlier: bool,
    /// Rings that are complete and cleared; `None` if the part is missing.
    rings: Option<(usize, usize)>,
    /// It has its own timer, so waiting for it is no stall.
    is_live: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Awaited {
    pub(super) part: usize,
    pub(super) is_live: bool,
}

impl BundleProgress {
    fn awaits(&self, is_behind: impl Fn(bool, usize, usize) -> bool) -> Option<Awaited> {
        swappable!(awaits());
        let is_behind = |part: &&OtherPart| {
            part.rings.is_none_or(|(complete, cleared)| is_behind(part.is_earlier, complete, cleared))
        };
        let part = self.0.iter().filter(is_behind).min_by_key(|part| part.is_live)?;
        Some(Awaited { part: part.index, is_live: part.is_live })
    }

    /// Until all have completed the rings before `ring`.
    pub(super) fn awaits_complete(&self, ring: usize) -> Option<Awaited> {
        self.awaits(|_, complete, _| complete < ring)
    }

    /// Until all have cleared the rings before `ring`, and the earlier parts have completed it.
    pub(super) fn awaits_turn(&self, ring: usize) -> Option<Awaited> {
        self.awaits(|is_earlier, complete, cleared| cleared < ring || is_earlier && complete <= ring)
    }
}

impl Rollout {
    /// Whether it waits for more than its turn and its trials.
    fn is_held_up(&self) -> bool {
        let advances = matches!(self.allowed.hold, Hold::None | Hold::WaitingForHealth | Hold::Bundle);
        !advances || self.tally.overdue + self.tally.blocked > 0
    }

    /// The parts before this one, and those after it.
    pub(super) fn other_parts(&self) -> (&[Part], &[Part]) {
        let Some(bundle) = &self.manifest.bundle else { return (&[], &[]) };
        let index = bundle.position(&self.manifest).unwrap_or(0);
        (&bundle.parts[..index], bundle.parts.get(index + 1..).unwrap_or_default())
    }
}

impl Node {
    pub(super) fn part_of(&self, rollout: &Rollout, part: &Part) -> Option<&Rollout> {
        self.rollouts.with_reserves_of(&part.component).find(|other| {
            let manifest = &other.manifest;
            manifest.order == part.order && manifest.bundle == rollout.manifest.bundle
        })
    }

    /// Whether done releases, the part itself or later ones for its machines, make waiting for it needless.
    fn is_part_done(&self, rollout: &Rollout, part: &Part) -> bool {
        let done = self.done_releases(&part.component).filter(|(order, _)| *order >= part.order);
        let mut done = done.map(|(_, audience)| audience);
        if let Some(other) = self.part_of(rollout, part) {
            return other.has_lost_members || other.manifest.select.is_covered_by(done);
        }
        match self.retired_part(rollout, part) {
            Some(retired) => retired.audience().is_covered_by(done),
            // No part is done before all are complete.
            None if rollout.is_done() => done.next().is_some(),
            None => rollout.manifest.select.is_covered_by(done),
        }
    }

    fn retired_part(&self, rollout: &Rollout, part: &Part) -> Option<&Tombstone> {
        let retired = self.tombstones.iter().filter(|one| {
            (&one.component, one.order) == (&part.component, part.order)
                && one.manifest.as_ref().is_none_or(|manifest| manifest.bundle == rollout.manifest.bundle)
        });
        retired.max_by_key(|one| one.ending == Ending::Stopped)
    }

    /// Whether the part of a rollback is one that `rollout` need not wait for.
    fn goes_on_without(&self, rollout: &Rollout, part: &Part, is_earlier: bool) -> bool {
        let Some(other) = self.part_of(rollout, part) else { return false };
        if is_earlier {
            // A part that has begun has overtaken it already.
            self.may_overtake(rollout, other) && (other.is_held_up() || rollout.derived.open > 0)
        } else {
            self.follows_rollback(other)
        }
    }

    pub(super) fn bundle_progress(&self, rollout: &Rollout) -> Option<BundleProgress> {
        let bundle = rollout.manifest.bundle.as_ref()?;
        let own = bundle.position(&rollout.manifest)?;
        let other = |(index, part): (usize, &Part)| {
            let tracked =
                self.part_of(rollout, part).map(|other| (other.rings.complete, other.rings.cleared));
            let mut live =
                self.rollouts.unfinished().filter(|other| other.manifest.component == part.component);
            OtherPart {
                index,
                is_earlier: index < own,
                rings: if self.is_part_done(rollout, part) || self.goes_on_without(rollout, part, index < own)
                {
                    Some((usize::MAX, usize::MAX))
                } else {
                    tracked
                },
                is_live: tracked.is_some() || live.any(|other| other.manifest.order > part.order),
            }
        };
        Some(BundleProgress(
            bundle.parts.iter().enumerate().filter(|(index, _)| *index != own).map(other).collect(),
        ))
    }

    pub(super) fn is_other_part_stopped(&self, rollout: &Rollout) -> bool {
        swappable!(is_other_part_stopped());
        let (earlier, later) = rollout.other_parts();
        earlier.iter().chain(later).any(|part| match self.part_of(rollout, part) {
            Some(other) => other.derived.stop.is_some_and(|stop| stop != Stop::Bundle),
            None => self.retired_part(rollout, part).is_some_and(|one| one.ending == Ending::Stopped),
        })
    }

    /// The part that was stopped may be retired one day, so the others need a stop of their own.
    pub(super) fn vote_to_stop_parts(&mut self, out: &mut impl Outbox) {
        let follows = |rollout: &&Rollout| {
            rollout.derived.stop == Some(Stop::Bundle) && rollout.is_juror && self.has_recovered_for(rollout)
        };
        let ids: Vec<_> = self.rollouts.iter().filter(follows).map(|rollout| rollout.id).collect();
        for rollout in ids {
            let reason = StopReason::Bundle;
            let ballot = Ballot { rollout, juror: self.me, say: BallotValue::Stop(reason) };
            if self.sign_if_new(Statement::Ballot(ballot), out) {
                out.report(Event::StopBallot { rollout, reason });
            }
        }
    }

    /// An earlier part that this machine should run and does not, and whether it cannot come soon.
    pub(super) fn missing_part<'a>(&self, rollout: &'a Rollout, now: Time) -> Option<(&'a Part, bool)> {
        rollout.other_parts().0.iter().find_map(|part| {
            let active = self.components.get(&part.component)?.installed.active.as_ref();
            if active.is_some_and(|slot| slot.order >= part.order) || self.runs_elsewhere(&part.component) {
                return None;
            }
            // A later release that is done stands in for the part, which may be retired.
            let done = self.rollouts.of_component(&part.component).filter(|other| {
                other.is_done() && other.manifest.order >= part.order && self.is_for_me(other)
            });
            let done = done.max_by_key(|other| other.manifest.order);
            let Some(other) = done.or_else(|| self.part_of(rollout, part)) else {
                return (!self.is_part_done(rollout, part)).then_some((part, false));
            };
            let is_stuck = matches!(other.install.stage, Stage::Failed | Stage::Skipped | Stage::Stuck)
                || self.own_pin(other, now).is_some()
                || self.has_refused_part(other)
                || other.manifest.rolls_back && other.install.cannot_revert();
            if (is_stuck || !self.is_open_for_me(other)) && self.may_overtake(rollout, other) {
                return None;
            }
            self.is_for_me(other).then_some((part, is_stuck))
        })
    }

    fn has_refused_part(&self, rollout: &Rollout) -> bool {
        let vote = rollout.vote_of(&self.registers, self.me);
        vote.is_some_and(|vote| matches!(vote.state, VoteState::Skip(_)))
    }

    /// Whether a later part is installed here. Its stage cannot tell at the start, before that part has resumed.
    pub(super) fn has_later_part(&self, rollout: &Rollout) -> bool {
        rollout.other_parts().1.iter().any(|part| {
            let Some(component) = self.components.get(&part.component) else { return false };
            let slots = [&component.installed.trial, &component.installed.active];
            slots.into_iter().flatten().any(|slot| slot.order == part.order)
        })
    }

    /// How long after a stop the later parts need to go back on all machines. `None` while one still runs here.
    pub(super) fn later_parts_time(&self, rollout: &Rollout) -> Option<Span> {
        swappable!(later_parts_time());
        let mut time = Span(0);
        for other in rollout.other_parts().1.iter().filter_map(|part| self.part_of(rollout, part)) {
            let install = &other.install;
            let runs_here = matches!(install.stage, Stage::Healthy | Stage::Confirmed) && !other.is_reserve
                || install.is_in_progress() && !install.cannot_revert();
            if runs_here && other.is_stopped() {
                return None;
            }
            if other.derived.open > 0 {
                time.0 += Span::seconds(other.manifest.plan.revert_spread_s.into()).0 + PART_REVERT_MARGIN.0;
            }
        }
        Some(time)
    }
}

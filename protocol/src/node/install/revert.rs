//! Reverts a release that failed here or was stopped, and decides whether a failure was the release's fault.

use super::judging::Blame;
use super::{Installer, Node};
use crate::bounds::{REMEASURE, REPROBE, REVERT_RETRY, START_RETRY, SWITCH_TIMEOUT};
use crate::digest::Digest;
use crate::facts::health::{Health, HealthReport};
use crate::facts::{Failure, RolloutId, VoteState};
use crate::marks::mark;
use crate::mutations::swappable;
use crate::node::event::{Event, Stage};
use crate::node::input::DriverError;
use crate::node::outbox::Outbox;
use crate::node::record::{Ending, SlotRecord};
use crate::node::rollout::Rollout;
use crate::time::Span;
use crate::trust::manifest::Changes;
use crate::trust::names::ComponentName;

pub(super) const RELEASE_IS_BAD: &str = "the old version is well: the release is bad";
const OLD_FAILS_TOO: &str = "the old version fails too: perhaps not the release's fault";
const OLD_FAILS_AFTER_HOOKS: &str =
    "the old version fails too: perhaps because of the release's migration or hook";

impl<O: Outbox> Installer<'_, O> {
    /// Reverts at once, then votes. `reason` is used if the report has no note.
    pub(super) fn fail(&mut self, report: Option<HealthReport>, reason: &str) {
        if let Some(report) = &report {
            self.state_mut().numbers = report.numbers;
            if report.numbers.restarts > 0 {
                self.note_crash(Span(report.numbers.after_ms.into()));
            }
        }
        let note = report.map(|report| report.note).filter(|note| !note.is_empty());
        let note = note.unwrap_or_else(|| reason.to_owned());
        self.report_failure();
        if self.must_keep() {
            return self.keep_in_spite_of(note);
        }
        self.fail_partners(&note);
        self.revert(true, &note);
        self.state_mut().note = note;
        self.ensure_vote(VoteState::Failed(Failure::Unknown));
    }

    pub(super) fn revert_after_stop(&mut self) {
        self.revert(false, "the rollout was stopped");
    }

    /// Healthy nodes revert in rank order, so that a stop causes no outage. In a bundle the last part goes first.
    pub(super) fn revert_in_turn(&mut self) {
        let now = self.now;
        let rollout = self.rollout();
        if self.stays_in_spite_of_recall() {
            return;
        }
        let spread = Span::seconds(u64::from(rollout.manifest.plan.revert_spread_s));
        let rank = rollout.my_rank.unwrap_or(0);
        let count = rollout.roster.count().max(1);
        let delay = Span(spread.0 / u64::from(count) * u64::from(rank));
        let later_parts = self.node.later_parts_time(rollout);
        let stopped_at = *self.state_mut().stopped_at.get_or_insert(now);
        let Some(turn) = later_parts.map(|time| stopped_at + time + delay) else { return };
        if now < turn {
            mark!(RevertWaitsItsTurn);
            self.state_mut().deadline = Some(turn);
        } else {
            self.revert_after_stop();
        }
    }

    pub(super) fn stays_in_spite_of_recall(&self) -> bool {
        self.rollout().is_recalled() && self.node.is_kept_by_pin(self.rollout(), self.now)
    }

    pub(super) fn revert(&mut self, failed_here: bool, note: &str) {
        let target = self.revert_target();
        let has_own = self.node.replaces_own_software(&self.rollout().manifest);
        let state = self.state_mut();
        let had_passed = matches!(state.stage, Stage::Healthy | Stage::Confirmed);
        if target.is_none() && !has_own && (had_passed || !failed_here) {
            mark!(NothingOlder);
            // Keeping this release running is better than stopping the service.
            return self.enter(Stage::Stuck, None, "nothing older is left to go back to");
        }
        state.failed_here = failed_here;
        state.revert_to = target;
        self.request_revert(note);
    }

    /// A first release that failed in its bake kept running. Unconfirmed, it would hold all that requires it for ever.
    pub(super) fn leave_stuck_if_proven(&mut self) {
        let is_healthy = || self.health_report().is_some_and(|report| report.health == Health::Healthy);
        if self.rollout().is_done() && self.is_active() && is_healthy() {
            self.enter(Stage::Healthy, None, "it is done in the fleet, and healthy here");
        }
    }

    pub(super) fn revert_target(&self) -> Option<SlotRecord> {
        swappable!(revert_target(&self.component()?.installed));
        self.node.way_back_from(self.rollout()).cloned()
    }

    fn request_revert(&mut self, note: &str) {
        let rollout = self.node.rollouts.at(self.position);
        self.out
            .revert(&rollout.manifest.component, rollout.install.revert_to.as_ref().map(|slot| slot.tree));
        self.enter(Stage::Reverting, Some(self.now + SWITCH_TIMEOUT), note);
    }

    pub(super) fn retry_revert(&mut self) {
        if self.state().failed_here {
            self.ensure_vote(VoteState::Failed(Failure::Unknown));
        }
        if self.blocks_successor() || self.blocks_end_of_replica() {
            self.give_up_revert();
        } else if self.state().is_due(self.now) {
            self.request_revert("");
        }
    }

    pub(super) fn handle_reverted(&mut self, tree: Option<Digest>, outcome: Result<(), DriverError>) {
        if tree != self.state().revert_to.as_ref().map(|slot| slot.tree) {
            return;
        }
        if let Err(error) = outcome {
            // Retried every second, but reported once.
            if !std::mem::replace(&mut self.state_mut().old_version_failed, true) {
                self.out
                    .report(Event::Trouble { rollout: self.rollout().id, what: error.words().to_owned() });
            }
            return self.enter(Stage::Reverting, Some(self.now + REVERT_RETRY), error.words());
        }
        self.record_revert();
        match (self.state().failed_here, tree.is_some()) {
            (true, _) if self.rollout().manifest.is_upgrade() => self.blame_upgrade(),
            (true, true) => {
                self.begin_hearing_old();
                let needs_requests = self.has_failed_by_rule() || self.has_complaint();
                let to_outlast = self.begin_outlasting();
                self.begin_reprobe(if needs_requests { REMEASURE } else { REPROBE.max(to_outlast) });
            }
            (true, false) if self.is_agent() => {
                self.conclude(Failure::Recovered, "the installed agent runs again");
            }
            (true, false) if self.node.replaces_own_software(&self.rollout().manifest) => {
                self.conclude(Failure::Recovered, "the machine's own system runs again");
            }
            // Nothing shows whether the release or the machine is at fault.
            (true, false) => self.doubt("there was nothing to go back to"),
            (false, _) => self.enter(Stage::Reverted, None, ""),
        }
    }

    /// No old version is left to compare with, so whatever has come after the first change counts against it.
    fn blame_upgrade(&mut self) {
        if self.state().retrying.has_not_run {
            self.doubt("it could not begin");
        } else {
            self.conclude(Failure::Recovered, "the machine is worse than before");
        }
    }

    /// Makes the revert's target the active slot.
    fn record_revert(&mut self) {
        let id = self.rollout().id;
        let target = self.state().revert_to.clone();
        self.save_slots(|slots| {
            slots.clear_trial();
            if slots.active != target {
                slots.previous = slots.anchor.clone().filter(|anchor| Some(anchor) != target.as_ref());
                if slots.anchor.as_ref().is_some_and(|anchor| anchor.rollout == id) {
                    slots.anchor.clone_from(&target);
                }
                slots.active = target;
            }
        });
    }

    /// Whether the old version does not start while a later release, which may be the fix, waits for its trial.
    fn blocks_successor(&self) -> bool {
        let manifest = &self.rollout().manifest;
        let mut all = self.node.rollouts.of_component(&manifest.component);
        self.state().cannot_revert()
            && all.any(|other| other.manifest.order > manifest.order && self.node.trial_wait(other).is_some())
    }

    /// Whether the old version does not start while its replica waits to end. Without a lease it never will.
    fn blocks_end_of_replica(&self) -> bool {
        self.state().cannot_revert() && self.node.is_replica_ending(&self.rollout().manifest.component)
    }

    /// Ends the trial with nothing running. The old version is retried until something runs.
    fn give_up_revert(&mut self) {
        self.record_revert();
        let retry_at = self.now + START_RETRY;
        if let Some(component) = self.component_mut() {
            component.running_tree = None;
            component.report = None;
            component.restart_at = Some(retry_at);
        }
        if self.state().failed_here {
            self.doubt(OLD_FAILS_TOO);
        } else {
            self.enter(Stage::Reverted, None, "the old version does not start");
        }
    }

    pub(super) fn begin_reprobe(&mut self, timeout: Span) {
        self.enter(Stage::Reprobing, Some(self.now + timeout), "is the old version well?");
    }

    /// Uses the old version as a control: the release is blamed only if that is healthy.
    pub(super) fn watch_reprobe(&mut self) {
        let by_silence = self.is_blamed_for_silence();
        let report = self.component().and_then(|component| component.report.as_ref());
        if self.state().went_back() && self.node.has_next_release(self.rollout()) {
            return self.doubt("the next release has come");
        }
        match self.health_of_old(report) {
            // Whatever kept the old version from starting at first may have hit the release too.
            Health::Healthy if !self.state().old_version_failed => {
                let blame = match self.is_blamed_by_numbers().zip(by_silence) {
                    Some((true, true)) => self.blame_by_requests(),
                    Some(_) => Some(Blame::Elsewhere),
                    None => None,
                };
                match blame {
                    Some(Blame::Release) => {
                        self.conclude(Failure::Recovered, RELEASE_IS_BAD);
                    }
                    Some(Blame::Unclear) => self.doubt("the trouble may have been a passing one"),
                    Some(Blame::Elsewhere) if self.rollout().manifest.changes == Changes::ByHooks => {
                        self.doubt(OLD_FAILS_AFTER_HOOKS);
                    }
                    Some(Blame::Elsewhere) => self.doubt(OLD_FAILS_TOO),
                    None => {
                        self.ensure_vote(VoteState::Failed(Failure::Unknown));
                    }
                }
            }
            Health::Unknown if !self.state().is_due(self.now) => {
                self.ensure_vote(VoteState::Failed(Failure::Unknown));
            }
            _ => self.doubt(OLD_FAILS_TOO),
        }
    }

    fn doubt(&mut self, note: &str) {
        mark!(OldVersionFailsToo);
        self.conclude(Failure::Doubt, note);
    }

    pub(super) fn conclude(&mut self, failure: Failure, note: &str) {
        self.state_mut().failure = failure;
        self.say_if_retry_is_left_to_operator();
        self.enter(Stage::Failed, self.pause_after_failure().map(|pause| self.now + pause), note);
    }
}

impl Node {
    /// The first of the active, previous and anchor slots that is not this release, stopped, or another environment's.
    pub(in crate::node) fn way_back_from(&self, rollout: &Rollout) -> Option<&SlotRecord> {
        let component = self.components.get(&rollout.manifest.component)?;
        let mut others = component.slots().filter(|slot| slot.rollout != rollout.id);
        others.find(|slot| !self.was_stopped(slot.rollout) && !self.is_foreign(slot))
    }

    /// Covers retired rollouts too.
    pub(super) fn was_stopped(&self, id: RolloutId) -> bool {
        self.rollouts.is_stopped(id) || self.tombstones.find(id).is_some_and(|t| t.ending == Ending::Stopped)
    }

    /// A withdrawn release leaves no tombstone to prevent a revert to it, so its slot is dropped.
    pub(in crate::node) fn forget_slot(
        &mut self,
        name: &ComponentName,
        id: RolloutId,
        out: &mut impl Outbox,
    ) {
        let Some(component) = self.components.get_mut(name) else { return };
        if component.installed.previous.take_if(|slot| slot.rollout == id).is_some() {
            self.persist_installed(name, out);
        }
    }
}

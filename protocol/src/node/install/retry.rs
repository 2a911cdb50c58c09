//! When a release that failed here is tried again, and what a machine says while it lacks a done one.
//!
//! Before it is done, only a doubtful failure is retried, as often as votes can count. A done release is what the
//! machine should run, so it is retried for ever. One that may have changed data waits for an operator in either case,
//! unless an outage has clearly been the cause, or it is [supervised](super::supervising).

use super::{Install, Installer, Node};
use crate::backoff::Backoff;
use crate::bounds::{
    ATTEMPTS_MAX, DOUBT_BACKOFF, JUDGE_AGAIN, LAST_TRIAL_BACKOFF, RETRY_PAUSE_DOWN_MAX, RETRY_PAUSE_MAX,
    RETRY_PAUSES_OF_RESTARTS,
};
use crate::digest::Digest;
use crate::facts::health::{Health, NOTE_MAX};
use crate::facts::{BeaconBehind, BehindReason, Failure, VoteState};
use crate::marks::mark;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::node::rollout::Rollout;
use crate::time::{Span, Time};
use crate::trust::manifest::Changes;
use crate::trust::names::{ComponentName, to_note};

/// Since the latest trial began.
#[derive(Debug, Default)]
pub(super) struct Retrying {
    /// The machine has refused the switch before it touched anything.
    pub(super) has_not_run: bool,
    /// The machine has found the data as it was before the switch.
    wrote_nothing: bool,
    pub(super) is_restored: bool,
    is_asked_for: bool,
    /// Since when the old version is as well as it was before.
    recovered_at: Option<Time>,
}

impl Rollout {
    pub(super) fn may_have_changed_data(&self) -> bool {
        let Retrying { has_not_run, wrote_nothing, is_restored, .. } = self.install.retrying;
        if self.manifest.is_upgrade() {
            return !has_not_run;
        }
        match self.manifest.changes {
            Changes::Nothing => false,
            // It is the fleet's version, and its plan has allowed going back to compare.
            _ if has_not_run || self.install.went_back() => false,
            // An operator who restores data has found something wrong with it.
            Changes::ByItself => !wrote_nothing || is_restored,
            // Hooks reach data that the machine cannot look at.
            Changes::ByHooks => true,
        }
    }

    /// Whether it has failed here, and would be tried again if it could not have changed data.
    fn awaits_operator(&self) -> bool {
        let Install { stage, failure, attempt, .. } = self.install;
        let has_retry = self.is_done() || failure == Failure::Doubt && attempt < ATTEMPTS_MAX;
        stage == Stage::Failed
            && has_retry
            && !self.is_stopped()
            && (self.may_have_changed_data() || self.install.stays_back())
    }
}

impl Install {
    /// The end of the pause after a failed fetch, build or trial.
    pub(in crate::node) fn retry_at(&self) -> Option<Time> {
        self.deadline.filter(|_| matches!(self.stage, Stage::Known | Stage::Skipped | Stage::Failed))
    }

    pub(super) fn attempt_in_votes(&self) -> u8 {
        self.attempt.min(ATTEMPTS_MAX)
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// `None` if there is no further trial for now.
    pub(super) fn pause_after_failure(&self) -> Option<Span> {
        let rollout = self.rollout();
        let Install { attempt, failure, .. } = self.state();
        let is_supervised = self.is_supervised();
        if (rollout.may_have_changed_data() || self.state().stays_back()) && !is_supervised {
            return None;
        }
        let is_soon_done =
            rollout.roster.goes_back_at_once && *failure == Failure::Doubt && self.has_trials_left();
        if !rollout.is_done() && !is_soon_done {
            let is_last = self.has_complaint() && *attempt + 1 == ATTEMPTS_MAX;
            let pause = if is_last { LAST_TRIAL_BACKOFF } else { DOUBT_BACKOFF };
            return (*failure == Failure::Doubt && self.has_trials_left()).then_some(pause);
        }
        let (first, longest) = match failure {
            _ if self.node.replaces_own_software(&rollout.manifest) => RETRY_PAUSES_OF_RESTARTS,
            _ if is_supervised => self.pauses_under_supervision(),
            Failure::Recovered => (DOUBT_BACKOFF, RETRY_PAUSE_MAX),
            // Once the outage is over, the bad version serves until the next trial.
            _ if rollout.manifest.rolls_back => (JUDGE_AGAIN, DOUBT_BACKOFF),
            Failure::Doubt | Failure::Unknown => (DOUBT_BACKOFF, RETRY_PAUSE_DOWN_MAX),
        };
        Some(Backoff::new(first, longest).after(attempt.saturating_sub(1).min(16).into()))
    }

    pub(super) fn has_trials_left(&self) -> bool {
        self.state().attempt < ATTEMPTS_MAX
    }

    /// An outage explains the failure only if it has ended without a restore.
    fn may_retry_unasked(&self) -> bool {
        // No other version uses the data between two starts.
        if self.is_supervised() {
            return true;
        }
        !self.rollout().may_have_changed_data() || self.was_outage() && !self.state().retrying.is_restored
    }

    pub(super) fn say_if_retry_is_left_to_operator(&mut self) {
        // A recall may follow, and then nothing tries it again.
        if self.state().stays_back() {
            return;
        }
        let remedy = "it may have changed data, so only `swell component start` tries it again";
        let has_retry =
            self.rollout().is_done() || self.state().failure == Failure::Doubt && self.has_trials_left();
        // A note that is recalled after a restart says so already.
        if has_retry && !self.may_retry_unasked() && !self.state().note.ends_with(remedy) {
            let note = &self.state().note;
            let room = NOTE_MAX - remedy.len() - 2;
            self.state_mut().note = format!("{}; {remedy}", &note[..note.floor_char_boundary(room)]);
        }
    }

    fn is_retry_due(&mut self) -> bool {
        let now = self.now;
        let state = self.state();
        if state.went_back() && !state.retrying.is_asked_for && self.is_second_trial_due() {
            self.keep_past();
            return true;
        }
        let follows_old = self.is_judged_by_old()
            && state.failure == Failure::Doubt
            && self.has_trials_left()
            && self.active_slot().is_some();
        if state.retrying.is_asked_for || !follows_old || self.is_supervised() {
            return state.is_due(now);
        }
        let report = self.component().and_then(|component| component.report.as_ref());
        let is_healthy = report.is_some_and(|report| report.health == Health::Healthy);
        let has_recovered = is_healthy && self.has_old_recovered();
        let recovered_at = has_recovered.then(|| state.retrying.recovered_at.unwrap_or(now));
        self.state_mut().retrying.recovered_at = recovered_at;
        if recovered_at.is_some_and(|at| now >= at + JUDGE_AGAIN) && self.may_retry_unasked() {
            self.keep_past();
            return true;
        }
        if !self.state().is_due(now) {
            return false;
        }
        // There are few trials, and the last one must not be spent on an outage.
        let is_last = self.state().attempt + 1 == ATTEMPTS_MAX;
        let is_futile = self.is_outage_going_on() || is_last && !is_healthy;
        if is_futile && (!self.rollout().is_done() || self.state().went_back()) {
            self.state_mut().deadline = Some(now + JUDGE_AGAIN);
            return false;
        }
        !self.rollout().may_have_changed_data()
    }

    pub(super) fn consider_another_trial(&mut self) {
        // Repeated until the vote is durable.
        self.ensure_vote(VoteState::Failed(self.state().failure));
        if self.is_active() && (self.rollout().manifest.rolls_back || self.is_supervised()) {
            return self.watch_kept();
        }
        self.remind_jurors();
        if !self.state().retrying.is_asked_for && self.awaits_word_of_old() {
            return;
        }
        let now = self.now;
        let is_done = self.rollout().is_done();
        if is_done && self.state().deadline.is_none() {
            self.state_mut().deadline = self.pause_after_failure().map(|pause| now + pause);
        }
        if self.rollout().is_stopped() || !self.is_retry_due() {
            return;
        }
        // The trial would delay the later release, which may be the fix. If that is stopped, this one goes on.
        if (!is_done || self.state().went_back())
            && self.node.is_superseded_here(self.rollout())
            && !self.successor_is_done()
        {
            self.state_mut().deadline = Some(now + DOUBT_BACKOFF);
            return;
        }
        mark!(TriesAgain);
        self.state_mut().attempt = self.state().attempt.saturating_add(1);
        self.enter(Stage::Staged, None, "tries again");
    }
}

impl Node {
    /// The version that [`Input::Retry`](crate::node::Input::Retry) would have tried at once.
    pub fn awaits_retry(&self, name: &ComponentName) -> Option<&str> {
        let paused = self.lacking_of(name).filter(|rollout| rollout.install.retry_at().is_some());
        Some(&paused.or_else(|| self.left_to_operator(name))?.manifest.version)
    }

    /// Not while the old version is down, since an operator who starts that has asked for nothing else.
    fn left_to_operator(&self, name: &ComponentName) -> Option<&Rollout> {
        let component = self.components.get(name)?;
        let active = component.installed.active.as_ref();
        let is_healthy = component.report.as_ref().is_some_and(|report| report.health == Health::Healthy);
        let later = self.rollouts.of_component(name).filter(|rollout| {
            rollout.awaits_operator()
                && active.is_none_or(|slot| is_healthy && slot.order < rollout.manifest.order)
        });
        later.max_by_key(|rollout| rollout.manifest.order)
    }

    pub(in crate::node) fn handle_restored(&mut self, name: &ComponentName) {
        for rollout in self.rollouts.iter_mut().filter(|rollout| rollout.manifest.component == *name) {
            rollout.install.retrying.is_restored = true;
            if rollout.awaits_operator() {
                rollout.install.deadline = None;
            }
        }
    }

    pub(in crate::node) fn handle_wrote_nothing(&mut self, name: &ComponentName, tree: Digest) {
        for rollout in self.rollouts.iter_mut().filter(|rollout| rollout.manifest.component == *name) {
            if rollout.manifest.tree == tree && rollout.install.stage == Stage::Reverting {
                rollout.install.retrying.wrote_nothing = true;
            }
        }
    }

    /// Also for the components that it needs, which may be what fails.
    pub(in crate::node) fn retry_now(&mut self, name: &ComponentName, now: Time) {
        let asked = self.left_to_operator(name).map(|rollout| rollout.id);
        if let Some(rollout) = asked.and_then(|id| self.rollouts.get_mut(id)) {
            rollout.install.retrying.is_asked_for = true;
            rollout.install.deadline = Some(now);
        }
        let uses = self.lacking_of(name).map(|rollout| rollout.manifest.uses.clone()).unwrap_or_default();
        self.end_pauses(now, |rollout| {
            rollout.manifest.component == *name || uses.contains(&rollout.manifest.component)
        });
    }

    /// Of done releases that this machine lacks.
    pub(super) fn end_pauses(&mut self, now: Time, is_meant: impl Fn(&Rollout) -> bool) {
        let paused =
            self.lacking().filter(|rollout| rollout.install.retry_at().is_some() && is_meant(rollout));
        for id in paused.map(|rollout| rollout.id).collect::<Vec<_>>() {
            self.rollouts.get_mut(id).into_iter().for_each(|rollout| rollout.install.deadline = Some(now));
        }
    }

    pub(in crate::node) fn why_lacking(&self, rollout: &Rollout, now: Time) -> BeaconBehind {
        let install = &rollout.install;
        let awaited = || {
            let part = self.missing_part(rollout, now).map(|(part, _)| &part.component);
            let trial = || self.rollouts.get(*self.trial_wait(rollout)?.rollouts.first()?);
            let required = || self.unconfirmed_requirement(rollout, now);
            let other = || self.awaited_settings(rollout, now).or_else(trial);
            part.or_else(required).or_else(|| Some(&other()?.manifest.component))
        };
        let (reason, note) = match (install.stage, &install.last_error) {
            (Stage::Failed | Stage::Reverting | Stage::Reprobing, _) => {
                (BehindReason::Failed, &install.note[..])
            }
            _ if install.is_in_progress() => (BehindReason::UnderWay, ""),
            (_, Some(error)) => (BehindReason::Blocked, &error[..]),
            _ if self.own_pin(rollout, now).is_some() => (BehindReason::Pinned, ""),
            _ if self.is_outside_own_window(rollout, now) => (BehindReason::Window, ""),
            _ => match awaited() {
                Some(other) => (BehindReason::Waiting, other.as_str()),
                None if self.busy_time_left(rollout, now).is_some() => {
                    (BehindReason::Waiting, "the machine to be no longer busy")
                }
                None if self.is_device() && !self.is_open_for_me(rollout) => {
                    (BehindReason::Waiting, "its turn among the devices")
                }
                None if install.lease_refused.is_some() => {
                    (BehindReason::Waiting, "a place in the plan's budget")
                }
                None => (BehindReason::UnderWay, ""),
            },
        };
        BeaconBehind { rollout: rollout.id, reason, note: to_note(note) }
    }
}

//! When a release that failed here is tried again, and what a machine says while it lacks a done one.
//!
//! Before it is done, only a doubtful failure is retried, as often as votes can count. A done release is what the
//! machine should run, so it is retried for ever.

use super::{Install, Installer, Node};
use crate::bounds::{
    ATTEMPTS_MAX, DOUBT_BACKOFF, RETRY_PAUSE_DOWN_MAX, RETRY_PAUSE_MAX, RETRY_PAUSES_OF_RESTARTS,
};
use crate::facts::{BeaconBehind, BehindReason, Failure, VoteState};
use crate::marks::mark;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::node::rollout::Rollout;
use crate::time::{Span, Time};
use crate::trust::names::{ComponentName, to_note};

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
        let (rollout, Install { attempt, failure, .. }) = (self.rollout(), self.state());
        if !rollout.is_done() {
            return (*failure == Failure::Doubt && *attempt < ATTEMPTS_MAX).then_some(DOUBT_BACKOFF);
        }
        let (first, longest) = match failure {
            _ if self.node.replaces_own_software(&rollout.manifest) => RETRY_PAUSES_OF_RESTARTS,
            Failure::Recovered => (DOUBT_BACKOFF, RETRY_PAUSE_MAX),
            Failure::Doubt | Failure::Unknown => (DOUBT_BACKOFF, RETRY_PAUSE_DOWN_MAX),
        };
        Some(first.times(1 << attempt.saturating_sub(1).min(16)).min(longest))
    }

    pub(super) fn consider_another_trial(&mut self) {
        // Repeated until the vote is durable.
        self.ensure_vote(VoteState::Failed(self.state().failure));
        let (now, is_done) = (self.now, self.rollout().is_done());
        if is_done && self.state().deadline.is_none() {
            self.state_mut().deadline = self.pause_after_failure().map(|pause| now + pause);
        }
        if !self.state().is_due(now) || self.rollout().is_stopped() {
            return;
        }
        // The trial would delay the later release, which may be the fix. If that is stopped, this one goes on.
        if !is_done && self.node.is_superseded_here(self.rollout()) && !self.successor_is_done() {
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
        let rollout = self.lacking_of(name).filter(|rollout| rollout.install.retry_at().is_some())?;
        Some(&rollout.manifest.version)
    }

    /// Also for the components that it needs, which may be what fails.
    pub(in crate::node) fn retry_now(&mut self, name: &ComponentName, now: Time) {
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

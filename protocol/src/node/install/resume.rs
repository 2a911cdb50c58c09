//! Restarts components when the agent starts, and continues or reverts interrupted trials.

use super::{Installer, Node};
use crate::bounds::{REPROBE, START_RETRY, TRIAL_BOOTS_MAX, UPGRADE_BOOTS_EXTRA};
use crate::digest::Digest;
use crate::facts::{Failure, Vote, VoteState};
use crate::marks::mark;
use crate::mutations::swappable;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::node::record::SlotRecord;
use crate::node::writes::AfterWrite;
use crate::time::Time;
use crate::trust::names::ComponentName;

impl Node {
    pub(in crate::node) fn resume_components(&mut self, now: Time, out: &mut impl Outbox) {
        self.rederive_stale(now, out);
        for position in self.rollouts.positions() {
            self.installer(position, now, out).restore_failure();
        }
        self.evict_foreign(now, out);
        self.update_placement(now, out);
        for name in self.components.keys().cloned().collect::<Vec<_>>() {
            if !self.defers_resume(&name, now) {
                self.resume(&name, now, out);
            }
        }
    }

    pub(in crate::node) fn resume(&mut self, name: &ComponentName, now: Time, out: &mut impl Outbox) {
        let Some(component) = self.components.get_mut(name) else { return };
        let slots = component.installed.clone();
        let trial = slots.trial.as_ref().filter(|_| slots.trial_boots > 0);
        let Some(slot) = trial.or(slots.active.as_ref()) else { return };
        match self.rollouts.position(slot.rollout) {
            Some(position) if trial.is_some() => {
                self.installer(position, now, out).resume_trial(slots.attempts, slots.trial_boots);
            }
            Some(position) => self.installer(position, now, out).resume_active(name, slot.tree),
            None if trial.is_some() => {
                component.installed.clear_trial();
                self.persist_installed(name, out);
                out.revert(name, slots.active.map(|slot| slot.tree));
            }
            None => out.activate(name, slot.tree),
        }
    }

    /// Retries installed versions that failed to start.
    pub(in crate::node) fn restart_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        for (name, component) in self.components.iter_mut() {
            if component.restart_at.is_some_and(|at| at <= now) {
                component.restart_at = None;
                let Some(active) =
                    component.installed.active.as_ref().filter(|_| component.running_tree.is_none())
                else {
                    continue;
                };
                // It would displace a new version that is just starting.
                if self.rollouts.trials_of(name).next().is_some() {
                    component.restart_at = Some(now + START_RETRY);
                } else {
                    out.activate(name, active.tree);
                }
            }
        }
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// A release that failed here before the restart is not tried as if it were new.
    fn restore_failure(&mut self) {
        let Some(&Vote { attempt, state, trial, .. }) = self.my_vote() else { return };
        self.state_mut().attempt = attempt;
        self.state_mut().report = trial.unwrap_or_default();
        let (VoteState::Failed(failure), true) = (state, self.voted_failed()) else { return };
        mark!(FailureRecalled);
        self.state_mut().note = self.my_vote().map(|vote| vote.note.clone()).unwrap_or_default();
        if let Some(component) = self.component().filter(|_| self.rollout().is_done()) {
            // Votes count only the first trials, and the pauses must go on growing.
            self.state_mut().attempt = attempt.max(component.installed.attempts);
        }
        self.state_mut().failed_here = true;
        if failure == Failure::Unknown && self.active_slot().is_some() && !self.is_active() {
            // The old version has yet to start.
            self.begin_reprobe(REPROBE.times(2));
        } else {
            self.conclude(failure, "failed before the agent ended");
        }
    }

    /// A vote of failure may outrank those of a retry, so the slots say whether one has begun or passed since.
    fn voted_failed(&self) -> bool {
        let is_this =
            |slot: &Option<SlotRecord>| slot.as_ref().is_some_and(|slot| slot.rollout == self.rollout().id);
        let is_outdated = |vote: &Vote| {
            self.component().map(|component| &component.installed).is_some_and(|slots| {
                // The anchor changes only once a machine that goes back under watch has arrived.
                let is_going_back = self.state().went_back()
                    && slots.attempts <= vote.attempt
                    && !self.node.has_next_release(self.rollout());
                is_this(&slots.anchor) && !is_going_back
                    || is_this(&slots.trial) && slots.attempts > vote.attempt && self.rollout().is_done()
            })
        };
        self.my_vote().is_some_and(|vote| matches!(vote.state, VoteState::Failed(_)) && !is_outdated(vote))
    }

    fn resume_active(&mut self, name: &ComponentName, tree: Digest) {
        if self.voted_failed() && self.may_keep() {
            self.out.activate(name, tree);
        } else if self.voted_failed() {
            self.revert(true, "it had failed before the agent ended");
        } else if self.node.was_stopped(self.rollout().id)
            && !self.node.has_later_part(self.rollout())
            && !self.stays_in_spite_of_recall()
        {
            // It is down anyway, so it need not wait for other machines. With nothing older, running it beats an outage.
            self.revert_after_stop();
            if self.state().stage == Stage::Stuck {
                self.out.activate(name, tree);
            }
        } else {
            if self.my_vote().is_some_and(|vote| vote.state != VoteState::Healthy) {
                // It has passed, and no vote says after what trial, or when.
                self.state_mut().report.is_brief = self.rollout().manifest.plan.later.is_some();
                self.begin_watch();
            }
            self.out.activate(name, tree);
            self.state_mut().is_resumed = true;
            self.enter(Stage::Healthy, None, "runs since before the agent started");
        }
    }

    fn resume_trial(&mut self, attempt: u8, boots: u8) {
        self.state_mut().attempt = attempt.max(1);
        if self.rollout().is_stopped() {
            mark!(StopFoundInResume);
            return self.revert_after_stop();
        }
        let restarts = self.node.replaces_own_software(&self.rollout().manifest);
        if let Some(vote) = self.my_vote().filter(|_| restarts && self.voted_failed()) {
            // Reverting the agent or the kernel restarts the agent, which must not replace the reason.
            return self.fail(None, &vote.note.clone());
        }
        let expected = if self.rollout().manifest.is_upgrade() { UPGRADE_BOOTS_EXTRA } else { 0 };
        if self.voted_failed() || too_many_boots(boots.saturating_sub(expected)) {
            mark!(TrialGivenUp if !self.voted_failed());
            return self.fail(None, "the agent ended too often inside the trial");
        }
        mark!(TrialResumed);
        let switch = AfterWrite::Switch(self.rollout().id);
        self.save_slots_then(switch, |slots| slots.trial_boots = boots.saturating_add(1));
        let reboots = self.rollout().manifest.reboots();
        self.await_switch(if reboots { "the machine is back" } else { "the agent ended inside the trial" });
    }
}

fn too_many_boots(boots: u8) -> bool {
    swappable!(too_many_boots());
    boots > TRIAL_BOOTS_MAX
}

//! From the switch to confirmed: activates the release, watches its trial and bake, and makes it the anchor.

use super::{Installer, Node};
use crate::bounds::{ANNOUNCE_EVERY, START_RETRY, SWITCH_TIMEOUT, VERDICT_EXTENSION_MIN};
use crate::digest::Digest;
use crate::facts::health::{Health, HealthNumbers, HealthReport};
use crate::facts::{Vote, VoteState};
use crate::marks::mark;
use crate::mutations::swappable;
use crate::node::event::{Event, Stage};
use crate::node::input::DriverError;
use crate::node::outbox::Outbox;
use crate::node::record::Installed;
use crate::node::writes::AfterWrite;
use crate::time::{Span, Time};
use crate::trust::names::ComponentName;

impl<O: Outbox> Installer<'_, O> {
    /// Persists the trial before activating, so that boots are counted even if the release crashes the machine.
    pub(super) fn switch(&mut self) {
        swappable!(switch(self));
        self.remember_callers();
        if self.save_slots_then(AfterWrite::Switch(self.rollout().id), |slots| slots.trial_boots = 1) {
            return self.await_switch("enough jurors know");
        }
        if let Some(component) = self.component_mut() {
            component.installed.trial_boots = 0;
        }
        self.enter(Stage::Announcing, Some(self.now + ANNOUNCE_EVERY), "the disk is behind");
    }

    pub(crate) fn await_switch(&mut self, note: &str) {
        self.enter(Stage::Activating, Some(self.now + SWITCH_TIMEOUT), note);
    }

    /// Called once the trial is durable. A stop or pause that arrived meanwhile takes precedence (S5).
    pub(crate) fn activate(&mut self) {
        if self.state().stage != Stage::Activating {
            return;
        }
        let Some(component) = self.component_mut() else { return };
        component.report = None;
        if component.installed.trial_boots == 1 && !self.may_still_switch() {
            return self.abandon_trial();
        }
        let rollout = self.node.rollouts.at(self.position);
        if rollout.stop_blocks_switch() {
            return self.revert_after_stop();
        }
        self.out.activate(&rollout.manifest.component, rollout.manifest.tree);
        self.await_switch("");
    }

    fn begin_trial(&mut self) {
        let ends = self.now + self.rollout().manifest.plan.trial_time();
        let state = self.state_mut();
        state.trial_ends = Some(ends);
        state.verdict_by = None;
        state.acknowledged.clear();
        self.begin_judging();
        self.begin_report();
        let brief_ends = self.brief_trial_time().map(|time| self.now + time);
        self.enter(Stage::Trial, Some(brief_ends.unwrap_or(ends)), "");
    }

    /// The latest health report, if it is about this release.
    pub(super) fn health_report(&self) -> Option<HealthReport> {
        self.component().filter(|c| c.running_tree == Some(self.rollout().manifest.tree))?.report.clone()
    }

    fn trial_is_over(&self) -> bool {
        swappable!(trial_is_over());
        self.state().trial_ends.is_some_and(|at| at <= self.now)
    }

    pub(super) fn watch_trial(&mut self) {
        if self.rollout().is_stopped() {
            mark!(StopInTrial);
            return self.revert_after_stop();
        }
        if let Some(report) = self.health_report().filter(|report| report.numbers == HealthNumbers::UNSTARTED)
        {
            return self.pass(report);
        }
        if self.is_supervised() {
            return self.await_first_verdict();
        }
        if self.fail_by_rule() {
            return;
        }
        let is_failing = self.health_report().is_some_and(|report| report.health == Health::Unhealthy);
        if !is_failing && self.revert_target().is_some() && self.node.must_make_way(self.rollout(), self.now)
        {
            return self.revert(false, "makes way for a critical release");
        }
        self.vote_that_it_runs();
        if self.state().is_due(self.now) && !self.trial_is_over() {
            // A brief trial that cannot pass yet has the time of a full one.
            self.state_mut().deadline = self.state().trial_ends;
        }
        if !is_failing && self.holds_trial_open() {
            return;
        }
        match self.health_report() {
            Some(report) if report.health == Health::Unhealthy => self.fail(Some(report), ""),
            Some(report) if report.health == Health::Healthy && self.has_shown_enough() => self.pass(report),
            report => self.wait_for_verdict(report),
        }
    }

    fn has_shown_enough(&self) -> bool {
        self.has_served_enough() || self.trial_is_over() || self.has_passed_brief_trial()
    }

    /// No data is never a pass, so the trial is extended once, and then fails.
    pub(super) fn wait_for_verdict(&mut self, report: Option<HealthReport>) {
        if !self.trial_is_over() {
            return;
        }
        // The extension counts from now, as the machine may have been suspended.
        let is_failing = report.as_ref().is_some_and(|report| report.numbers.failed_in_a_row > 0);
        let least = if is_failing { VERDICT_EXTENSION_MIN } else { Span(0) };
        let extended = self.now + self.rollout().manifest.plan.trial_time().max(least);
        let deadline = *self.state_mut().verdict_by.get_or_insert(extended);
        if self.now >= deadline {
            self.fail(report, "the probes gave no verdict in twice the trial time");
        } else {
            self.enter(Stage::Trial, Some(deadline), "");
        }
    }

    pub(super) fn make_trial_active(&mut self) {
        self.save_slots(|slots| {
            if let Some(passed) = slots.trial.take() {
                slots.previous = slots.active.replace(passed);
            }
            slots.trial_boots = 0;
        });
    }

    pub(super) fn pass(&mut self, report: HealthReport) {
        if !self.has_checked_in_on_trial() {
            return;
        }
        self.make_trial_active();
        self.begin_watch();
        let state = self.state_mut();
        state.numbers = report.numbers;
        state.note = report.note;
        state.healthy_since = None;
        let why = if self.is_supervised() {
            "it is done in the fleet, and healthy here"
        } else {
            "passed its trial"
        };
        self.enter(Stage::Healthy, None, why);
        self.retry_its_users();
    }

    /// This release may be what they lacked.
    pub(super) fn retry_its_users(&mut self) {
        let name = self.rollout().manifest.component.clone();
        self.node.end_pauses(self.now, |other| other.manifest.uses.contains(&name));
    }

    pub(super) fn watch_healthy(&mut self) {
        let rollout = self.rollout();
        let done = rollout.is_done();
        let stopped = rollout.is_stopped();
        if !self.is_active() {
            // A later release replaced it here, so there is nothing to revert or confirm.
            mark!(TakenOver if !done && !stopped);
            self.state_mut().judging.take_if(|_| done || stopped);
            let stage = if stopped { Stage::Reverted } else { Stage::Confirmed };
            if stopped || (done && self.ensure_vote(VoteState::Healthy)) {
                self.enter(stage, None, "a later release runs here");
            }
            return;
        }
        if self.node.rollouts.trials_of(&rollout.manifest.component).next().is_some() {
            // The probes now reflect the switch to another release.
            return;
        }
        if stopped {
            return self.revert_in_turn();
        }
        if !self.ensure_vote(VoteState::Healthy) {
            return;
        }
        if self.state().stage == Stage::Confirmed {
            return self.keep_watch();
        }
        if done && !self.bakes_on_device() {
            return self.confirm();
        }
        // A rollback may wait long for other machines, and a later outage is no reason to undo it.
        if self.rollout().roster.goes_back_at_once || self.must_keep() {
            return self.vote_when_baked();
        }
        if let Some(report) = self.health_report().filter(|report| report.health == Health::Unhealthy) {
            mark!(FailsInBake);
            return self.fail(Some(report), "");
        }
        if self.state().is_resumed {
            self.resume_judging();
        }
        if !self.fail_by_rule() {
            self.vote_when_baked();
            self.check_if_asked();
            self.complete_brief_trial();
            self.vote_on_changed_report();
        }
    }

    /// For jurors that start later and missed the bake. In a large fleet all jurors wait for it.
    fn vote_when_baked(&mut self) {
        if self.node.is_device() {
            return self.bake_on_device();
        }
        let rollout = self.rollout();
        let is_awaited = rollout.roster.is_large && rollout.manifest.plan.bake_s > 0;
        if rollout.only_jury_counts() && !is_awaited {
            return;
        }
        let now = self.now;
        let bake = self.bake_time();
        let baked_at = *self.state_mut().healthy_since.get_or_insert(now) + bake;
        if now >= baked_at {
            self.ensure_vote_with(VoteState::Healthy, Vote::baked_beat(self.rollout().panel.is_some()));
        } else {
            self.state_mut().deadline = Some(baked_at);
        }
    }

    /// The version that ran here before may have been on the canary alone. A recall must return to the fleet's.
    fn keep_anchor_for_recall(&mut self) {
        let previous = self.component().and_then(|component| component.installed.previous.as_ref());
        let previous = previous.and_then(|slot| self.node.rollouts.get(slot.rollout));
        if self.rollout().manifest.may_be_recalled() && previous.is_some_and(|one| !one.has_been_done()) {
            self.save_slots(|slots| {
                if slots.anchor.is_some() && slots.anchor != slots.active {
                    slots.previous = slots.anchor.clone();
                }
            });
        }
    }

    fn confirm(&mut self) {
        self.keep_anchor_for_recall();
        let name = &self.node.rollouts.at(self.position).manifest.component;
        if let (Some(component), Some(active)) = (self.component(), self.active_slot()) {
            let tree = active.tree;
            let keep = self.trees_to_keep(&component.installed);
            self.out.confirm(name, tree, &keep);
        }
        self.save_slots(|slots| slots.anchor = slots.active.clone());
        if !self.state().report.watch.is_watching() {
            self.state_mut().judging = None;
        }
        self.enter(Stage::Confirmed, None, "done fleet-wide");
        if self.rollout().is_imported {
            self.node.pass_on_imported(self.now, self.out);
        }
    }

    fn trees_to_keep(&self, slots: &Installed) -> Vec<Digest> {
        swappable!(trees_to_keep());
        let installed = [&slots.active, &slots.previous].into_iter().flatten().map(|slot| slot.tree);
        // Trees of later releases may be staged already.
        let known = self.node.rollouts.of_component(&self.rollout().manifest.component);
        installed.chain(known.map(|rollout| rollout.manifest.tree)).collect()
    }
}

impl Node {
    pub(in crate::node) fn handle_activated(
        &mut self,
        now: Time,
        name: &ComponentName,
        tree: Option<Digest>,
        outcome: Result<(), DriverError>,
        out: &mut impl Outbox,
    ) {
        if self.is_evicting(name) {
            // Any other answer is to a switch that the eviction has overtaken.
            if tree.is_none() {
                self.handle_evicted(name, outcome.is_ok(), now, out);
            }
            return;
        }
        if tree.is_none() && self.handle_replica_ended(now, name, outcome.is_ok(), out) {
            return;
        }
        let position = self.rollouts.switching(name);
        let rollout = position.map(|position| self.rollouts.at(position));
        let is_revert = rollout.is_some_and(|rollout| rollout.install.stage == Stage::Reverting);
        let is_trial = rollout.is_some_and(|rollout| tree == Some(rollout.manifest.tree));
        if outcome.is_ok() {
            self.record_running(now, name, tree, is_revert, out);
        }
        match (position.map(|position| self.installer(position, now, out)), outcome) {
            (Some(mut installer), outcome) if is_revert => installer.handle_reverted(tree, outcome),
            (Some(mut installer), Ok(())) if is_trial => installer.begin_trial(),
            (Some(mut installer), Err(error)) if is_trial => {
                installer.state_mut().retrying.has_not_run = matches!(error, DriverError::Refused(_));
                if !installer.state().retrying.has_not_run {
                    installer.note_crash(Span(0));
                }
                installer.fail(None, error.words());
            }
            (_, Err(error)) => self.schedule_restart(name, &error, now, out),
            (_, Ok(())) => {}
        }
    }

    pub(in crate::node) fn extend_switch(&mut self, name: &ComponentName, now: Time, out: &mut impl Outbox) {
        if let Some(position) = self.rollouts.switching(name) {
            self.installer(position, now, out).state_mut().deadline = Some(now + SWITCH_TIMEOUT);
        }
    }

    fn record_running(
        &mut self,
        now: Time,
        name: &ComponentName,
        tree: Option<Digest>,
        revert: bool,
        out: &mut impl Outbox,
    ) {
        let Some(component) = self.components.get_mut(name) else { return };
        if let Some(measured) = component.measured.as_mut().filter(|_| component.running_tree != tree) {
            measured.switch(component.running_tree, tree, now);
        }
        component.running_tree = tree;
        component.report = None;
        let Some(tree) = tree else { return };
        if let Some(slot) = component.running() {
            out.probe(name, tree, &slot.probes);
        }
        out.report(Event::Switched { component: name.clone(), tree, revert });
        self.recall_before(name);
    }

    fn schedule_restart(
        &mut self,
        name: &ComponentName,
        error: &DriverError,
        now: Time,
        out: &mut impl Outbox,
    ) {
        let Some(component) = self.components.get_mut(name) else { return };
        component.restart_at = Some(now + START_RETRY);
        if let Some(slot) = &component.installed.active {
            out.report(Event::Trouble { rollout: slot.rollout, what: error.words().to_owned() });
        }
    }

    pub(in crate::node) fn handle_probed(
        &mut self,
        now: Time,
        name: &ComponentName,
        tree: Digest,
        report: &HealthReport,
        out: &mut impl Outbox,
    ) {
        let Some(component) = self.components.get_mut(name) else { return };
        if component.running_tree != Some(tree) {
            return;
        }
        let note = crate::trust::names::to_note(&report.note);
        let changed = component.report.as_ref().is_none_or(|before| before.health != report.health);
        let report = HealthReport { note, ..report.clone() };
        let before = component.report.replace(report.clone());
        let has_crashed = before.is_some_and(|before| report.numbers.restarts > before.numbers.restarts);
        if changed || has_crashed {
            self.rollouts
                .iter_mut()
                .for_each(|rollout| rollout.hear_probe(name, tree, report.health, has_crashed, now));
            self.schedule.mark_changed();
        }
        if changed {
            out.report(Event::Health { component: name.clone(), report });
        }
    }
}

//! S29: who may go back from a done release, and when jurors may recall it.

use groundswell_protocol::bounds::ATTEMPTS_MAX;
use groundswell_protocol::facts::{Failure, RolloutId, Vote, VoteState, WatchState};
use groundswell_protocol::node::event::Stage;

use super::release::ReleaseModel;
use super::{Checkers, Property};
use crate::time::Moment;

/// After a restart the watch is timed by wall clocks, which are read in whole seconds.
const TOLERANCE_MILLISECONDS: u64 = 5_000;

/// What has become of one release with a watch on one machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct MachineWatch {
    first_pass: Option<Moment>,
    is_confirmed: bool,
    /// It has gone back under watch, and has not passed a trial since.
    pub went_back: bool,
    /// It has blamed the release after going back.
    pub has_blamed: bool,
    /// Its latest vote has an alarm.
    pub has_alarm: bool,
    /// Its votes can count no further trial.
    pub has_spent_trials: bool,
}

impl ReleaseModel {
    fn watch_milliseconds(&self) -> u64 {
        self.plan.watch.map_or(0, |watch| u64::from(watch.for_s) * 1000 + TOLERANCE_MILLISECONDS)
    }
}

impl Checkers {
    pub fn watch_of(&self, machine: u32, rollout: RolloutId) -> MachineWatch {
        self.watches.get(&(rollout, machine)).copied().unwrap_or_default()
    }

    pub fn is_recalled(&self, rollout: RolloutId) -> bool {
        self.releases.get(&rollout).is_some_and(|model| model.is_recalled)
    }

    /// Whether the machine may have lost what it knew of its watch.
    pub fn has_lost_disk(&self, machine: u32) -> bool {
        self.lost_disks.contains_key(&machine)
    }

    pub(super) fn note_watch_in_vote(&mut self, machine: u32, vote: &Vote) {
        let Some(report) = vote.trial else { return };
        let watch = self.watches.entry((vote.rollout, machine)).or_default();
        watch.has_alarm = report.watch == WatchState::Alarm;
        watch.has_spent_trials |= vote.attempt >= ATTEMPTS_MAX;
        watch.has_blamed |= watch.went_back && vote.state == VoteState::Failed(Failure::Recovered);
    }

    pub(super) fn follow_watch(&mut self, now: Moment, machine: u32, id: RolloutId, step: (Stage, Stage)) {
        if self.releases.get(&id).is_none_or(|model| model.plan.watch.is_none()) {
            return;
        }
        let is_stopped = self.node_rollout(now, machine, id).stopped;
        let watch = self.watches.entry((id, machine)).or_default();
        match step {
            (Stage::Trial, Stage::Healthy) => {
                watch.first_pass.get_or_insert(now);
                watch.went_back = false;
            }
            (_, Stage::Confirmed) => watch.is_confirmed = true,
            // Only a machine that has lost its disk tries again what it has confirmed.
            (_, Stage::Trial) => watch.is_confirmed = false,
            (_, Stage::Reverting) if watch.is_confirmed => {
                watch.is_confirmed = false;
                watch.went_back = !is_stopped;
                let fault = self.goes_back_wrongly(now, machine, id, is_stopped);
                if let Some(what) = fault.filter(|_| !self.liars.contains(&machine)) {
                    let what = format!("goes back from a done release {what}");
                    self.record_violation(now, Property::S29, Some(machine), what);
                }
            }
            _ => {}
        }
    }

    fn goes_back_wrongly(&self, now: Moment, machine: u32, id: RolloutId, is_stopped: bool) -> Option<&str> {
        let model = self.releases.get(&id)?;
        let is_pinned = self.is_pinned_to(now, machine, model);
        if is_stopped {
            return (is_pinned && model.is_recalled && !model.is_aborted).then_some("that it is pinned to");
        }
        // With an older disk it may find a failure of its own that it had overcome.
        if self.has_lost_disk(machine) {
            return None;
        }
        let first_pass = self.watch_of(machine, id).first_pass;
        let is_over = first_pass.is_none_or(|at| now.milliseconds_since(at) > model.watch_milliseconds());
        if is_pinned {
            Some("that it is pinned to")
        } else if is_over && !self.has_had_wrong_clocks() {
            Some("outside its watch")
        } else {
            self.forbids_recall(machine, model)
        }
    }

    fn forbids_recall(&self, machine: u32, model: &ReleaseModel) -> Option<&'static str> {
        if !model.may_be_recalled {
            return Some("whose plan allows only an alarm");
        }
        let has_next = self.releases.values().any(|next| {
            let state = self.node_rollouts.get(&(machine, next.rollout));
            next.component == model.component
                && next.order > model.order
                && next.select.overlaps(&model.select)
                && state.is_some_and(|state| state.knows_manifest && !state.cancelled)
        });
        has_next.then_some("although it knows the next one")
    }

    pub(super) fn check_recall_ballot(&mut self, now: Moment, juror: u32, id: RolloutId) {
        let fault = self.recalls_wrongly(now, juror, id);
        if let Some(what) = fault.filter(|_| !self.liars.contains(&juror)) {
            self.record_violation(now, Property::S29, Some(juror), format!("recalls a release {what}"));
        }
    }

    fn recalls_wrongly(&self, now: Moment, juror: u32, id: RolloutId) -> Option<&str> {
        let model = self.releases.get(&id)?;
        let watches = || self.watches.range((id, 0)..=(id, u32::MAX)).map(|(_, watch)| watch);
        let members = model.by_rank.len();
        let share = (members * usize::from(model.plan.stop_permille)).div_ceil(1000);
        // The checkers do not know which members run no replica.
        let needed = if model.has_replicas { 1 } else { share.max(2).min(members) };
        if model.recovered.len() < needed {
            return Some("that too few machines blame");
        }
        let last_pass = watches().filter_map(|watch| watch.first_pass).max();
        let time = model.watch_milliseconds() + model.plan.hold_time().0;
        let is_over = last_pass.is_none_or(|at| now.milliseconds_since(at) > time);
        if is_over && self.liars.is_empty() && self.lost_disks.is_empty() && !self.has_had_wrong_clocks() {
            return Some("whose watch is over");
        }
        self.forbids_recall(juror, model)
    }
}

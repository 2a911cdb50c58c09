//! Liveness checks, run once a second: L2, L3, L4 and L6.
//!
//! Deadlines count from the last change to a machine or link, because progress is not guaranteed while faults come and
//! go.

use groundswell_protocol::bounds::{
    ANNOUNCE_EVERY, ANNOUNCE_TIMEOUT, BEACON_RESTING, FRESH_PERIODS, FRESHEN_EVERY, JUDGE_AGAIN,
    LEADER_TIMEOUT, LEADER_TIMEOUT_MAX, REMEASURE, REPROBE, REVERT_RETRY, SILENCE, STAGE_RETRY_MAX,
    SWITCH_TIMEOUT, SYNC_TIMEOUT, VERDICT_EXTENSION_MIN, WATCH_MIN,
};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::plan::Plan;

use super::release::{ReleaseModel, juror_indices};
use super::{Checkers, Property};
use crate::time::Moment;

/// Allowance for frames and commits in flight.
const SLACK: Span = Span::seconds(10);

/// The state of the world that the liveness checks need.
pub struct WorldView<'a> {
    pub now: Moment,
    /// When a machine or a link last changed.
    pub calm_since: Moment,
    /// Whether each machine is running.
    pub on: &'a [bool],
    /// Whether facts can travel from one machine to another, directly or relayed.
    pub linked: &'a dyn Fn(u32, u32) -> bool,
    /// Whether facts may travel despite different frame versions: a replaying liar bridges the two.
    pub overheard: &'a dyn Fn(u32, u32) -> bool,
    /// Whether a request from one machine to the other is answered.
    pub can_query: &'a dyn Fn(u32, u32) -> bool,
    /// The rollouts whose members all get later releases that are done.
    pub superseded: &'a [RolloutId],
    /// Multiplies deadlines, because facts spread more slowly without gossip.
    pub timeout_factor: u64,
}

impl WorldView<'_> {
    fn calm_time_since(&self, since: Moment) -> Span {
        Span(self.now.milliseconds_since(since.max(self.calm_since)))
    }

    fn is_on(&self, machine: u32) -> bool {
        self.on.get(machine as usize).copied().unwrap_or(false)
    }

    fn reaches(&self, one: u32, other: u32) -> bool {
        self.is_on(other) && (one == other || (self.linked)(one, other) && (self.linked)(other, one))
    }

    fn gets_answers(&self, one: u32, other: u32) -> bool {
        self.reaches(one, other) && (self.can_query)(one, other)
    }
}

/// The longest a node may stay in a stage while nothing around it changes; `None` means no limit.
pub fn stage_bound(stage: Stage, plan: &Plan) -> Option<Span> {
    let seconds = |s: u32| Span::seconds(u64::from(s));
    let bound = match stage {
        // The driver gives up a fetch by itself, and the next recipe is tried.
        Stage::Fetching | Stage::Staging => STAGE_RETRY_MAX.times(2),
        Stage::Freshening => Span(SYNC_TIMEOUT.0 * 6 + FRESHEN_EVERY.0),
        Stage::Announcing => Span(ANNOUNCE_TIMEOUT.0 + ANNOUNCE_EVERY.0),
        Stage::Activating => SWITCH_TIMEOUT,
        // While its requests leave doubt, a trial stays open for as long as a rollout may be held.
        Stage::Trial if plan.is_judged_by_old() => Span(
            seconds(plan.trial_s).0
                + plan.hold_time().max(seconds(plan.trial_s)).max(VERDICT_EXTENSION_MIN).0
                + JUDGE_AGAIN.0,
        ),
        Stage::Trial => Span(seconds(plan.trial_s).0 + seconds(plan.trial_s).max(VERDICT_EXTENSION_MIN).0),
        Stage::Reverting => Span(SWITCH_TIMEOUT.0 + REVERT_RETRY.0),
        // The old version must outlast the longest life that the watch counts.
        Stage::Reprobing if plan.watch.is_some() => Span(WATCH_MIN.0 + REMEASURE.0),
        Stage::Reprobing if plan.is_measured() => REMEASURE.times(2),
        Stage::Reprobing => REPROBE.times(2),
        Stage::NotMine
        | Stage::Known
        | Stage::Staged
        | Stage::Healthy
        | Stage::Failed
        | Stage::Reverted
        | Stage::Confirmed
        | Stage::Skipped
        | Stage::Stuck => return None,
    };
    Some(Span(bound.0 + SLACK.0))
}

/// Whether the hold rests on a juror's own view of the machines, which others need not share.
fn is_held_by_health(hold: Hold) -> bool {
    matches!(hold, Hold::Failures | Hold::Rule | Hold::Comparison | Hold::NotKnown | Hold::BudgetUsedUp)
        || matches!(
            hold,
            Hold::Unrefuted
                | Hold::Window
                | Hold::Pinned
                | Hold::Soak
                | Hold::Check
                | Hold::NoGoodMachine
                | Hold::Bundle
        )
}

/// How long a juror may wait for a proposal, allowing `fruitless` further terms to time out.
fn leader_bound(model: &ReleaseModel, fruitless: usize) -> Span {
    let plan = &model.plan;
    let timeouts = (0..=fruitless.min(8)).map(|term| (LEADER_TIMEOUT.0 << term).min(LEADER_TIMEOUT_MAX.0));
    // A restarted leader starts its silence, bake and soak timers again.
    let soak = plan.rings.iter().map(|ring| u64::from(ring.soak_s)).max().unwrap_or(0);
    let counts_again = SILENCE.0 + Span::seconds(u64::from(plan.trial_s) + u64::from(plan.bake_s) + soak).0;
    let silent = model.juror_period.times(FRESH_PERIODS + 1).0;
    Span(timeouts.sum::<u64>() + counts_again + silent + SLACK.0)
}

impl Checkers {
    /// Whether the machine's last reported stage is `Trial`.
    pub fn is_on_trial(&self, machine: u32, rollout: RolloutId) -> bool {
        matches!(self.timed_stages.get(&(machine, rollout)), Some((Stage::Trial, _)))
    }

    /// A fetch has a deadline only for its next piece, since a slow line may need any time for all.
    pub fn on_receiving(&mut self, now: Moment, machine: u32, rollout: RolloutId) {
        if let Some((Stage::Fetching, since)) = self.timed_stages.get_mut(&(machine, rollout)) {
            *since = now;
        }
    }

    pub fn check_progress(&mut self, view: &WorldView<'_>) {
        self.note_closed_windows(view.now);
        self.check_stage_deadlines(view);
        let mut violations = Vec::new();
        for model in self.releases.values_mut() {
            let jurors: Vec<u32> = juror_indices(&self.nodes, &model.jury).into_iter().collect();
            let honest = |machine: &u32| !self.liars.contains(machine);
            for juror in jurors.iter().filter(|machine| view.is_on(**machine) && honest(machine)) {
                let Some(state) = self.node_rollouts.get(&(*juror, model.rollout)) else { continue };
                if !state.knows_manifest || state.cancelled || state.stopped || state.done {
                    continue;
                }
                // No need to count beyond the quorum.
                let reachable = jurors.iter().filter(|other| view.reaches(*juror, **other));
                let reachable = reachable.take(model.quorum).count();
                // Jurors may disagree on whether a node failed or was lost. Opening needs a quorum that does not hold.
                let holds = |o: &u32| {
                    self.node_rollouts
                        .get(&(*o, model.rollout))
                        .is_some_and(|state| is_held_by_health(state.hold.0))
                };
                let willing = |o: &&u32| honest(o) && !model.stop_voters.contains(o) && !holds(o);
                let truthful = || jurors.iter().filter(|o| view.reaches(*juror, **o) && willing(o)).count();
                let (hold, since) = state.hold;
                if reachable < model.quorum {
                    let overheard =
                        jurors.iter().filter(|o| view.is_on(**o) && (view.overheard)(*juror, **o));
                    if overheard.count() < model.quorum {
                        let grace = if self.may_have_rested { BEACON_RESTING } else { Span(0) };
                        let unreported =
                            check_hold_reported(model, view, hold, state.since, reachable, grace);
                        violations.extend(unreported.map(|what| (Property::L6, Some(*juror), what)));
                    }
                } else if hold == Hold::WaitingForLeader {
                    let truthful = truthful();
                    if truthful < model.quorum {
                        continue;
                    }
                    let fruitless = jurors.len() - truthful;
                    let bound = leader_bound(model, fruitless).times(view.timeout_factor);
                    if view.calm_time_since(since) > bound {
                        let what =
                            format!("no leader has proposed for {} s", view.calm_time_since(since).0 / 1000);
                        violations.push((Property::L2, Some(*juror), what));
                    }
                }
            }
            let of_release = |state: &RolloutId| *state == model.rollout;
            let ended = || {
                self.node_rollouts
                    .iter()
                    .any(|((_, r), state)| of_release(r) && (state.stopped || state.done || state.cancelled))
            };
            let able: Vec<u32> = jurors.iter().copied().filter(|p| view.is_on(*p) && honest(p)).collect();
            let counts = |node: &groundswell_protocol::identity::NodeId| {
                let machine = self.nodes.binary_search(node).ok().and_then(|p| u32::try_from(p).ok());
                // A liar may retract its vote or send it to only some jurors.
                machine.is_some_and(|machine| {
                    honest(&machine)
                        // Its vote may have gone with the disk.
                        && !self.lost_disks.contains_key(&machine)
                        && view.is_on(machine)
                        && able.iter().all(|juror| view.reaches(*juror, machine))
                })
            };
            // Nodes ignore a release with too few signatures, so votes on it stop nothing. For rollbacks, see S24.
            let can = model.signed && !model.rolls_back && able.len() >= model.stoppers;
            if !can || !model.must_stop(counts) || view.superseded.contains(&model.rollout) || ended() {
                model.evidence_since = None;
            } else {
                let since = *model.evidence_since.get_or_insert(view.now);
                let bound = Span::seconds(60).times(view.timeout_factor);
                if view.calm_time_since(since) > bound {
                    let what = "the rollout continues despite enough failures to stop it".to_owned();
                    violations.push((Property::L3, None, what));
                }
            }
        }
        for (property, machine, what) in violations {
            self.record_violation_once(view.now, property, machine, what);
        }
    }

    fn check_stage_deadlines(&mut self, view: &WorldView<'_>) {
        let mut late = Vec::new();
        for ((machine, rollout), (stage, since)) in &self.timed_stages {
            let Some(model) = self.releases.get(rollout) else { continue };
            let Some(bound) = stage_bound(*stage, &model.plan) else { continue };
            if view.is_on(*machine) && view.calm_time_since(*since) > bound.times(view.timeout_factor) {
                late.push((*machine, *rollout, *stage, view.calm_time_since(*since)));
            }
        }
        for (machine, rollout, stage, waits) in late {
            self.timed_stages.remove(&(machine, rollout));
            // Waiting for unreachable jurors is a hold, which L6 covers.
            let waits_for_jurors = stage == Stage::Freshening;
            let model = &self.releases[&rollout];
            let jurors = juror_indices(&self.nodes, &model.jury);
            let others = jurors.iter().filter(|o| **o != machine && view.gets_answers(machine, **o)).count();
            if !waits_for_jurors || others >= model.confirmers() {
                let what = format!("has been {stage:?} for {} s", waits.0 / 1000);
                self.record_violation_once(view.now, Property::L4, Some(machine), what);
            }
        }
    }
}

/// L6: a juror that has long been without a quorum must report that, or another specific hold reason.
fn check_hold_reported(
    model: &ReleaseModel,
    view: &WorldView<'_>,
    hold: Hold,
    since: Moment,
    reachable: usize,
    grace: Span,
) -> Option<String> {
    let bound = Span(model.juror_period.times(FRESH_PERIODS + 2).0 + SLACK.0 * 2 + grace.0);
    let unreported = matches!(hold, Hold::None | Hold::WaitingForHealth | Hold::WaitingForLeader);
    if !unreported || view.calm_time_since(since) <= bound {
        return None;
    }
    Some(format!(
        "reaches {reachable} of {} jurors, needs {}, but reports {hold:?}",
        model.jury.len(),
        model.quorum
    ))
}

//! S28: brief trials alone open no wave. No ring ends against a failure with more requests, or while a trial finds errors.
//!
//! A proposal is checked against the very votes that its leader holds, so nothing is allowed for frames in flight.

use groundswell_protocol::bounds::{REMEASURE, SILENCE};
use groundswell_protocol::facts::{Failure, RolloutId, Vote, VoteState};
use groundswell_protocol::measure::{Action, RuleState};
use groundswell_protocol::node::status::{RolloutStatus, VoteStatus};

use super::release::ReleaseModel;
use super::{Checkers, Property};
use crate::time::Moment;

/// So much of a time has certainly not passed on any clock that does not leap.
const CERTAIN_PERMILLE: u64 = 900;

fn requests(vote: &VoteStatus) -> u64 {
    vote.trial.map_or(0, |report| report.requests.into())
}

fn passes<'a>(votes: &[&'a VoteStatus]) -> impl Iterator<Item = &'a VoteStatus> {
    votes.iter().copied().filter(|vote| vote.state == Some(VoteState::Healthy))
}

fn is_within(now: Moment, since: Option<Moment>, milliseconds: u64) -> bool {
    since.is_some_and(|at| now.milliseconds_since(at) < milliseconds * CERTAIN_PERMILLE / 1000)
}

impl ReleaseModel {
    /// Whether it has passed, and no juror can have replaced it since.
    fn is_certain_pass(&self, now: Moment, vote: &VoteStatus) -> bool {
        let mut readings = vote.readings.iter().flat_map(|readings| &readings.rules);
        let passed_at = self.votes.get(&vote.node).and_then(|history| history.healthy);
        vote.state == Some(VoteState::Healthy)
            && readings.all(|reading| matches!(reading.state, RuleState::Ok | RuleState::Unused(_)))
            && is_within(now, passed_at, SILENCE.0)
    }

    /// Whether a stop rule is pending in its trial, or it has yet to say who is to blame, and jurors must still wait.
    fn is_finding_errors(&self, now: Moment, vote: &VoteStatus) -> bool {
        let Some(history) = self.votes.get(&vote.node).filter(|_| vote.trial.is_some()) else { return false };
        if vote.state == Some(VoteState::Failed(Failure::Unknown)) {
            return is_within(now, history.failed, 2 * REMEASURE.0);
        }
        let readings = || vote.readings.iter().flat_map(|readings| &readings.rules).zip(&self.rules);
        let is_pending = readings().any(|(reading, rule)| {
            reading.state == RuleState::Pending && rule.then == Action::Stop && rule.limit().is_some()
        });
        vote.state == Some(VoteState::Trying)
            && is_pending
            && readings().all(|(reading, _)| reading.state != RuleState::Firing)
            && is_within(now, history.tried, u64::from(self.plan.trial_s) * 1000 + SILENCE.0)
    }
}

impl Checkers {
    pub fn weighs_evidence(&self, rollout: RolloutId) -> bool {
        self.releases.get(&rollout).is_some_and(|model| {
            (model.plan.later.is_some() || model.plan.watch.is_some()) && !model.rolls_back
        })
    }

    /// `known` is the leader's own status of the rollout.
    pub fn check_proposal(&mut self, now: Moment, leader: u32, known: &RolloutStatus, open: u32) {
        if self.liars.contains(&leader) {
            return;
        }
        let Some(model) = self.releases.get(&known.rollout) else { return };
        let Some(ring) = known.open.checked_sub(1).and_then(|rank| model.rings.get(model.ring_at(rank)))
        else {
            return;
        };
        let votes: Vec<&VoteStatus> = known.votes.iter().filter(|vote| ring.contains(&vote.rank)).collect();
        let has_right_clock = !self.skewed_clocks.contains(&leader);
        let fault = if open > ring.end {
            self.ends_ring_unproven(now, model, &votes, has_right_clock)
        } else {
            // Each rank that has no certain pass may have been replaced.
            let is_pass = |vote: &&&VoteStatus| has_right_clock && model.is_certain_pass(now, vote);
            let most =
                model.canaries_of(ring) as usize + known.open as usize - votes.iter().filter(is_pass).count();
            (open as usize > most && self.has_only_brief_passes(model, &votes))
                .then(|| "a further wave, although no machine has passed a full trial".to_owned())
        };
        if let Some(what) = fault {
            self.record_violation(now, Property::S28, Some(leader), format!("proposes {what}"));
        }
    }

    /// A liar may have said anything before. A machine that runs no replica ends a ring without a trial.
    fn are_passes_known(&self, model: &ReleaseModel, votes: &[&VoteStatus]) -> bool {
        !model.has_replicas && !passes(votes).any(|vote| self.lies(&vote.node))
    }

    fn has_only_brief_passes(&self, model: &ReleaseModel, votes: &[&VoteStatus]) -> bool {
        self.are_passes_known(model, votes)
            && passes(votes).all(|vote| vote.trial.is_some_and(|report| report.is_brief))
    }

    fn ends_ring_unproven(
        &self,
        now: Moment,
        model: &ReleaseModel,
        votes: &[&VoteStatus],
        has_right_clock: bool,
    ) -> Option<String> {
        let honest = || votes.iter().filter(|vote| !self.lies(&vote.node));
        if let Some(vote) = honest().find(|vote| has_right_clock && model.is_finding_errors(now, vote)) {
            return Some(format!("to end a ring while the trial of rank {} is finding errors", vote.rank));
        }
        if self.has_only_brief_passes(model, votes) {
            return Some("to end a ring in which no machine has passed a full trial".to_owned());
        }
        let failures = honest().filter(|vote| matches!(vote.state, Some(VoteState::Failed(_))));
        let enough = model.plan.enough.unwrap_or_default().requests;
        let failed = failures.map(|vote| requests(vote)).max()?.min(enough.into());
        let served: u64 = passes(votes).map(requests).sum();
        (failed > served && self.are_passes_known(model, votes))
            .then(|| format!("to end a ring that has failed with {failed} requests and passed with {served}"))
    }

    /// A machine must not call its trial a full one sooner than that can have ended.
    pub(super) fn overstates_trial(&self, now: Moment, machine: u32, vote: &Vote) -> Option<String> {
        let model = self.releases.get(&vote.rollout).filter(|model| !model.has_replicas)?;
        let says_full = vote.state == VoteState::Healthy && vote.trial.is_some_and(|report| !report.is_brief);
        if !says_full || self.skewed_clocks.contains(&machine) {
            return None;
        }
        let ran = now.milliseconds_since(*model.first_switches.get(&machine)?);
        let full_s = model.plan.enough.map_or(u32::MAX, |enough| enough.after_s).min(model.plan.trial_s);
        (ran < u64::from(full_s) * CERTAIN_PERMILLE).then(|| format!("claims a full trial after {ran} ms"))
    }
}

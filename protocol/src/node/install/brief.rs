//! Spares a machine the full trial once the canary has given the evidence, and says in its votes what it has shown (S28).

use super::Installer;
use crate::bounds::REQUESTS_ENOUGH;
use crate::facts::{TrialReport, VoteState};
use crate::measure::reading::Standing;
use crate::node::outbox::Outbox;
use crate::time::Span;

/// A machine that would have had so many requests must have served one.
const REQUESTS_MISSED: u64 = 3;
/// The canaries must have served this share of what a full trial would show here.
const CANARY_SHARE: u64 = 4;

impl<O: Outbox> Installer<'_, O> {
    /// Call when a trial begins.
    pub(super) fn begin_report(&mut self) {
        let is_brief = self.may_be_brief();
        let now = self.now;
        let state = self.state_mut();
        state.report = TrialReport { requests: 0, is_brief, ..state.report };
        state.switched_at = Some(now);
    }

    fn may_be_brief(&self) -> bool {
        let rollout = self.rollout();
        let plan = &rollout.manifest.plan;
        if !rollout.manifest.weighs_evidence() || plan.later.is_none() {
            return false;
        }
        if self.state().attempt > 1 || self.node.is_device() {
            return false;
        }
        if rollout.is_done() {
            return true;
        }
        let Some(rank) = rollout.my_rank else { return false };
        let roster = &rollout.roster;
        if !rollout.counts_votes() {
            // It hears no votes. If it errs, the jurors wait until it has run for a full trial.
            let mut waves = roster.waves_of(roster.ring_at(rank));
            return waves.next().is_some_and(|canaries| rank >= canaries)
                && waves.next().is_some_and(|second| rollout.derived.open >= second);
        }
        let tally = &rollout.tally;
        let is_in_earlier_ring = roster.ring_at(rank) < roster.current_ring(rollout.derived.open);
        // An idle canary says nothing of how the release takes this machine's clients.
        let own =
            self.usual_requests_in(plan.trial_time()).min(plan.enough.unwrap_or_default().requests.into());
        let is_comparable = own <= CANARY_SHARE * u64::from(tally.requests) + REQUESTS_ENOUGH;
        is_in_earlier_ring || tally.good > tally.earlier_good && is_comparable
    }

    fn has_run_for(&self, time: Span) -> bool {
        self.state().switched_at.is_some_and(|at| self.now >= at + time)
    }

    /// Whether its rules are known and within their limits.
    pub(super) fn are_rules_clear(&self) -> bool {
        self.readings(VoteState::Trying).is_none_or(|all| all.standing(self.rules()) == Standing::Clear)
    }

    pub(super) fn brief_trial_time(&self) -> Option<Span> {
        let later = self.rollout().manifest.plan.later.filter(|_| self.state().report.is_brief)?;
        Some(Span::seconds(later.trial_s.into()))
    }

    pub(super) fn has_passed_brief_trial(&self) -> bool {
        let Some(time) = self.brief_trial_time() else { return false };
        let lacks_clients = self.successes() == Some(0) && self.usual_requests_in(time) >= REQUESTS_MISSED;
        self.has_run_for(time) && !lacks_clients && self.are_rules_clear()
    }

    pub(super) fn bake_time(&self) -> Span {
        self.rollout().manifest.plan.bake_time_of(self.state().report.is_brief)
    }

    /// The canary may be gone, and then jurors wait for another machine that has run as long as it had to.
    pub(super) fn complete_brief_trial(&mut self) {
        if !self.state().report.is_brief {
            return;
        }
        let now = self.now;
        self.state_mut().switched_at.get_or_insert(now);
        let plan = &self.rollout().manifest.plan;
        let has_enough = plan.enough.is_some_and(|enough| self.successes() >= Some(enough.requests.into()));
        let trial_s = if has_enough { plan.shortest_trial_s() } else { plan.trial_s };
        if self.has_run_for(Span::seconds(u64::from(trial_s) + u64::from(plan.bake_s))) {
            self.state_mut().report.is_brief = false;
        }
    }

    /// Call before going back. A failure weighs as much as the requests that it has hit, or was about to.
    pub(super) fn report_failure(&mut self) {
        self.state_mut().report.requests = self.requests_at_stake();
    }

    fn requests_at_stake(&self) -> u32 {
        let shortest = Span::seconds(self.rollout().manifest.plan.shortest_trial_s().into());
        narrow(self.requests_heard().max(self.usual_requests_in(shortest)))
    }

    pub(super) fn trial_report(&self, state: VoteState) -> Option<TrialReport> {
        let report = self.rollout().manifest.weighs_evidence().then_some(self.state().report)?;
        let requests = match state {
            // A restart before its second trial must still know that it has gone back.
            VoteState::Staged | VoteState::Skip(_) if self.state().went_back() => 0,
            VoteState::Staged | VoteState::Skip(_) => return None,
            VoteState::Trying => self.requests_at_stake(),
            VoteState::Healthy => report.requests.max(narrow(self.successes_heard())),
            VoteState::Failed(_) => report.requests,
        };
        Some(TrialReport { requests, ..report })
    }

    /// Signs the vote of a healthy machine again if its trial is no longer brief, or its watch has changed.
    pub(super) fn vote_on_changed_report(&mut self) {
        let own = self.state().report;
        let Some(vote) = self.my_vote().filter(|vote| vote.state == VoteState::Healthy) else { return };
        if vote.trial.is_some_and(|said| (said.is_brief, said.watch) != (own.is_brief, own.watch)) {
            self.ensure_vote_with(VoteState::Healthy, vote.beat.saturating_add(2));
        }
    }
}

fn narrow(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

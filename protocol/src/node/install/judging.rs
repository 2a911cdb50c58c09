//! Under `judge = 3`: has the old version on this machine judge the new one, in its trial and after going back.
//!
//! A release is blamed only if the old version does better under the same load. If the fault did not come with the
//! switch, it must also come a second time, since an outage may end just as the machine goes back.

use std::collections::BTreeMap;

use super::{Install, Installer};
use crate::bounds::{
    JUDGE_AGAIN, OTHER_TRIAL_WAIT_MAX, OUTLAST_MAX, OUTLAST_MIN, PATIENCE_WITH_DATA, WITNESS_REQUESTS_MAX,
    WITNESSED_MAX,
};
use crate::facts::VoteState;
use crate::measure::series::Series;
use crate::measure::traffic::Traffic;
use crate::measure::versus::{Evidence, Fault, History, Tally, Verdict, Watched};
use crate::measure::{Metric, ONE, Rule};
use crate::node::event::{Event, ServiceStep, Stage};
use crate::node::outbox::Outbox;
use crate::time::{Span, Time};
use crate::trust::manifest::Changes;

/// Lasts over all trials of a release on this machine.
#[derive(Debug, Default)]
pub(in crate::node) struct Judging {
    /// Of the old version, before the release could have touched it.
    past: History,
    /// Of whichever version runs: the new one in its trial and bake, and the old one after a failure.
    evidence: Option<Evidence>,
    witnesses: Witnesses,
    /// What the operator was last told.
    told: Option<std::mem::Discriminant<Verdict>>,
    /// Why the machine last went back, if that was for its requests.
    complaint: Option<Complaint>,
    /// Once before, the new version had a fault and the old one did not.
    has_failed_alone: bool,
    /// The old version has served as `past` says since the last failure, so that still holds for the next trial.
    keeps_past: bool,
    /// How long the old version must run after the next revert, before the release is blamed.
    time_to_outlast: Span,
    /// When it will have run for that long.
    outlasted_at: Time,
}

#[derive(Clone, Copy, Debug)]
struct Complaint {
    /// `None` if the trial was given up undecided.
    fault: Option<Fault>,
    /// Something shows that the trouble has not come with the switch.
    has_alibi: bool,
    /// The trouble was there before the switch, or on machines without the release. So it does not lie in any data that
    /// the release has written here.
    was_seen_without_release: bool,
    has_old_failed_too: bool,
}

/// The errors of machines that still run the old version, while this one has a fault.
#[derive(Debug, Default)]
struct Witnesses {
    /// By rank, the last period that is counted.
    periods: BTreeMap<u32, u32>,
    errors: Tally,
}

/// What the old version's requests say of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blame {
    Release,
    /// The old version fails too.
    Elsewhere,
    /// A further trial must tell.
    Unclear,
}

impl Install {
    /// `is_of_release`: the requests were served by this release, and not by the version before.
    pub(in crate::node) fn add_traffic(&mut self, traffic: &Traffic, is_of_release: bool, now: Time) {
        let is_heard = match self.stage {
            Stage::Trial | Stage::Healthy => is_of_release,
            Stage::Reprobing | Stage::Failed => !is_of_release,
            _ => false,
        };
        if is_heard && let Some(Judging { past, evidence: Some(evidence), .. }) = self.judging.as_deref_mut()
        {
            evidence.add(traffic, past, now);
        }
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// An urgent rollback is not judged by its requests.
    pub(super) fn is_judged_by_old(&self) -> bool {
        self.rollout().manifest.plan.is_judged_by_old() && !self.rollout().roster.goes_back_at_once
    }

    /// Whether the comparison takes the place of this rule's limit.
    pub(super) fn is_compared(&self, index: usize, rule: &Rule) -> bool {
        let is_usual = index >= self.rollout().manifest.plan.rules.len();
        // A percentile that the service computes itself does not tell how many requests are slow.
        let series = self.measured().and_then(|measured| measured.series(&rule.metric));
        let is_computed = series.is_some_and(Series::has_levels);
        self.is_judged_by_old() && is_usual && rule.metric.is_of_requests() && !is_computed
    }

    fn watched(&self) -> Watched {
        let manifest = &self.rollout().manifest;
        let mut usual = self.rules().iter().skip(manifest.plan.rules.len());
        Watched {
            errors: usual.clone().any(|rule| rule.metric == Metric::ErrorRatio),
            latency: usual.any(|rule| matches!(rule.metric, Metric::Latency(_))),
            // An earlier version lacks what was added since.
            refusals: manifest.plan.watches_refusals() && !manifest.rolls_back,
            needs_success: self
                .rules()
                .iter()
                .any(|rule| rule.metric == Metric::ErrorRatio && rule.judges_machines()),
        }
    }

    fn judging(&self) -> Option<&Judging> {
        self.state().judging.as_deref()
    }

    /// A migration may harm the old version, so that is remembered as it was before.
    pub(super) fn remember_before_migration(&mut self) {
        if self.is_judged_by_old() && self.rollout().manifest.migrates && self.judging().is_none() {
            let past = self.measured().map(|measured| measured.history.clone()).unwrap_or_default();
            self.state_mut().judging =
                Some(Box::new(Judging { past, keeps_past: true, ..Judging::default() }));
        }
    }

    pub(super) fn begin_judging(&mut self) {
        if !self.is_judged_by_old() {
            return;
        }
        let latest = self.measured().map(|measured| measured.history_before.clone()).unwrap_or_default();
        let evidence = Evidence::new(self.watched(), self.now);
        let migrates = self.rollout().manifest.migrates;
        let judging = self.state_mut().judging.get_or_insert_default();
        if !judging.keeps_past {
            judging.past = latest;
        }
        judging.keeps_past = migrates;
        judging.evidence = Some(evidence);
        judging.witnesses = Witnesses::default();
        judging.told = None;
    }

    /// Returns how long the old version, which has just come back, must run.
    pub(super) fn begin_outlasting(&mut self) -> Span {
        let now = self.now;
        let Some(judging) = &mut self.state_mut().judging else { return Span(0) };
        let time = std::mem::take(&mut judging.time_to_outlast);
        judging.outlasted_at = now + time;
        time
    }

    /// From now on the requests are the old version's.
    pub(super) fn begin_hearing_old(&mut self) {
        let evidence = Evidence::new(self.watched(), self.now);
        if let Some(judging) = &mut self.state_mut().judging {
            judging.evidence = Some(evidence);
        }
    }

    pub(super) fn forget_complaint(&mut self) {
        if let Some(judging) = &mut self.state_mut().judging {
            judging.complaint = None;
        }
    }

    pub(super) fn has_complaint(&self) -> bool {
        self.judging().is_some_and(|judging| judging.complaint.is_some())
    }

    /// On the version that runs.
    pub(super) fn verdict(&self) -> Verdict {
        let verdict = |judging: &Judging| Some(judging.evidence.as_ref()?.verdict(&judging.past, self.now));
        self.judging().and_then(verdict).unwrap_or(Verdict::Sound)
    }

    /// `None` unless the old version is the judge.
    pub(super) fn successes(&self) -> Option<u64> {
        self.judging()?.evidence.as_ref().map(Evidence::successes)
    }

    /// Returns the fault for which the machine must go back now.
    pub(super) fn fault_to_go_back_for(&mut self) -> Option<Fault> {
        let verdict = self.verdict();
        self.hear_witnesses(verdict.fault().filter(|fault| fault.is_of_errors));
        let changes = self.rollout().manifest.changes;
        let (fault, is_shared) = match verdict {
            Verdict::Worse(fault) => (fault, false),
            // A hook of the release, or a lock that it holds, may be what fails both. Only going back can tell.
            Verdict::Shared(fault) if changes == Changes::ByHooks || fault.is_of_nearly_all() => {
                (fault, true)
            }
            _ => return None,
        };
        let judging = self.judging()?;
        let is_witnessed = changes != Changes::ByHooks && judging.witnesses.errors.is_like(&fault.tally);
        let was_seen_without_release = judging.past.is_failing() || is_witnessed;
        let has_alibi = fault.has_served_well || was_seen_without_release;
        let proven_for = fault.proven_for?;
        // Witnesses may lie, so they gain only time.
        if is_witnessed && proven_for < WITNESSED_MAX {
            return None;
        }
        // Such a release may get no second trial to clear it.
        if changes != Changes::Nothing && (has_alibi || is_shared) && proven_for < PATIENCE_WITH_DATA {
            return None;
        }
        let may_be_outage = is_shared && changes != Changes::ByHooks;
        let patience = if has_alibi { WITNESSED_MAX } else { PATIENCE_WITH_DATA };
        if may_be_outage && proven_for < patience {
            return None;
        }
        let may_be_bot = judging.evidence.as_ref().is_some_and(|evidence| evidence.spares_visitors(&fault));
        let has_alibi = has_alibi || may_be_outage || may_be_bot;
        self.complain(Complaint {
            fault: Some(fault),
            has_alibi,
            was_seen_without_release,
            has_old_failed_too: false,
        });
        Some(fault)
    }

    fn complain(&mut self, complaint: Complaint) {
        self.state_mut().judging.get_or_insert_default().complaint = Some(complaint);
    }

    /// A machine that has the release is no witness, since it would share the release's faults.
    fn hear_witnesses(&mut self, fault: Option<Fault>) {
        let Some(judging) = &mut self.state_mut().judging else { return };
        let mut witnesses = std::mem::take(&mut judging.witnesses);
        let index = self.rules().iter().position(|rule| rule.metric == Metric::ErrorRatio);
        let (Some(index), Some(_)) = (index, fault) else { return };
        let rollout = self.rollout();
        for rank in rollout.roster.sample(rollout.derived.open) {
            let node = rollout.roster.members.get(rank as usize);
            let vote = node.and_then(|node| rollout.vote_of(&self.node.registers, *node));
            let waiting = vote.filter(|vote| vote.effective_state() == VoteState::Staged);
            let Some(readings) = waiting.and_then(|vote| vote.readings.as_ref()) else { continue };
            // What it has said before the fault began is of another time.
            let is_new =
                witnesses.periods.insert(rank, readings.period).is_some_and(|old| old != readings.period);
            if is_new && let Some(reading) = readings.rules.get(index) {
                let count = u64::from(reading.count).min(WITNESS_REQUESTS_MAX);
                let bad = (reading.value.clamp(0, ONE).unsigned_abs() * count).div_ceil(ONE.unsigned_abs());
                witnesses.errors.add(Tally::new(bad, count, 0, 0));
            }
        }
        self.state_mut().judging.get_or_insert_default().witnesses = witnesses;
    }

    /// Keeps a trial from passing while its requests leave doubt. Returns whether it does.
    pub(super) fn holds_trial_open(&mut self) -> bool {
        let verdict = self.verdict();
        if verdict == Verdict::Sound {
            return false;
        }
        let Some(ends) = self.state().trial_ends else { return false };
        if self.now < ends {
            return true;
        }
        if self.must_give_trial_up(ends) {
            let is_shared = matches!(verdict, Verdict::Shared(_));
            self.complain(Complaint {
                fault: None,
                has_alibi: is_shared,
                was_seen_without_release: self.was_failing_before(),
                has_old_failed_too: is_shared,
            });
            self.fail(None, &format!("its trial was given up undecided: {verdict}"));
            return true;
        }
        self.tell_of_wait(verdict);
        self.enter(Stage::Trial, Some(self.now + JUDGE_AGAIN), "");
        true
    }

    /// What waits for this trial may be the fix.
    fn must_give_trial_up(&self, ends: Time) -> bool {
        let rollout = self.rollout();
        let is_long = self.now >= ends + OTHER_TRIAL_WAIT_MAX;
        let keeps_waiting = self.node.rollouts.iter().any(|other| {
            let is_successor = other.manifest.component == rollout.manifest.component
                && other.manifest.order > rollout.manifest.order;
            (is_long || is_successor)
                && self.node.trial_wait(other).is_some_and(|wait| wait.rollouts.contains(&rollout.id))
        });
        keeps_waiting || self.now >= ends + rollout.manifest.plan.hold_time()
    }

    fn tell_of_wait(&mut self, verdict: Verdict) {
        let what = format!("its trial goes on: {verdict}");
        self.state_mut().note.clone_from(&what);
        let kind = Some(std::mem::discriminant(&verdict));
        if std::mem::replace(&mut self.state_mut().judging.get_or_insert_default().told, kind) != kind {
            let component = self.rollout().manifest.component.clone();
            self.out.report(Event::Service { component, step: ServiceStep::Traffic, what });
        }
    }

    fn was_failing_before(&self) -> bool {
        self.judging().is_some_and(|judging| judging.past.is_failing())
    }

    /// Call when the new version's process has ended, `after` its start. The old one may need as long to meet the same
    /// end, as when a worker cannot reach its database.
    pub(super) fn note_crash(&mut self, after: Span) {
        if self.is_judged_by_old() {
            let time = Span(after.times(2).0.saturating_add(OUTLAST_MIN.0)).min(OUTLAST_MAX);
            self.state_mut().judging.get_or_insert_default().time_to_outlast = time;
        }
    }

    fn is_old_failing(&self) -> bool {
        self.measured().is_some_and(|measured| measured.history.is_failing())
    }

    /// After going back to an old version whose probes pass. `None` while its requests do not say.
    pub(super) fn blame_by_requests(&mut self) -> Option<Blame> {
        let complaint = self.judging().and_then(|judging| judging.complaint);
        let Some(complaint) = complaint else {
            // What fails the old version's requests may have kept the new one from starting.
            if self.is_judged_by_old() && self.is_old_failing() {
                self.complain(Complaint {
                    fault: None,
                    has_alibi: true,
                    was_seen_without_release: false,
                    has_old_failed_too: true,
                });
                self.begin_hearing_old();
                return Some(Blame::Elsewhere);
            }
            if self.judging().is_some_and(|judging| self.now < judging.outlasted_at) {
                return None;
            }
            return Some(Blame::Release);
        };
        let Some(fault) = complaint.fault else {
            return Some(if complaint.has_old_failed_too { Blame::Elsewhere } else { Blame::Unclear });
        };
        let now = self.now;
        let is_due = self.state().is_due(self.now);
        let can_try_again = !self.rollout().may_have_changed_data() && self.has_trials_left();
        let judging = self.state_mut().judging.as_mut()?;
        let old = judging.evidence.as_ref()?;
        let is_free = match old.is_free_of(&fault, &judging.past, now) {
            Some(is_free) => is_free,
            None if is_due => old.seems_free_of(&fault),
            None => return None,
        };
        if !is_free {
            judging.complaint = Some(Complaint { has_old_failed_too: true, ..complaint });
            return Some(Blame::Elsewhere);
        }
        let is_first = !std::mem::replace(&mut judging.has_failed_alone, true);
        Some(if is_first && complaint.has_alibi && can_try_again { Blame::Unclear } else { Blame::Release })
    }

    /// Whether the old version's requests fare as they did before the release.
    pub(super) fn has_old_recovered(&self) -> bool {
        let is_heard =
            !self.has_complaint() || self.successes() > Some(0) && self.verdict() == Verdict::Sound;
        is_heard && !self.is_old_failing()
    }

    /// Whether a trial now would only fail as the last one did.
    pub(super) fn is_outage_going_on(&self) -> bool {
        self.has_complaint() && self.is_old_failing()
    }

    /// Whether the failure was seen without the release, and hit the old version as well.
    pub(super) fn was_outage(&self) -> bool {
        let complaint = self.judging().and_then(|judging| judging.complaint);
        complaint.is_some_and(|complaint| complaint.was_seen_without_release && complaint.has_old_failed_too)
    }

    /// The errors of an outage are not what the next trial may have too.
    pub(super) fn keep_past(&mut self) {
        if let Some(judging) = &mut self.state_mut().judging {
            judging.keeps_past = true;
        }
    }
}

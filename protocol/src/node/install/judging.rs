//! Under `judge = 3`: has the old version on this machine judge the new one, in its trial and after going back.
//!
//! A release is blamed only if the old version does better under the same load. If the fault did not come with the
//! switch, it must also come a second time, since an outage may end just as the machine goes back.

use std::collections::BTreeMap;

use super::callers::{Caller, Callers};
use super::revert::RELEASE_IS_BAD;
use super::{Install, Installer};
use crate::bounds::{
    JUDGE_AGAIN, OTHER_TRIAL_WAIT_MAX, OUTLAST_MAX, OUTLAST_MIN, PATIENCE_WITH_DATA, WATCH_PATIENCE,
    WITNESS_REQUESTS_MAX, WITNESSED_MAX,
};
use crate::digest::Digest;
use crate::facts::health::{Health, HealthReport};
use crate::facts::{Failure, VoteState};
use crate::measure::series::Series;
use crate::measure::traffic::Traffic;
use crate::measure::versus::{
    Crashes, Evidence, Fault, History, Recurrence, Symptom, Tally, Verdict, Watched,
};
use crate::measure::{Action, Metric, ONE, Rule};
use crate::node::event::{Event, ServiceStep, Stage};
use crate::node::outbox::Outbox;
use crate::node::rollout::Rollout;
use crate::time::{Span, Time};
use crate::trust::manifest::{Changes, ComponentKind, ReleaseOrder};
use crate::trust::names::ComponentName;

/// Lasts over all trials of a release on this machine.
#[derive(Debug, Default)]
pub(in crate::node) struct Judging {
    /// Of the old version, before the release could have touched it.
    past: History,
    /// Of whichever version runs: the new one in its trial and bake, and the old one after a failure.
    evidence: Option<Evidence>,
    callers: Callers,
    witnesses: Witnesses,
    /// What the operator was last told.
    told: Option<std::mem::Discriminant<Verdict>>,
    /// Why the machine last went back, if that was for its requests.
    complaint: Option<Complaint>,
    /// The caller whose requests the complaint is of.
    complainant: Option<ComponentName>,
    /// It went back under watch, and too few requests have come since to say how the old version does.
    awaits_old: bool,
    /// The old version has been heard, and only another trial can tell.
    wants_second_trial: bool,
    /// Its latest switch has not led to a trial.
    has_not_started: bool,
    /// Since its latest switch.
    crashes: Crashes,
    /// The trials that a crash has ended after the process had been running.
    crashed_trials: u8,
    /// It went back for crashes that came at the same age, which no outage explains.
    crashes_regularly: bool,
    /// Once before, the new version had a fault and the old one did not.
    has_failed_alone: bool,
    /// It has gone back under watch for a fault that had lasted for [`WATCH_PATIENCE`].
    has_lasted: bool,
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
            Stage::Trial | Stage::Healthy | Stage::Confirmed => is_of_release,
            Stage::Reprobing | Stage::Failed => !is_of_release,
            _ => false,
        };
        if is_heard && let Some(Judging { past, evidence: Some(evidence), .. }) = self.judging.as_deref_mut()
        {
            evidence.add(traffic, past, now);
        }
    }

    /// Whether this component's requests judge the release now.
    pub(in crate::node) fn hears(&self, caller: &ComponentName) -> bool {
        let is_judged = self.is_in_progress() || self.stage == Stage::Healthy || self.is_watchful();
        is_judged && self.judging.as_ref().is_some_and(|judging| judging.callers.contains_key(caller))
    }

    /// Returns whether it has heard them.
    pub(in crate::node) fn add_traffic_of_caller(
        &mut self,
        name: &ComponentName,
        traffic: &Traffic,
        now: Time,
    ) -> bool {
        let is_heard = self.hears(name);
        let caller = self.judging.as_mut().and_then(|judging| judging.callers.get_mut(name));
        caller.filter(|_| is_heard).map(|caller| caller.add_traffic(traffic, now)).is_some()
    }

    /// Whether any requests speak against the version that runs.
    pub(in crate::node) fn has_suspicion(&self) -> bool {
        let Some(judging) = &self.judging else { return false };
        let mut callers = judging.callers.values().map(|caller| caller.evidence().0);
        judging.evidence.as_ref().is_some_and(Evidence::has_trouble) || callers.any(Evidence::has_trouble)
    }
}

impl Rollout {
    /// Call when the verdict on a component's running version has changed, or that has crashed.
    pub(super) fn hear_probe(
        &mut self,
        name: &ComponentName,
        tree: Digest,
        health: Health,
        has_crashed: bool,
        now: Time,
    ) {
        let Some(judging) = &mut self.install.judging else { return };
        let caller = judging.callers.get_mut(name);
        let is_its_process = match self.manifest.kind {
            // Settings have no process but those of their readers.
            ComponentKind::Config => caller.is_some(),
            _ => self.manifest.component == *name && self.manifest.tree == tree,
        };
        if let Some(caller) = caller {
            caller.note_health(health, now);
        }
        if has_crashed && is_its_process {
            judging.crashes.add(now);
        }
    }
}

impl Judging {
    fn begin_hearing(&mut self, evidence: Evidence, now: Time) {
        self.evidence = Some(evidence);
        self.callers.values_mut().for_each(|caller| caller.begin_hearing(now));
        self.crashes = Crashes::since(now);
    }

    /// Whether the old version is free of the fault, and whether it seems so by however few requests there are.
    fn is_old_free_of(&self, fault: &Fault, now: Time) -> Option<(Option<bool>, bool)> {
        if let Some(name) = &self.complainant {
            let caller = self.callers.get(name)?;
            return Some((caller.is_free_of(fault, now), caller.seems_free_of(fault)));
        }
        let old = self.evidence.as_ref()?;
        Some((old.is_free_of(fault, &self.past, now), old.seems_free_of(fault)))
    }

    /// The old version has done better. Returns whether it had before, too.
    fn repeats_failure(&mut self) -> bool {
        std::mem::replace(&mut self.has_failed_alone, true)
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
            let callers = self.node.callers_of(self.rollout(), self.now);
            self.state_mut().judging =
                Some(Box::new(Judging { past, callers, keeps_past: true, ..Judging::default() }));
        }
    }

    /// Call before the switch, since the new version may serve them before its trial begins.
    pub(super) fn remember_callers(&mut self) {
        if !self.is_judged_by_old() || !self.rollout().manifest.weighs_evidence() {
            return;
        }
        let latest = self.node.callers_of(self.rollout(), self.now);
        let past = self.measured().map(|measured| measured.history.clone()).unwrap_or_default();
        let keeps_callers =
            self.judging().is_some_and(|judging| judging.keeps_past) && !self.has_newer_caller();
        let judging = self.state_mut().judging.get_or_insert_default();
        judging.has_not_started = true;
        if !keeps_callers {
            judging.callers = latest;
        }
        if !judging.keeps_past {
            // A switch that fails must still know what was at stake.
            judging.past = past;
        }
    }

    fn is_newer(&self, caller: &ComponentName, than: ReleaseOrder) -> bool {
        self.node.components.get(caller).and_then(|one| one.running()).is_some_and(|slot| slot.order > than)
    }

    /// Whether a caller has been updated since the switch. It may rely on this release by now.
    pub(super) fn has_newer_caller(&self) -> bool {
        let mut callers = self.judging().into_iter().flat_map(|judging| &judging.callers);
        callers.any(|(name, caller)| self.is_newer(name, caller.order))
    }

    fn callers(&self) -> impl Iterator<Item = (&ComponentName, &Caller)> {
        let callers = self.judging().into_iter().flat_map(|judging| &judging.callers);
        callers.filter(|(name, caller)| !self.is_newer(name, caller.order))
    }

    /// After a restart it begins anew, against what the vote remembers of the old version.
    pub(super) fn resume_judging(&mut self) {
        if self.judging().is_none() && self.is_judged_by_old() && self.runs_release() {
            self.begin_judging();
            self.state_mut().switched_at = Some(self.now);
        }
    }

    pub(super) fn runs_release(&self) -> bool {
        self.component().is_some_and(|one| one.running_tree == Some(self.rollout().manifest.tree))
    }

    /// For the watch, since a plan's own limit needs more requests a minute than a quiet site has.
    pub(super) fn compare_errors_too(&mut self) {
        let is_strict = |rule: &Rule| {
            let usual = Symptom::Errors.share_allowed_anyway();
            rule.metric == Metric::ErrorRatio && rule.then == Action::Stop && rule.is_beyond(usual + 1)
        };
        if self.rules().iter().any(is_strict)
            && let Some(Judging { evidence: Some(evidence), .. }) = self.state_mut().judging.as_deref_mut()
        {
            evidence.watch_errors();
        }
    }

    pub(super) fn begin_judging(&mut self) {
        if !self.is_judged_by_old() {
            return;
        }
        let latest = self.measured().map(|measured| measured.history_before.clone()).unwrap_or_default();
        let evidence = Evidence::new(self.watched(), self.now);
        let migrates = self.rollout().manifest.migrates;
        let now = self.now;
        let judging = self.state_mut().judging.get_or_insert_default();
        if !judging.keeps_past {
            judging.past = latest;
        }
        judging.keeps_past = migrates;
        judging.has_not_started = false;
        judging.begin_hearing(evidence, now);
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
        let now = self.now;
        if let Some(judging) = &mut self.state_mut().judging {
            judging.begin_hearing(evidence, now);
        }
    }

    /// For troubles that another release on this machine may have caused.
    pub(super) fn forget_troubles(&mut self) {
        let now = self.now;
        let Some(judging) = &mut self.state_mut().judging else { return };
        judging.evidence.iter_mut().for_each(Evidence::forget_troubles);
        judging.callers.values_mut().for_each(|caller| caller.forget_troubles(now));
        judging.crashes.forget();
    }

    pub(super) fn forget_complaint(&mut self) {
        if let Some(judging) = &mut self.state_mut().judging {
            judging.complaint = None;
            judging.complainant = None;
            judging.awaits_old = false;
            judging.wants_second_trial = false;
            judging.crashes_regularly = false;
        }
    }

    pub(super) fn has_complaint(&self) -> bool {
        self.judging().is_some_and(|judging| judging.complaint.is_some())
    }

    /// On the version that runs.
    pub(super) fn verdict(&self) -> Verdict {
        self.gravest_verdict().1
    }

    /// With the caller whose requests say so. Of equally grave ones, the release's own comes first.
    pub(super) fn gravest_verdict(&self) -> (Option<&ComponentName>, Verdict) {
        let own = |judging: &Judging| Some(judging.evidence.as_ref()?.verdict(&judging.past, self.now));
        let mut gravest = (None, self.judging().and_then(own).unwrap_or(Verdict::Sound));
        for (name, caller) in self.callers() {
            let verdict = caller.verdict(self.now);
            if verdict.gravity() > gravest.1.gravity() {
                gravest = (Some(name), verdict);
            }
        }
        gravest
    }

    /// With the caller whose requests they are.
    pub(super) fn fault_of_first_requests(&self) -> Option<(Option<ComponentName>, Fault)> {
        let judging = self.judging()?;
        let own = judging.evidence.as_ref()?.fault_of_first_requests(&judging.past, self.now);
        own.map(|fault| (None, fault)).or_else(|| {
            self.callers().find_map(|(name, caller)| {
                Some((Some(name.clone()), caller.fault_of_first_requests(self.now)?))
            })
        })
    }

    pub(super) fn recurring_crash(&self) -> Option<Recurrence> {
        self.judging()?.crashes.recurrence(self.now)
    }

    pub(super) fn may_crash_again(&self) -> bool {
        self.judging().is_some_and(|judging| judging.crashes.may_recur(self.now))
    }

    pub(super) fn has_failed_alone(&self) -> bool {
        self.judging().is_some_and(|judging| judging.has_failed_alone)
    }

    pub(super) fn had_lasting_fault(&self) -> bool {
        self.judging().is_some_and(|judging| judging.has_lasted && judging.has_failed_alone)
    }

    pub(super) fn complainant(&self) -> Option<&ComponentName> {
        self.judging()?.complainant.as_ref()
    }

    /// The most that the release or any one of its callers has had, since one request may pass through them all.
    fn most_heard(&self, count: impl Fn(&Evidence, &History) -> u64) -> u64 {
        let unheard = Evidence::new(self.watched(), self.now);
        let own =
            self.judging().map(|judging| (judging.evidence.as_ref().unwrap_or(&unheard), &judging.past));
        let all = own.into_iter().chain(self.callers().map(|(_, caller)| caller.evidence()));
        all.map(|(evidence, past)| count(evidence, past)).max().unwrap_or(0)
    }

    pub(super) fn requests_heard(&self) -> u64 {
        self.most_heard(|evidence, _| evidence.requests())
    }

    pub(super) fn successes_heard(&self) -> u64 {
        self.most_heard(|evidence, _| evidence.successes())
    }

    /// How many requests the old version would have served in this time.
    pub(super) fn usual_requests_in(&self, time: Span) -> u64 {
        self.judging().map_or(0, |judging| judging.past.usual_successes_in(time))
    }

    /// `None` unless the old version is the judge.
    pub(super) fn successes(&self) -> Option<u64> {
        self.judging()?.evidence.as_ref().map(Evidence::successes)
    }

    /// Returns the fault for which the machine must go back now.
    pub(super) fn fault_to_go_back_for(&mut self) -> Option<Fault> {
        let (caller, verdict) = self.gravest_verdict();
        let caller = caller.cloned();
        self.hear_witnesses(verdict.fault().filter(|fault| fault.is_of_errors && caller.is_none()));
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
        let evidence = match &caller {
            Some(name) => judging.callers.get(name).map(|caller| caller.evidence().0),
            None => judging.evidence.as_ref(),
        };
        let may_be_bot = evidence.is_some_and(|evidence| evidence.spares_visitors(&fault));
        // A caller that is down may recover by itself just as the machine goes back.
        let has_alibi = has_alibi || may_be_outage || may_be_bot || fault.symptom == Symptom::Down;
        self.state_mut().judging.get_or_insert_default().complainant = caller;
        self.complain(Complaint {
            fault: Some(fault),
            has_alibi,
            was_seen_without_release,
            has_old_failed_too: false,
        });
        Some(fault)
    }

    pub(super) fn complain_under_watch(&mut self, caller: Option<ComponentName>, fault: Fault) {
        let judging = self.state_mut().judging.get_or_insert_default();
        judging.complainant = caller;
        judging.has_lasted |= fault.proven_for >= Some(WATCH_PATIENCE);
        self.complain(Complaint {
            fault: Some(fault),
            has_alibi: true,
            was_seen_without_release: false,
            has_old_failed_too: false,
        });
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
            let judging = self.state_mut().judging.get_or_insert_default();
            judging.time_to_outlast = time;
            judging.crashed_trials = judging.crashed_trials.saturating_add(u8::from(after > Span(0)));
        }
    }

    pub(super) fn note_recurring_crash(&mut self, recurrence: Recurrence) {
        let judging = self.state_mut().judging.get_or_insert_default();
        let life = recurrence.longest_life.0;
        judging.time_to_outlast = Span(life.saturating_add(life / 8).saturating_add(OUTLAST_MIN.0));
        judging.crashed_trials = judging.crashed_trials.max(2);
        judging.crashes_regularly = recurrence.is_regular;
    }

    /// Whether it went back for a crash, and not for the first time.
    fn has_crashed_again(&self) -> bool {
        let has_crashed = self.state().numbers.restarts > 0 || self.state().went_back();
        has_crashed
            && self
                .judging()
                .is_some_and(|judging| judging.crashed_trials >= 2 && judging.complaint.is_none())
    }

    /// After a crash that has recurred, the old version need only keep running. Whatever else ails it is no excuse.
    pub(super) fn health_of_old(&self, report: Option<&HealthReport>) -> Health {
        let Some(report) = report else { return Health::Unknown };
        if !self.has_crashed_again() {
            return report.health;
        }
        let has_reader_crashed = self.may_crash_again();
        if report.health == Health::Unhealthy || report.numbers.restarts > 0 || has_reader_crashed {
            return Health::Unhealthy;
        }
        Health::Healthy
    }

    fn is_old_failing(&self) -> bool {
        self.measured().is_some_and(|measured| measured.history.is_failing())
    }

    /// After going back to an old version whose probes pass. `None` while its requests do not say.
    pub(super) fn blame_by_requests(&mut self) -> Option<Blame> {
        let complaint = self.judging().and_then(|judging| judging.complaint);
        let Some(complaint) = complaint else {
            // What fails the old version's requests may have kept the new one from starting.
            if self.is_judged_by_old() && self.is_old_failing() && !self.has_crashed_again() {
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
            if !self.state().went_back() {
                return Some(Blame::Release);
            }
            let judging = self.state_mut().judging.get_or_insert_default();
            // It has started here before, so the machine may be overloaded. That confirms nothing.
            if judging.has_not_started {
                return Some(Blame::Unclear);
            }
            judging.wants_second_trial = !judging.repeats_failure() && !judging.crashes_regularly;
            return Some(if judging.wants_second_trial { Blame::Unclear } else { Blame::Release });
        };
        let Some(fault) = complaint.fault else {
            return Some(if complaint.has_old_failed_too { Blame::Elsewhere } else { Blame::Unclear });
        };
        let now = self.now;
        let is_due = self.state().is_due(self.now);
        let went_back = self.state().went_back();
        let can_try_again = !self.rollout().may_have_changed_data() && self.has_trials_left();
        let judging = self.state_mut().judging.as_mut()?;
        let is_free = match judging.is_old_free_of(&fault, now)? {
            (Some(is_free), _) => is_free,
            // A done release is not blamed for want of requests. The machine stays back until they have come.
            (None, true) if is_due && went_back => {
                judging.awaits_old = true;
                return Some(Blame::Unclear);
            }
            (None, seems_free) if is_due => seems_free,
            (None, _) => return None,
        };
        judging.awaits_old = false;
        if !is_free {
            judging.complaint = Some(Complaint { has_old_failed_too: true, ..complaint });
            return Some(Blame::Elsewhere);
        }
        let is_first = !judging.repeats_failure();
        judging.wants_second_trial = is_first && (went_back || complaint.has_alibi && can_try_again);
        Some(if judging.wants_second_trial { Blame::Unclear } else { Blame::Release })
    }

    /// For a machine that has gone back under watch: blames the release once the old version's requests say so. Returns
    /// whether it must stay as it is.
    pub(super) fn awaits_word_of_old(&mut self) -> bool {
        let is_open = self.has_watch_time_left() == Some(true) && !self.node.has_next_release(self.rollout());
        if !is_open || !self.judging().is_some_and(|judging| judging.awaits_old) {
            return false;
        }
        self.state_mut().deadline = None;
        match self.blame_by_requests() {
            Some(Blame::Release) => self.conclude(Failure::Recovered, RELEASE_IS_BAD),
            Some(Blame::Unclear | Blame::Elsewhere) => return false,
            None => return true,
        }
        self.ensure_vote(VoteState::Failed(Failure::Recovered));
        true
    }

    pub(super) fn is_second_trial_due(&self) -> bool {
        self.judging().is_some_and(|judging| judging.wants_second_trial)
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

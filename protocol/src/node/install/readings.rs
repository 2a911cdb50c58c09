//! Under `judge = 2` and `3`: fails a release whose rule fires here, and keeps the numbers in this node's vote current.

use super::Installer;
use crate::bounds::REPORT_EVERY;
use crate::facts::{Statement, Vote, VoteState};
use crate::measure::alarm::{blames_release, is_no_worse_than};
use crate::measure::reading::Standing;
use crate::measure::versus::{Fault, Symptom, Verdict};
use crate::measure::words::{amount, breach};
use crate::measure::{Action, Metric, Missing, Reading, Readings, Rule, RuleState, Served, Value, surge};
use crate::node::event::Stage;
use crate::node::measured::Measured;
use crate::node::outbox::Outbox;
use crate::time::{Span, Time};
use crate::trust::manifest::ComponentKind;

/// What this node has reported about one rollout, as a canary or as a control.
#[derive(Debug, Default)]
pub(super) struct Reported {
    /// Whether `values` are of the release, and of which attempt; `None` before the first report.
    role: Option<(bool, u8)>,
    period: u32,
    /// By rule: value and count.
    values: Vec<(Value, u32)>,
    /// The next values cover the samples after this.
    from: Time,
    /// When a vote was last signed out of turn.
    urgent_at: Option<Time>,
    /// The rule that failed the release here, and its value.
    failed: Option<(usize, Value)>,
    /// As they were when the release failed here.
    at_failure: Option<Readings>,
}

impl<O: Outbox> Installer<'_, O> {
    pub(super) fn rules(&self) -> &[Rule] {
        self.rollout().panel.as_ref().map_or(&[], |panel| panel.rules())
    }

    pub(super) fn measured(&self) -> Option<&Measured> {
        self.component()?.measured.as_deref()
    }

    fn reported_mut(&mut self) -> &mut Reported {
        self.state_mut().reported.get_or_insert_default()
    }

    /// Fails the release if a rule says so, unless the version before was as bad, or this is an urgent rollback.
    pub(super) fn fail_by_rule(&mut self) -> bool {
        if let Some(fault) = self.fault_to_go_back_for() {
            self.fail_for(&fault);
            return true;
        }
        if self.rollout().roster.goes_back_at_once {
            return false;
        }
        let mut stops = self.limits().filter(|(_, rule)| rule.then == Action::Stop);
        let fired = stops.find_map(|(index, rule)| {
            let value = self.breach_of(index, rule)?;
            Some((index, value, breach(rule, value)))
        });
        drop(stops);
        let Some((index, value, note)) = fired.or_else(|| self.surge()) else { return false };
        self.note_failed_rule(index, value);
        self.fail(None, &note);
        true
    }

    /// The value of a rule that fires, unless the version before was as bad.
    pub(super) fn breach_of(&self, index: usize, rule: &Rule) -> Option<Value> {
        let measured = self.measured()?;
        let condition = measured.rule_state(self.rollout().id, index, rule, self.now);
        let value = condition.value.filter(|_| condition.state == RuleState::Firing)?;
        let was_as_bad =
            measured.before(&rule.metric).is_some_and(|before| is_no_worse_than(rule, value, before));
        (!was_as_bad).then_some(value)
    }

    pub(super) fn note_failed_rule(&mut self, index: usize, value: Value) {
        self.keep_numbers_of_failure(Some((index, value)));
        self.reported_mut().failed = Some((index, value));
    }

    /// Whether the version that runs has been asked for all that the rules compare. Commands run only after the switch.
    pub(super) fn is_old_version_measured(&self) -> bool {
        let Some(measured) = self.measured() else { return false };
        let manifest = &self.rollout().manifest;
        if manifest.kind == ComponentKind::Config && manifest.plan.rules.is_empty() {
            // Between trials, only their readers' requests are counted for settings.
            return measured.newest_at.is_some();
        }
        let mut compared = self
            .rules()
            .iter()
            .filter(|rule| rule.needs_before() && !matches!(rule.metric, Metric::Command { .. }));
        compared.all(|rule| measured.series(&rule.metric).is_some_and(|series| series.len() > 1))
    }

    /// The rules that are judged by their limit, with their index.
    pub(super) fn limits(&self) -> impl Iterator<Item = (usize, &Rule)> {
        self.rules().iter().enumerate().filter(|(index, rule)| !self.is_compared(*index, rule))
    }

    fn fail_for(&mut self, fault: &Fault) {
        if let Some(caller) = self.complainant() {
            let note = format!("{caller} uses it, and {fault}; if that is meant, use --allow-refusals");
            self.keep_numbers_of_failure(None);
            return self.fail(None, &note);
        }
        let index = match fault.symptom {
            Symptom::Errors => self.rules().iter().position(|rule| rule.metric == Metric::ErrorRatio),
            _ => None,
        };
        self.keep_numbers_of_failure(index.map(|index| (index, fault.tally.share())));
        let remedy = match fault.symptom {
            Symptom::Lost(_) if fault.is_of_errors => "; `swell component history` names it",
            Symptom::Lost(_) => "; see `swell component history`, and use --allow-refusals if that is meant",
            _ => "",
        };
        self.fail(None, &format!("{fault}{remedy}"));
    }

    /// `fired` is a rule's index, and the value to show for it.
    fn keep_numbers_of_failure(&mut self, fired: Option<(usize, Value)>) {
        if let Some(report) = self.component().and_then(|component| component.report.as_ref()) {
            self.state_mut().numbers = report.numbers;
        }
        let mut readings = self.readings(VoteState::Trying).map(|readings| *readings);
        if let Some((index, value)) = fired
            && let Some(reading) = readings.as_mut().and_then(|readings| readings.rules.get_mut(index))
        {
            reading.value = value;
            reading.count = reading.count.max(1);
        }
        self.reported_mut().at_failure = readings;
    }

    /// The rule, value and note of errors that fail a trial at once.
    fn surge(&self) -> Option<(usize, Value, String)> {
        self.rollout().manifest.plan.enough.filter(|_| self.state().stage == Stage::Trial)?;
        let measured = self.measured()?;
        self.limits().find_map(|(index, rule)| {
            let threshold = surge::threshold(rule, measured.before(&rule.metric))?;
            let value = surge::share(measured.series(&rule.metric)?, threshold)?;
            let note = format!("{} of its requests fail", amount(value, rule.metric.unit()));
            (!self.do_others_fail(index, threshold / 2)).then_some((index, value, note))
        })
    }

    /// Whether half of the machines that wait, or have passed, have such errors too. Then the cause may be a shared one,
    /// such as a database that restarts, and the rule takes its time. A liar gains no more than that.
    fn do_others_fail(&self, rule: usize, least: Value) -> bool {
        let rollout = self.rollout();
        let roster = &rollout.roster;
        let sample = roster.sample(rollout.derived.open).filter_map(|rank| roster.members.get(rank as usize));
        let mut failing = 0;
        let mut heard = 0;
        for vote in sample.filter_map(|node| rollout.vote_of(&self.node.registers, *node)) {
            let is_witness = match vote.effective_state() {
                VoteState::Staged => true,
                // It would share the release's faults. Plans that were signed before count it.
                VoteState::Healthy => !self.is_judged_by_old(),
                _ => false,
            };
            let reading = vote.readings.as_ref().and_then(|readings| readings.rules.get(rule));
            if let Some(reading) = reading.filter(|reading| is_witness && reading.count > 0) {
                heard += 1;
                failing += u32::from(reading.value >= least);
            }
        }
        failing > 0 && 2 * failing >= heard
    }

    /// Whether the plan lets the trial end now, by the requests that were served within its rules.
    pub(super) fn has_served_enough(&self) -> bool {
        let plan = &self.rollout().manifest.plan;
        let (Some(enough), Some(measured), Some(ends)) =
            (plan.enough, self.measured(), self.state().trial_ends)
        else {
            return false;
        };
        self.now + Span::seconds((plan.trial_s - plan.shortest_trial_s()).into()) >= ends
            && self.successes().unwrap_or(measured.requests) >= enough.requests.into()
            && self.are_rules_clear()
    }

    pub(super) fn has_failed_by_rule(&self) -> bool {
        self.state().reported.as_ref().is_some_and(|reported| reported.failed.is_some())
    }

    /// After a revert, whether the old version's numbers blame the release; `None` while they do not say.
    pub(super) fn is_blamed_by_numbers(&self) -> Option<bool> {
        let Some((index, value)) = self.state().reported.as_ref().and_then(|reported| reported.failed) else {
            return Some(true);
        };
        let rule = self.rules().get(index)?;
        let series = self.measured().and_then(|measured| measured.series(&rule.metric));
        let verdict = series.and_then(|series| blames_release(rule, value, series));
        // In the end it is enough that the old version is within the limit, or does not have the metric.
        let at_last = || match series.map(|series| series.estimate(&rule.metric, |_, _| true)) {
            Some(Ok(estimate)) => !rule.is_beyond(estimate.value),
            Some(Err(why)) => {
                matches!(why, Missing::NotExposed | Missing::NoEndpoint | Missing::CommandFailed)
            }
            None => false,
        };
        verdict.or_else(|| self.state().is_due(self.now).then(at_last))
    }

    pub(super) fn forget_failed_rule(&mut self) {
        if let Some(reported) = &mut self.state_mut().reported {
            reported.failed = None;
            reported.at_failure = None;
        }
    }

    fn own_build(&self) -> u8 {
        let Statement::Manifest(signed) = &self.rollout().fact.statement else { return 0 };
        let mut platforms = signed.builds.iter().flat_map(crate::trust::builds::Builds::platforms);
        platforms.position(|one| *one == self.node.platform).and_then(|at| u8::try_from(at).ok()).unwrap_or(0)
    }

    /// A rule that the comparison stands in for is pending while that leaves doubt. Jurors of any version read it so.
    fn rule_state(&self, measured: &Measured, (index, rule): (usize, &Rule), verdict: Verdict) -> RuleState {
        let state = measured.rule_state(self.rollout().id, index, rule, self.now).state;
        if !self.is_compared(index, rule) {
            return state;
        }
        let is_of_latency = verdict.fault().is_some_and(|fault| fault.symptom.is_of_latency());
        if verdict != Verdict::Sound && is_of_latency == matches!(rule.metric, Metric::Latency(_)) {
            return RuleState::Pending;
        }
        if matches!(state, RuleState::Pending | RuleState::Firing) { RuleState::Ok } else { state }
    }

    /// The numbers for a vote of this state. `None` under `judge = 1`.
    pub(super) fn readings(&self, state: VoteState) -> Option<Box<Readings>> {
        self.rollout().panel.as_ref()?;
        let unreported = Reported::default();
        let unmeasured = Measured::default();
        let reported = self.state().reported.as_deref().unwrap_or(&unreported);
        let measured = self.measured().unwrap_or(&unmeasured);
        let is_canary = match state {
            VoteState::Skip(_) => return None,
            VoteState::Failed(_) => return reported.at_failure.clone().map(Box::new),
            VoteState::Staged => false,
            VoteState::Trying | VoteState::Healthy => true,
        };
        let over_s = self.rollout().manifest.plan.objective.map(|objective| objective.over_s);
        if !is_canary && self.active_slot().is_none() {
            let served = over_s.map(|over_s| Served { over_s, ..Served::default() });
            return Some(Box::new(Readings { served, ..Readings::default() }));
        }
        let values =
            if reported.role == Some((is_canary, self.state().attempt)) { &reported.values[..] } else { &[] };
        let verdict = if is_canary { self.verdict() } else { Verdict::Sound };
        let reading = |(index, rule): (usize, &Rule)| {
            let (value, count) = values.get(index).copied().unwrap_or_default();
            let state = match is_canary {
                true => match self.rule_state(measured, (index, rule), verdict) {
                    // The traffic that the old version had may be over. Then the probes decide.
                    RuleState::NotKnown(why @ Missing::TooFewRequests)
                        if rule.optional && self.rollout().manifest.plan.enough.is_some() =>
                    {
                        RuleState::Unused(why)
                    }
                    state => state,
                },
                false => {
                    let estimate =
                        measured.series(&rule.metric).map(|all| all.estimate(&rule.metric, |_, _| true));
                    estimate
                        .unwrap_or(Err(Missing::NotMeasured))
                        .map_or_else(RuleState::NotKnown, |_| RuleState::Ok)
                }
            };
            let before = match self.state().stage {
                _ if !is_canary || !rule.needs_before() => None,
                Stage::Announcing => measured.last_minute(&rule.metric, self.now),
                _ => measured.before(&rule.metric),
            };
            Reading { state, value, count, before }
        };
        Some(Box::new(Readings {
            build: self.own_build(),
            period: reported.period,
            rules: self.rules().iter().enumerate().map(reading).collect(),
            served: measured.served.filter(|served| !is_canary && over_s == Some(served.over_s)),
        }))
    }

    /// Signs this node's vote again with new numbers: in the sample once a period, elsewhere when a rule's state matters.
    pub(super) fn report_readings(&mut self) {
        let rollout = self.rollout();
        let Some(period) = rollout.panel.as_ref().map(|panel| panel.period()) else { return };
        let is_sampled = rollout.is_in_sample();
        let state = match self.state().stage {
            _ if rollout.ended() || rollout.my_rank.is_none() || rollout.is_on_device => return,
            // Days may pass before the start, and each vote is a write.
            Stage::Staged if rollout.derived.open == 0 && self.node.only_waits(rollout, self.now) => return,
            Stage::Staged if is_sampled => VoteState::Staged,
            Stage::Trial => VoteState::Trying,
            // Once a later release runs here, the numbers are of that one.
            Stage::Healthy
                if self
                    .component()
                    .and_then(|one| one.running())
                    .is_some_and(|slot| slot.rollout == rollout.id) =>
            {
                VoteState::Healthy
            }
            _ => return,
        };
        // A machine that runs no version has no numbers. It repeats itself only for jurors that have restarted.
        let has_no_numbers = state == VoteState::Staged && self.active_slot().is_none();
        let period = if has_no_numbers { period.max(REPORT_EVERY) } else { period };
        let now = self.now;
        let role = Some((state != VoteState::Staged, self.state().attempt));
        let reported = self.reported_mut();
        if reported.role != role {
            // A program that has just started is slower than it will be.
            reported.from = if state == VoteState::Staged { now } else { now + period };
            reported.role = role;
            reported.values = Vec::new();
            reported.urgent_at = None;
        }
        let from = reported.from;
        let urgent_at = reported.urgent_at;
        let attempt = self.state().attempt;
        let is_current = |vote: &&Vote| vote.attempt == attempt && vote.effective_state() == state;
        let Some(held) = self.my_vote().filter(is_current) else { return };
        let held_state = held.state;
        let beat = held.beat.saturating_add(2);
        let has_news = self.measured().is_some_and(|measured| measured.newest_at > Some(from));
        if is_sampled && now >= from + period && (has_news || now >= from + period.times(2)) {
            self.close_period(from);
        } else if urgent_at.is_none_or(|at| !is_sampled && now >= at + period)
            && self.is_urgent(held, is_sampled)
        {
            self.reported_mut().urgent_at = Some(now);
        } else {
            return;
        }
        self.ensure_vote_with(held_state, beat);
    }

    fn close_period(&mut self, from: Time) {
        let value = |rule: &Rule| {
            let estimate = self.measured()?.series(&rule.metric)?.since(&rule.metric, from).ok()?;
            Some((estimate.value, u32::try_from(estimate.count).unwrap_or(u32::MAX)))
        };
        let now = self.now;
        let values = self.rules().iter().map(|rule| value(rule).unwrap_or_default()).collect();
        let reported = self.reported_mut();
        reported.values = values;
        reported.from = now;
        reported.period = reported.period.wrapping_add(1);
    }

    /// Whether jurors should not wait for the next period.
    fn is_urgent(&self, held: &Vote, is_sampled: bool) -> bool {
        let state = held.effective_state();
        let (Some(said), Some(current)) = (&held.readings, self.readings(state)) else { return false };
        let was = said.standing(self.rules());
        let is = current.standing(self.rules());
        match state {
            VoteState::Staged => said.served.is_none() && current.served.is_some(),
            _ if is_sampled => is > was && is >= Standing::MayFail,
            VoteState::Trying => is != was && is.max(was) >= Standing::MayFail,
            _ => is != was,
        }
    }
}

//! A juror's collection of the numbers in votes. Once a report period it sums them up, and looks at each comparison.
//!
//! Both groups are summed over the same time, which begins anew whenever the canaries have grown by a quarter. Like the
//! view, a panel is lost in a restart: that costs time, never safety. When the sample moves to another ring, all
//! comparisons begin anew.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::budget::{Budget, Objective};
use super::compare::{Comparison, ODDS_TO_DECIDE, Observation, Verdict, odds, weigh};
use super::metric::Value;
use super::reading::{Reading, Readings, RuleState};
use super::rule::{Action, Rule};
use super::sample::{Missing, saturate};
use super::statistics::{Log, log2, median, trimmed_of};
use super::words;
use crate::bounds::{
    COMPARED_REQUESTS_MIN, MEASURE_EVERY_MAX, MEASURE_EVERY_MIN, REPORTS_MISSED_MAX, SAMPLE_LAST, TRAIL_MAX,
};
use crate::facts::VoteState;
use crate::rollout::gate::jurors_on_trial_max;
use crate::rollout::roster::Roster;
use crate::rollout::sampling::SampledRanks;
use crate::time::{Span, Time};

/// Rounds for which a difference that may well be chance still holds the rollout, to collect more data.
const PATIENCE_ROUNDS: u32 = 24;
/// With these odds at a single look, a difference holds the rollout for as long as it lasts.
const ODDS_TO_HOLD: u128 = 500;
/// The same for a large difference. A dozen machines may never give better odds.
const ODDS_TO_HOLD_LARGE: u128 = 10;
/// With fewer degrees of freedom no difference can be proved, so any beyond the tolerance holds the rollout.
const DEGREES_TO_PROVE: i128 = 3;
/// With so many controls of its own, a ring is not compared with later ones, whose load may differ.
const OWN_CONTROLS_MIN: u32 = SAMPLE_LAST / 2;

/// A rollout's rules and numbers, for screens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub rules: Vec<RuleSummary>,
    /// The fleet's, as its waiting machines reported it before the first wave.
    pub budget: Option<Budget>,
    /// False on a node that gets no votes: only the rules are listed.
    pub is_counted_here: bool,
    /// Since this node learnt of the rollout.
    pub now_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSummary {
    pub rule: Rule,
    pub canaries: Group,
    pub controls: Group,
    /// Machines with the release on which the rule is in this state.
    pub pending: u32,
    /// Including those that it made revert.
    pub firing: u32,
    pub not_known: u32,
    /// The commonest reason why it is not known, or applies nowhere.
    pub missing: Option<Missing>,
    pub comparison: Option<Comparison>,
    pub trail: Vec<Point>,
}

/// The values when the group last had any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The median.
    pub value: Option<Value>,
    /// By rank.
    pub machines: Vec<(u32, Value)>,
}

/// The medians of one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub at_ms: u64,
    pub open: u32,
    pub canaries: Option<Value>,
    pub controls: Option<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Canary,
    Control,
    /// It waits, and runs no version.
    Empty,
    /// It skipped the release, or failed.
    Out,
}

#[derive(Debug)]
struct Machine {
    role: Role,
    heard: Time,
    latest: Readings,
    /// By rule.
    sums: Vec<Sum>,
}

/// One rule on one machine.
#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    weighted: i128,
    count: u64,
    readings: u32,
    /// How much worse than other controls it is now.
    offset: Option<Log>,
    /// Earlier offsets, each times its readings; and those readings.
    past: (i64, i64),
}

impl Sum {
    fn add(&mut self, reading: &Reading) {
        if reading.count > 0 {
            self.weighted =
                self.weighted.saturating_add(i128::from(reading.value) * i128::from(reading.count));
            self.count = self.count.saturating_add(u64::from(reading.count));
            self.readings = self.readings.saturating_add(1);
        }
    }

    fn value(&self) -> Option<Value> {
        self.weighted.checked_div(i128::from(self.count)).map(saturate)
    }

    fn begin_anew(&mut self) {
        let weight = self.offset.map_or(0, |_| i64::from(self.readings));
        let past = (self.past.0.saturating_add(self.offset.unwrap_or(0) * weight), self.past.1 + weight);
        *self = Self { past, ..Self::default() };
    }
}

/// One rule over all machines.
#[derive(Debug, Default)]
struct Track {
    canaries: Group,
    controls: Group,
    comparison: Comparison,
    /// Canaries with enough data, whether or not their zone has controls.
    measured: usize,
    looks: u32,
    /// At the look before. Windows are not aligned, so one group may see a spike a round before the other.
    earlier_odds: u64,
    trail: Vec<Point>,
}

#[derive(Debug)]
pub struct Panel {
    rules: Vec<Rule>,
    period: Span,
    /// By rank; those of any ring's sample, since a machine that skips the release says so only once.
    machines: BTreeMap<u32, Machine>,
    /// The open ranks and their sample, as of the latest look.
    open: u32,
    sample: Option<SampledRanks>,
    /// When the sample last moved to another ring.
    moved_at: Time,
    /// Ranks from here on are in neither group.
    groups_end: u32,
    tracks: Vec<Track>,
    began: Time,
    next_round: Time,
    /// Canaries when the sums began, and rounds since.
    canaries_then: usize,
    rounds: u32,
    /// The trail has a point for every so many milliseconds.
    trail_step: u64,
    budget: Option<Budget>,
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// How many machines try the release before any has passed. The gate may let fewer begin than the plan says.
fn first_wave(roster: &Roster, open: u32) -> u32 {
    let start = roster.sampled_ranks(open).own.start;
    let planned =
        roster.targets.iter().find(|target| **target > start).map_or(u32::MAX, |target| target - start);
    jurors_on_trial_max(roster).map_or(planned, |most| planned.min(most))
}

fn commonest(reasons: impl Iterator<Item = Missing>) -> Option<Missing> {
    let mut counts: BTreeMap<Missing, usize> = BTreeMap::new();
    reasons.for_each(|why| *counts.entry(why).or_default() += 1);
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(why, _)| why)
}

impl Panel {
    pub fn new(rules: Vec<Rule>, period: Span, now: Time) -> Self {
        Self {
            tracks: rules.iter().map(|_| Track::default()).collect(),
            rules,
            period,
            machines: BTreeMap::new(),
            open: 0,
            sample: None,
            moved_at: Time(0),
            groups_end: u32::MAX,
            began: now,
            next_round: now,
            canaries_then: 0,
            rounds: 0,
            trail_step: period.0,
            budget: None,
        }
    }

    /// For a rollout that was restored before the clock was known.
    pub fn start(&mut self, now: Time) {
        self.began = now;
    }

    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    pub fn period(&self) -> Span {
        self.period
    }

    /// How often machines measure while the rollout is live.
    pub fn measure_every(&self) -> Span {
        Span(self.period.0 / 2).clamp(MEASURE_EVERY_MIN, MEASURE_EVERY_MAX)
    }

    /// Takes a new vote of a machine of any ring's sample.
    pub fn record(&mut self, rank: u32, state: VoteState, readings: Option<&Readings>, now: Time) {
        let latest = readings.cloned().unwrap_or_default();
        let role = match state {
            VoteState::Staged if latest.rules.is_empty() && !self.rules.is_empty() => Role::Empty,
            VoteState::Staged => Role::Control,
            VoteState::Trying | VoteState::Healthy => Role::Canary,
            VoteState::Skip(_) | VoteState::Failed(_) => Role::Out,
        };
        let before = self.machines.remove(&rank);
        let is_new =
            before.as_ref().is_none_or(|before| (before.role, before.latest.period) != (role, latest.period));
        let has_changed_role = before.as_ref().is_some_and(|before| before.role != role);
        let mut sums = before.map_or_else(|| vec![Sum::default(); self.rules.len()], |before| before.sums);
        if has_changed_role {
            sums.iter_mut().for_each(Sum::begin_anew);
        }
        if is_new {
            sums.iter_mut().zip(&latest.rules).for_each(|(sum, reading)| sum.add(reading));
        }
        self.machines.insert(rank, Machine { role, heard: now, latest, sums });
    }

    fn is_fresh(&self, machine: &Machine, now: Time) -> bool {
        now < machine.heard + self.period.max(Span::seconds(2)).times(REPORTS_MISSED_MAX)
    }

    /// The machines of the current sample that have voted.
    fn sampled(&self) -> impl Iterator<Item = (u32, &Machine)> {
        let all = self.machines.iter().map(|(rank, machine)| (*rank, machine));
        all.filter(move |(rank, _)| self.sample.as_ref().is_none_or(|sample| sample.contains(*rank)))
    }

    fn group(&self, role: Role, now: Time) -> impl Iterator<Item = (u32, &Machine)> {
        let all = self.sampled().filter(move |(rank, _)| *rank < self.groups_end);
        all.filter(move |(_, machine)| machine.role == role && self.is_fresh(machine, now))
    }

    /// Ranks of the sample whose numbers are overdue: their votes may not reach this juror.
    pub fn overdue<'a>(&'a self, roster: &'a Roster, now: Time) -> impl Iterator<Item = u32> + 'a {
        let is_overdue = move |rank: &u32| match self.machines.get(rank) {
            Some(Machine { role: Role::Empty | Role::Out, .. }) => false,
            machine => {
                let heard = machine.map_or(self.began, |machine| machine.heard);
                now >= heard.max(self.moved_at) + Span(self.period.0 * 3 / 2)
            }
        };
        roster.sample(self.open).filter(is_overdue)
    }

    /// Plays a round if one is due. Returns the comparisons whose verdict changed. `good` leaves out the members
    /// of rings that had a sample of their own.
    pub fn look(&mut self, roster: &Roster, open: u32, good: u32, now: Time) -> Vec<(Rule, Comparison)> {
        self.follow_sample(roster, open, now);
        if now < self.next_round {
            return Vec::new();
        }
        self.next_round = now + self.period;
        self.choose_controls(roster, now);
        let reports = |machine: &Machine| machine.latest.rules.iter().any(|reading| reading.count > 0);
        let canaries = self.group(Role::Canary, now).filter(|(_, machine)| reports(machine)).count();
        if canaries > self.canaries_then && 4 * canaries >= 5 * self.canaries_then {
            self.begin_anew(canaries);
        }
        self.rounds = self.rounds.saturating_add(1);
        let mut changed = Vec::new();
        for (index, rule) in self.rules.clone().into_iter().enumerate() {
            self.update_groups(index, open.min(roster.count()), now);
            let before = self.tracks[index].comparison;
            let is_final = before.verdict == Verdict::Worse && rule.then == Action::Stop;
            if rule.is_comparison() && !is_final {
                let after = self.compare(index, &rule, roster, good, now);
                self.tracks[index].comparison = after;
                changed.extend((after.verdict != before.verdict).then_some((rule, after)));
            }
        }
        if self.tracks.iter().any(|track| track.trail.len() >= TRAIL_MAX) {
            self.trail_step = self.trail_step.saturating_mul(2);
            for track in &mut self.tracks {
                track.trail = track.trail.iter().rev().step_by(2).rev().copied().collect();
            }
        }
        changed
    }

    /// Forgets what was found in one ring once the next opens, since that is no evidence there. A stop stays, and so does
    /// the number of looks, which share one error probability.
    fn follow_sample(&mut self, roster: &Roster, open: u32, now: Time) {
        self.open = open;
        let before = self.sample.replace(roster.sampled_ranks(open));
        if before.is_none() || before == self.sample {
            return;
        }
        self.moved_at = now;
        self.next_round = now;
        self.canaries_then = 0;
        self.rounds = 0;
        for machine in self.machines.values_mut() {
            machine.sums.fill(Sum::default());
        }
        for (rule, track) in self.rules.iter().zip(&mut self.tracks) {
            let is_final = track.comparison.verdict == Verdict::Worse && rule.then == Action::Stop;
            if !is_final {
                let trail = std::mem::take(&mut track.trail);
                *track = Track { looks: track.looks, trail, ..Track::default() };
            }
        }
    }

    /// Takes controls from later rings only if the current one has too few.
    fn choose_controls(&mut self, roster: &Roster, now: Time) {
        self.groups_end = roster.sampled_ranks(self.open).own.end;
        if count(self.group(Role::Control, now).count()) < OWN_CONTROLS_MIN {
            self.groups_end = u32::MAX;
        }
    }

    /// Controls start with their latest reading, so that their time covers all of the canaries'.
    fn begin_anew(&mut self, canaries: usize) {
        self.canaries_then = canaries;
        self.rounds = 0;
        for Machine { role, latest, sums, .. } in self.machines.values_mut() {
            sums.iter_mut().for_each(Sum::begin_anew);
            if *role == Role::Control {
                sums.iter_mut().zip(&latest.rules).for_each(|(sum, reading)| sum.add(reading));
            }
        }
        self.tracks.iter_mut().for_each(|track| track.earlier_odds = 0);
    }

    fn update_groups(&mut self, index: usize, open: u32, now: Time) {
        let is_summed = self.rules[index].is_comparison();
        let [canaries, controls] = [Role::Canary, Role::Control].map(|role| {
            let latest =
                |machine: &Machine| Some(machine.latest.rules.get(index).filter(|one| one.count > 0)?.value);
            let shown =
                |machine: &Machine| machine.sums[index].value().filter(|_| is_summed).or(latest(machine));
            let machines: Vec<_> =
                self.group(role, now).filter_map(|(rank, machine)| Some((rank, shown(machine)?))).collect();
            let value = median(machines.iter().map(|(_, value)| *value));
            (
                Group { value, machines },
                median(self.group(role, now).filter_map(|(_, machine)| latest(machine))),
            )
        });
        let point =
            Point { at_ms: now.since(self.began).0, open, canaries: canaries.1, controls: controls.1 };
        let track = &mut self.tracks[index];
        let is_due =
            track.trail.last().is_none_or(|last| point.at_ms >= last.at_ms.saturating_add(self.trail_step));
        track.trail.extend((is_due && point.canaries.or(point.controls).is_some()).then_some(point));
        for (kept, (group, _)) in [(&mut track.canaries, canaries), (&mut track.controls, controls)] {
            if group.value.is_some() {
                *kept = group;
            }
        }
    }

    fn observations(&self, index: usize, role: Role, roster: &Roster, now: Time) -> Vec<(u32, Observation)> {
        let needed = if self.rules[index].metric.is_of_requests() { COMPARED_REQUESTS_MIN } else { 1 };
        let observe = |(rank, machine): (u32, &Machine)| {
            let sum = Some(machine.sums[index]).filter(|sum| sum.readings >= 2 && sum.count >= needed)?;
            let observation = Observation {
                zone: machine
                    .latest
                    .stratum(roster.zone(rank).filter(|_| roster.has_zones_to_compare).unwrap_or(0)),
                value: sum.value()?,
                count: sum.count,
                offset: sum.past.0.checked_div(sum.past.1),
                before: machine.latest.rules.get(index)?.before,
            };
            // A metric that has vanished is not known, whatever it was.
            let has_vanished = matches!(machine.latest.rules.get(index)?.state, RuleState::NotKnown(why)
                if why != Missing::TooFewRequests);
            (!has_vanished).then_some((rank, observation))
        };
        self.group(role, now).filter_map(observe).collect()
    }

    /// Whether there is nothing to compare with, and waiting will not change that.
    fn has_no_controls(&self, roster: &Roster, good: u32, now: Time) -> bool {
        let role = |rank| self.machines.get(&rank).map(|machine: &Machine| machine.role);
        let may_come = roster
            .sample(self.open)
            .filter(|rank| role(*rank).is_none_or(|role| role == Role::Control))
            .count();
        let heard = self.group(Role::Control, now).count();
        let is_first_release =
            heard == 0 && roster.sample(self.open).any(|rank| role(rank) == Some(Role::Empty));
        // Machines that are switched off must not hold a release whose earlier waves were compared.
        let is_past_first_wave = good > first_wave(roster, self.open);
        let has_listened = now >= self.began.max(self.moved_at) + self.period.times(REPORTS_MISSED_MAX);
        may_come < 2 || heard < 2 && has_listened && (is_first_release || is_past_first_wave)
    }

    fn compare(&mut self, index: usize, rule: &Rule, roster: &Roster, good: u32, now: Time) -> Comparison {
        let earlier_odds = std::mem::take(&mut self.tracks[index].earlier_odds);
        let last = self.tracks[index].comparison;
        let no_controls = match last.verdict {
            Verdict::NotKnown => Comparison { verdict: Verdict::NoControls, ..Comparison::default() },
            _ => Comparison { verdict: Verdict::NoControls, ..last },
        };
        if self.has_no_controls(roster, good, now) {
            return no_controls;
        }
        let [with, without] =
            [Role::Canary, Role::Control].map(|role| self.observations(index, role, roster, now));
        self.tracks[index].measured = with.len();
        let [canaries, controls] = [Role::Canary, Role::Control].map(|role| self.group(role, now).count());
        if 2 * with.len() <= canaries || without.len() < 2 || 2 * without.len() < controls {
            let lacking = if 2 * with.len() <= canaries { Role::Canary } else { Role::Control };
            let missing = self.why_not_known(index, lacking, now);
            let canaries = count(with.len());
            let controls = count(without.len());
            return Comparison { canaries, controls, missing, ..Comparison::default() };
        }
        let (ranks, controls): (Vec<u32>, Vec<Observation>) = without.into_iter().unzip();
        // Without a control in its zone, a machine's trouble may be its zone's.
        let has_control = |one: &Observation| controls.iter().any(|control| control.zone == one.zone);
        let canaries: Vec<Observation> = with.into_iter().map(|(_, one)| one).filter(has_control).collect();
        let Some(evidence) = weigh(rule, &canaries, &controls) else { return no_controls };
        for (rank, offset) in ranks.iter().zip(evidence.offsets) {
            self.machines.entry(*rank).and_modify(|machine| machine.sums[index].offset = Some(offset));
        }
        let mut comparison = Comparison {
            verdict: Verdict::OneMachine,
            canaries: count(canaries.len()),
            controls: count(controls.len()),
            change: evidence.change,
            odds: 0,
            liars: count(trimmed_of(canaries.len().min(controls.len()))),
            missing: None,
        };
        if canaries.len() == 1 && roster.quorum.faulty > 0 {
            return comparison;
        }
        let rules = self.rules.iter().filter(|rule| rule.is_comparison()).count();
        let track = &mut self.tracks[index];
        track.looks = track.looks.saturating_add(1);
        track.earlier_odds = odds(evidence.test.surprise, track.looks, rules);
        comparison.odds = track.earlier_odds.min(earlier_odds);
        let is_unclear = self.rounds <= PATIENCE_ROUNDS
            || evidence.test.surprise
                >= log2(if evidence.is_large { ODDS_TO_HOLD_LARGE } else { ODDS_TO_HOLD })
            || evidence.test.degrees_of_freedom < DEGREES_TO_PROVE;
        comparison.verdict = match evidence.is_beyond_tolerance {
            true if comparison.odds >= ODDS_TO_DECIDE => Verdict::Worse,
            true if is_unclear => Verdict::Unclear,
            _ => Verdict::NotWorse,
        };
        comparison
    }

    fn why_not_known(&self, index: usize, role: Role, now: Time) -> Option<Missing> {
        let has_few_requests = |sum: &Sum| sum.readings >= 2 && sum.count < COMPARED_REQUESTS_MIN;
        commonest(self.group(role, now).filter_map(
            |(_, machine)| match machine.latest.rules.get(index)?.state {
                RuleState::NotKnown(why) => Some(why),
                _ => has_few_requests(&machine.sums[index]).then_some(Missing::TooFewRequests),
            },
        ))
    }

    /// The gravest verdict that keeps more machines from getting the release. One from before most of today's canaries
    /// counts as not known.
    pub fn holding_verdict(&self, now: Time) -> Option<Verdict> {
        let canaries = self.group(Role::Canary, now).count();
        let acts = |(rule, _): &(&Rule, &Track)| rule.is_comparison() && rule.then != Action::Warn;
        let verdict = |(_, track): (&Rule, &Track)| match track.comparison.verdict {
            Verdict::NotWorse | Verdict::OneMachine if 2 * track.measured <= canaries => {
                Some(Verdict::NotKnown)
            }
            verdict => track.comparison.holds().then_some(verdict),
        };
        self.rules
            .iter()
            .zip(&self.tracks)
            .filter(acts)
            .filter_map(verdict)
            .max_by_key(|verdict| *verdict as u8)
    }

    /// A comparison that holds the rollout, in words.
    pub fn describe_holding(&self) -> Option<String> {
        let mut all = self.rules.iter().zip(&self.tracks);
        let (rule, track) = all.find(|(rule, track)| {
            rule.is_comparison() && rule.then != Action::Warn && track.comparison.holds()
        })?;
        Some(words::comparison(rule, &track.comparison))
    }

    pub fn says_stop(&self) -> bool {
        let mut all = self.rules.iter().zip(&self.tracks);
        all.any(|(rule, track)| rule.then == Action::Stop && track.comparison.verdict == Verdict::Worse)
    }

    /// Sums up the error budget, once most of the sample has answered or `is_late`.
    pub fn count_budget(&mut self, objective: Objective, roster: &Roster, is_late: bool) -> Option<Budget> {
        let served =
            |machine: &Machine| machine.latest.served.filter(|served| served.over_s == objective.over_s);
        let has_answered = |machine: &&Machine| machine.role != Role::Control || served(machine).is_some();
        let machines: Vec<&Machine> = self.sampled().map(|(_, machine)| machine).collect();
        let answers = machines.iter().copied().filter(has_answered).count();
        if is_late || 2 * answers > roster.sample(self.open).count() {
            let all: Vec<_> = machines.into_iter().filter_map(served).collect();
            let liars = if roster.quorum.faulty == 0 { 0 } else { (all.len() / 20).max(1) };
            self.budget = Some(Budget::of(objective, &all, liars));
        }
        self.budget
    }

    /// `tried`: the readings of all machines that have tried the release, of the sample or not.
    pub fn summary(&self, tried: &[&Readings], is_counted_here: bool, now: Time) -> Summary {
        let summarise = |(index, (rule, track)): (usize, (&Rule, &Track))| {
            let states = || tried.iter().filter_map(|readings| Some(readings.rules.get(index)?.state));
            let with = |state| count(states().filter(|other| *other == state).count());
            let not_known = || states().filter_map(RuleState::why_not_known);
            let unused =
                states().map(|state| if let RuleState::Unused(why) = state { Some(why) } else { None });
            let unused = unused.collect::<Option<Vec<_>>>().unwrap_or_default();
            RuleSummary {
                rule: rule.clone(),
                canaries: track.canaries.clone(),
                controls: track.controls.clone(),
                pending: with(RuleState::Pending),
                firing: with(RuleState::Firing),
                not_known: count(not_known().count()),
                missing: commonest(not_known().chain(unused)),
                comparison: rule.is_comparison().then_some(track.comparison),
                trail: track.trail.clone(),
            }
        };
        let rules = self.rules.iter().zip(&self.tracks).enumerate().map(summarise).collect();
        Summary { rules, budget: self.budget, is_counted_here, now_ms: now.since(self.began).0 }
    }
}

//! A manifest's plan: wave sizes, timing and failure thresholds.

mod item;
pub mod preset;
pub mod written;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::lane::Lane;
use super::probe::{Probe, ProbeFault, check_probes};
use super::rings::{self, CanaryGate, Check, Ring};
use super::schedule::Schedule;
use super::traffic::{BLUE_GREEN, BLUE_GREEN_KEEP_OLD_S, TrafficBy, are_valid_shares};
use super::unavailable::Unavailable;
use crate::bounds::{
    BLACKOUTS_MAX, BUSY_CRITICAL, BUSY_DEFAULT, JURY_MAX, LADDER_MAX, MEASURE_EVERY_MIN, PLAN_SECONDS_MAX,
    REPORT_EVERY, REQUESTS_ENOUGH, RINGS_MAX, RULES_MAX, TIME_ZONES_MAX, WATCH_MAX_S, WINDOWS_MAX,
    ZONE_TIMES_MAX,
};
use crate::measure::rule::usual_rules;
use crate::measure::{Metric, Objective, Rule};
use crate::rollout::quorum::Quorum;
use crate::time::Span;

/// The values of [`Plan::judge`] beyond 1, which leaves it to the probes.
pub const JUDGE_BY_RULES: u8 = 2;
pub const JUDGE_BY_OLD: u8 = 3;

/// A cumulative wave size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rung {
    Nodes(u32),
    /// Thousandths of the rollout's members, rounded up.
    Permille(u16),
}

/// How a release goes live. Times in seconds unless the name says otherwise. [`written`] reads it.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize)]
pub struct Plan {
    /// The sizes of the waves, rising; the whole fleet is added at the end if it is missing.
    pub ladder: Vec<Rung>,
    /// How long a healthy node must stay healthy, on each juror's own clock, before it counts.
    pub bake_s: u32,
    /// How long an open node may take to begin its trial before another is opened in its place.
    pub stage_s: u32,
    pub trial_s: u32,
    /// How long a rollout may stall before jurors stop it.
    pub hold_s: u32,
    /// Bad or doubtful nodes that hold the rollout, in thousandths of open ones; at least two in fleets of four or
    /// more.
    pub hold_permille: u16,
    /// Bad nodes that stop the rollout, in thousandths of open ones; at least two in fleets of four or more.
    pub stop_permille: u16,
    /// Over how long healthy nodes spread their reverts after a stop.
    pub revert_spread_s: u32,
    /// Milliseconds between beacons while this rollout is live; three of them missed is silence.
    pub beacon_ms: u32,
    pub probes: Vec<Probe>,
    /// The ranking algorithm; must be 1.
    pub order: u8,
    /// What decides about health: 1 for probes, 2 for probes and rules, 3 for those and the old version.
    pub judge: u8,
    /// The new version's percentage of new connections on a machine, in equal steps over its trial. Empty: all at once.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub traffic: Vec<u8>,
    #[wincode(skip)]
    #[serde(skip_serializing_if = "TrafficBy::is_random")]
    pub traffic_by: TrafficBy,
    /// See [`Plan::keep_old_time`].
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_old_s: Option<u32>,
    /// Usual rules that do not apply, by their metric's name, or `all`.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<String>,
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objective: Option<Objective>,
    /// The plan's own. See [`Plan::all_rules`].
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Schedule::is_empty")]
    pub schedule: Schedule,
    /// The ladder and the failure bands apply to each.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rings: Vec<Ring>,
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Unavailable::is_empty")]
    pub unavailable: Unavailable,
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Lane::is_normal")]
    pub lane: Lane,
    /// With it, requests decide a trial as soon as they can, for or against.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enough: Option<Enough>,
    /// Waves are not split to keep a quorum of jurors off trial.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub whole_waves: bool,
    /// See [`Plan::busy_time`].
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub busy_s: Option<u32>,
    /// Paths that used to succeed are meant to be refused or gone.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_refusals: bool,
    /// Without it, every machine has the canary's trial and bake.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later: Option<Later>,
    /// Needs `judge = 3`.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watch: Option<Watch>,
    #[wincode(skip)]
    #[serde(skip_serializing_if = "CanaryGate::is_empty")]
    pub canary: CanaryGate,
}

/// The times of the machines that follow a ring's canary, whose evidence counts for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize)]
pub struct Later {
    pub trial_s: u32,
    pub bake_s: u32,
}

/// How a release is judged once it is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize)]
pub struct Watch {
    /// The longest that a machine waits for enough requests. With 0 there is no watch.
    pub for_s: u32,
    /// Otherwise it only raises an alarm. See also [`Manifest::may_be_recalled`](super::manifest::Manifest::may_be_recalled).
    pub rolls_back: bool,
}

impl Default for Watch {
    fn default() -> Self {
        Self { for_s: WATCH_MAX_S, rolls_back: true }
    }
}

/// When a trial ends before its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize)]
pub struct Enough {
    /// That the machine has served with the release, within its rules.
    pub requests: u32,
    /// The shortest trial.
    pub after_s: u32,
}

impl Default for Enough {
    /// No error in 300 requests puts the error ratio below 1 %, at odds of 19:1.
    fn default() -> Self {
        Self { requests: 300, after_s: 10 }
    }
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            ladder: vec![
                Rung::Nodes(1),
                Rung::Nodes(4),
                Rung::Nodes(16),
                Rung::Permille(50),
                Rung::Permille(250),
                Rung::Permille(500),
                Rung::Permille(1000),
            ],
            bake_s: 600,
            stage_s: 600,
            trial_s: 300,
            hold_s: 3600,
            hold_permille: 50,
            stop_permille: 150,
            revert_spread_s: 30,
            beacon_ms: 2000,
            probes: Vec::new(),
            order: 1,
            judge: 1,
            traffic: Vec::new(),
            traffic_by: TrafficBy::Random,
            keep_old_s: None,
            without: Vec::new(),
            objective: None,
            rules: Vec::new(),
            schedule: Schedule::default(),
            rings: Vec::new(),
            unavailable: Unavailable::default(),
            lane: Lane::Normal,
            enough: None,
            whole_waves: false,
            busy_s: None,
            allow_refusals: false,
            later: None,
            watch: None,
            canary: CanaryGate::default(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPlan {
    #[error("the ladder needs 1 to 32 rungs, none of them zero or above 1000 permille")]
    Ladder,
    #[error(
        "trial_s, stage_s and hold_s must lie between 1 second and 30 days, bake_s, revert_spread_s and busy_s below 30 days, beacon_ms between 200 and 60000"
    )]
    Times,
    /// A rollout must be able to wait for a trial and its bake.
    #[error("hold_s must be at least trial_s + bake_s, or every wave would expire")]
    Hold,
    /// Stop must not come before hold.
    #[error("hold_permille and stop_permille must lie between 1 and 1000, and hold must not exceed stop")]
    Bands,
    #[error(transparent)]
    Probes(#[from] ProbeFault),
    #[error(
        "order must be 1, and judge 1 (probes), 2 (probes and rules) or 3 (those, and the old version): this version knows no other"
    )]
    Rule,
    #[error(
        "a plan has at most {RULES_MAX} rules, the usual ones included, each within its bounds and under judge = 2 or 3"
    )]
    Rules,
    #[error(
        "`without` lists {0:?}, which no usual rule measures: write error_ratio, latency_p95, failed_probes, memory, cpu, disk or all"
    )]
    Without(String),
    #[error("traffic must be 1 to 16 rising percentages that end with 100, like [5, 25, 100]")]
    Traffic,
    #[error("traffic_by and keep_old_s need traffic, and keep_old_s must be below 30 days")]
    TrafficOptions,
    #[error(
        "a plan has at most {WINDOWS_MAX} windows, {BLACKOUTS_MAX} blackouts, {ZONE_TIMES_MAX} zones with their own time and {TIME_ZONES_MAX} time zones, all of them known"
    )]
    Schedule,
    #[error(
        "a plan lists at most {RINGS_MAX} rings, each once; a soak or check takes at most 30 days, and a check needs a command"
    )]
    Rings,
    #[error("`unavailable` must allow at least 1 machine, and at most 100 %")]
    Unavailable,
    #[error("`enough` needs at least {REQUESTS_ENOUGH} requests, and a time from 1 second to 30 days")]
    Enough,
    #[error("`later` needs a trial of at least 1 second, and no longer times than the plan's own")]
    Later,
    #[error("`watch` lasts at most a day, and needs judge = 3")]
    Watch,
    #[error("the canary's check needs a command, and takes at most 30 days")]
    Canary,
}

pub(super) fn check_ladder(ladder: &[Rung]) -> bool {
    let is_sound = |rung: &Rung| match *rung {
        Rung::Nodes(nodes) => nodes > 0,
        Rung::Permille(permille) => (1..=1000).contains(&permille),
    };
    (1..=LADDER_MAX).contains(&ladder.len()) && ladder.iter().all(is_sound)
}

impl Plan {
    /// Checks the plan's bounds.
    pub fn check(&self) -> Result<(), BadPlan> {
        if !check_ladder(&self.ladder) {
            return Err(BadPlan::Ladder);
        }
        let some_time = 1..=PLAN_SECONDS_MAX;
        if ![self.trial_s, self.stage_s, self.hold_s].iter().all(|t| some_time.contains(t))
            || self.bake_s > PLAN_SECONDS_MAX
            || self.revert_spread_s > PLAN_SECONDS_MAX
            || self.busy_s > Some(PLAN_SECONDS_MAX)
            || !(200..=60_000).contains(&self.beacon_ms)
        {
            return Err(BadPlan::Times);
        }
        if self.hold_s < self.trial_s.saturating_add(self.bake_s) {
            return Err(BadPlan::Hold);
        }
        let band = 1..=1000;
        if !band.contains(&self.hold_permille)
            || !band.contains(&self.stop_permille)
            || self.hold_permille > self.stop_permille
        {
            return Err(BadPlan::Bands);
        }
        check_probes(&self.probes)?;
        if self.order != 1 || !(1..=JUDGE_BY_OLD).contains(&self.judge) {
            return Err(BadPlan::Rule);
        }
        self.check_rules()?;
        self.schedule.is_valid().then_some(()).ok_or(BadPlan::Schedule)?;
        rings::are_valid(&self.rings).then_some(()).ok_or(BadPlan::Rings)?;
        self.unavailable.is_valid().then_some(()).ok_or(BadPlan::Unavailable)?;
        let is_sound =
            |one: Enough| u64::from(one.requests) >= REQUESTS_ENOUGH && some_time.contains(&one.after_s);
        self.enough.is_none_or(is_sound).then_some(()).ok_or(BadPlan::Enough)?;
        let is_brief =
            |later: Later| (1..=self.trial_s).contains(&later.trial_s) && later.bake_s <= self.bake_s;
        self.later.is_none_or(is_brief).then_some(()).ok_or(BadPlan::Later)?;
        let is_watchable = |watch: Watch| watch.for_s <= WATCH_MAX_S && self.is_judged_by_old();
        self.watch.is_none_or(is_watchable).then_some(()).ok_or(BadPlan::Watch)?;
        self.canary.is_valid().then_some(()).ok_or(BadPlan::Canary)?;
        self.check_traffic()
    }

    fn has_measured_fields(&self) -> bool {
        !self.rules.is_empty()
            || !self.without.is_empty()
            || self.objective.is_some()
            || self.enough.is_some()
    }

    fn check_rules(&self) -> Result<(), BadPlan> {
        let is_usual =
            |name: &str| name == "all" || usual_rules().iter().any(|rule| rule.metric.to_string() == name);
        if let Some(name) = self.without.iter().find(|name| !is_usual(name)) {
            return Err(BadPlan::Without(name.chars().take(64).collect()));
        }
        let fits = (self.is_measured() || !self.has_measured_fields())
            && self.rules.len().max(self.without.len()) <= RULES_MAX
            && self.all_rules().len() <= RULES_MAX
            && self.rules.iter().all(Rule::is_valid)
            && self.objective.as_ref().is_none_or(Objective::is_valid);
        fits.then_some(()).ok_or(BadPlan::Rules)
    }

    /// Whether rules judge it, besides its probes.
    pub fn is_measured(&self) -> bool {
        self.judge >= JUDGE_BY_RULES
    }

    /// Whether the usual rules on requests ask "worse than the old version?" in place of their limits.
    pub fn is_judged_by_old(&self) -> bool {
        self.judge == JUDGE_BY_OLD
    }

    pub fn watches_refusals(&self) -> bool {
        self.is_judged_by_old() && !self.allow_refusals && !self.without.iter().any(|name| name == "all")
    }

    /// Its own rules, then the usual ones that it neither replaces nor leaves out.
    pub fn all_rules(&self) -> Vec<Rule> {
        if !self.is_measured() {
            return Vec::new();
        }
        // A probe that is allowed more failures keeps them.
        let is_lenient = self.probes.iter().any(|probe| probe.failure_threshold > 4);
        let is_dropped = |usual: &Rule| {
            self.without.iter().any(|name| name == "all" || *name == usual.metric.to_string())
                || self.rules.iter().any(|own| own.replaces(usual))
                || is_lenient && usual.metric == Metric::FailedProbes
        };
        self.rules
            .iter()
            .cloned()
            .chain(usual_rules().into_iter().filter(|usual| !is_dropped(usual)))
            .collect()
    }

    /// Between two votes with numbers: eight to a wave if that is short. Many rules make votes larger and rarer, so that
    /// they stay within 1 KiB a minute.
    pub fn report_period(&self) -> Span {
        const VOTE_BYTES: u64 = 336;
        let reading_bytes = |rule: &Rule| if rule.needs_before() { 23 } else { 15 };
        let bytes = VOTE_BYTES + self.all_rules().iter().map(reading_bytes).sum::<u64>();
        let longest = REPORT_EVERY.max(Span(bytes * 60_000 / 1024));
        Span((Span::seconds(self.shortest_trial_s().into()).0 + self.bake_time().0) / 8)
            .clamp(MEASURE_EVERY_MIN, longest)
    }

    /// False if it has a comparison, but its first step leaves fewer than two of `members` waiting. Only jurors wait
    /// for each other.
    pub fn can_compare(&self, members: u32, are_electors: bool) -> bool {
        let mut first = self.targets(members).first().copied().unwrap_or(members);
        if are_electors && members as usize <= JURY_MAX && !self.whole_waves {
            first = first.min(members.saturating_sub(Quorum::of(members).quorum).max(1));
        }
        members.saturating_sub(first) >= 2 || !self.rules.iter().any(Rule::is_comparison)
    }

    fn check_traffic(&self) -> Result<(), BadPlan> {
        let has_options = self.keep_old_s.is_some() || !self.traffic_by.is_random();
        if self.traffic.is_empty() && has_options || self.keep_old_s > Some(PLAN_SECONDS_MAX) {
            return Err(BadPlan::TrafficOptions);
        }
        (self.traffic.is_empty() || are_valid_shares(&self.traffic)).then_some(()).ok_or(BadPlan::Traffic)
    }

    /// How long after the trial the old version keeps running without traffic.
    pub fn keep_old_time(&self) -> Span {
        let default = if self.traffic == BLUE_GREEN { BLUE_GREEN_KEEP_OLD_S } else { 0 };
        Span::seconds(u64::from(self.keep_old_s.unwrap_or(default)))
    }

    /// How long a machine that is busy may put its switch off.
    pub fn busy_time(&self) -> Span {
        let default = if self.lane == Lane::Critical { BUSY_CRITICAL } else { BUSY_DEFAULT };
        self.busy_s.map_or(default, |seconds| Span::seconds(seconds.into()))
    }

    /// Cumulative wave sizes: strictly increasing, and ending with `members`.
    pub fn targets(&self, members: u32) -> Vec<u32> {
        let mut targets = Vec::new();
        for rung in &self.ladder {
            let size = match *rung {
                Rung::Nodes(n) => n,
                Rung::Permille(p) => {
                    let exact = (u64::from(members) * u64::from(p)).div_ceil(1000);
                    u32::try_from(exact).unwrap_or(members)
                }
            };
            let size = size.min(members);
            if targets.last().is_none_or(|last| *last < size) {
                targets.push(size);
            }
        }
        if targets.last() != Some(&members) {
            targets.push(members);
        }
        targets
    }

    /// Of a canary.
    pub fn shortest_trial_s(&self) -> u32 {
        self.enough.map_or(self.trial_s, |enough| enough.after_s.min(self.trial_s))
    }

    /// The shortest trial and bake of any machine.
    pub fn briefest(&self) -> Later {
        let trial_s = self.shortest_trial_s();
        let later = self.later.unwrap_or(Later { trial_s, bake_s: self.bake_s });
        Later { trial_s: later.trial_s.min(trial_s), ..later }
    }

    /// Makes no trial shorter than this.
    pub fn lengthen_trial(&mut self, least_s: u32) {
        self.lengthen_canary_trial(least_s);
        self.later.iter_mut().for_each(|later| later.trial_s = later.trial_s.max(least_s));
    }

    /// Makes no bake shorter than this.
    pub fn lengthen_bake(&mut self, least_s: u32) {
        self.bake_s = self.bake_s.max(least_s);
        self.later.iter_mut().for_each(|later| later.bake_s = later.bake_s.max(least_s));
    }

    pub fn lengthen_canary_trial(&mut self, least_s: u32) {
        self.trial_s = self.trial_s.max(least_s);
        self.enough.iter_mut().for_each(|enough| enough.after_s = enough.after_s.max(least_s));
    }

    /// The beacon period while this rollout is live.
    pub fn beacon_period(&self) -> Span {
        Span::milliseconds(u64::from(self.beacon_ms))
    }

    pub fn trial_time(&self) -> Span {
        Span::seconds(u64::from(self.trial_s))
    }

    pub(crate) fn bake_time(&self) -> Span {
        Span::seconds(u64::from(self.bake_s))
    }

    pub(crate) fn bake_time_of(&self, is_brief: bool) -> Span {
        Span::seconds(if is_brief { self.briefest().bake_s } else { self.bake_s }.into())
    }

    /// The check that follows a ring, or the canary of the last one.
    pub fn check_of(&self, ring: usize) -> Option<&Check> {
        if ring + 1 >= self.rings.len() {
            return self.canary.check.as_ref();
        }
        self.rings.get(ring)?.check.as_ref()
    }

    /// The number by which an operator approves the machines after the canary. It follows those of the rings.
    pub fn canary_approval(&self) -> usize {
        self.rings.len().max(1)
    }

    pub fn hold_time(&self) -> Span {
        Span::seconds(u64::from(self.hold_s))
    }
}

//! Predicts a plan's duration, exposure and traffic on a given fleet.
//!
//! The plan runs in each [`Situation`] with many seeds. Every figure is reported as its median, middle 90 % and maximum
//! ([`Percentiles`]). Approvals are given at once, checks pass, and waits for windows and soaks are jumped over.

mod percentiles;
mod rehearsal;
mod roster;
#[cfg(test)]
mod tests;

use groundswell_protocol::facts::StopReason;
use groundswell_protocol::measure::{Metric, Rule};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::plan::Plan;
use serde::Serialize;

use crate::scenario::calendar::{Calendar, EmergencyRole};
use crate::scenario::catalogue::release;
use crate::scenario::links::LinkSpec;
use crate::scenario::load::{LoadSpec, Regression, Share};
use crate::scenario::releases::{CANARY, HealthModel, ReleaseSpec};
use crate::scenario::{Act, Goal, Group, Scenario, Selector, Step, When};
use crate::swarm::{self, pool};

pub use percentiles::Percentiles;
pub use rehearsal::{Durations, Rehearsal, Unplayable, durations};
pub use roster::{BadRoster, groups_of, read_roster};

/// When in a run the release is published.
pub const PUBLISH_AT_MS: u64 = 5_000;
/// An upper bound on what is played of one wait for a window, a soak, a check or a lease.
const WAIT_SECONDS: u64 = 1_200;
/// Frame loss in [`Situation::GoodOnARoughDay`].
const ROUGH_LOSS_PERMILLE: u32 = 10;

/// The plan, fleet and release size to simulate.
#[derive(Clone, Debug)]
pub struct Question {
    pub plan: Plan,
    /// The fleet, by labels.
    pub groups: Vec<Group>,
    /// When the release is published, in Unix seconds.
    pub start: u64,
    /// When its manifest expires.
    pub expires: u64,
    /// Size of the new tree.
    pub bytes: u64,
    /// Size of the delta to it, if there is one.
    pub delta_bytes: Option<u64>,
    pub load: LoadSpec,
    /// How much slower a release is in [`Situation::Slower`].
    pub slower: Option<Share>,
    /// The error ratio in [`Situation::MoreErrors`].
    pub errors: Option<Share>,
    /// How many seeds for each situation.
    pub seeds: u64,
    /// Parallel runs.
    pub threads: usize,
}

/// A combination of release health and fleet conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Situation {
    /// A good release; nothing goes wrong.
    Good,
    /// A good release; one frame in a hundred is lost, and one machine in twenty loses its power for half a minute.
    GoodOnARoughDay,
    /// It fails in the first half of the trial, everywhere.
    FailsAtOnce,
    /// It passes its trial and fails while it bakes.
    FailsLate,
    /// It fails on one machine in five.
    FailsOnSome,
    /// It passes its probes and answers more slowly.
    Slower,
    /// It passes its probes and fails more requests.
    MoreErrors,
}

impl Situation {
    /// Those that every plan is tried in.
    pub const ALL: [Self; 5] =
        [Self::Good, Self::GoodOnARoughDay, Self::FailsAtOnce, Self::FailsLate, Self::FailsOnSome];

    pub fn describe(self) -> &'static str {
        match self {
            Self::Good => "a good release on a calm day",
            Self::GoodOnARoughDay => "a good release on a rough day",
            Self::FailsAtOnce => "a release that fails at once",
            Self::FailsLate => "a release that fails while it bakes",
            Self::FailsOnSome => "a release that fails on one machine in five",
            Self::Slower => "a release that is slower",
            Self::MoreErrors => "a release that fails more requests",
        }
    }

    fn is_good(self) -> bool {
        matches!(self, Self::Good | Self::GoodOnARoughDay)
    }
}

impl Question {
    /// The situations that this question is answered for.
    pub fn situations(&self) -> Vec<Situation> {
        let worse = [self.slower.and(Some(Situation::Slower)), self.errors.and(Some(Situation::MoreErrors))];
        Situation::ALL.into_iter().chain(worse.into_iter().flatten()).collect()
    }
}

/// Aggregated results for one situation.
#[derive(Clone, Debug, Serialize)]
pub struct Answer {
    pub situation: Situation,
    pub runs: u64,
    /// Runs in which the release completed.
    pub completed: u64,
    /// Runs in which it was stopped.
    pub stopped: u64,
    /// Of those, runs that a comparison stopped.
    pub stopped_by_comparison: u64,
    /// Of those, runs that were held until the plan's `hold_s` was over.
    pub expired: u64,
    /// Runs that violated a property. This indicates a bug in the simulator or the core and should be reported.
    pub breached: u64,
    /// Milliseconds from the publication until every machine had settled.
    pub milliseconds: Percentiles,
    /// Of those, waits for windows and soaks that were jumped over.
    pub skipped_ms: Percentiles,
    /// Machines that ran the release.
    pub exposed: Percentiles,
    /// Bytes of the release that were transferred, over the whole fleet.
    pub payload_bytes: Percentiles,
    /// Bytes of all other traffic.
    pub talk_bytes: Percentiles,
}

/// One run of a situation.
struct SituationRun {
    ending: Option<String>,
    stop_reason: Option<StopReason>,
    violated: bool,
    milliseconds: u64,
    until_ended_ms: u64,
    skipped_ms: u64,
    exposed: u64,
    payload_bytes: u64,
    talk_bytes: u64,
}

/// Takes out the rules whose values only the real component knows, and returns them.
pub fn leave_out_own_metrics(plan: &mut Plan) -> Vec<Rule> {
    let is_own = |rule: &mut Rule| {
        matches!(rule.metric, Metric::Exposed { .. } | Metric::Command { .. } | Metric::Query { .. })
    };
    plan.rules.extract_if(.., is_own).collect()
}

/// Simulates every situation, calling `on_finish` after each run.
pub fn predict(question: &Question, on_finish: &mut dyn FnMut()) -> Vec<Answer> {
    let situations = question.situations();
    let count = situations.len() as u64 * question.seeds;
    let mut runs: Vec<(u64, SituationRun)> = Vec::new();
    // Interleave the situations so that they all progress evenly.
    let situation = |number: u64| situations[usize::try_from(number).unwrap_or(0) % situations.len()];
    let seed = |number: u64| 1 + number / situations.len() as u64;
    let work = |number| play(question, situation(number), seed(number));
    pool::run_parallel(question.threads, count, work, |number, run| {
        on_finish();
        runs.push((number, run));
        true
    });
    runs.sort_by_key(|(number, _)| *number);
    let of =
        |one: Situation| runs.iter().filter(move |(number, _)| situation(*number) == one).map(|(_, run)| run);
    situations.iter().map(|&situation| answer(situation, &of(situation).collect::<Vec<_>>())).collect()
}

fn answer(situation: Situation, runs: &[&SituationRun]) -> Answer {
    let ended = |how: &str| runs.iter().filter(|run| run.ending.as_deref() == Some(how)).count() as u64;
    let spread = |of: fn(&SituationRun) -> u64| Percentiles::of(runs.iter().map(|run| of(run)).collect());
    let stopped_for = |reason| {
        let stopped = runs.iter().filter(|run| run.ending.as_deref() == Some("stopped"));
        stopped.filter(|run| run.stop_reason == Some(reason)).count() as u64
    };
    Answer {
        situation,
        runs: runs.len() as u64,
        completed: ended("done"),
        stopped: ended("stopped"),
        stopped_by_comparison: stopped_for(StopReason::Comparison),
        expired: stopped_for(StopReason::Expired),
        breached: runs.iter().filter(|run| run.violated).count() as u64,
        milliseconds: spread(|run| run.milliseconds),
        skipped_ms: spread(|run| run.skipped_ms),
        exposed: spread(|run| run.exposed),
        payload_bytes: spread(|run| run.payload_bytes),
        talk_bytes: spread(|run| run.talk_bytes),
    }
}

fn play(question: &Question, situation: Situation, seed: u64) -> SituationRun {
    let scenario = scenario_for(question, situation);
    let (end, outcome) = swarm::play(&scenario, seed, false);
    let settled = outcome.as_ref().and_then(|outcome| outcome.settled_ms);
    let until = settled.unwrap_or(scenario.limit_seconds * 1000);
    let skipped_ms = outcome.as_ref().map_or(0, |outcome| outcome.skipped_ms);
    let ended = outcome.as_ref().and_then(|outcome| outcome.times.ended_ms).unwrap_or(until);
    SituationRun {
        until_ended_ms: ended.saturating_sub(PUBLISH_AT_MS) + skipped_ms,
        skipped_ms,
        ending: outcome.as_ref().and_then(|outcome| outcome.ending.clone()),
        stop_reason: outcome.as_ref().and_then(|outcome| outcome.stop_reason),
        violated: end.exit_code() != 0,
        milliseconds: until.saturating_sub(PUBLISH_AT_MS) + skipped_ms,
        exposed: outcome.as_ref().map_or(0, |outcome| u64::from(outcome.exposed)),
        payload_bytes: outcome.as_ref().map_or(0, |outcome| outcome.counters.payload_bytes),
        talk_bytes: outcome.as_ref().map_or(0, |outcome| outcome.counters.frame_bytes),
    }
}

fn scenario_for(question: &Question, situation: Situation) -> Scenario {
    let plan = &question.plan;
    let nodes = question.groups.iter().map(|group| group.nodes).sum();
    let trial = u64::from(plan.shortest_trial_s()) * 1000;
    let bake = u64::from(plan.bake_s) * 1000;
    let health = match situation {
        Situation::Good | Situation::GoodOnARoughDay | Situation::Slower | Situation::MoreErrors => {
            HealthModel::Good
        }
        Situation::FailsAtOnce => HealthModel::FailsAfter(trial / 4),
        Situation::FailsLate => HealthModel::FailsAfter(trial + bake / 2),
        Situation::FailsOnSome => HealthModel::FailsOn(200),
    };
    let worse = Regression {
        slower: question.slower.filter(|_| situation == Situation::Slower).unwrap_or_default(),
        errors: question.errors.filter(|_| situation == Situation::MoreErrors),
        ..Regression::default()
    };
    // Rules may stop a good release, and it may expire while it waits: those are results, not violations.
    let has_waits = !(plan.schedule.is_empty() && plan.rings.is_empty() && plan.unavailable.is_empty());
    let must_complete = situation.is_good() && !plan.is_measured() && !has_waits;
    let spec = |version: &str, sequence, health| ReleaseSpec {
        bytes: question.bytes,
        delta_bytes: question.delta_bytes,
        health,
        ..release(version, sequence)
    };
    let waves = plan.targets(nodes).len() as u64;
    let wave_seconds = u64::from(plan.trial_s) + u64::from(plan.bake_s) + u64::from(plan.stage_s);
    let at = |milliseconds, act| Step { when: When::At(milliseconds), act };
    let mut steps = vec![at(PUBLISH_AT_MS, Act::Publish { release: 1, on: Selector::Node(0) })];
    if let Some(ring) = plan.rings.iter().rfind(|ring| ring.approve) {
        steps.push(at(PUBLISH_AT_MS + 1, Act::Approve { release: 1, ring: ring.name.clone() }));
    }
    if plan.canary.approve {
        steps.push(at(PUBLISH_AT_MS + 1, Act::Approve { release: 1, ring: CANARY.to_owned() }));
    }
    // At worst every machine is a wave of its own.
    let most_waves =
        if has_waits { waves * plan.rings.len().max(1) as u64 + u64::from(nodes) } else { waves };
    let begins = question.start.saturating_sub(PUBLISH_AT_MS / 1000);
    let mut links = LinkSpec::default();
    if situation == Situation::GoodOnARoughDay {
        links.loss_permille = ROUGH_LOSS_PERMILLE;
        let later = plan.briefest();
        let later_wave = (u64::from(later.trial_s) + u64::from(later.bake_s)) * 1000;
        steps.extend(outages(nodes, trial + bake + waves.saturating_sub(1) * later_wave));
    }
    Scenario {
        name: "what-if".to_owned(),
        about: situation.describe().to_owned(),
        nodes,
        nodes_min: 1,
        trials_at_once: 1,
        calendar: Calendar {
            begins,
            expires: question.expires.saturating_sub(begins),
            skip_waits: has_waits,
        },
        emergency: (plan.lane == Lane::Critical).then_some(EmergencyRole { outside_windows: true }),
        seed: None,
        limit_seconds: most_waves * (wave_seconds + if has_waits { WAIT_SECONDS } else { 0 })
            + u64::from(plan.hold_s)
            + 3_600,
        goal: if must_complete { Goal::Completes(1) } else { Goal::Ends(1) },
        back_to: 0,
        installed: true,
        gossip: true,
        own_voters: false,
        links,
        load: question.load,
        plan: plan.clone(),
        groups: question.groups.clone(),
        classes: Vec::new(),
        releases: vec![
            spec("before", 1, HealthModel::Good),
            ReleaseSpec { worse, ..spec("after", 2, health) },
        ],
        liars: Vec::new(),
        steps,
    }
}

/// Crashes one machine in twenty for 30 s each, spread evenly over the rollout.
fn outages(nodes: u32, milliseconds: u64) -> impl Iterator<Item = Step> {
    let count = u64::from(nodes.div_ceil(20)).min(1_000);
    (0..count).map(move |number| Step {
        when: When::At(PUBLISH_AT_MS + (number + 1) * milliseconds / (count + 1)),
        act: Act::Crash { who: Selector::Any, back_after: Some(30_000) },
    })
}

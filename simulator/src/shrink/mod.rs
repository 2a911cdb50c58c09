//! Reduces a failing scenario to the smallest one that violates the same property.
//!
//! This is delta debugging (Zeller and Hildebrandt, TSE 2002). Each round reduces the fleet (`size`), removes steps,
//! liars and releases (`cut`), and simplifies links, plan and numbers (`simplify`). It stops when a round changes
//! nothing or time runs out.
//!
//! `fair` rejects candidates that fail for a trivial reason: too many faulty machines or, for liveness, a fault that
//! never ends or a release that is never published.
//!
//! Given enough time, the result depends only on the scenario and the seed, not on thread timing (`search`).

mod cut;
mod fair;
mod search;
mod simplify;
mod size;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use crate::report::Outcome;
use crate::scenario::{Act, Scenario, When};
use crate::swarm::{self, RunResult};
use search::Search;

/// A scenario and the seed with which it fails.
#[derive(Clone, Debug, PartialEq)]
pub struct Failing {
    pub scenario: Scenario,
    pub seed: u64,
}

/// Reported after each successful reduction.
#[derive(Clone, Debug)]
pub struct ShrinkProgress {
    pub elapsed: Duration,
    /// Scenarios run so far.
    pub played: u64,
    /// Description of the reduction.
    pub what: String,
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Time limit. Runs in progress are still completed.
    pub budget: Duration,
    /// Parallel runs; at least one.
    pub threads: usize,
}

type Reproduces<'a> = dyn Fn(&Failing) -> bool + Sync + 'a;

pub type Runner<'a> = dyn Fn(&Failing) -> (RunResult, Option<Outcome>) + Sync + 'a;

/// Whether a run reproduces the failure `end`.
pub fn has_same_failure(end: &RunResult, played: &(RunResult, Option<Outcome>)) -> bool {
    match (end, played) {
        // It may violate other properties too, even more severe ones.
        (RunResult::Breached { property, .. }, (_, Some(outcome))) => {
            outcome.violations.iter().any(|violation| violation.property == *property)
        }
        (_, (found, _)) => found.is_same_kind(end),
    }
}

/// Shrinks a scenario that fails with `end`, reporting each smaller one as it is found.
pub fn shrink(
    failing: Failing,
    end: &RunResult,
    settings: Settings,
    on_progress: &mut dyn FnMut(&Failing, &ShrinkProgress),
) -> Failing {
    let twice = matches!(end, RunResult::Differs { .. });
    shrink_with(failing, end, settings, &|one| swarm::play(&one.scenario, one.seed, twice), on_progress)
}

/// Like [`shrink`] with a custom runner, for example one with a planted bug.
pub fn shrink_with(
    failing: Failing,
    end: &RunResult,
    settings: Settings,
    runner: &Runner<'_>,
    on_progress: &mut dyn FnMut(&Failing, &ShrinkProgress),
) -> Failing {
    let reproduces = |candidate: &Failing| has_same_failure(end, &runner(candidate));
    let mut shrinker = Shrinker::new(failing, is_liveness_failure(end), settings, &reproduces, on_progress);
    // Reduce the fleet first, which makes all later runs fast.
    shrinker.reduce_fleet();
    match end {
        RunResult::Breached { property, .. } if property.is_safety() => {
            if let (RunResult::Breached { at_ms, .. }, _) = runner(&shrinker.best) {
                shrinker.end_within(at_ms / 1000 + 2);
            }
        }
        RunResult::Breached { .. } => {
            if let Some(seconds) = ample_seconds(&shrinker.best, runner) {
                shrinker.end_within(seconds);
            }
        }
        _ => {}
    }
    shrinker.run()
}

fn is_liveness_failure(end: &RunResult) -> bool {
    matches!(end, RunResult::Breached { property, .. } if !property.is_safety())
}

/// A time limit that a correct fleet always meets: the steps' delays, plus four times the fault-free duration, plus the
/// time a stalled rollout takes to expire. `None` if even the fault-free run does not settle.
fn ample_seconds(failing: &Failing, runner: &Runner<'_>) -> Option<u64> {
    let mut calm = failing.clone();
    calm.scenario.liars.clear();
    calm.scenario
        .steps
        .retain(|step| matches!(step.act, Act::Publish { .. }) && matches!(step.when, When::At(_)));
    let (_, outcome) = runner(&calm);
    let waits = failing.scenario.steps.iter().map(|step| match step.when {
        When::At(milliseconds) | When::After(milliseconds) => milliseconds,
        When::Opened { .. } | When::Running { .. } => 0,
    });
    let expiry_ms = u64::from(failing.scenario.plan.hold_s) * 1_000;
    let needed = waits.sum::<u64>() + expiry_ms + 4 * outcome?.settled_ms?;
    Some(needed.div_ceil(60_000) * 60)
}

/// A smaller scenario and a description of the change.
struct ShrinkCandidate {
    failing: Failing,
    what: String,
}

struct Shrinker<'a> {
    best: Failing,
    original: Scenario,
    liveness: bool,
    search: Search<'a>,
    begun: Instant,
    on_progress: &'a mut dyn FnMut(&Failing, &ShrinkProgress),
}

impl<'a> Shrinker<'a> {
    fn new(
        mut failing: Failing,
        liveness: bool,
        settings: Settings,
        reproduces: &'a Reproduces<'a>,
        on_progress: &'a mut dyn FnMut(&Failing, &ShrinkProgress),
    ) -> Self {
        failing.scenario.nodes_min = 1;
        let started = Instant::now();
        Self {
            original: failing.scenario.clone(),
            best: failing,
            liveness,
            search: Search::new(reproduces, settings.threads, started.checked_add(settings.budget)),
            begun: started,
            on_progress,
        }
    }

    /// Tries a lower time limit, to shorten later runs.
    fn end_within(&mut self, seconds: u64) {
        let mut shorter = self.best.clone();
        shorter.scenario.limit_seconds = self.best.scenario.limit_seconds.min(seconds);
        let what = format!("the limit is {} s", shorter.scenario.limit_seconds);
        self.try_candidates(vec![ShrinkCandidate { failing: shorter, what }]);
    }

    fn reduce_fleet(&mut self) {
        while size::coarse(self) {}
    }

    fn run(mut self) -> Failing {
        self.reduce_fleet();
        loop {
            let before = self.best.clone();
            cut::all(&mut self);
            while size::coarse(&mut self) || size::fine(&mut self) {}
            simplify::all(&mut self);
            if self.best == before || self.search.timed_out() {
                return self.best;
            }
        }
    }

    /// Adopts the first valid, fair candidate that still fails. Returns whether there was one.
    fn try_candidates(&mut self, candidates: Vec<ShrinkCandidate>) -> bool {
        let fair = |candidate: &ShrinkCandidate| {
            let scenario = &candidate.failing.scenario;
            *scenario != self.best.scenario
                && scenario.check().is_ok()
                && fair::is_as_fair_as(scenario, &self.original, self.liveness)
        };
        let candidates: Vec<ShrinkCandidate> = candidates.into_iter().filter(fair).collect();
        let scenarios: Vec<&Failing> = candidates.iter().map(|candidate| &candidate.failing).collect();
        let Some(index) = self.search.first_failing(&scenarios) else { return false };
        let Some(taken) = candidates.into_iter().nth(index) else { return false };
        self.best = taken.failing;
        self.best.scenario.seed = Some(self.best.seed);
        let progress =
            ShrinkProgress { elapsed: self.begun.elapsed(), played: self.search.played(), what: taken.what };
        (self.on_progress)(&self.best, &progress);
        true
    }
}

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
mod hunt;
mod plain;
mod size;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use crate::report::Outcome;
use crate::scenario::{Act, Scenario, When};
use crate::swarm::{self, End};
use hunt::Hunt;

/// A scenario and the seed with which it fails.
#[derive(Clone, Debug, PartialEq)]
pub struct Failing {
    pub scenario: Scenario,
    pub seed: u64,
}

/// Reported after each successful reduction.
#[derive(Clone, Debug)]
pub struct Progress {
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

type Breaks<'a> = dyn Fn(&Failing) -> bool + Sync + 'a;

pub type Plays<'a> = dyn Fn(&Failing) -> (End, Option<Outcome>) + Sync + 'a;

/// Whether a run reproduces the failure `end`.
pub fn is_like(end: &End, played: &(End, Option<Outcome>)) -> bool {
    match (end, played) {
        // It may violate other properties too, even more severe ones.
        (End::Breached { property, .. }, (_, Some(outcome))) => {
            outcome.violations.iter().any(|violation| violation.property == *property)
        }
        (_, (found, _)) => found.is_like(end),
    }
}

/// Shrinks a scenario that fails with `end`, reporting each smaller one as it is found.
pub fn shrink(
    failing: Failing,
    end: &End,
    settings: Settings,
    tell: &mut dyn FnMut(&Failing, &Progress),
) -> Failing {
    let twice = matches!(end, End::Differs { .. });
    shrink_with(failing, end, settings, &|one| swarm::play(&one.scenario, one.seed, twice), tell)
}

/// Like [`shrink`] with a custom runner, for example one with a planted bug.
pub fn shrink_with(
    failing: Failing,
    end: &End,
    settings: Settings,
    plays: &Plays<'_>,
    tell: &mut dyn FnMut(&Failing, &Progress),
) -> Failing {
    let breaks = |candidate: &Failing| is_like(end, &plays(candidate));
    let mut shrinking = Shrinking::new(failing, is_of_liveness(end), settings, &breaks, tell);
    // Reduce the fleet first, which makes all later runs fast.
    shrinking.make_small();
    match end {
        End::Breached { property, .. } if property.is_safety() => {
            if let (End::Breached { at_ms, .. }, _) = plays(&shrinking.best) {
                shrinking.end_within(at_ms / 1000 + 2);
            }
        }
        End::Breached { .. } => {
            if let Some(seconds) = ample_seconds(&shrinking.best, plays) {
                shrinking.end_within(seconds);
            }
        }
        _ => {}
    }
    shrinking.run()
}

fn is_of_liveness(end: &End) -> bool {
    matches!(end, End::Breached { property, .. } if !property.is_safety())
}

/// A time limit that a correct fleet always meets: the steps' delays, plus four times the fault-free duration, plus the
/// time a stalled rollout takes to expire. `None` if even the fault-free run does not settle.
fn ample_seconds(failing: &Failing, plays: &Plays<'_>) -> Option<u64> {
    let mut calm = failing.clone();
    calm.scenario.liars.clear();
    calm.scenario
        .steps
        .retain(|step| matches!(step.act, Act::Publish { .. }) && matches!(step.when, When::At(_)));
    let (_, outcome) = plays(&calm);
    let waits = failing.scenario.steps.iter().map(|step| match step.when {
        When::At(milliseconds) | When::After(milliseconds) => milliseconds,
        When::Opened { .. } | When::Running { .. } => 0,
    });
    let stands_still = u64::from(failing.scenario.plan.hold_s) * 1_000;
    let needed = waits.sum::<u64>() + stands_still + 4 * outcome?.settled_ms?;
    Some(needed.div_ceil(60_000) * 60)
}

/// A smaller scenario and a description of the change.
struct Candidate {
    failing: Failing,
    what: String,
}

struct Shrinking<'a> {
    best: Failing,
    original: Scenario,
    liveness: bool,
    hunt: Hunt<'a>,
    begun: Instant,
    tell: &'a mut dyn FnMut(&Failing, &Progress),
}

impl<'a> Shrinking<'a> {
    fn new(
        mut failing: Failing,
        liveness: bool,
        settings: Settings,
        breaks: &'a Breaks<'a>,
        tell: &'a mut dyn FnMut(&Failing, &Progress),
    ) -> Self {
        failing.scenario.nodes_min = 1;
        let begun = Instant::now();
        Self {
            original: failing.scenario.clone(),
            best: failing,
            liveness,
            hunt: Hunt::new(breaks, settings.threads, begun.checked_add(settings.budget)),
            begun,
            tell,
        }
    }

    /// Tries a lower time limit, to shorten later runs.
    fn end_within(&mut self, seconds: u64) {
        let mut shorter = self.best.clone();
        shorter.scenario.limit_seconds = self.best.scenario.limit_seconds.min(seconds);
        let what = format!("the limit is {} s", shorter.scenario.limit_seconds);
        self.take_first(vec![Candidate { failing: shorter, what }]);
    }

    fn make_small(&mut self) {
        while size::coarse(self) {}
    }

    fn run(mut self) -> Failing {
        self.make_small();
        loop {
            let before = self.best.clone();
            cut::all(&mut self);
            while size::coarse(&mut self) || size::fine(&mut self) {}
            plain::all(&mut self);
            if self.best == before || self.hunt.is_over() {
                return self.best;
            }
        }
    }

    /// Adopts the first valid, fair candidate that still fails. Returns whether there was one.
    fn take_first(&mut self, candidates: Vec<Candidate>) -> bool {
        let fair = |candidate: &Candidate| {
            let scenario = &candidate.failing.scenario;
            *scenario != self.best.scenario
                && scenario.check().is_ok()
                && fair::is_as_fair_as(scenario, &self.original, self.liveness)
        };
        let candidates: Vec<Candidate> = candidates.into_iter().filter(fair).collect();
        let stories: Vec<&Failing> = candidates.iter().map(|candidate| &candidate.failing).collect();
        let Some(place) = self.hunt.first(&stories) else { return false };
        let Some(taken) = candidates.into_iter().nth(place) else { return false };
        self.best = taken.failing;
        self.best.scenario.seed = Some(self.best.seed);
        let progress =
            Progress { elapsed: self.begun.elapsed(), played: self.hunt.played(), what: taken.what };
        (self.tell)(&self.best, &progress);
        true
    }
}

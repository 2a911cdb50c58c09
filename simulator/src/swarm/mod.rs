//! Runs many randomly generated scenarios in parallel.
//!
//! Each run is single-threaded. A panic in the core ends only that run and is reported as its result.

mod crash;
pub(crate) mod pool;
mod result;
mod small_world;

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::checkers::impossible::Impossible;
use crate::determinism;
use crate::report::Outcome;
use crate::scenario::{self, Scenario, random};
use crate::world::World;
use crate::world::fingerprint::{DescribedEvent, RunOptions};

pub use result::{RunResult, worst_exit_code};
pub use small_world::SmallWorld;

/// The default range of fleet sizes.
pub const SIZES: &str = "4..12";

/// What is added to the scenario of a seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extras {
    /// Rules and load, brief trials, the canary's gate and the watch.
    pub rules: bool,
    /// Windows, rings, budgets, lanes, pins and bundles.
    pub gates: bool,
    /// Releases for parts of the fleet.
    pub audiences: bool,
    /// Components with replicas, drains and changes of their number.
    pub replicas: bool,
    /// Releases with a migration.
    pub migrations: bool,
}

/// A range of seeds to run.
#[derive(Clone, Debug)]
pub struct SeedBatch {
    /// The first seed.
    pub first: u64,
    /// How many seeds.
    pub seeds: u64,
    /// Range from which each scenario draws its fleet size.
    pub sizes: RangeInclusive<u32>,
    pub extras: Extras,
    /// It takes the place of scenarios, with their sizes and extras.
    pub small_world: Option<SmallWorld>,
    /// Whether each is played twice and compared.
    pub twice: bool,
    /// Whether to go on after a failure.
    pub keep_going: bool,
    /// Parallel runs; at least one.
    pub threads: usize,
}

/// Summary of one seed's run.
#[derive(Clone, Debug)]
pub struct SeedRun {
    pub seed: u64,
    pub nodes: u32,
    pub end: RunResult,
    /// Why the fleet could not settle, which is no violation.
    pub impossible: Option<Impossible>,
    pub events: u64,
    pub virtual_ms: u64,
}

/// The scenario of a seed.
pub fn generate(seed: u64, sizes: &RangeInclusive<u32>, extras: Extras) -> Scenario {
    let mut scenario = random::generate(seed, sizes);
    if extras.rules {
        scenario::rules::add(&mut scenario, seed);
    }
    // Before the gates, which approve every release's rings.
    if extras.audiences {
        scenario::audiences::add(&mut scenario, seed);
    }
    if extras.gates {
        scenario::gates::add(&mut scenario, seed);
    }
    if extras.migrations {
        scenario::migrations::add(&mut scenario, seed);
    }
    if extras.replicas {
        scenario::replicas::add(&mut scenario, seed);
    }
    // After the others, whose releases must fit its plan and need its approval.
    if extras.rules {
        scenario::watch::add(&mut scenario, seed);
    }
    scenario
}

/// The command that reproduces a seed's run.
pub fn command(seed: u64, sizes: &RangeInclusive<u32>, extras: Extras) -> String {
    let rules = if extras.rules { " --rules" } else { "" };
    let gates = if extras.gates { " --gates" } else { "" };
    let audiences = if extras.audiences { " --audiences" } else { "" };
    let replicas = if extras.replicas { " --replicas" } else { "" };
    let migrations = if extras.migrations { " --migrations" } else { "" };
    let range = format!("{}..{}", sizes.start(), sizes.end());
    if range == SIZES {
        format!("swell-sim replay {seed}{rules}{gates}{audiences}{replicas}{migrations}")
    } else {
        format!("swell-sim replay {seed} --nodes {range}{rules}{gates}{audiences}{replicas}{migrations}")
    }
}

/// Runs a scenario, optionally twice to check determinism. The outcome is `None` if the first run panicked.
pub fn play(scenario: &Scenario, seed: u64, twice: bool) -> (RunResult, Option<Outcome>) {
    let keep = RunOptions { signature_cache: twice.then(Arc::default), ..RunOptions::default() };
    let run = || {
        let keep = keep.clone();
        crash::catch_panic(|| World::play_with(scenario.clone(), seed, Box::new(|_| {}), keep).0)
    };
    let first = match run() {
        Ok(outcome) => outcome,
        Err(what) => return (RunResult::Crashed { what }, None),
    };
    if twice {
        match run() {
            Ok(second) if second.fingerprint != first.fingerprint => {
                return (find_divergence(scenario, seed, &first, &second), Some(first));
            }
            Ok(_) => {}
            Err(what) => {
                return (RunResult::Crashed { what: format!("the second time: {what}") }, Some(first));
            }
        }
    }
    (RunResult::of(&first), Some(first))
}

/// Reruns a non-deterministic scenario to find the first event that differs.
fn find_divergence(scenario: &Scenario, seed: u64, first: &Outcome, second: &Outcome) -> RunResult {
    let parted = crash::catch_panic(|| determinism::run_twice(scenario, seed));
    let (one, other) = match &parted {
        Ok(Err(parting)) => (parting.events.0.as_ref(), parting.events.1.as_ref()),
        _ => (None, None),
    };
    let describe = |outcome: &Outcome, event: Option<&DescribedEvent>| match event {
        Some(event) => {
            format!("{} (event {}: {})", outcome.fingerprint, event.after.event, event.description)
        }
        None => outcome.fingerprint.clone(),
    };
    RunResult::Differs { one: describe(first, one), other: describe(second, other) }
}

impl SeedBatch {
    /// Runs all seeds and reports each as it finishes. The result is sorted by seed.
    pub fn run(&self, on_finish: &mut dyn FnMut(&SeedRun)) -> Vec<SeedRun> {
        let mut runs = Vec::new();
        let work = |turn| self.run_seed(self.first.wrapping_add(turn));
        pool::run_parallel(self.threads, self.seeds, work, |_, run: SeedRun| {
            let good = run.end.exit_code() == 0;
            on_finish(&run);
            runs.push(run);
            good || self.keep_going
        });
        runs.sort_by_key(|run| run.seed);
        runs
    }

    /// The command that reproduces a seed's run.
    pub fn command(&self, seed: u64) -> String {
        match self.small_world {
            Some(world) => world.command(seed),
            None => command(seed, &self.sizes, self.extras),
        }
    }

    fn run_seed(&self, seed: u64) -> SeedRun {
        if let Some(world) = self.small_world {
            return world.run_seed(seed, self.twice);
        }
        let scenario = generate(seed, &self.sizes, self.extras);
        let nodes = scenario.nodes;
        let (end, outcome) = play(&scenario, seed, self.twice);
        let impossible = outcome.as_ref().and_then(|outcome| outcome.impossible.clone());
        let (events, virtual_ms) =
            outcome.map_or((0, 0), |outcome| (outcome.counters.happenings, outcome.virtual_ms));
        SeedRun { seed, nodes, end, impossible, events, virtual_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(threads: usize) -> SeedBatch {
        SeedBatch {
            first: 1,
            seeds: 4,
            sizes: 4..=5,
            extras: Extras::default(),
            small_world: None,
            twice: true,
            keep_going: true,
            threads,
        }
    }

    #[test]
    fn results_do_not_depend_on_thread_count() {
        let run_with = |threads| {
            let mut reports = 0;
            let runs = batch(threads).run(&mut |_| reports += 1);
            assert_eq!(reports, 4);
            runs.iter().map(|f| (f.seed, f.nodes, f.events, f.end.clone())).collect::<Vec<_>>()
        };
        assert_eq!(run_with(1), run_with(2));
    }

    #[test]
    fn replay_command_omits_default_sizes() {
        assert_eq!(command(7, &(4..=12), Extras::default()), "swell-sim replay 7");
        assert_eq!(
            command(7, &(4..=50), Extras { rules: true, gates: true, ..Extras::default() }),
            "swell-sim replay 7 --nodes 4..50 --rules --gates"
        );
    }
}

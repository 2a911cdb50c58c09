//! The exam: mutation testing of the simulator.
//!
//! Each mutation (`groundswell_protocol::mutations`) breaks one rule of the core. Seeds run from 1 upwards until an
//! expected property is violated; the exam fails if [`SEEDS_MAX`] seeds are not enough.
//!
//! Built only with the `exam` feature, which no shipped build enables.

mod committees;
pub mod coverage;
mod environments;
mod evidence;
pub mod gates;
pub mod large_fleets;
mod migrations;
mod replicas;
pub mod scenarios;
mod table;

use std::time::Duration;

use groundswell_protocol::mutations::{self, Mutation};

use crate::checkers::Violation;
use crate::report::Outcome;
use crate::scenario::{Act, Scenario};
use crate::shrink::{Failing, Settings, shrink_with};
use crate::swarm::{self, RunResult, SmallWorld, pool};

pub use table::table;

/// Every mutation must be caught within this many seeds.
pub const SEEDS_MAX: u64 = 500;

/// The mutations that [`crate::schedules`] must catch. No scenario has a scheduled task.
pub const OF_SCHEDULES: [Mutation; 2] = [Mutation::InterruptedRunForgotten, Mutation::EarlierGrantorsIgnored];

/// The mutations that [`crate::datasets`] must catch. No scenario has a component with state.
pub const OF_DATASETS: [Mutation; 7] = [
    Mutation::FilesUnchecked,
    Mutation::LostDataForgotten,
    Mutation::ConsentNeverEnds,
    Mutation::WitnessesUnasked,
    Mutation::SuccessorIgnored,
    Mutation::GenerationKept,
    Mutation::RetiredKeepsState,
];

/// The mutations that [`crate::failover`] must catch.
pub const OF_FAILOVER: [Mutation; 8] = [
    Mutation::LostVotesIgnored,
    Mutation::LeaseNotAwaited,
    Mutation::VoteForgotten,
    Mutation::OwnerRunsAlone,
    Mutation::StandbysIgnored,
    Mutation::LastWritesUncounted,
    Mutation::DeafOwnerRenews,
    Mutation::FullStandbyRefuses,
];

/// The mutations that scenarios must catch.
pub fn of_scenarios() -> impl Iterator<Item = &'static Mutation> {
    Mutation::ALL
        .iter()
        .filter(|mutation| !OF_SCHEDULES.contains(*mutation) && !OF_DATASETS.contains(*mutation))
        .filter(|mutation| !OF_FAILOVER.contains(*mutation))
}

/// The small world that must catch a mutation, if scenarios cannot.
pub fn world_for(mutation: Mutation) -> Option<SmallWorld> {
    if OF_DATASETS.contains(&mutation) {
        return Some(SmallWorld::State);
    }
    OF_FAILOVER.contains(&mutation).then_some(SmallWorld::Failover)
}

/// The first of so many seeds with which a small world catches the mutation by an expected property.
pub fn catch_in(world: SmallWorld, mutation: Mutation, seeds: u64) -> Option<(u64, Violation)> {
    (1..=seeds).find_map(|seed| {
        let play = mutations::with(Some(mutation), || world.play(seed));
        let violation = play.violations.into_iter().find(|violation| is_expected(mutation, violation))?;
        Some((seed, violation))
    })
}

fn is_expected(mutation: Mutation, violation: &Violation) -> bool {
    mutation.caught_by().contains(&format!("{:?}", violation.property).as_str())
}

/// The result for one mutation.
#[derive(Clone, Debug)]
pub struct Finding {
    pub mutation: Mutation,
    /// The first seed with any violation or panic.
    pub first_sign: Option<u64>,
    /// The first violation of an expected property; `None` if the mutation was missed.
    pub detection: Option<Detection>,
    /// Present if shrinking was requested.
    pub smallest: Option<ShrunkScenario>,
}

/// The smallest scenario found that still catches a mutation.
#[derive(Clone, Debug)]
pub struct ShrunkScenario {
    pub scenario: Scenario,
    /// Time taken to find it.
    pub elapsed: Duration,
}

/// The run that caught a mutation.
#[derive(Clone, Debug)]
pub struct Detection {
    /// Also the number of seeds tried.
    pub seed: u64,
    pub scenario: Scenario,
    pub violation: Violation,
}

#[derive(Clone, Copy, Debug)]
pub struct ExamOptions {
    /// Seeds to try before a mutation counts as missed.
    pub seeds: u64,
    /// Time budget for shrinking each scenario; `None` disables shrinking.
    pub shrink: Option<Duration>,
    /// Minimum and maximum machines per scenario.
    pub nodes: (u32, u32),
}

/// Runs a scenario with `mutation` applied to the core.
pub fn play(mutation: Option<Mutation>, scenario: &Scenario, seed: u64) -> (RunResult, Option<Outcome>) {
    mutations::with(mutation, || swarm::play(scenario, seed, false))
}

/// The scenario in which a seed looks for a mutation.
pub fn scenario_for(mutation: Mutation, seed: u64, (fewest, most): (u32, u32)) -> Scenario {
    if gates::MUTATIONS.contains(&mutation) {
        gates::generate(seed, &(fewest..=most))
    } else if large_fleets::MUTATIONS.contains(&mutation) {
        large_fleets::scenario(mutation)
    } else if environments::MUTATIONS.contains(&mutation) {
        environments::scenario(mutation)
    } else if evidence::MUTATIONS.contains(&mutation) {
        evidence::scenario(mutation)
    } else if committees::MUTATIONS.contains(&mutation) {
        committees::scenario(mutation)
    } else if migrations::MUTATIONS.contains(&mutation) {
        migrations::scenario()
    } else if replicas::MUTATIONS.contains(&mutation) {
        replicas::generate(seed, &(fewest..=most))
    } else {
        scenarios::generate_sized(seed, &(fewest..=most))
    }
}

/// Counts liars and all steps other than publishing.
pub fn fault_count(scenario: &Scenario) -> usize {
    let is_publish = |act: &Act| matches!(act, Act::Publish { .. });
    scenario.steps.iter().filter(|step| !is_publish(&step.act)).count() + scenario.liars.len()
}

/// Tries seeds in order until an expected property is violated.
fn examine(mutation: Mutation, options: ExamOptions, threads: usize) -> Finding {
    let mut first_sign = None;
    let detection = (1..=options.seeds).find_map(|seed| {
        let scenario = scenario_for(mutation, seed, options.nodes);
        let (end, outcome) = play(Some(mutation), &scenario, seed);
        if end != RunResult::Held {
            first_sign.get_or_insert(seed);
        }
        let violation = outcome?.violations.into_iter().find(|violation| is_expected(mutation, violation))?;
        Some(Detection { seed, scenario, violation })
    });
    let shrunk = |(detection, budget)| shrink_detection(mutation, detection, Settings { budget, threads });
    let smallest = detection.as_ref().zip(options.shrink).map(shrunk);
    Finding { mutation, first_sign, detection, smallest }
}

fn shrink_detection(mutation: Mutation, detection: &Detection, settings: Settings) -> ShrunkScenario {
    let Violation { property, at_ms, what, .. } = detection.violation.clone();
    let failing = Failing { scenario: detection.scenario.clone(), seed: detection.seed };
    let plays = |one: &Failing| play(Some(mutation), &one.scenario, one.seed);
    let end = RunResult::Breached { property, at_ms, what };
    let mut after = Duration::ZERO;
    let scenario =
        shrink_with(failing, &end, settings, &plays, &mut |_, progress| after = progress.elapsed).scenario;
    ShrunkScenario { scenario, elapsed: after }
}

/// Examines the mutations on all CPU cores, calling `on_finding` as each finishes.
pub fn run_exam(
    mutations: &[Mutation],
    options: ExamOptions,
    on_finding: &mut dyn FnMut(&Finding),
) -> Vec<Finding> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let mut findings = Vec::new();
    let each = (threads / mutations.len().max(1)).max(1);
    let one = |turn: u64| {
        let index = usize::try_from(turn).unwrap_or(usize::MAX);
        mutations.get(index).map(|mutation| examine(*mutation, options, each))
    };
    pool::run_parallel(threads, mutations.len() as u64, one, |_, finding| {
        if let Some(finding) = finding {
            on_finding(&finding);
            findings.push(finding);
        }
        true
    });
    findings.sort_by_key(|finding| finding.mutation);
    findings
}

//! The exam: mutation testing of the simulator.
//!
//! Each mutation (`groundswell_protocol::mutations`) breaks one rule of the core. Seeds run from 1 upwards until an
//! expected property is violated; the exam fails if [`SEEDS_MAX`] seeds are not enough.
//!
//! Built only with the `exam` feature, which no shipped build enables.

pub mod stories;
pub mod survey;
mod table;

use std::time::Duration;

use groundswell_protocol::mutations::{self, Mutation};

use crate::checkers::Violation;
use crate::report::Outcome;
use crate::scenario::{Act, Scenario};
use crate::shrink::{Failing, Settings, shrink_with};
use crate::swarm::{self, End, crew};

pub use table::table;

/// Every mutation must be caught within this many seeds.
pub const SEEDS_MAX: u64 = 500;

/// The result for one mutation.
#[derive(Clone, Debug)]
pub struct Finding {
    pub mutation: Mutation,
    /// The first seed with any violation or panic.
    pub first_sign: Option<u64>,
    /// The first violation of an expected property; `None` if the mutation was missed.
    pub found: Option<Found>,
    /// Present if shrinking was requested.
    pub smallest: Option<Smallest>,
}

/// The smallest scenario found that still catches a mutation.
#[derive(Clone, Debug)]
pub struct Smallest {
    pub story: Scenario,
    /// Time taken to find it.
    pub after: Duration,
}

/// The run that caught a mutation.
#[derive(Clone, Debug)]
pub struct Found {
    /// Also the number of seeds tried.
    pub seed: u64,
    pub story: Scenario,
    pub breach: Violation,
}

#[derive(Clone, Copy, Debug)]
pub struct Thoroughness {
    /// Seeds to try before a mutation counts as missed.
    pub seeds: u64,
    /// Time budget for shrinking each scenario; `None` disables shrinking.
    pub shrink: Option<Duration>,
    /// Minimum and maximum machines per scenario.
    pub nodes: (u32, u32),
}

/// Runs a scenario with `mutation` applied to the core.
pub fn play(mutation: Option<Mutation>, story: &Scenario, seed: u64) -> (End, Option<Outcome>) {
    mutations::with(mutation, || swarm::play(story, seed, false))
}

/// Counts liars and all steps other than publishing.
pub fn faults(story: &Scenario) -> usize {
    let handed_in = |act: &Act| matches!(act, Act::Publish { .. });
    story.steps.iter().filter(|step| !handed_in(&step.act)).count() + story.liars.len()
}

/// Tries seeds in order until an expected property is violated.
fn examine(mutation: Mutation, how: Thoroughness, threads: usize) -> Finding {
    let must =
        |breach: &&Violation| mutation.caught_by().contains(&format!("{:?}", breach.property).as_str());
    let mut first_sign = None;
    let found = (1..=how.seeds).find_map(|seed| {
        let story = stories::sized(seed, &(how.nodes.0..=how.nodes.1));
        let (end, outcome) = play(Some(mutation), &story, seed);
        if end != End::Held {
            first_sign.get_or_insert(seed);
        }
        let breach = outcome?.violations.iter().find(must)?.clone();
        Some(Found { seed, story, breach })
    });
    let shrunk = |(found, budget)| smallest(mutation, found, Settings { budget, threads });
    let smallest = found.as_ref().zip(how.shrink).map(shrunk);
    Finding { mutation, first_sign, found, smallest }
}

fn smallest(mutation: Mutation, found: &Found, settings: Settings) -> Smallest {
    let Violation { property, at_ms, what, .. } = found.breach.clone();
    let failing = Failing { scenario: found.story.clone(), seed: found.seed };
    let plays = |one: &Failing| play(Some(mutation), &one.scenario, one.seed);
    let end = End::Breached { property, at_ms, what };
    let mut after = Duration::ZERO;
    let story =
        shrink_with(failing, &end, settings, &plays, &mut |_, progress| after = progress.elapsed).scenario;
    Smallest { story, after }
}

/// Examines the mutations on all CPU cores, calling `on_finding` as each finishes.
pub fn sit(mutations: &[Mutation], how: Thoroughness, tell: &mut dyn FnMut(&Finding)) -> Vec<Finding> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let mut findings = Vec::new();
    let each = (threads / mutations.len().max(1)).max(1);
    let one = |turn: u64| {
        let place = usize::try_from(turn).unwrap_or(usize::MAX);
        mutations.get(place).map(|mutation| examine(*mutation, how, each))
    };
    crew::share(threads, mutations.len() as u64, one, |_, finding| {
        if let Some(finding) = finding {
            tell(&finding);
            findings.push(finding);
        }
        true
    });
    findings.sort_by_key(|finding| finding.mutation);
    findings
}

//! Runs many randomly generated scenarios in parallel.
//!
//! Each run is single-threaded. A panic in the core ends only that run and is reported as its result.

mod crash;
pub(crate) mod crew;
mod end;

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::report::Outcome;
use crate::scenario::{Scenario, random};
use crate::twice;
use crate::world::World;
use crate::world::fingerprint::{Described, Keep};

pub use end::{End, worst};

/// The default range of fleet sizes.
pub const SIZES: &str = "4..12";

/// A range of seeds to run.
#[derive(Clone, Debug)]
pub struct Flock {
    /// The first seed.
    pub first: u64,
    /// How many seeds.
    pub seeds: u64,
    /// Range from which each scenario draws its fleet size.
    pub sizes: RangeInclusive<u32>,
    /// Whether each is played twice and compared.
    pub twice: bool,
    /// Whether to go on after a failure.
    pub keep_going: bool,
    /// Parallel runs; at least one.
    pub threads: usize,
}

/// Summary of one seed's run.
#[derive(Clone, Debug)]
pub struct Flight {
    pub seed: u64,
    pub nodes: u32,
    pub end: End,
    pub events: u64,
    pub virtual_ms: u64,
}

/// The command that reproduces a seed's run.
pub fn command(seed: u64, sizes: &RangeInclusive<u32>) -> String {
    let range = format!("{}..{}", sizes.start(), sizes.end());
    if range == SIZES {
        format!("swell-sim replay {seed}")
    } else {
        format!("swell-sim replay {seed} --nodes {range}")
    }
}

/// Runs a scenario, optionally twice to check determinism. The outcome is `None` if the first run panicked.
pub fn play(scenario: &Scenario, seed: u64, twice: bool) -> (End, Option<Outcome>) {
    let keep = Keep { notary: twice.then(Arc::default), ..Keep::default() };
    let run = || {
        let keep = keep.clone();
        crash::caught(|| World::play_keeping(scenario.clone(), seed, Box::new(|_| {}), keep).0)
    };
    let first = match run() {
        Ok(outcome) => outcome,
        Err(what) => return (End::Crashed { what }, None),
    };
    if twice {
        match run() {
            Ok(second) if second.fingerprint != first.fingerprint => {
                return (differs(scenario, seed, &first, &second), Some(first));
            }
            Ok(_) => {}
            Err(what) => return (End::Crashed { what: format!("the second time: {what}") }, Some(first)),
        }
    }
    (End::of(&first), Some(first))
}

/// Reruns a non-deterministic scenario to find the first event that differs.
fn differs(scenario: &Scenario, seed: u64, first: &Outcome, second: &Outcome) -> End {
    let parted = crash::caught(|| twice::twice(scenario, seed));
    let (one, other) = match &parted {
        Ok(Err(parting)) => (parting.events.0.as_ref(), parting.events.1.as_ref()),
        _ => (None, None),
    };
    let word = |outcome: &Outcome, event: Option<&Described>| match event {
        Some(event) => format!("{} (event {}: {})", outcome.fingerprint, event.after.event, event.what),
        None => outcome.fingerprint.clone(),
    };
    End::Differs { one: word(first, one), other: word(second, other) }
}

impl Flock {
    /// Runs all seeds and reports each as it finishes. The result is sorted by seed.
    pub fn fly(&self, tell: &mut dyn FnMut(&Flight)) -> Vec<Flight> {
        let mut flights = Vec::new();
        let work = |turn| self.one(self.first.wrapping_add(turn));
        crew::share(self.threads, self.seeds, work, |_, flight: Flight| {
            let good = flight.end.code() == 0;
            tell(&flight);
            flights.push(flight);
            good || self.keep_going
        });
        flights.sort_by_key(|flight| flight.seed);
        flights
    }

    fn one(&self, seed: u64) -> Flight {
        let scenario = random::story(seed, &self.sizes);
        let nodes = scenario.nodes;
        let (end, outcome) = play(&scenario, seed, self.twice);
        let (events, virtual_ms) =
            outcome.map_or((0, 0), |outcome| (outcome.counters.happenings, outcome.virtual_ms));
        Flight { seed, nodes, end, events, virtual_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flock(threads: usize) -> Flock {
        Flock { first: 1, seeds: 4, sizes: 4..=5, twice: true, keep_going: true, threads }
    }

    #[test]
    fn any_number_of_threads_plays_the_same_stories() {
        let fly = |threads| {
            let mut told = 0;
            let flights = flock(threads).fly(&mut |_| told += 1);
            assert_eq!(told, 4);
            flights.iter().map(|f| (f.seed, f.nodes, f.events, f.end.clone())).collect::<Vec<_>>()
        };
        assert_eq!(fly(1), fly(2));
    }

    #[test]
    fn the_command_names_sizes_only_where_they_are_not_the_usual_ones() {
        assert_eq!(command(7, &(4..=12)), "swell-sim replay 7");
        assert_eq!(command(7, &(4..=50)), "swell-sim replay 7 --nodes 4..50");
    }
}

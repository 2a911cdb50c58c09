//! Runs the exam: every mutation must be caught and every coverage mark reached.

use std::path::Path;

use groundswell_protocol::marks::Mark;
use groundswell_protocol::mutations::{Mutation, with};
use groundswell_simulator::exam::survey::{SEEDS, survey, unreached};
use groundswell_simulator::exam::{Finding, SEEDS_MAX, Thoroughness, play, sit, stories, table};
use groundswell_simulator::swarm::{self, End, Flock};

#[test]
fn a_mutation_is_planted_for_as_long_as_its_play_lasts() {
    let holds = || swarm::play(&stories::story(1), 1, false).0 == End::Held;
    with(Some(Mutation::BakeIgnored), || {
        assert!(!holds());
        with(None, || assert!(holds()));
        assert!(!holds());
    });
    assert!(holds());
}

#[test]
fn every_mutation_says_what_breaks() {
    for mutation in Mutation::ALL {
        assert!(mutation.breaks().ends_with('.') && !mutation.caught_by().is_empty(), "{mutation:?}");
    }
}

/// The seed at which `EXAM.md` says that a mutation was caught.
fn stored_seed(mutation: Mutation) -> Option<u64> {
    let name = format!("{mutation:?}");
    let row = include_str!("../EXAM.md").lines().map(|line| line.split('|').map(str::trim));
    row.filter(|row| row.clone().nth(1) == Some(&name)).find_map(|mut row| row.nth(5)?.parse().ok())
}

fn is_caught(mutation: Mutation, seed: u64) -> bool {
    let (_, outcome) = play(Some(mutation), &stories::story(seed), seed);
    let properties = outcome.map(|outcome| outcome.violations).unwrap_or_default();
    properties.iter().any(|breach| mutation.caught_by().contains(&format!("{:?}", breach.property).as_str()))
}

/// Tries the stored seed first, and searches from seed 1 only if that no longer catches the mutation.
#[test]
fn every_planted_bug_is_caught_by_a_property_that_must_catch_it() {
    let caught =
        |mutation: &&Mutation| stored_seed(**mutation).is_some_and(|seed| is_caught(**mutation, seed));
    let (known, others): (Vec<&Mutation>, Vec<&Mutation>) = Mutation::ALL.iter().partition(caught);
    println!("{} are caught by their stored seeds, to search for: {others:?}", known.len());
    let others: Vec<Mutation> = others.into_iter().copied().collect();
    let how = Thoroughness { seeds: SEEDS_MAX, shrink: None, nodes: stories::SIZES };
    let findings = sit(&others, how, &mut |_| {});
    let missed: Vec<&Finding> = findings.iter().filter(|finding| finding.found.is_none()).collect();
    assert!(missed.is_empty(), "{missed:#?}\n{}", table(&findings));
}

#[test]
fn the_stories_of_ci_reach_every_mark() {
    let missing = unreached(&survey(SEEDS));
    assert!(missing.is_empty(), "not reached:\n{}", missing.join("\n"));
}

#[test]
fn every_mark_stands_in_the_file_that_the_list_names() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../protocol/src");
    for mark in Mark::ALL {
        let text = std::fs::read_to_string(source.join(mark.file())).expect("a file of the core");
        let stands = |end: &str| text.contains(&format!("mark!({}{end}", mark.name()));
        assert!(stands(")") || stands(" if") || text.contains(&format!("{} if", mark.name())), "{mark:?}");
    }
}

#[test]
fn the_stories_of_the_exam_could_stand_in_files() {
    for seed in 1..=SEEDS_MAX {
        if let Err(unfit) = stories::story(seed).check() {
            panic!("seed {seed}: {unfit:?}");
        }
    }
}

fn the_honest_core_passes(seeds: impl IntoIterator<Item = u64>) {
    for seed in seeds {
        let (end, _) = play(None, &stories::story(seed), seed);
        assert_eq!(end, End::Held, "seed {seed}");
    }
}

#[test]
fn the_honest_core_passes_the_stories_of_the_exam() {
    the_honest_core_passes(1..=15);
    // An older release is published after one that needs a later agent has completed.
    the_honest_core_passes([51]);
    // A canary dies, then all other machines lose power, one permanently.
    the_honest_core_passes([297]);
}

#[test]
#[ignore = "long"]
fn the_honest_core_passes_many_stories_of_the_exam() {
    the_honest_core_passes(16..=SEEDS_MAX);
}

/// Regression seeds with their fleet size ranges. They cover machines behind routers in a drawn jury, fleets without
/// gossip and restored snapshots.
const FOUND_IN_LARGE_FLEETS: [(u64, (u32, u32)); 9] = [
    (11, (100, 100)),
    (1013, (65, 100)),
    (1057, (65, 100)),
    (1079, (65, 100)),
    (2015, (13, 64)),
    (2040, (13, 64)),
    (2048, (13, 64)),
    (2062, (13, 64)),
    (2070, (13, 64)),
];

/// Runs `seeds` seeds from `first` on, each twice.
fn every_property_holds(first: u64, seeds: u64, (from, to): (u32, u32)) {
    let flock = Flock { first, seeds, sizes: from..=to, twice: true, keep_going: true, threads: 2 };
    let mut flights = flock.fly(&mut |_| {});
    flights.retain(|flight| flight.end != End::Held);
    assert!(flights.is_empty(), "{flights:#?}");
}

#[test]
fn a_fleet_larger_than_a_jury_holds_every_property() {
    let (seed, sizes) = FOUND_IN_LARGE_FLEETS[1];
    every_property_holds(seed, 1, sizes);
}

#[test]
#[ignore = "long"]
fn fleets_larger_than_a_jury_hold_every_property() {
    for (seed, sizes) in FOUND_IN_LARGE_FLEETS {
        every_property_holds(seed, 1, sizes);
    }
    every_property_holds(5_000, 16, (13, 100));
}

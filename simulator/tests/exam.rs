//! Runs the exam: every mutation must be caught and every coverage mark reached.

use std::path::Path;

use groundswell_protocol::marks::Mark;
use groundswell_protocol::mutations::{Mutation, with};
use groundswell_simulator::exam::coverage::{SEEDS, measure_coverage, unreached};
use groundswell_simulator::exam::{
    ExamOptions, Finding, OF_SCHEDULES, SEEDS_MAX, catch_in, large_fleets, of_scenarios, play, run_exam,
    scenario_for, scenarios, table, world_for,
};
use groundswell_simulator::schedules;
use groundswell_simulator::swarm::{self, Extras, RunResult, SeedBatch};

#[test]
fn a_mutation_applies_only_within_its_scope() {
    let holds = || swarm::play(&scenarios::generate(1), 1, false).0 == RunResult::Held;
    with(Some(Mutation::BakeIgnored), || {
        assert!(!holds());
        with(None, || assert!(holds()));
        assert!(!holds());
    });
    assert!(holds());
}

#[test]
fn every_mutation_has_a_description_and_an_expected_property() {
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

#[test]
fn every_mutation_has_a_stored_seed() {
    let missing: Vec<_> = of_scenarios().filter(|mutation| stored_seed(**mutation).is_none()).collect();
    assert!(missing.is_empty(), "not in EXAM.md: {missing:?}");
}

#[test]
fn every_safety_property_has_a_mutation_that_only_it_may_catch() {
    for property in (1..=29).map(|number| format!("S{number}")) {
        assert!(Mutation::ALL.iter().any(|mutation| mutation.caught_by() == [&property]), "{property}");
    }
}

fn is_caught(mutation: Mutation, seed: u64) -> bool {
    let (_, outcome) = play(Some(mutation), &scenario_for(mutation, seed, scenarios::SIZES), seed);
    let properties = outcome.map(|outcome| outcome.violations).unwrap_or_default();
    properties
        .iter()
        .any(|violation| mutation.caught_by().contains(&format!("{:?}", violation.property).as_str()))
}

/// Tries the stored seed first, and searches from seed 1 only if that no longer catches the mutation.
#[test]
fn every_mutation_is_caught_by_an_expected_property() {
    let caught =
        |mutation: &&Mutation| stored_seed(**mutation).is_some_and(|seed| is_caught(**mutation, seed));
    let (known, others): (Vec<&Mutation>, Vec<&Mutation>) = of_scenarios().partition(caught);
    println!("{} are caught by their stored seeds, to search for: {others:?}", known.len());
    let others: Vec<Mutation> = others.into_iter().copied().collect();
    let options = ExamOptions { seeds: SEEDS_MAX, shrink: None, nodes: scenarios::SIZES };
    let findings = run_exam(&others, options, &mut |_| {});
    let missed: Vec<&Finding> = findings.iter().filter(|finding| finding.detection.is_none()).collect();
    assert!(missed.is_empty(), "{missed:#?}\n{}", table(&findings));
}

#[test]
fn every_mutation_of_schedules_is_caught() {
    for mutation in OF_SCHEDULES {
        // With odd seeds only S20 is checked.
        let mut seeds = (1..=2 * SEEDS_MAX).step_by(2);
        assert!(seeds.any(|seed| !with(Some(mutation), || schedules::play(seed)).is_empty()), "{mutation:?}");
    }
}

#[test]
fn every_mutation_of_datasets_and_failover_is_caught_by_an_expected_property() {
    for &mutation in Mutation::ALL {
        let Some(world) = world_for(mutation) else { continue };
        assert!(catch_in(world, mutation, SEEDS_MAX).is_some(), "{mutation:?}");
    }
}

#[test]
fn ci_scenarios_reach_every_mark() {
    let missing = unreached(&measure_coverage(SEEDS));
    assert!(missing.is_empty(), "not reached:\n{}", missing.join("\n"));
}

#[test]
fn every_mark_is_in_its_listed_file() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../protocol/src");
    for mark in Mark::ALL {
        let text = std::fs::read_to_string(source.join(mark.file())).expect("a file of the core");
        let stands = |end: &str| text.contains(&format!("mark!({}{end}", mark.name()));
        assert!(stands(")") || stands(" if") || text.contains(&format!("{} if", mark.name())), "{mark:?}");
    }
}

#[test]
fn exam_scenarios_pass_validation() {
    for seed in 1..=SEEDS_MAX {
        if let Err(invalid) = scenarios::generate(seed).check() {
            panic!("seed {seed}: {invalid:?}");
        }
    }
}

fn assert_unmodified_core_passes(seeds: impl IntoIterator<Item = u64>) {
    for seed in seeds {
        let (end, _) = play(None, &scenarios::generate(seed), seed);
        assert_eq!(end, RunResult::Held, "seed {seed}");
    }
}

#[test]
fn the_unmodified_core_passes_a_sample_of_exam_scenarios() {
    assert_unmodified_core_passes(1..=15);
    // An older release is published after one that needs a later agent has completed.
    assert_unmodified_core_passes([51]);
    // A canary dies, then all other machines lose power, one permanently.
    assert_unmodified_core_passes([297]);
}

/// Otherwise they would catch any mutation.
#[test]
fn the_unmodified_core_passes_the_varied_scenarios() {
    for (mutation, seed) in [(Mutation::WrongClockTrusted, 7), (Mutation::LeasesForgotten, 8)] {
        let (end, _) = play(None, &scenario_for(mutation, seed, scenarios::SIZES), seed);
        assert_eq!(end, RunResult::Held, "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn the_unmodified_core_passes_the_scenarios_for_large_fleets() {
    for mutation in Mutation::ALL.iter().filter(|mutation| large_fleets::MUTATIONS.contains(*mutation)) {
        let (end, _) = play(None, &scenario_for(*mutation, 1, scenarios::SIZES), 1);
        assert_eq!(end, RunResult::Held, "{mutation:?}");
    }
}

#[test]
#[ignore = "long"]
fn the_unmodified_core_passes_the_remaining_exam_scenarios() {
    assert_unmodified_core_passes(16..=SEEDS_MAX);
}

/// Regression seeds with their fleet size ranges. They cover machines behind routers in a drawn jury, fleets without
/// gossip and restored snapshots.
const LARGE_FLEET_REGRESSIONS: [(u64, (u32, u32)); 9] = [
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
    let batch = SeedBatch {
        first,
        seeds,
        sizes: from..=to,
        extras: Extras::default(),
        small_world: None,
        twice: true,
        keep_going: true,
        threads: 2,
    };
    let mut runs = batch.run(&mut |_| {});
    runs.retain(|run| run.end != RunResult::Held);
    assert!(runs.is_empty(), "{runs:#?}");
}

#[test]
fn a_fleet_larger_than_a_jury_holds_every_property() {
    let (seed, sizes) = LARGE_FLEET_REGRESSIONS[1];
    every_property_holds(seed, 1, sizes);
}

#[test]
#[ignore = "long"]
fn fleets_larger_than_a_jury_hold_every_property() {
    for (seed, sizes) in LARGE_FLEET_REGRESSIONS {
        every_property_holds(seed, 1, sizes);
    }
    every_property_holds(5_000, 16, (13, 100));
}

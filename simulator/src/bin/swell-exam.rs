//! `swell-exam`: plants bugs in the protocol core and checks that the simulator catches them.

#![allow(clippy::print_stderr)]

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use groundswell_protocol::mutations::Mutation;
use groundswell_simulator::exam::coverage::{measure_coverage, unreached};
use groundswell_simulator::exam::{
    ExamOptions, Finding, SEEDS_MAX, catch_in, fault_count, of_scenarios, run_exam, scenarios, table,
    world_for,
};
use groundswell_simulator::world::World;

const TABLE_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/EXAM.md");

#[derive(Parser)]
#[command(name = "swell-exam", about = "Plants bugs in the core and checks that the simulator catches them")]
struct Cli {
    /// Only these mutations.
    #[arg(long)]
    only: Vec<String>,
    /// Seeds to try before a mutation counts as missed.
    #[arg(long, default_value_t = SEEDS_MAX)]
    seeds: u64,
    /// Instead, runs these seeds on the unmodified core and prints their logs.
    #[arg(long, num_args = 1..)]
    honest: Vec<u64>,
    /// Instead, runs this many seeds and prints where each coverage mark is first reached.
    #[arg(long)]
    marks: Option<u64>,
    /// Seconds to spend shrinking each scenario that catches a mutation.
    #[arg(long)]
    shrink: Option<u64>,
    /// Minimum and maximum machines per scenario.
    #[arg(long, num_args = 2, default_values_t = [scenarios::SIZES.0, scenarios::SIZES.1])]
    nodes: Vec<u32>,
    /// Writes the table to the simulator's `EXAM.md`.
    #[arg(long)]
    write: bool,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    if !cli.honest.is_empty() {
        return run_unmodified(&cli.honest);
    }
    if let Some(seeds) = cli.marks {
        return print_marks(seeds);
    }
    let wanted = |m: &&Mutation| cli.only.is_empty() || cli.only.iter().any(|name| name == m.name());
    let missed_in_small_worlds = Mutation::ALL
        .iter()
        .filter(wanted)
        .filter(|mutation| is_missed_in_small_world(**mutation, cli.seeds))
        .count();
    let mutations: Vec<Mutation> = of_scenarios().filter(wanted).copied().collect();
    let nodes = (cli.nodes[0].max(1), cli.nodes[1].max(cli.nodes[0]));
    let options = ExamOptions { seeds: cli.seeds, shrink: cli.shrink.map(Duration::from_secs), nodes };
    let findings = run_exam(&mutations, options, &mut print_finding);
    println!("{}", table(&findings));
    if cli.write
        && let Err(error) = std::fs::write(TABLE_PATH, table(&findings))
    {
        eprintln!("error: {TABLE_PATH} cannot be written: {error}");
        return ExitCode::from(2);
    }
    if missed_in_small_worlds == 0 && findings.iter().all(|finding| finding.detection.is_some()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Prints the result for a mutation that has such a world. The table has no row for it.
fn is_missed_in_small_world(mutation: Mutation, seeds: u64) -> bool {
    let Some(world) = world_for(mutation) else { return false };
    let name = mutation.name();
    let Some((seed, violation)) = catch_in(world, mutation, seeds) else {
        eprintln!("{name}: NOT FOUND");
        return true;
    };
    eprintln!("{name}: seed {seed}: {:?}: {}", violation.property, violation.what);
    false
}

fn print_marks(seeds: u64) -> ExitCode {
    let reached = measure_coverage(1..=seeds);
    for (mark, (scenario, seed)) in &reached {
        println!("{:<24} {scenario} {seed}", mark.name());
    }
    let missing = unreached(&reached);
    missing.iter().for_each(|mark| println!("not reached: {mark}"));
    if missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_unmodified(seeds: &[u64]) -> ExitCode {
    let on_line = |line: &str| println!("{line}");
    let outcomes = seeds.iter().map(|seed| World::play(scenarios::generate(*seed), *seed, Box::new(on_line)));
    let mut violated = 0;
    for outcome in outcomes {
        println!("{}", outcome.summary());
        violated += usize::from(!outcome.violations.is_empty());
    }
    if violated == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn print_finding(finding: &Finding) {
    let name = finding.mutation.name();
    match &finding.detection {
        Some(detection) => {
            eprintln!(
                "{name}: seed {}: {:?}: {}",
                detection.seed, detection.violation.property, detection.violation.what
            );
            if let Some(small) = &finding.smallest {
                let nodes = small.scenario.nodes;
                let from = detection.scenario.nodes;
                let left = fault_count(&small.scenario);
                let faults = fault_count(&detection.scenario);
                let after = small.elapsed.as_secs();
                eprintln!(
                    "  {from} machines, {faults} faults; after {after} s: {nodes} machines, {left} faults"
                );
            }
        }
        None => eprintln!("{name}: NOT FOUND (first sign: {:?})", finding.first_sign),
    }
}

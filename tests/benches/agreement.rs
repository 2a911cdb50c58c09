//! Runs the same rollouts on real agents and in the simulator, and prints a comparison table.
//!
//! `cargo bench -p groundswell-tests --bench agreement -- --agents 30 --rollouts 10 --seeds 40`

#![allow(clippy::print_stderr)]

use groundswell_tests::agreement::table::{Samples, quantile, table};
use groundswell_tests::agreement::{real, simulated};

fn main() {
    let argv: Vec<String> = std::env::args().collect();
    if !argv.iter().any(|word| word == "--bench") {
        // `cargo test` runs benches too; this one takes minutes.
        return;
    }
    let number = |name: &str, default: usize| {
        let value = argv.iter().position(|word| word == name).and_then(|index| argv.get(index + 1));
        value.map_or(default, |value| value.parse().unwrap_or_else(|_| panic!("{name} needs a number")))
    };
    let (agents, rollouts, seeds) = (number("--agents", 30), number("--rollouts", 10), number("--seeds", 40));
    let nodes = u32::try_from(agents).expect("a number of agents");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let measured = match rollouts {
        // Simulator only, for calibrating its parameters.
        0 => real::Measurements::placeholder(nodes),
        _ => runtime.block_on(real::measure(agents, rollouts, |line| eprintln!("{line}"))),
    };
    let (targets, latencies) = (measured.targets, measured.latencies);
    let mut scenario = simulated::scenario(nodes, measured.tree_bytes, measured.delta_bytes);
    let micros =
        |name: &str, default: u64| number(name, usize::try_from(default).unwrap_or(usize::MAX)) as u64;
    let links = &mut scenario.links;
    links.latency_max_micros = micros("--latency-us", links.latency_max_micros);
    links.jitter_micros = micros("--jitter-us", links.jitter_micros);
    links.judging_micros = micros("--judging-us", links.judging_micros);
    let played = (1..=seeds as u64).map(|seed| simulated::run(&scenario, seed)).collect();
    println!("{}", table(&Samples::of(measured.rollouts), &Samples::of(played), &targets));
    println!(
        "real: a message takes {} ms in one hop, {} ms in two (medians; {} and {} ms in 95 of 100 cases); all agents take {} ms of processor time a second",
        quantile(&latencies[0], 500),
        quantile(&latencies[1], 500),
        quantile(&latencies[0], 950),
        quantile(&latencies[1], 950),
        measured.cpu_ms_per_second
    );
}

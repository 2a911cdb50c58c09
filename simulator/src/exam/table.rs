//! Renders the exam's results as the text of `EXAM.md`.

use std::fmt::Write as _;

use super::{Finding, SEEDS_MAX, fault_count};
use crate::scenario::Scenario;

pub fn table(findings: &[Finding]) -> String {
    let mut text = format!(
        "# The exam: mutation tests of the simulator\n\n\
         Written by `cargo run --release -p groundswell-simulator --features exam --bin swell-exam -- --write --shrink 60`.\n\n\
         Each row is a mutation that breaks one rule of the core. Seeds run from 1 upwards until an expected\n\
         property is violated; the exam fails if {SEEDS_MAX} seeds are not enough. The first sign is the first\n\
         seed with any violation or panic. protocol/PROPERTIES.md defines the properties.\n\n\
         Nodes and faults give the size of the failing scenario before and after `swell-sim shrink`.\n\n\
         | mutation | what breaks | must be caught by | caught by | seeds | first sign | nodes | faults |\n\
         |---|---|---|---|---|---|---|---|\n"
    );
    for finding in findings {
        let mutation = finding.mutation;
        let (by, seeds) = match &finding.detection {
            Some(detection) => (format!("{:?}", detection.violation.property), detection.seed.to_string()),
            None => ("**nothing**".to_owned(), format!("> {SEEDS_MAX}")),
        };
        let first = finding.first_sign.map_or(String::new(), |seed| seed.to_string());
        let smallest = finding.smallest.iter().map(|smallest| &smallest.scenario);
        let scenarios =
            || finding.detection.iter().map(|detection| &detection.scenario).chain(smallest.clone());
        let numbers = |of: fn(&Scenario) -> usize| {
            scenarios().map(|scenario| of(scenario).to_string()).collect::<Vec<_>>().join(" → ")
        };
        let nodes = numbers(|scenario| usize::try_from(scenario.nodes).unwrap_or(usize::MAX));
        let _ = writeln!(
            text,
            "| {} | {} | {} | {by} | {seeds} | {first} | {nodes} | {} |",
            mutation.name(),
            mutation.breaks(),
            mutation.caught_by().join(" "),
            numbers(fault_count)
        );
    }
    text
}

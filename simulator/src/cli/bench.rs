//! `swell-sim bench`: runs the benchmarks and prints them beside their goals.

use clap::Args;
use groundswell_simulator::bench::{BenchOptions, BenchRow, ROWS, measure};
use groundswell_simulator::report::EXIT_OK;

use super::{CliError, print_json, print_line};

/// Exit code for a missed goal; shared with liveness violations.
const EXIT_MISSED: u8 = groundswell_simulator::report::EXIT_STUCK;

#[derive(Args)]
pub(crate) struct Bench {
    /// Runs only this row: seven, ci, ten-thousand, hundred-thousand, queue or swarm.
    #[arg(long, value_name = "NAME")]
    only: Option<String>,
    /// Cores for rows of many seeds. [default: all]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    cores: Option<u16>,
    /// Overrides the number of seeds. The result is then not comparable with the goal.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Overrides the fleet size (the large swarm uses ten times as many). Not comparable with the goal.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=105_000))]
    nodes: Option<u32>,
    /// Cuts a rollout short after this many virtual seconds. Not comparable with the goal.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Prints one JSON object instead of the table.
    #[arg(long)]
    json: bool,
}

impl Bench {
    pub(crate) fn measure(&self) -> Result<u8, CliError> {
        let all = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let cores = self.cores.map_or_else(all, usize::from);
        let names: Vec<&str> = match &self.only {
            Some(name) if !ROWS.contains(&name.as_str()) => {
                let hint = format!("the rows are {}", ROWS.join(", "));
                return Err(CliError::new(format!("there is no row {name:?}"), hint));
            }
            Some(name) => vec![name],
            None => ROWS.to_vec(),
        };
        let options = BenchOptions { cores, seeds: self.seeds, nodes: self.nodes, seconds: self.seconds };
        let mut rows: Vec<BenchRow> = Vec::new();
        for name in names {
            measure(name, options, &mut |row| {
                if !self.json {
                    print(&row);
                }
                rows.push(row);
            });
        }
        let ok = rows.iter().all(|row| row.ok);
        if self.json {
            print_json(&serde_json::json!({ "ok": ok, "cores": cores, "rows": rows }));
        }
        Ok(if ok { EXIT_OK } else { EXIT_MISSED })
    }
}

fn print(row: &BenchRow) {
    print_line(&format!("{:<18}{}", row.name, row.run));
    print_line(&format!("  goal            {}", row.goal));
    print_line(&format!("  reached         {}  {}", row.reached, if row.ok { "ok" } else { "MISSED" }));
    print_line(&format!("  details         {}", row.beside));
}

//! `swell-sim run`: runs one scenario.

use std::path::PathBuf;

use clap::Args;
use groundswell_simulator::world::fingerprint::RunOptions;

use super::{CliError, report, runner};

#[derive(Args)]
pub(crate) struct RunArgs {
    /// A name from `swell-sim list`, or a .toml file.
    scenario: String,
    /// Overrides the scenario's fleet size.
    #[arg(long)]
    nodes: Option<u32>,
    /// The run's only source of randomness. [default: the scenario's, or 1]
    #[arg(long)]
    seed: Option<u64>,
    /// Writes an HTML report of the run.
    #[arg(long, value_name = "OUT.html")]
    report: Option<PathBuf>,
    /// Prints one JSON object instead of the event log.
    #[arg(long)]
    json: bool,
    /// Prints only the summary.
    #[arg(long)]
    quiet: bool,
}

impl RunArgs {
    pub(crate) fn play(&self) -> Result<u8, CliError> {
        let scenario = runner::load(&self.scenario, self.nodes)?;
        if let Some(path) = &self.report {
            report::check(path)?;
        }
        let seed = self.seed.or(scenario.seed).unwrap_or(1);
        let again = format!("swell-sim run {} --nodes {} --seed {seed}", self.scenario, scenario.nodes);
        let mode = runner::OutputMode::new(self.json, self.quiet);
        match &self.report {
            Some(path) => report::play(scenario, seed, again, mode, path),
            None => Ok(runner::play(scenario, seed, again, mode, RunOptions::default()).exit_code()),
        }
    }
}

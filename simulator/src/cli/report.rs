//! `swell-sim report` and `run --report`: run a scenario and write its HTML report.

#![allow(clippy::print_stderr)]

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_simulator::report::{EXIT_USAGE, page};
use groundswell_simulator::scenario::Scenario;
use groundswell_simulator::swarm;

use super::extras::ExtrasArgs;
use super::{CliError, runner, sizes};

#[derive(Args)]
pub(crate) struct ReportArgs {
    /// A name from `swell-sim list`, a .toml file, or a swarm seed.
    #[arg(value_name = "SCENARIO|FILE|SEED")]
    what: String,
    /// Where to write the report.
    #[arg(short, long, value_name = "OUT.html")]
    out: PathBuf,
    /// Overrides the scenario's fleet size; for a seed, the range that was given to `swarm`.
    #[arg(long, value_name = "N|A..B", value_parser = sizes)]
    nodes: Option<RangeInclusive<u32>>,
    /// The seed to run a scenario with. [default: the scenario's, or 1]
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    extras: ExtrasArgs,
}

impl ReportArgs {
    pub(crate) fn write(&self) -> Result<u8, CliError> {
        check(&self.out)?;
        if self.what.parse::<u64>().is_ok() {
            let drawn = sizes(swarm::SIZES).expect("BUG: the default range parses");
            let sizes = self.nodes.clone().unwrap_or(drawn);
            let (scenario, seed) = runner::generate_or_load(&self.what, &sizes, self.extras.into())?;
            let again = swarm::command(seed, &sizes, self.extras.into());
            return play(scenario, seed, again, runner::OutputMode::Summary, &self.out);
        }
        let scenario = runner::load(&self.what, self.nodes.as_ref().map(|nodes| *nodes.end()))?;
        let seed = self.seed.or(scenario.seed).unwrap_or(1);
        let again = format!("swell-sim run {} --nodes {} --seed {seed}", self.what, scenario.nodes);
        play(scenario, seed, again, runner::OutputMode::Summary, &self.out)
    }
}

/// Fails before the run if the report could not be written after it.
pub(super) fn check(path: &Path) -> Result<(), CliError> {
    page::check_writable(path).map_err(|error| {
        CliError::new(
            format!("the report {} cannot be written: {error}", path.display()),
            "name a file in a directory that exists and that you may write to",
        )
    })
}

/// Runs a scenario, prints the result and writes the report. Returns the exit code.
pub(super) fn play(
    scenario: Scenario,
    seed: u64,
    again: String,
    mode: runner::OutputMode,
    path: &Path,
) -> Result<u8, CliError> {
    let (outcome, trace) = runner::play_recorded(scenario, seed, again, mode);
    let Some(trace) = trace else { return Ok(outcome.exit_code()) };
    match page::write(path, &outcome, &trace) {
        Ok(()) => Ok(outcome.exit_code()),
        // A violation's exit code takes precedence over the write error.
        Err(error) => {
            eprintln!("error: the report {} could not be written: {error}", path.display());
            Ok(if outcome.violations.is_empty() { EXIT_USAGE } else { outcome.exit_code() })
        }
    }
}

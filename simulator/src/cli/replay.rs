//! `swell-sim replay`: repeats a swarm seed, a scenario file or an agent's recording.

use std::ops::RangeInclusive;
use std::path::Path;

use clap::Args;
use groundswell_simulator::swarm;
use groundswell_simulator::world::fingerprint::RunOptions;

use super::extras::ExtrasArgs;
use super::{CliError, recording, runner, sizes};

#[derive(Args)]
pub(crate) struct Replay {
    /// A swarm seed, a scenario file, or a recording from `swell agent --record`.
    #[arg(value_name = "SEED|FILE")]
    what: String,
    /// The range of fleet sizes that was given to `swarm`.
    #[arg(long, value_name = "A..B", value_parser = sizes, default_value = swarm::SIZES)]
    nodes: RangeInclusive<u32>,
    #[command(flatten)]
    extras: ExtrasArgs,
    /// Prints one JSON object instead of the event log.
    #[arg(long)]
    json: bool,
    /// Prints only the summary.
    #[arg(long)]
    quiet: bool,
    /// Prints the scenario as TOML without running it.
    #[arg(long)]
    toml: bool,
    /// For a recording: also prints every input. For a scenario: every event of every machine.
    #[arg(long)]
    inputs: bool,
}

impl Replay {
    pub(crate) fn play(&self) -> Result<u8, CliError> {
        if let Some(bytes) = recording::read(Path::new(&self.what))? {
            return recording::play(&bytes, runner::OutputMode::new(self.json, self.quiet), self.inputs);
        }
        let (scenario, seed) = runner::generate_or_load(&self.what, &self.nodes, self.extras.into())?;
        let again = match self.what.parse() {
            Ok(seed) => swarm::command(seed, &self.nodes, self.extras.into()),
            Err(_) => format!("swell-sim replay {}", self.what),
        };
        if self.toml {
            let mut scenario = scenario;
            scenario.seed = Some(seed);
            super::print_line(groundswell_simulator::scenario::file::write(&scenario).trim_end());
            return Ok(0);
        }
        let options = RunOptions { logs_events: self.inputs, ..RunOptions::default() };
        let outcome =
            runner::play(scenario, seed, again, runner::OutputMode::new(self.json, self.quiet), options);
        Ok(outcome.exit_code())
    }
}

//! Resolves a command-line argument (name, file or seed) to a scenario, runs it and prints the result.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Instant;

use groundswell_simulator::report::Outcome;
use groundswell_simulator::report::trace::Trace;
use groundswell_simulator::scenario::{Scenario, catalogue, file};
use groundswell_simulator::swarm;
use groundswell_simulator::world::World;
use groundswell_simulator::world::fingerprint::RunOptions;

use super::{CliError, print_json, print_line};

pub(super) fn is_file(word: &str) -> bool {
    Path::new(word).extension().is_some_and(|end| end == "toml") || word.contains(std::path::MAIN_SEPARATOR)
}

/// Loads a scenario file or a shipped scenario.
pub(super) fn load(word: &str, nodes: Option<u32>) -> Result<Scenario, CliError> {
    let read = if is_file(word) {
        file::load(Path::new(word), nodes)
    } else if let Some(found) = catalogue::find(word, nodes) {
        found
    } else {
        let hint = match catalogue::nearest_name(word) {
            Some(near) => format!("did you mean `{near}`? `swell-sim list` shows all"),
            None => "`swell-sim list` shows all; a file's name ends in .toml".to_owned(),
        };
        return Err(CliError::new(format!("there is no scenario {word:?}"), hint));
    };
    read.map_err(|fault| CliError::new(fault.to_string(), ""))
}

/// Generates the scenario if the argument is a seed, and loads it otherwise. Also returns the seed to run it with.
pub(super) fn generate_or_load(
    word: &str,
    sizes: &RangeInclusive<u32>,
    extras: swarm::Extras,
) -> Result<(Scenario, u64), CliError> {
    if let Ok(seed) = word.parse() {
        return Ok((swarm::generate(seed, sizes, extras), seed));
    }
    let scenario = load(word, None)?;
    let seed = scenario.seed.unwrap_or(1);
    Ok((scenario, seed))
}

#[derive(Clone, Copy)]
pub(super) enum OutputMode {
    /// One line per change, then the summary.
    Full,
    Summary,
    Json,
}

impl OutputMode {
    pub(super) fn new(json: bool, quiet: bool) -> Self {
        match (json, quiet) {
            (true, _) => Self::Json,
            (false, true) => Self::Summary,
            (false, false) => Self::Full,
        }
    }

    fn line_printer(self) -> Box<dyn FnMut(&str)> {
        let silent = !matches!(self, Self::Full);
        Box::new(move |line: &str| {
            if !silent {
                print_line(line);
            }
        })
    }
}

/// Runs a scenario and prints the result. `again` is the command that reproduces the run.
pub(super) fn play(
    scenario: Scenario,
    seed: u64,
    again: String,
    mode: OutputMode,
    options: RunOptions,
) -> Outcome {
    let started = Instant::now();
    let (outcome, _) = World::play_with(scenario, seed, mode.line_printer(), options);
    print_outcome(outcome, started, again, mode)
}

/// Like [`play`], and also returns the trace.
pub(super) fn play_recorded(
    scenario: Scenario,
    seed: u64,
    again: String,
    mode: OutputMode,
) -> (Outcome, Option<Trace>) {
    let started = Instant::now();
    let (outcome, trace) = World::play_recorded(scenario, seed, mode.line_printer());
    (print_outcome(outcome, started, again, mode), trace)
}

fn print_outcome(mut outcome: Outcome, started: Instant, again: String, mode: OutputMode) -> Outcome {
    outcome.real_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    outcome.again = again;
    match mode {
        OutputMode::Json => {
            print_json(&serde_json::json!({ "ok": outcome.violations.is_empty(), "run": outcome }));
        }
        OutputMode::Full | OutputMode::Summary => print_line(&outcome.summary()),
    }
    outcome
}

//! The `swell-sim` subcommands, one per file, and their shared helpers.

pub(crate) mod bench;
pub(crate) mod devices;
mod extras;
pub(crate) mod health;
pub(crate) mod list;
mod recording;
pub(crate) mod rehearse;
pub(crate) mod replay;
pub(crate) mod report;
pub(crate) mod run;
mod runner;
pub(crate) mod shrink;
pub(crate) mod spread;
pub(crate) mod swarm;
mod time_zones;
pub(crate) mod whatif;

use std::io::Write as _;
use std::ops::RangeInclusive;

use groundswell_simulator::report::EXIT_USAGE;

pub(crate) const AFTER_HELP: &str = "\
EXIT CODES
  0  every property held
  1  a safety property was violated
  2  wrong usage, or a file that cannot be used
  3  a liveness property was violated, or a benchmark missed its goal
  4  the core panicked
  5  two runs of one seed differed, or a replay differed from its recording

EXAMPLES
  swell-sim run calm-day
  swell-sim run split-brain --nodes 12 --seed 7
  swell-sim run my-scenario.toml --json
  swell-sim swarm --seeds 1000                     # prints the seeds that break a rule
  swell-sim swarm --seeds 100 --rules              # the same, judged by measurements
  swell-sim swarm --seeds 100 --gates              # the same, with windows, environments, budgets and pins
  swell-sim replay 17
  swell-sim replay recordings/swell-1234abcd-0001764367200.rec
  swell-sim report split-brain -o out.html
  swell-sim shrink 17 --out small.toml             # a seed that breaks one
  swell-sim spread --nodes 1000 --bytes 64MiB --upload 4MiB --sites 10
  swell-sim devices --devices 1000 --on 30 --release bricks
  swell-sim bench --only queue
  swell-sim health --only slower --seeds 20
  swell-sim what-if --plan plan.toml --fleet roster.json";

/// A usage or file error, with a hint on how to fix it.
pub(crate) struct CliError {
    message: String,
    hint: String,
}

impl CliError {
    /// An empty `hint` is not printed.
    pub(crate) fn new(what: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { message: what.into(), hint: hint.into() }
    }

    /// Prints to stderr and returns the usage exit code.
    pub(crate) fn print(&self) -> u8 {
        let mut text = format!("error: {}\n", self.message);
        if !self.hint.is_empty() {
            text.push_str(&format!("  hint: {}\n", self.hint));
        }
        let _ = std::io::stderr().lock().write_all(text.as_bytes());
        EXIT_USAGE
    }
}

/// Ignores a closed stdout, since the exit code still carries the result.
fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{line}");
}

fn print_json(object: &serde_json::Value) {
    print_line(&format!("{object:#}"));
}

/// Why an option's value cannot be used.
#[derive(Debug, thiserror::Error)]
enum BadArgument {
    #[error("{0:?} is not a number of machines")]
    Machines(String),
    #[error("write two numbers from 1 to {0}, the smaller first: 4..12")]
    Range(u32),
    #[error("{0:?} is not a duration: write 90s or 5m")]
    Duration(String),
    #[error("write a time from 1us to 1m")]
    Latency,
    #[error(transparent)]
    Amount(#[from] groundswell_simulator::scenario::notation::BadAmount),
}

/// Parses an inclusive range such as `4..12`, or a single number.
fn sizes(text: &str) -> Result<RangeInclusive<u32>, BadArgument> {
    let number = |text: &str| text.trim().parse::<u32>().map_err(|_| BadArgument::Machines(text.to_owned()));
    let (low, high) = match text.split_once("..") {
        Some((low, high)) => (number(low)?, number(high.trim_start_matches('='))?),
        None => (number(text)?, number(text)?),
    };
    let most = groundswell_simulator::scenario::NODES_MAX;
    if low == 0 || low > high || high > most {
        return Err(BadArgument::Range(most));
    }
    Ok(low..=high)
}

pub(crate) fn print_completions(shell: clap_complete::Shell, mut command: clap::Command) -> u8 {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "swell-sim", &mut script);
    print_line(String::from_utf8_lossy(&script).trim_end());
    0
}

pub(crate) fn write_manual(folder: &std::path::Path, command: clap::Command) -> Result<u8, CliError> {
    let written = std::fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(command, folder));
    written.map(|()| 0).map_err(|error| {
        CliError::new(format!("cannot write in {}: {error}", folder.display()), "name another directory")
    })
}

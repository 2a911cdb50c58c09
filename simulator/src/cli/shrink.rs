//! `swell-sim shrink`: minimises a failing scenario and saves it with a log.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use groundswell_simulator::scenario::file;
use groundswell_simulator::shrink::{Failing, Settings, ShrinkProgress, shrink};
use groundswell_simulator::swarm::{self, RunResult};
use groundswell_simulator::world::World;
use groundswell_units::parse;

use super::extras::ExtrasArgs;
use super::{BadArgument, CliError, print_line, runner, sizes};

#[derive(Args)]
pub(crate) struct Shrink {
    /// A swarm seed or a scenario file, which may be the output of an earlier shrink.
    #[arg(value_name = "SEED|FILE")]
    what: String,
    /// Where to save the smallest scenario found so far; a log is written next to it.
    #[arg(long, value_name = "SMALL.toml", default_value = "small.toml")]
    out: PathBuf,
    /// Time limit for the search, in seconds or as 5m.
    #[arg(long, value_parser = budget, default_value = "5m")]
    budget: Duration,
    /// The range of fleet sizes that was given to `swarm`.
    #[arg(long, value_name = "A..B", value_parser = sizes, default_value = swarm::SIZES)]
    nodes: RangeInclusive<u32>,
    #[command(flatten)]
    extras: ExtrasArgs,
    /// Parallel runs. [default: one for each core]
    #[arg(long)]
    threads: Option<usize>,
}

/// A bare number is seconds.
fn budget(text: &str) -> Result<Duration, BadArgument> {
    let time = text.parse().ok().map(Duration::from_secs).or_else(|| parse::duration(text));
    time.ok_or_else(|| BadArgument::Duration(text.to_owned()))
}

impl Shrink {
    pub(crate) fn shrink(&self) -> Result<u8, CliError> {
        let (scenario, seed) = runner::generate_or_load(&self.what, &self.nodes, self.extras.into())?;
        let (mut end, _) = swarm::play(&scenario, seed, false);
        if end == RunResult::Held {
            end = swarm::play(&scenario, seed, true).0;
        }
        if end == RunResult::Held {
            let hint = "name a scenario that fails: a failing seed of `swell-sim swarm`, or its file";
            return Err(CliError::new("there is nothing to shrink: every property held", hint));
        }
        let mut failing = Failing { scenario, seed };
        failing.scenario.seed = Some(seed);
        let mut log = format!("{}\n{}\n", describe(&failing), end);
        print_line(log.trim_end());
        self.save(&failing, &log)?;
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let settings = Settings { budget: self.budget, threads: self.threads.unwrap_or(cores) };
        let mut save_error = None;
        let smallest = shrink(failing, &end, settings, &mut |failing, progress| {
            let line = progress_line(failing, progress);
            print_line(&line);
            let _ = writeln!(log, "{line}");
            save_error = self.save(failing, &log).err();
        });
        let _ = writeln!(log, "\nThe smallest scenario:\n\n{}", transcript(&smallest, &end));
        self.save(&smallest, &log)?;
        print_line(&format!("{}\n  again: swell-sim replay {}", describe(&smallest), self.out.display()));
        save_error.map_or(Ok(0), Err)
    }

    /// Saves the best scenario so far and the log, so that an interruption loses nothing.
    fn save(&self, failing: &Failing, log: &str) -> Result<(), CliError> {
        let text =
            format!("# Shrunk by `swell-sim shrink {}`.\n{}", self.what, file::write(&failing.scenario));
        write_atomically(&self.out, &text)
            .and_then(|()| write_atomically(&self.out.with_extension("log"), log))
            .map_err(|error| {
                let what = format!("{} cannot be written: {error}", self.out.display());
                CliError::new(what, "name a file in a directory that exists and that you may write to")
            })
    }
}

fn write_atomically(path: &Path, text: &str) -> std::io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    std::fs::write(&temporary, text)?;
    std::fs::rename(&temporary, path)
}

fn describe(failing: &Failing) -> String {
    let scenario = &failing.scenario;
    let seed = failing.seed;
    let steps = scenario.steps.len();
    let liars = scenario.liars.len();
    let limit = scenario.limit_seconds;
    format!("{} machines, {steps} steps, {liars} liars, {limit} s at most, seed {seed}", scenario.nodes)
}

fn progress_line(failing: &Failing, progress: &ShrinkProgress) -> String {
    let seconds = progress.elapsed.as_secs();
    let tenth = progress.elapsed.subsec_millis() / 100;
    format!("{seconds:>5}.{tenth} s {:>6} played  {}: {}", progress.played, progress.what, describe(failing))
}

/// Reruns the scenario and returns its event log and summary.
fn transcript(failing: &Failing, end: &RunResult) -> String {
    if matches!(end, RunResult::Crashed { .. }) {
        return swarm::play(&failing.scenario, failing.seed, false).0.to_string();
    }
    let (send, lines) = std::sync::mpsc::channel();
    let on_line = move |line: &str| {
        let _ = send.send(line.to_owned());
    };
    let outcome = World::play(failing.scenario.clone(), failing.seed, Box::new(on_line));
    let mut lines: Vec<String> = lines.iter().collect();
    lines.push(outcome.summary());
    lines.join("\n")
}

//! `swell-sim swarm`: runs many random scenarios and lists the failing seeds.

use std::io::IsTerminal as _;
use std::ops::RangeInclusive;
use std::process::Command;
use std::time::Instant;

use clap::Args;
use groundswell_simulator::swarm::{self, SeedBatch, SeedRun, SmallWorld};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::extras::ExtrasArgs;
use super::{CliError, print_json, print_line, sizes};

/// Hex digits of a commit hash used for the first seed: 48 bits, short enough to type.
const COMMIT_DIGITS: usize = 12;

#[derive(Args)]
pub(crate) struct Swarm {
    /// How many scenarios to run.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed; the others follow it.
    #[arg(long, default_value_t = 1, conflicts_with = "from")]
    first: u64,
    /// Range from which each scenario draws its fleet size.
    #[arg(long, value_name = "A..B", value_parser = sizes, default_value = swarm::SIZES)]
    nodes: RangeInclusive<u32>,
    /// Derives the first seed from a commit hash, so each commit gets its own repeatable seeds.
    #[arg(long, value_name = "COMMIT")]
    from: Option<String>,
    #[command(flatten)]
    extras: ExtrasArgs,
    /// Instead, plays a database that is moved, replaced and restored while disks and machines fail.
    #[arg(long, conflicts_with_all = ["nodes", "ExtrasArgs", "failover"])]
    state: bool,
    /// Instead, plays a service whose standbys take over, with full disks and successors that crash.
    #[arg(long, conflicts_with_all = ["nodes", "ExtrasArgs"])]
    failover: bool,
    /// Continues after a failure.
    #[arg(long)]
    keep_going: bool,
    /// Runs every seed twice; the runs must be identical.
    #[arg(long)]
    twice: bool,
    /// Parallel runs. [default: one for each core]
    #[arg(long)]
    threads: Option<usize>,
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
}

impl Swarm {
    pub(crate) fn run(&self) -> Result<u8, CliError> {
        let first = match &self.from {
            Some(commit) => first_seed(commit)?,
            None => self.first,
        };
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let batch = SeedBatch {
            first,
            seeds: self.seeds,
            sizes: self.nodes.clone(),
            extras: self.extras.into(),
            small_world: self.small_world(),
            twice: self.twice,
            keep_going: self.keep_going,
            threads: self.threads.unwrap_or(cores),
        };
        let started = Instant::now();
        let bar = bar(self.seeds, self.json);
        let mut failed = 0_u64;
        let runs = batch.run(&mut |run| {
            if run.end.exit_code() != 0 {
                failed += 1;
                if !self.json {
                    bar.suspend(|| print_line(&describe_failure(run, &batch)));
                }
                bar.set_message(format!("{failed} failed"));
            }
            bar.inc(1);
        });
        bar.finish_and_clear();
        let real_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let code = swarm::worst_exit_code(&runs);
        if self.json {
            print_json(&as_json(&batch, &runs, real_ms));
        } else {
            print_line(&summary(&runs, real_ms, first));
        }
        Ok(code)
    }

    fn small_world(&self) -> Option<SmallWorld> {
        if self.state {
            return Some(SmallWorld::State);
        }
        self.failover.then_some(SmallWorld::Failover)
    }
}

fn as_json(batch: &SeedBatch, runs: &[SeedRun], real_ms: u64) -> serde_json::Value {
    let failures: Vec<_> = runs
        .iter()
        .filter(|run| run.end.exit_code() != 0)
        .map(|run| {
            serde_json::json!({
                "seed": run.seed, "nodes": run.nodes, "end": run.end,
                "again": batch.command(run.seed),
            })
        })
        .collect();
    let impossible: Vec<_> = runs
        .iter()
        .filter_map(|run| Some(serde_json::json!({ "seed": run.seed, "why": run.impossible.as_ref()? })))
        .collect();
    serde_json::json!({
        "ok": failures.is_empty(),
        "first": batch.first,
        "played": runs.len(),
        "failures": failures,
        "impossible": impossible,
        "events": runs.iter().map(|run| run.events).sum::<u64>(),
        "virtual_ms": runs.iter().map(|run| run.virtual_ms).sum::<u64>(),
        "real_ms": real_ms,
        "code": swarm::worst_exit_code(runs),
    })
}

fn bar(seeds: u64, json: bool) -> ProgressBar {
    if json || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("[{bar:24}] {pos}/{len} {per_sec} {eta} {msg}")
        .expect("BUG: the template is a constant that parses")
        .progress_chars("##.");
    ProgressBar::with_draw_target(Some(seeds), ProgressDrawTarget::stderr()).with_style(style)
}

fn describe_failure(run: &SeedRun, batch: &SeedBatch) -> String {
    let again = batch.command(run.seed);
    format!("seed {} ({} machines): {}\n  again: {again}", run.seed, run.nodes, run.end)
}

fn summary(runs: &[SeedRun], real_ms: u64, first: u64) -> String {
    let sum = |of: fn(&SeedRun) -> u64| runs.iter().map(of).sum::<u64>();
    let events = sum(|run| run.events);
    let virtual_s = sum(|flight| flight.virtual_ms) / 1000;
    let failed = runs.iter().filter(|run| run.end.exit_code() != 0).count();
    let verdict = if failed == 0 { "every property held".to_owned() } else { format!("{failed} failed") };
    let rate = events.saturating_mul(1000) / real_ms.max(1);
    let count = runs.len();
    let s = real_ms / 1000;
    let tenth = real_ms % 1000 / 100;
    let impossible = match runs.iter().filter(|run| run.impossible.is_some()).count() {
        0 => String::new(),
        count => format!("\n  {count} of them made it impossible to finish; --json says why"),
    };
    format!(
        "{count} scenarios from seed {first}: {verdict}\n  \
         {virtual_s} s virtual in {s}.{tenth} s, {events} events ({rate}/s){impossible}"
    )
}

/// The leading digits of the commit's hash, as a number.
fn first_seed(commit: &str) -> Result<u64, CliError> {
    let output = Command::new("git")
        .args(["rev-parse", "--verify", "--quiet", "--end-of-options"])
        .arg(format!("{commit}^{{commit}}"))
        .output();
    let name = match output {
        Ok(answer) if answer.status.success() => String::from_utf8_lossy(&answer.stdout).trim().to_owned(),
        _ => commit.to_owned(),
    };
    let letters = name.get(..COMMIT_DIGITS).unwrap_or_default();
    u64::from_str_radix(letters, 16).map_err(|_| {
        CliError::new(
            format!("{commit:?} is not a commit"),
            format!("name one that git knows here, or write at least {COMMIT_DIGITS} digits of its hash"),
        )
    })
}

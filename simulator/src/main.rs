//! `swell-sim`: the simulator's command line.

mod cli;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use cli::CliError;
use mimalloc::MiMalloc;

/// A run allocates several times per event; the system allocator would take a tenth of its time.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

#[derive(Parser)]
#[command(
    name = "swell-sim",
    version,
    about = "Simulates Groundswell fleets in virtual time, on the code that runs in production",
    after_help = cli::AFTER_HELP
)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Lists the shipped scenarios.
    List(cli::list::List),
    /// Runs a shipped scenario or a scenario file.
    Run(cli::run::RunArgs),
    /// Runs many random scenarios generated from seeds.
    Swarm(cli::swarm::Swarm),
    /// Replays a seed, a scenario file or an agent's recording and prints its log.
    Replay(cli::replay::Replay),
    /// Runs a scenario and writes an HTML report.
    Report(cli::report::ReportArgs),
    /// Finds the smallest scenario that still violates the same property.
    Shrink(cli::shrink::Shrink),
    /// Simulates distributing a release and compares the time with the physical limit.
    Spread(cli::spread::Spread),
    /// Simulates a rollout to devices that are on for part of each day.
    Devices(cli::devices::Devices),
    /// Measures the simulator's speed against its targets.
    Bench(cli::bench::Bench),
    /// Measures how well health rules distinguish good releases from bad ones.
    Health(cli::health::Health),
    /// Predicts a plan's duration, exposure and traffic on a fleet.
    WhatIf(cli::whatif::WhatIf),
    /// Serves `swell release plan --try`, which starts it.
    #[command(hide = true)]
    Rehearse,
    /// Prints the completions for a shell.
    Completions { shell: clap_complete::Shell },
    /// Writes a man page for every command into a directory.
    Manual { dir: PathBuf },
}

fn main() -> ExitCode {
    let result = match Cli::parse().verb {
        Verb::List(list) => list.print(),
        Verb::Run(run) => run.play(),
        Verb::Swarm(swarm) => swarm.run(),
        Verb::Replay(replay) => replay.play(),
        Verb::Report(report) => report.write(),
        Verb::Shrink(shrink) => shrink.shrink(),
        Verb::Spread(spread) => spread.play(),
        Verb::Devices(devices) => Ok(devices.play()),
        Verb::Bench(fixture) => fixture.measure(),
        Verb::Health(health) => health.measure(),
        Verb::WhatIf(question) => question.answer(),
        Verb::Rehearse => cli::rehearse::run(),
        Verb::Completions { shell } => Ok(cli::print_completions(shell, Cli::command())),
        Verb::Manual { dir } => cli::write_manual(&dir, Cli::command()),
    };
    ExitCode::from(result.unwrap_or_else(|failure: CliError| failure.print()))
}

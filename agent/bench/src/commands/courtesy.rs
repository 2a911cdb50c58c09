//! `swell-bench courtesy`: measures how much transfers delay other programs on the same uplink.

use std::fmt::Write;
use std::path::PathBuf;

use clap::Args;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::bytes;
use groundswell_units::formatting::micros;

use super::setup::{blob_directory, require_root, stop_on_signal, this_program, unless_interrupted};
use crate::transfers::{
    BackgroundLimitOptions, BackgroundLimitReport, PhaseResult, measure_background_limit,
};

/// Largest allowed increase in p99 latency.
const GOAL_PERMILLE: u64 = 100;
/// Requests are timed alone, beside an unlimited publisher, and beside one that yields.
const PHASES: u64 = 3;

/// Measures how much longer other programs' requests take while a publisher sends
#[derive(Args, Debug)]
#[command(
    after_help = "One publisher on an uplink of 4 MiB a second sends to three nodes, while a server beside it answers \
ten requests a second with 64 KiB each: alone, beside an unlimited publisher, and \
beside one that yields to others (transfer.yield_to_others). The requests begin in the middle of \
the transfer, and all count: one still unanswered at the end counts as having waited until then.
Fails if p99 latency grows by more than 10 % beside the one that yields.
Needs root, Linux, iproute2 and util-linux. Cleans up afterwards, even when interrupted.

EXAMPLES:
  swell-bench courtesy
  swell-bench courtesy --seconds 20 --json"
)]
pub(crate) struct CourtesyArgs {
    /// Duration of each of the three phases
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u32).range(5..=60))]
    seconds: u32,
    /// Directory for temporary blobs [default: memory]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
}

pub(super) fn run(args: &CourtesyArgs, screen: Screen) -> Result<CommandOutput, Problem> {
    require_root()?;
    let program = this_program()?;
    let directory = blob_directory(args.scratch.as_ref());
    let progress = ProgressDisplay::new(screen);
    let stop = stop_on_signal()?;
    let done = std::cell::Cell::new(0);
    let on_step = |what: &str| {
        progress.step(what, done.get(), PHASES);
        done.set(done.get() + 1);
    };
    let options = BackgroundLimitOptions {
        program: &program,
        directory: &directory,
        seconds: args.seconds,
        stop: &stop,
    };
    let measured = measure_background_limit(&options, &on_step).map_err(|why| {
        let todo = "see `swell-bench courtesy --help` for what it needs";
        unless_interrupted(&stop, Problem::local("cannot measure", format!("{why:#}"), todo))
    })?;
    drop(progress);
    let good = measured.growth_permille() <= GOAL_PERMILLE;
    Ok(CommandOutput::new(render(&measured, screen), &measured).with_success(good))
}

fn render(measured: &BackgroundLimitReport, screen: Screen) -> String {
    let row = |what: &str, phase: &PhaseResult| {
        let more = (phase.p99_us * 100 / measured.alone.p99_us.max(1)).saturating_sub(100);
        [
            what.to_owned(),
            micros(phase.median_us),
            micros(phase.p99_us),
            format!("{more} %"),
            format!("{} a second", bytes(phase.line_bytes_per_second)),
            format!("{} a second", bytes(phase.afterwards_bytes_per_second)),
        ]
    };
    let rows = [
        row("alone", &measured.alone),
        row("beside a publisher", &measured.greedy),
        row("beside one that yields", &measured.yielding),
    ];
    let heading = ["REQUESTS", "MEDIAN", "P99", "LONGER", "UPLINK TRAFFIC", "AFTERWARDS"];
    let mut text = table(screen, heading, &rows);
    let permille = measured.growth_permille();
    let growth = format!("{}.{} % longer", permille / 10, permille % 10);
    let growth = if permille <= GOAL_PERMILLE { screen.good(&growth) } else { screen.bad(&growth) };
    let _ = writeln!(text, "Beside a publisher that yields, p99 latency is {growth}; the goal is 10 %.");
    text
}

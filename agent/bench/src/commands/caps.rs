//! `swell-bench caps`: measures the accuracy of upload caps over every one-second window.

use anyhow::Context as _;
use clap::Args;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::bytes;
use groundswell_units::parse::size;

use crate::transfers::{CapAccuracy, measure_cap_accuracy};

/// Default caps, down to what a slow uplink needs.
const CAPS: [&str; 4] = ["16KiB", "64KiB", "1MiB", "8MiB"];
/// Largest allowed deviation in any second.
const GOAL_PERMILLE: u64 = 20;

/// Measures the accuracy of upload caps
#[derive(Args, Debug)]
#[command(
    after_help = "Four streams share each cap for six seconds, in memory, so the scheduler is the only source of \
noise. Fails if any second deviates from the cap by more than 2 %.

EXAMPLES:
  swell-bench caps
  swell-bench caps --cap 16KiB --cap 4MiB --json"
)]
pub(crate) struct CapsArgs {
    /// A cap in bytes a second; may be repeated [default: 16KiB, 64KiB, 1MiB and 8MiB]
    #[arg(long, value_name = "RATE", value_parser = parse_cap)]
    cap: Vec<u64>,
}

fn parse_cap(text: &str) -> anyhow::Result<u64> {
    const CAP_MAX: u64 = 1 << 30;
    size(text)
        .filter(|cap| (1_024..=CAP_MAX).contains(cap))
        .with_context(|| format!("`{text}` is not a cap between 1KiB and 1GiB, such as 64KiB"))
}

pub(super) fn run(args: &CapsArgs, screen: Screen) -> Result<CommandOutput, Problem> {
    let caps = if args.cap.is_empty() {
        CAPS.iter().filter_map(|cap| size(cap)).collect()
    } else {
        args.cap.clone()
    };
    let progress = ProgressDisplay::new(screen);
    let runtime = groundswell_api::runtime::runtime("measure caps")?;
    let mut results = Vec::new();
    for (done, cap) in (0..).zip(&caps) {
        progress.step(&format!("{} a second", bytes(*cap)), done, caps.len() as u64);
        results.push(
            runtime
                .block_on(measure_cap_accuracy(*cap))
                .map_err(|error| Problem::local("cannot measure caps", error.to_string(), "try again"))?,
        );
    }
    drop(progress);
    let good = results.iter().all(|result| result.is_within(GOAL_PERMILLE));
    Ok(CommandOutput::new(render(&results, screen), &results).with_success(good))
}

fn render(results: &[CapAccuracy], screen: Screen) -> String {
    let rows: Vec<_> = results.iter().map(|result| row(result, screen)).collect();
    table(screen, ["CAP", "LEAST OF ANY SECOND", "MOST", "WITHIN 2 %"], &rows)
}

fn row(result: &CapAccuracy, screen: Screen) -> [String; 4] {
    let share = |part: u64| {
        let permille = part.saturating_mul(1_000) / result.bytes_per_second.max(1);
        format!("{}.{} %", permille / 10, permille % 10)
    };
    let verdict = if result.is_within(GOAL_PERMILLE) { screen.good("held") } else { screen.bad("missed") };
    [
        format!("{} a second", bytes(result.bytes_per_second)),
        share(result.least_bytes),
        share(result.most_bytes),
        verdict,
    ]
}

//! `swell bench caps`: measures the accuracy of upload caps over every one-second window.

use clap::Args;
use groundswell_lab::bench::{CapAccuracy, measure_cap_accuracy};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::bytes;
use groundswell_units::parse::size;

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
  swell bench caps
  swell bench caps --cap 16KiB --cap 4MiB --json"
)]
pub(crate) struct CapsArgs {
    /// A cap in bytes a second; may be repeated [default: 16KiB, 64KiB, 1MiB and 8MiB]
    #[arg(long, value_name = "RATE", value_parser = parse_cap)]
    cap: Vec<u64>,
}

fn parse_cap(text: &str) -> Result<u64, String> {
    const CAP_MAX: u64 = 1 << 30;
    size(text)
        .filter(|cap| (1_024..=CAP_MAX).contains(cap))
        .ok_or_else(|| format!("`{text}` is not a cap between 1KiB and 1GiB, such as 64KiB"))
}

pub(super) fn run(args: &CapsArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let caps = if args.cap.is_empty() {
        CAPS.iter().filter_map(|cap| size(cap)).collect()
    } else {
        args.cap.clone()
    };
    let progress = ProgressDisplay::new(screen);
    let runtime = groundswell_terminal::runtime::runtime("measure caps")?;
    let mut held = Vec::new();
    for (done, cap) in (0..).zip(&caps) {
        progress.step(&format!("{} a second", bytes(*cap)), done, caps.len() as u64);
        held.push(runtime.block_on(measure_cap_accuracy(*cap)).map_err(|error| {
            CliError::new(Code::Local, "cannot measure caps", error.to_string(), "try again")
        })?);
    }
    drop(progress);
    let good = held.iter().all(|held| held.is_within(GOAL_PERMILLE));
    Ok(CommandOutput::new(render(&held, screen), &held).with_success(good))
}

fn render(held: &[CapAccuracy], screen: Screen) -> String {
    let rows: Vec<[String; 4]> = held
        .iter()
        .map(|held| {
            let share = |part: u64| {
                let permille = part.saturating_mul(1_000) / held.bytes_per_second.max(1);
                format!("{}.{} %", permille / 10, permille % 10)
            };
            let verdict =
                if held.is_within(GOAL_PERMILLE) { screen.good("held") } else { screen.bad("missed") };
            [
                format!("{} a second", bytes(held.bytes_per_second)),
                share(held.least_bytes),
                share(held.most_bytes),
                verdict,
            ]
        })
        .collect();
    table(screen, ["CAP", "LEAST OF ANY SECOND", "MOST", "WITHIN 2 %"], &rows)
}

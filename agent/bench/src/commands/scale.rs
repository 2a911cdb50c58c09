//! `swell-bench scale`: checks whether cost grows faster than the workload.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{bytes, count};
use serde::Serialize;

use super::setup::{stop_on_signal, swell_program, unless_interrupted};
use crate::transfers::{Cost, Workload, measure_cost};

/// Measures a release at one size and at ten times that: files, bytes, components, machines
#[derive(Args, Debug)]
#[command(after_help = "Runs real agents on loopback. Takes some minutes, and 12 GB of disk at full size.

EXAMPLES:
  swell-bench scale
  swell-bench scale --only files --percent 10 --json")]
pub(crate) struct ScaleArgs {
    /// The dimension to scale; may be repeated [default: each in turn]
    #[arg(long, value_name = "WHAT", ignore_case = true)]
    only: Vec<Dimension>,
    /// Scale all sizes down to this percentage
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..=100))]
    percent: u8,
    /// Directory for the test fleets [default: the temporary directory]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
enum Dimension {
    Files,
    Bytes,
    Components,
    Machines,
}

impl Dimension {
    /// Returns a workload that is large in this dimension alone: `percent` of its usual size, multiplied by `times`.
    fn workload(self, percent: u8, times: usize) -> Workload {
        let size = |usual: usize, least: usize| (usual * usize::from(percent) / 100).max(least) * times;
        let small = Workload { machines: 2, components: 1, files: 1, file_bytes: 1 << 20 };
        match self {
            Self::Files => Workload { files: size(5_000, 1) as u64, file_bytes: 16_000, ..small },
            Self::Bytes => Workload { file_bytes: size(200, 1) as u64 * 1_000_000, ..small },
            Self::Components => Workload { components: size(10, 1), ..small },
            Self::Machines => Workload { machines: size(4, 2), ..small },
        }
    }
}

#[derive(Serialize)]
struct ScaleRow {
    grows: Dimension,
    #[serde(flatten)]
    load: Workload,
    #[serde(flatten)]
    cost: Cost,
}

pub(super) fn run(args: &ScaleArgs, screen: Screen) -> Result<CommandOutput, Problem> {
    let dimensions = if args.only.is_empty() { Dimension::value_variants() } else { &args.only };
    let directory = args.scratch.clone().unwrap_or_else(std::env::temp_dir);
    if let Some(free) = groundswell_release::size::free_bytes(&directory) {
        check_free_space(dimensions, args.percent, &directory, free)?;
    }
    let swell = swell_program()?;
    let stop = stop_on_signal()?;
    let progress = ProgressDisplay::new(screen);
    let runtime = groundswell_api::runtime::runtime("measure")?;
    let mut rows = Vec::new();
    for &grows in dimensions {
        for load in [1, 10].map(|times| grows.workload(args.percent, times)) {
            progress.step(&name(grows, load), rows.len() as u64, 2 * dimensions.len() as u64);
            let cost = runtime.block_on(measure_cost(load, &swell, &directory, &stop));
            let cost = cost.map_err(|problem| unless_interrupted(&stop, problem))?;
            rows.push(ScaleRow { grows, load, cost });
        }
    }
    Ok(CommandOutput::new(render(&rows, screen), &rows))
}

/// Fails early if the run would fill the disk.
fn check_free_space(
    dimensions: &[Dimension],
    percent: u8,
    directory: &Path,
    free: u64,
) -> Result<(), Problem> {
    let need =
        |percent| dimensions.iter().map(|grows| grows.workload(percent, 10).disk_bytes()).max().unwrap_or(0);
    if need(percent) <= free {
        return Ok(());
    }
    let smaller = match (1..percent).rfind(|percent| need(*percent) <= free) {
        Some(percent) => format!("use --percent {percent} or less"),
        None => format!("free some space (--percent 1 needs {})", bytes(need(1))),
    };
    Err(Problem::local(
        format!("cannot measure in {}", directory.display()),
        format!("it needs about {} of disk, and {} are free", bytes(need(percent)), bytes(free)),
        format!("{smaller}, or name another disk with --scratch"),
    ))
}

fn name(grows: Dimension, load: Workload) -> String {
    match grows {
        Dimension::Files => {
            format!("{} ({})", count(load.files, "file"), bytes(load.files * load.file_bytes))
        }
        Dimension::Bytes => format!("one file of {}", bytes(load.file_bytes)),
        Dimension::Components => count(load.components as u64, "component"),
        Dimension::Machines => count(load.machines as u64, "machine"),
    }
}

/// Renders the table. The rows come in pairs, and the second of each also shows how much its times grew.
fn render(rows: &[ScaleRow], screen: Screen) -> String {
    let mut lines = Vec::new();
    for pair in rows.chunks(2) {
        for (index, ScaleRow { grows, load, cost }) in pair.iter().enumerate() {
            let time = |figure: fn(&Cost) -> u128| {
                let ms = figure(cost) as f64;
                let base = figure(&pair[0].cost) as f64;
                let times =
                    if index > 0 && base > 0.0 { format!(" ({:.1}x)", ms / base) } else { String::new() };
                format!("{:.2} s{times}", ms / 1e3)
            };
            lines.push([
                name(*grows, *load),
                time(|cost| cost.build_cpu_ms),
                time(|cost| cost.publish_ms),
                time(|cost| cost.running_ms),
                time(|cost| cost.agent_cpu_ms.into()),
                bytes(cost.agent_peak_bytes),
                bytes(cost.agent_after_bytes),
            ]);
        }
    }
    table(
        screen,
        ["RELEASE", "BUILD CPU", "PUBLISH", "UNTIL RUNNING", "AGENT CPU", "PEAK", "AFTERWARDS"],
        &lines,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_disk_error_gives_the_space_needed_and_a_percent_that_fits() {
        let check =
            |percent| check_free_space(Dimension::value_variants(), percent, Path::new("x"), 1_000_000_000);
        let message = format!("{:?}", check(100).unwrap_err());
        assert!(message.contains("about 12.") && message.contains("--percent 7 "), "{message}");
        assert!(check(7).is_ok());
    }
}

//! `swell-bench delta`: compares our deltas with those of other tools.

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::bytes;

use super::setup::swell_program;
use crate::deltas::{
    BenchEvent, BenchOptions, BenchReport, Goal, Measurement, PairReport, Tool, run as measure,
};

/// Corpus directory, relative to the user's cache.
const CACHE: &str = "groundswell/corpus";

/// Measures our deltas against bsdiff, xdelta3, zstd and HDiffPatch: size, time, memory
#[derive(Args, Debug)]
#[command(
    after_help = "The corpus is pairs of successive releases of programs, libraries, packages and texts. They are fetched by \
pip, npm and apt-get, by name and version, and checked against their digests. A file that cannot be \
fetched is still measured if it is in the cache as NAME.old or NAME.new.
Each tool runs as a separate process, one at a time; times are processor time, sizes are of deltas that restored \
the file exactly. The whole corpus takes hours, most of them for other tools: begin with --only.

EXAMPLES:
  swell-bench delta --corpus
  swell-bench delta --corpus --only libcrypto,esbuild --against bsdiff,zstd
  swell-bench delta --pair app-1.0 app-1.1 --pair app-1.1 app-1.2 --json"
)]
pub(crate) struct DeltaArgs {
    /// Measure the corpus
    #[arg(long)]
    corpus: bool,
    /// Measure these two files; may be repeated
    #[arg(long, num_args = 2, value_names = ["OLD", "NEW"])]
    pair: Vec<PathBuf>,
    /// Only these pairs of the corpus
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', requires = "corpus")]
    only: Vec<String>,
    /// Compare with these: bsdiff, xdelta3, zstd, hdiffpatch [default: all that are installed]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = parse_peer)]
    against: Option<Vec<Tool>>,
    /// Apply each delta this many times; the fastest run counts
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// Timeout for one run of a tool
    #[arg(long, value_name = "SECONDS", default_value_t = 1_800, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    delta_seconds: u64,
    /// Where fetched files are kept [default: groundswell/corpus in your cache directory]
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
}

fn parse_peer(text: &str) -> anyhow::Result<Tool> {
    let names = Tool::PEERS.map(Tool::name);
    Tool::PEERS.into_iter().find(|tool| tool.name() == text).ok_or_else(|| {
        let hint = nearest(text, &names).map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
        anyhow!("the peers are {}{hint}", names.join(", "))
    })
}

pub(super) fn run(args: &DeltaArgs, screen: Screen) -> Result<CommandOutput, Problem> {
    if !args.corpus && args.pair.is_empty() {
        return Err(Problem::usage(
            "there is nothing to measure",
            "neither the corpus nor a pair of files was named",
            "use --corpus, or --pair OLD NEW",
        ));
    }
    let options = args.options()?;
    let progress = ProgressDisplay::new(screen);
    let report = measure(&options, &|event| report_progress(&progress, screen, &event))?;
    drop(progress);
    let ok = report.ok;
    Ok(CommandOutput::new(render(&report, screen), &report).with_success(ok))
}

impl DeltaArgs {
    fn options(&self) -> Result<BenchOptions, Problem> {
        let swell = swell_program()?;
        let (pairs, _) = self.pair.as_chunks::<2>();
        Ok(BenchOptions {
            corpus: self.corpus,
            only: self.only.clone(),
            pairs: pairs.iter().map(|[old, new]| (old.clone(), new.clone())).collect(),
            runs: self.runs,
            cache: self.cache.clone().map_or_else(default_cache, Ok)?,
            peers: self.against.clone().unwrap_or_else(|| Tool::PEERS.to_vec()),
            limit: Duration::from_secs(self.delta_seconds),
            swell,
        })
    }
}

/// Returns the corpus directory, by the XDG base directory specification.
fn default_cache() -> Result<PathBuf, Problem> {
    let from = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = from("XDG_CACHE_HOME").or_else(|| Some(from("HOME")?.join(".cache")));
    cache.map(|cache| cache.join(CACHE)).ok_or_else(|| {
        Problem::usage(
            "cannot choose a directory for the corpus",
            "neither XDG_CACHE_HOME nor HOME is set",
            "name a directory with --cache",
        )
    })
}

fn report_progress(progress: &ProgressDisplay, screen: Screen, event: &BenchEvent<'_>) {
    match event {
        BenchEvent::Step(what, number, total) => progress.step(what, *number as u64, *total as u64),
        _ if screen.json => {}
        BenchEvent::Measured(pair) => {
            let ours =
                pair.figures(Tool::SwellBest).map_or("failed".to_owned(), |figures| bytes(figures.bytes));
            let peer = pair.best_peer().map_or_else(String::new, |(tool, theirs)| {
                format!(", {} of {}'s {}", ratio(pair.ratio()), tool.name(), bytes(theirs))
            });
            progress.print_line(&format!("{}: {ours}{peer}", pair.name));
        }
        BenchEvent::Skipped(skipped) => {
            progress.print_line(&format!("{}: skipped: {}", skipped.name, skipped.why));
        }
    }
}

fn render(report: &BenchReport, screen: Screen) -> String {
    let mut text = String::new();
    if !report.pairs.is_empty() {
        let _ = writeln!(text, "{}", screen.strong("Bytes of the delta"));
        text.push_str(&sizes(report, screen));
        let per_tool = [
            ("Seconds of processor time to make it", diff_seconds as fn(&PairReport, &Measurement) -> String),
            ("Megabytes of the new file in a second of processor time to apply it", apply_speed),
            ("Memory to make it", diff_memory),
            ("Memory to apply it", apply_memory),
        ];
        for (heading, figure) in per_tool {
            let _ = writeln!(text, "\n{}", screen.strong(heading));
            text.push_str(&by_tool(report, figure, screen));
        }
        let _ = writeln!(text, "\n{}", screen.strong("Goals"));
        text.push_str(&goals(&report.goals, screen));
    }
    write_failures(report, screen, &mut text);
    text
}

fn sizes(report: &BenchReport, screen: Screen) -> String {
    let row = |pair: &PairReport| {
        let cell = |tool| pair.figures(tool).map_or("-".to_owned(), |figures| figures.bytes.to_string());
        let [best, fast, bsdiff, xdelta3, zstd, hdiffpatch] = Tool::ALL.map(cell);
        let kind = pair.kind.name().to_owned();
        let new = bytes(pair.new_bytes);
        [pair.name.clone(), kind, new, best, fast, bsdiff, xdelta3, zstd, hdiffpatch, ratio(pair.ratio())]
    };
    let rows: Vec<_> = report.pairs.iter().map(row).collect();
    let [best, fast, bsdiff, xdelta3, zstd, hdiffpatch] = Tool::ALL.map(Tool::name);
    let heading = ["PAIR", "KIND", "NEW", best, fast, bsdiff, xdelta3, zstd, hdiffpatch, "OF BEST PEER"];
    table(screen, heading, &rows)
}

/// Renders one figure as a table, with a row for each pair and a column for each tool.
fn by_tool(report: &BenchReport, figure: fn(&PairReport, &Measurement) -> String, screen: Screen) -> String {
    let row = |pair: &PairReport| {
        let cell = |tool| pair.figures(tool).map_or("-".to_owned(), |figures| figure(pair, figures));
        let [best, fast, bsdiff, xdelta3, zstd, hdiffpatch] = Tool::ALL.map(cell);
        [pair.name.clone(), best, fast, bsdiff, xdelta3, zstd, hdiffpatch]
    };
    let rows: Vec<_> = report.pairs.iter().map(row).collect();
    let [best, fast, bsdiff, xdelta3, zstd, hdiffpatch] = Tool::ALL.map(Tool::name);
    table(screen, ["PAIR", best, fast, bsdiff, xdelta3, zstd, hdiffpatch], &rows)
}

fn diff_seconds(_: &PairReport, figures: &Measurement) -> String {
    format!("{:.2}", figures.make_seconds)
}

#[expect(clippy::cast_precision_loss, reason = "display only")]
fn apply_speed(pair: &PairReport, figures: &Measurement) -> String {
    format!("{:.0}", pair.new_bytes as f64 / 1e6 / figures.apply_seconds.max(1e-6))
}

fn diff_memory(_: &PairReport, figures: &Measurement) -> String {
    bytes(figures.make_memory_bytes)
}

fn apply_memory(_: &PairReport, figures: &Measurement) -> String {
    bytes(figures.apply_memory_bytes)
}

fn ratio(ratio: Option<f64>) -> String {
    ratio.map_or("-".to_owned(), |ratio| format!("{ratio:.3}"))
}

fn goals(goals: &[Goal], screen: Screen) -> String {
    let row = |goal: &Goal| {
        let bound = if goal.at_least { "≥" } else { "≤" };
        let verdict = match goal.kept {
            Some(true) => "✓ reached",
            Some(false) => "✗ missed",
            None => "- not measured",
        };
        [
            goal.what.clone(),
            format!("{bound} {:.2}", goal.promised),
            ratio(goal.measured),
            verdict.to_owned(),
            goal.worst.clone().unwrap_or_default(),
        ]
    };
    let rows: Vec<_> = goals.iter().map(row).collect();
    let text = table(screen, ["GOAL", "PROMISED", "MEASURED", "VERDICT", "FURTHEST FROM IT"], &rows);
    text.replace("✓ reached", &screen.good("✓ reached")).replace("✗ missed", &screen.bad("✗ missed"))
}

/// Lists what was not measured, and why.
fn write_failures(report: &BenchReport, screen: Screen, text: &mut String) {
    for missing in &report.missing {
        let _ = writeln!(
            text,
            "{}",
            screen.warn(&format!("not compared with {}: {}", missing.tool.name(), missing.why))
        );
    }
    for skipped in &report.skipped {
        let _ = writeln!(text, "{}", screen.warn(&format!("skipped {}: {}", skipped.name, skipped.why)));
    }
    for pair in &report.pairs {
        for tool in &pair.tools {
            let Some(why) = &tool.failure else { continue };
            let line = format!("{}, {}: {why}", pair.name, tool.tool.name());
            let line = if tool.tool.is_ours() { screen.bad(&line) } else { screen.warn(&line) };
            let _ = writeln!(text, "{line}");
        }
    }
}
